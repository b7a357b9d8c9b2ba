//! Mutual exclusion between copying to a replica and dropping it.
//!
//! The locks are in the leader's memory. A backend finishes drops from an earlier leader before it starts a copy.

use coffer_proto::ids::{BackendId, TabletId};
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub(super) type ReplicaKey = (TabletId, BackendId);

/// The replicas that are being copied to or dropped.
#[derive(Debug, Default)]
pub(super) struct ReplicaLocks {
    places: Mutex<LockTable>,
}

#[derive(Debug, Default)]
struct LockTable {
    kept: HashMap<ReplicaKey, u32>,
    dropping: HashSet<ReplicaKey>,
}

/// A guard that keeps a replica from being dropped while it is being copied and the catalog does not list it.
#[derive(Debug)]
pub struct CopyGuard {
    locks: Arc<ReplicaLocks>,
    place: ReplicaKey,
}

impl ReplicaLocks {
    fn marks(&self) -> MutexGuard<'_, LockTable> {
        // Poisoning is harmless: nothing panics under the lock.
        self.places.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks a replica for copying; `None` while it is being dropped.
    pub(super) fn keep(self: &Arc<ReplicaLocks>, place: ReplicaKey) -> Option<CopyGuard> {
        let mut marks = self.marks();
        if marks.dropping.contains(&place) {
            return None;
        }
        *marks.kept.entry(place).or_default() += 1;
        Some(CopyGuard { locks: Arc::clone(self), place })
    }

    /// Locks a replica for dropping; `None` while it is being copied to or dropped.
    pub(super) fn try_begin_drop(&self, place: ReplicaKey) -> Option<DropGuard<'_>> {
        let mut marks = self.marks();
        (!marks.kept.contains_key(&place) && marks.dropping.insert(place)).then(|| DropGuard { locks: self, place })
    }
}

/// Blocks copies to a replica while it exists. A guard, because losing leadership can cancel the drop at any await.
pub(super) struct DropGuard<'a> {
    locks: &'a ReplicaLocks,
    place: ReplicaKey,
}

impl Drop for DropGuard<'_> {
    fn drop(&mut self) {
        self.locks.marks().dropping.remove(&self.place);
    }
}

impl Drop for CopyGuard {
    fn drop(&mut self) {
        let mut marks = self.locks.marks();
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

    const PLACE: ReplicaKey = (TabletId(10), BackendId(3));

    #[test]
    fn copying_and_dropping_exclude_each_other() {
        let locks = Arc::new(ReplicaLocks::default());
        let (first, second) = (locks.keep(PLACE).unwrap(), locks.keep(PLACE).unwrap());
        drop(first);
        assert!(locks.try_begin_drop(PLACE).is_none());
        drop(second);
        let dropping = locks.try_begin_drop(PLACE).unwrap();
        assert!(locks.try_begin_drop(PLACE).is_none());
        assert!(locks.keep(PLACE).is_none());
        drop(dropping);
        assert!(locks.keep(PLACE).is_some());
    }
}
