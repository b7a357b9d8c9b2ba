//! Mutual exclusion between copying to a replica and dropping it.
//!
//! The locks are in the leader's memory. A backend finishes drops from an earlier leader before it starts a copy.

use coffer_proto::ids::{BackendId, TabletId};
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub(super) type Place = (TabletId, BackendId);

/// The replicas that are being copied to or dropped.
#[derive(Debug, Default)]
pub(super) struct Keeping {
    places: Mutex<Marks>,
}

#[derive(Debug, Default)]
struct Marks {
    kept: HashMap<Place, u32>,
    dropping: HashSet<Place>,
}

/// A guard that protects a replica from being dropped as surplus.
#[derive(Debug)]
pub struct Kept {
    keeping: Arc<Keeping>,
    place: Place,
}

impl Keeping {
    fn marks(&self) -> MutexGuard<'_, Marks> {
        // Poisoning is harmless: nothing panics under the lock.
        self.places.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks a replica for copying; `None` while it is being dropped.
    pub(super) fn keep(self: &Arc<Keeping>, place: Place) -> Option<Kept> {
        let mut marks = self.marks();
        if marks.dropping.contains(&place) {
            return None;
        }
        *marks.kept.entry(place).or_default() += 1;
        Some(Kept { keeping: Arc::clone(self), place })
    }

    /// Tries to lock a replica for dropping. On success, copies to it are refused until [`ReplicaLocks::end_drop`].
    pub(super) fn drop_begins(&self, place: Place) -> bool {
        let mut marks = self.marks();
        !marks.kept.contains_key(&place) && marks.dropping.insert(place)
    }

    /// Releases the drop lock, whether or not the drop succeeded.
    pub(super) fn dropped(&self, place: Place) {
        self.marks().dropping.remove(&place);
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        let mut marks = self.keeping.marks();
        let left = marks.kept.get(&self.place).map_or(0, |count| count.saturating_sub(1));
        if left == 0 {
            marks.kept.remove(&self.place);
        } else {
            marks.kept.insert(self.place, left);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLACE: Place = (TabletId(10), BackendId(3));

    #[test]
    fn copying_and_dropping_exclude_each_other() {
        let keeping = Arc::new(Keeping::default());
        let (first, second) = (keeping.keep(PLACE).unwrap(), keeping.keep(PLACE).unwrap());
        drop(first);
        assert!(!keeping.drop_begins(PLACE));
        drop(second);
        assert!(keeping.drop_begins(PLACE) && !keeping.drop_begins(PLACE));
        assert!(keeping.keep(PLACE).is_none());
        keeping.dropped(PLACE);
        assert!(keeping.keep(PLACE).is_some());
    }
}
