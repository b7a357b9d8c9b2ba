//! The part of a snapshot's `__info_` object that listings need.

use crate::format::info::{Content, ScheduleTag, SnapshotInfo, StoredInfo};
use crate::format::layout::SnapshotId;
use std::collections::BTreeMap;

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

impl SnapshotSummary {
    /// Whether the snapshot holds accounts and definitions instead of a database.
    pub fn is_global(&self) -> bool {
        self.database.is_empty()
    }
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
