//! A batch of the index, which says whose snapshots and segments a repository has, so that a reader can skip the others.

use crate::format::checksum::Checksum;
use crate::format::info::{Content, ScheduleTag, is_default, to_json};
use crate::format::layout::{ObjectKind, PackPrefix, SnapshotId, SnapshotObject};
use crate::format::record::{Link, SegmentHead};
use crate::format::summary::SnapshotSummary;
use coffer_stdx::Result;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(crate) const INDEX_VERSION: u32 = 1;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Batch {
    pub(crate) format: u32,
    pub(crate) snapshots: Vec<IndexedSnapshot>,
    pub(crate) segments: Vec<IndexedSegment>,
}

/// The [`SnapshotSummary`] of the `__info_` object with this checksum and size.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct IndexedSnapshot {
    pub(crate) snapshot: SnapshotId,
    pub(crate) info: Checksum,
    pub(crate) info_bytes: u64,
    database: String,
    #[serde(default, skip_serializing_if = "is_default")]
    database_properties: BTreeMap<String, String>,
    database_id: u64,
    cluster_id: String,
    backup_time_ms: u64,
    content: Content,
    incremental: bool,
    partial: bool,
    new_bytes: u64,
    reused_bytes: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    schedule: Option<ScheduleTag>,
}

/// The start of a segment's first record.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct IndexedSegment {
    pub(crate) segment: SegmentHead,
    pub(crate) previous: Option<Link>,
}

/// What a batch is about, which is enough to tell whether it is still needed.
#[derive(Debug)]
pub(crate) struct BatchKeys {
    /// See [`IndexedSnapshot::key`].
    pub(crate) snapshots: Vec<(Checksum, Checksum)>,
    pub(crate) segments: Vec<PackPrefix>,
}

impl IndexedSnapshot {
    /// The checksums of the info and of this entry.
    pub(crate) fn key(&self) -> Result<(Checksum, Checksum)> {
        Ok((self.info, Checksum::of(&to_json(self)?)))
    }

    pub(crate) fn new(summary: SnapshotSummary, info: Checksum, info_bytes: u64) -> IndexedSnapshot {
        IndexedSnapshot {
            snapshot: summary.id,
            info,
            info_bytes,
            database: summary.database,
            database_properties: summary.database_properties,
            database_id: summary.database_id,
            cluster_id: summary.cluster_id,
            backup_time_ms: summary.backup_time_ms,
            content: summary.content,
            incremental: summary.incremental,
            partial: summary.partial,
            new_bytes: summary.new_bytes,
            reused_bytes: summary.reused_bytes,
            schedule: summary.schedule,
        }
    }

    pub(crate) fn object(&self) -> SnapshotObject {
        SnapshotObject { timestamp: self.snapshot.timestamp().to_owned(), kind: ObjectKind::Info, checksum: self.info }
    }

    pub(crate) fn into_summary(self) -> SnapshotSummary {
        SnapshotSummary {
            id: self.snapshot,
            database: self.database,
            database_properties: self.database_properties,
            database_id: self.database_id,
            cluster_id: self.cluster_id,
            backup_time_ms: self.backup_time_ms,
            content: self.content,
            incremental: self.incremental,
            partial: self.partial,
            new_bytes: self.new_bytes,
            reused_bytes: self.reused_bytes,
            schedule: self.schedule,
        }
    }
}
