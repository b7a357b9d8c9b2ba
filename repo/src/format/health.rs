//! The content of a health record, which stores verification results.

use crate::format::checksum::Checksum;
use crate::format::info::is_default;
use crate::format::layout::{PackId, PackPrefix, SnapshotId};
use crate::format::pack::BlobEntry;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Per snapshot. The newest stay.
const MAX_DRILLED_RANGES: usize = 64;

/// The damage in one pack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackDamage {
    /// The pack.
    pub pack: PackId,
    /// The first problem found.
    pub problem: String,
    /// Start and end offsets of the referenced blobs that are unreadable, in order. Empty if every snapshot still restores.
    pub lost: Vec<(u64, u64)>,
}

impl PackDamage {
    /// Whether this blob is unreadable.
    pub fn loses(&self, blob: &BlobEntry) -> bool {
        let next = self.lost.partition_point(|(_, end)| *end <= blob.offset);
        self.lost.get(next).is_some_and(|(start, _)| *start < blob.offset.saturating_add(blob.length))
    }

    /// The damage outside `blobs`, which are in offset order; `None` if there is none.
    pub(crate) fn outside(&self, blobs: &[BlobEntry]) -> Option<PackDamage> {
        let mut lost = Vec::new();
        for &(mut start, end) in &self.lost {
            let first = blobs.partition_point(|blob| blob.offset.saturating_add(blob.length) <= start);
            for blob in blobs[first..].iter().take_while(|blob| blob.offset < end) {
                lost.extend((start < blob.offset).then_some((start, blob.offset)));
                start = blob.offset.saturating_add(blob.length);
            }
            lost.extend((start < end).then_some((start, end)));
        }
        (!lost.is_empty()).then(|| PackDamage { pack: self.pack, problem: self.problem.clone(), lost })
    }
}

/// The verification results of one snapshot. Times are milliseconds since 1970 UTC, or 0 for never.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SnapshotHealth {
    /// When a verification of any kind last covered the snapshot.
    pub checked_ms: u64,
    /// Every byte of the snapshot has been read since this time.
    pub verified_ms: u64,
    /// Describes damage to the snapshot's `__info_`, `__meta_` or manifest parts, or the wrong rows that a drill found.
    #[serde(skip_serializing_if = "is_default")]
    pub metadata_damage: Option<String>,
    /// Describes damage to the snapshot's packs.
    #[serde(skip_serializing_if = "is_default")]
    pub data_damage: Option<String>,
}

impl SnapshotHealth {
    /// The known damage, if any.
    pub fn damage(&self) -> Option<&str> {
        self.metadata_damage.as_deref().or(self.data_damage.as_deref())
    }
}

/// The partitions of a snapshot that passed drills have read: the first and last id of each range, and the time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Drilled(Vec<(u64, u64, u64)>);

impl Drilled {
    /// `all` are the ids of the snapshot's partitions.
    pub(crate) fn of(all: &BTreeSet<u64>, read: &BTreeSet<u64>, since_ms: u64) -> Drilled {
        let all = Vec::from_iter(all.iter().copied());
        let runs = all.split(|id| !read.contains(id));
        Drilled(runs.filter_map(|run| Some((*run.first()?, *run.last()?, since_ms))).collect())
    }

    pub(crate) fn read_ms(&self, partition: u64) -> Option<u64> {
        self.0.iter().filter(|(first, last, _)| (*first..=*last).contains(&partition)).map(|(.., ms)| *ms).max()
    }

    pub(crate) fn merge(&mut self, other: Drilled) {
        self.0.extend(other.0);
        self.0.sort_unstable_by_key(|(first, last, ms)| std::cmp::Reverse((*ms, *first, *last)));
        self.0.dedup();
        self.0.truncate(MAX_DRILLED_RANGES);
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct HealthRecord {
    pub(crate) format: u32,
    /// A random value that gives identical records from two writers different file names.
    pub(crate) nonce: PackPrefix,
    pub(crate) replaces: BTreeSet<Checksum>,
    pub(crate) packs: Vec<PackDamage>,
    pub(crate) snapshots: Vec<SnapshotEntry>,
    /// Some of the archive's damaged segments.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) segments: BTreeSet<PackPrefix>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotEntry {
    pub(crate) snapshot: SnapshotId,
    #[serde(flatten)]
    pub(crate) health: SnapshotHealth,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) drilled: Option<Drilled>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) covered_ms: Option<u64>,
}
