//! The leader's record of which backends hold snapshots of a backup's tablets. Pure.

use coffer_proto::ids::{BackendId, TabletId};
use std::collections::BTreeMap;

/// Number of replicas that snapshot (hard-link) each tablet. Compaction eventually merges the pinned version away, so
/// with one snapshot, losing its backend could lose the only copy of that version.
pub(crate) const LINKS: usize = 2;

#[derive(Debug, Clone, PartialEq, Eq)]
struct TabletLinks {
    on: Vec<BackendId>,
    bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Links {
    /// A plan looks up tablets in about the order of their ids, so a hash map would miss the CPU cache for each.
    tablets: BTreeMap<TabletId, TabletLinks>,
}

impl Links {
    pub fn of(&self, tablet: TabletId) -> &[BackendId] {
        self.tablets.get(&tablet).map_or(&[], |made| &made.on)
    }

    pub fn has(&self, tablet: TabletId, backend: BackendId) -> bool {
        self.of(tablet).contains(&backend)
    }

    /// The size of a tablet's snapshot in bytes; 0 if unknown.
    pub fn bytes(&self, tablet: TabletId) -> u64 {
        self.tablets.get(&tablet).map_or(0, |made| made.bytes)
    }

    /// Records a backend's snapshot of a tablet. Returns true if no snapshot of the tablet was recorded before.
    pub(crate) fn add(&mut self, tablet: TabletId, backend: BackendId, bytes: u64) -> bool {
        let known = self.tablets.len();
        let made = self.tablets.entry(tablet).or_insert_with(|| TabletLinks { on: Vec::with_capacity(LINKS), bytes });
        if !made.on.contains(&backend) {
            made.on.push(backend);
        }
        self.tablets.len() > known
    }

    pub(crate) fn remove(&mut self, tablet: TabletId, backend: BackendId) {
        if let Some(made) = self.tablets.get_mut(&tablet) {
            made.on.retain(|other| *other != backend);
        }
    }
}
