//! The tablets that each backend still has to snapshot for a backup. Pure.
//!
//! Choosing replicas visits every tablet, and a large backup plans after each of hundreds of tasks. So the choice is kept until
//! its [`Premises`] change. It only says which tasks to start: whether the snapshots are complete is always decided anew.

use coffer_proto::ids::{BackendId, TabletId};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The tablets of each backend, with their versions.
pub(crate) type Wanted = BTreeMap<BackendId, VecDeque<(TabletId, u64)>>;

/// What a choice of replicas depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Premises {
    /// The class of each backend's availability.
    pub(crate) backends: Vec<(BackendId, u8)>,
    /// The order of magnitude of the bad replicas. Substitutes for further ones are chosen when the queues are empty.
    pub(crate) bad_replicas: u32,
    /// The number of partitions that are carried over, and whether that may still change.
    pub(crate) carried: (usize, bool),
}

pub(crate) struct Queues {
    pub(crate) premises: Premises,
    pub(crate) wanted: Wanted,
    /// When a backend that some tablet waits for may be available again.
    pub(crate) wake: Option<u64>,
}

/// A cache, so a copy starts empty and all are equal.
#[derive(Default)]
pub(crate) struct SnapshotQueues(Mutex<Option<Queues>>);

impl SnapshotQueues {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Option<Queues>> {
        // Poisoning is harmless: any queues are valid.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Clone for SnapshotQueues {
    fn clone(&self) -> SnapshotQueues {
        SnapshotQueues::default()
    }
}

impl PartialEq for SnapshotQueues {
    fn eq(&self, _: &SnapshotQueues) -> bool {
        true
    }
}

impl fmt::Debug for SnapshotQueues {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("SnapshotQueues")
    }
}
