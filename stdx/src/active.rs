//! The ids of work in progress. An id is listed for as long as its guard lives.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A set of ids; clones share it.
#[derive(Debug, Clone, Default)]
pub struct Active {
    /// The number of live guards for each id.
    guards: Arc<Mutex<BTreeMap<u64, usize>>>,
}

/// Keeps an id in an [`Active`] set until this guard is dropped.
#[derive(Debug)]
#[must_use = "the id is removed when the guard is dropped"]
pub struct ActiveGuard {
    set: Active,
    id: u64,
}

impl Active {
    /// Adds an id, which stays in the set until the returned guard is dropped.
    pub fn enter(&self, id: u64) -> ActiveGuard {
        *self.lock().entry(id).or_default() += 1;
        ActiveGuard { set: self.clone(), id }
    }

    /// The ids, in ascending order.
    pub fn ids(&self) -> Vec<u64> {
        self.lock().keys().copied().collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, usize>> {
        self.guards.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for ActiveGuard {
    fn drop(&mut self) {
        let mut guards = self.set.lock();
        if let Some(others) = guards.remove(&self.id).map(|count| count - 1).filter(|others| *others > 0) {
            guards.insert(self.id, others);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_listed_until_its_last_guard_is_dropped() {
        let active = Active::default();
        let (first, second, other) = (active.enter(7), active.enter(7), active.enter(3));
        assert_eq!(active.ids(), [3, 7]);
        drop((first, other));
        assert_eq!(active.ids(), [7]);
        drop(second);
        assert!(active.ids().is_empty());
    }
}
