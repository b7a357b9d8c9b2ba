//! The content of a health record, which stores verification results.

use crate::format::checksum::Checksum;
use crate::format::info::{SnapshotInfo, is_default};
use crate::format::layout::{PackId, PackPrefix, SnapshotId};
use crate::format::pack::BlobEntry;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// How the `metadata_damage` of a snapshot begins if a drill has found wrong rows in it. This text is part of the format.
pub(crate) const WRONG_ROWS: &str = "a drill found wrong rows";
/// These two precede the ids at the end of that text, and are part of the format too.
const DATABASE: &str = " (database ";
const CLUSTER: &str = " of cluster ";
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

    pub(crate) fn wrong_rows(&self) -> Option<String> {
        self.metadata_damage.clone().filter(|text| text.starts_with(WRONG_ROWS))
    }

    pub(crate) fn merge(&mut self, other: SnapshotHealth) {
        self.checked_ms = self.checked_ms.max(other.checked_ms);
        self.verified_ms = self.verified_ms.max(other.verified_ms);
        self.metadata_damage = other.wrong_rows().or(self.metadata_damage.take()).or(other.metadata_damage);
        self.data_damage = self.data_damage.take().or(other.data_damage);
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

/// A drill's finding about one snapshot and its copies.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct WrongRows {
    pub(crate) id: SnapshotId,
    pub(crate) identity: String,
    pub(crate) problem: String,
}

impl WrongRows {
    /// `identity` comes from [`WrongRows::identity_of`], and `problem` from [`WrongRows::problem_in`].
    pub fn new(id: SnapshotId, identity: String, problem: String) -> WrongRows {
        WrongRows { id, identity, problem }
    }

    /// The mark that repositories store for this finding.
    pub fn mark(&self) -> Option<Mark> {
        Mark::parse(&self.id, &self.problem)
    }

    /// Tells a snapshot's copies from other snapshots with the same label and timestamp.
    pub fn identity_of(info: &SnapshotInfo) -> String {
        format!("{}/{}", info.pack_prefix, info.meta.name)
    }

    /// The text of the mark. It ends with the snapshot's source, because the snapshot's info may get lost.
    pub fn problem_in(info: &SnapshotInfo, partition: &str) -> String {
        format!(
            "{WRONG_ROWS} in {partition}, which REPAIR cannot correct. Take a full backup, drill that, and drop this \
             snapshot{DATABASE}{}{CLUSTER}{})",
            info.database_id, info.cluster_id
        )
    }
}

/// What a repository's mark of wrong rows says, even after its snapshot is gone.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mark {
    /// The marked snapshot.
    pub id: SnapshotId,
    /// The id of the cluster that took the snapshot.
    pub cluster_id: String,
    /// The database's id in that cluster.
    pub database_id: u64,
}

impl Mark {
    /// `problem` comes from [`WrongRows::problem_in`].
    pub(crate) fn parse(id: &SnapshotId, problem: &str) -> Option<Mark> {
        let (database, cluster) = problem.rsplit_once(DATABASE)?.1.strip_suffix(')')?.split_once(CLUSTER)?;
        Some(Mark { id: id.clone(), cluster_id: cluster.to_owned(), database_id: database.parse().ok()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_mark_names_its_source_whatever_the_partition_is_called() {
        let id = SnapshotId::new("s", "2026-01-01-00-00-00").unwrap();
        let stored = "a drill found wrong rows in d.t (database 1 of cluster x), which REPAIR cannot correct. Take a full \
                      backup, drill that, and drop this snapshot (database 10004 of cluster 7f3a)";
        let mark = Mark::parse(&id, stored).unwrap();
        assert_eq!((mark.cluster_id.as_str(), mark.database_id), ("7f3a", 10004));
    }
}
