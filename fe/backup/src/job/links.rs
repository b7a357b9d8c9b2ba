//! Which backends have the snapshots of a backup's tablets, as far as this leader has heard. Pure.

use coffer_proto::ids::{BackendId, TabletId};
use std::collections::HashMap;

/// Replicas of a tablet that link its snapshot. Compaction forgets a pinned version some time after the cut, so that a backend
/// which is lost later would take the only copy of it along.
pub(crate) const LINKS: usize = 2;

/// The snapshot of one tablet.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Made {
    on: Vec<BackendId>,
    bytes: u64,
}

/// The snapshots of a job.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Links(HashMap<TabletId, Made>);

impl Links {
    /// The backends that have the snapshot of a tablet.
    pub fn of(&self, tablet: TabletId) -> &[BackendId] {
        self.0.get(&tablet).map_or(&[], |made| &made.on)
    }

    /// Whether a backend has the snapshot of a tablet.
    pub fn has(&self, tablet: TabletId, backend: BackendId) -> bool {
        self.of(tablet).contains(&backend)
    }

    /// Bytes of a tablet; 0 when not known.
    pub fn bytes(&self, tablet: TabletId) -> u64 {
        self.0.get(&tablet).map_or(0, |made| made.bytes)
    }

    /// A backend made the snapshot of a tablet. True when that is the first one this leader hears of.
    pub(crate) fn add(&mut self, tablet: TabletId, backend: BackendId, bytes: u64) -> bool {
        let known = self.0.len();
        let made = self.0.entry(tablet).or_insert_with(|| Made { on: Vec::with_capacity(LINKS), bytes });
        if !made.on.contains(&backend) {
            made.on.push(backend);
        }
        self.0.len() > known
    }

    /// A backend does not have it any more.
    pub(crate) fn remove(&mut self, tablet: TabletId, backend: BackendId) {
        if let Some(made) = self.0.get_mut(&tablet) {
            made.on.retain(|other| *other != backend);
        }
    }
}
