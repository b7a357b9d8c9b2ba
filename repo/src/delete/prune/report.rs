//! The report of a PRUNE: objects counted by folder and by the reason to delete or keep them.

use crate::format::layout::SnapshotId;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// What PRUNE deleted, or would delete.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PruneReport {
    /// One entry per folder and outcome. Objects that snapshots reference are not listed.
    pub items: Vec<PruneItem>,
    /// References that could not be read, and what was kept because of that.
    pub problems: Vec<String>,
}

/// Objects in one job's pack folder or one snapshot folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PruneItem {
    /// The folder.
    pub path: String,
    /// Whether the objects were deleted, as opposed to kept.
    pub deleted: bool,
    /// The number of objects.
    pub objects: u64,
    /// The objects' total size.
    pub bytes: u64,
    /// Why the objects were deleted or kept.
    pub reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    /// No snapshot or running job needs the object. Every other variant is a reason to keep it.
    Unreferenced,
    /// The object's job took no lease and may still be running.
    Recent,
    /// The object is in the newest segment of another cluster's archive.
    MayBeOpen,
    /// The object is in a segment that this cluster writes, and to which no snapshot leads.
    Open,
    /// The object is in another segment to which no snapshot is known to lead.
    Stranded,
    Leased {
        holder: String,
    },
    Held,
    LostInfo,
    /// Protected by S3 Object Lock, with a description of the lock.
    Locked(String),
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::Unreferenced => f.write_str("no snapshot or running job needs it"),
            Reason::Recent => {
                f.write_str("no readable snapshot or lease accounts for it, and it is less than 7 days old")
            }
            Reason::MayBeOpen => f.write_str("another cluster archived changes here within 7 days, and may add more. Prune from that cluster, or with \
                 cofferctl repository prune if it is gone"),
            Reason::Open => f.write_str(
                "no snapshot leads to these archived changes, but their schedule may add more. Prune again \
                 when its next backup and copy have finished (resume it if it is paused), or after dropping it",
            ),
            Reason::Stranded => f.write_str(
                "no readable snapshot leads to these archived changes, but a running job or a repair may need them. \
                 Prune again later; if they stay, run VERIFY REPOSITORY",
            ),
            Reason::Leased { holder } => write!(f, "leased by {holder}"),
            Reason::Held => f.write_str("the snapshot is on hold"),
            Reason::LostInfo => f.write_str("the snapshot has lost its info"),
            Reason::Locked(lock) => f.write_str(lock),
        }
    }
}

/// What the operator must know of, and the snapshots that it concerns.
#[derive(Default)]
pub(super) struct Problems {
    pub(super) texts: Vec<String>,
    pub(super) snapshots: BTreeSet<SnapshotId>,
}

impl Problems {
    pub(super) fn add(&mut self, snapshot: SnapshotId, text: String) {
        self.snapshots.insert(snapshot);
        self.texts.push(text);
    }
}

/// The number and total size of objects, by folder and reason.
#[derive(Default)]
pub(super) struct Tally(BTreeMap<(String, Reason), (u64, u64)>);

impl Tally {
    pub(super) fn add(&mut self, folder: String, reason: Reason, bytes: u64) {
        let (objects, total_bytes) = self.0.entry((folder, reason)).or_default();
        *objects += 1;
        *total_bytes += bytes;
    }

    /// The report items, ordered by folder and then by the text of the reason.
    pub(super) fn into_items(self) -> Vec<PruneItem> {
        let mut items = Vec::new();
        for ((path, reason), (objects, bytes)) in self.0 {
            let deleted = reason == Reason::Unreferenced;
            items.push(PruneItem { path, deleted, objects, bytes, reason: reason.to_string() });
        }
        items.sort_by(|a, b| (&a.path, &a.reason).cmp(&(&b.path, &b.reason)));
        items
    }
}
