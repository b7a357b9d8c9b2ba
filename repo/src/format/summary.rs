//! The part of a snapshot's `__info_` object that listings need.

use crate::format::info::{Content, ScheduleTag, SnapshotInfo, StoredInfo};
use crate::format::layout::SnapshotId;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum tables that a message names.
const MAX_NAMED: usize = 5;

/// The partitions that a backup left out because they had lost tablets, by table name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LostPartitions(pub(super) BTreeMap<String, BTreeSet<String>>);

impl LostPartitions {
    /// Whether the snapshot lacks none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The tables of which the snapshot lacks a partition.
    pub fn tables(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Whether the snapshot lacks any partition of this table.
    pub fn has_table(&self, table: &str) -> bool {
        self.0.contains_key(table)
    }

    /// Whether the snapshot lacks this partition.
    pub fn has(&self, table: &str, partition: &str) -> bool {
        self.0.get(table).is_some_and(|partitions| partitions.contains(partition))
    }

    /// Keeps the partitions that `other` lacks too. Returns whether that removed any.
    pub fn keep_common(&mut self, other: &LostPartitions) -> bool {
        let before = self.clone();
        self.0.iter_mut().for_each(|(table, partitions)| partitions.retain(|name| other.has(table, name)));
        self.0.retain(|_, partitions| !partitions.is_empty());
        *self != before
    }

    /// Such as "lacks the partitions with lost tablets of table orders"; `None` if the snapshot lacks none.
    pub fn describe(&self) -> Option<String> {
        let tables: Vec<&str> = self.0.keys().take(MAX_NAMED).map(String::as_str).collect();
        let more = self.0.len().checked_sub(MAX_NAMED + 1).map(|more| format!(" and {} more", more + 1));
        let noun = if tables.len() == 1 { "table" } else { "tables" };
        (!self.is_empty()).then(|| {
            format!(
                "lacks the partitions with lost tablets of {noun} {}{}",
                tables.join(", "),
                more.unwrap_or_default()
            )
        })
    }
}

/// The fields of a snapshot's `__info_` object, without the lists of tables and manifest parts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotSummary {
    /// Label and timestamp.
    pub id: SnapshotId,
    /// The database's name when the snapshot was taken. Empty in a global snapshot.
    pub database: String,
    /// The database's properties when the snapshot was taken.
    pub database_properties: BTreeMap<String, String>,
    /// The database's id in its cluster.
    pub database_id: u64,
    /// The id of the cluster that took the snapshot.
    pub cluster_id: String,
    /// The backup time, in milliseconds since 1970 UTC.
    pub backup_time_ms: u64,
    /// Whether the snapshot includes data.
    pub content: Content,
    /// Whether an incremental backup was requested, even if there was nothing to reuse.
    pub incremental: bool,
    /// Whether ON or EXCLUDE left out part of the database.
    pub partial: bool,
    /// Bytes of the files that this snapshot's job uploaded.
    pub new_bytes: u64,
    /// Bytes of the files that were reused from earlier snapshots.
    pub reused_bytes: u64,
    /// The schedule that took the snapshot.
    pub schedule: Option<ScheduleTag>,
}

pub(crate) fn summarize(id: SnapshotId, stored: StoredInfo<SnapshotInfo>) -> SnapshotSummary {
    let StoredInfo { info, origin, reused_bytes, .. } = stored;
    SnapshotSummary {
        id,
        database: info.database,
        database_properties: origin.database_properties,
        database_id: info.database_id,
        cluster_id: info.cluster_id,
        backup_time_ms: info.backup_time_ms,
        content: info.content,
        incremental: origin.incremental,
        partial: origin.partial,
        new_bytes: info.totals.bytes.saturating_sub(reused_bytes),
        reused_bytes,
        schedule: origin.schedule,
    }
}
