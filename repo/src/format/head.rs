//! The head of a segment as it is kept in memory. A repository can have hundreds of thousands.

use crate::format::layout::{PackPrefix, SnapshotId};
use crate::format::record::{Link, SegmentHead};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// A [`SegmentHead`] that shares what rarely changes with the other segments of its archive.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CompactHead {
    /// See [`SegmentHead::id`].
    pub id: PackPrefix,
    /// See [`SegmentHead::snapshot`].
    pub snapshot: SnapshotId,
    /// See [`SegmentHead::start_ms`].
    pub start_ms: u64,
    pub(crate) job: u64,
    /// The link in its first record, if that has been read.
    pub(crate) stored_link: Option<Link>,
    pub(crate) series: Arc<Series>,
}

/// The fields of a [`SegmentHead`] that are usually the same for all segments of a database and a schedule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Series {
    /// See [`SegmentHead::database_id`].
    pub database_id: u64,
    /// See [`SegmentHead::database`].
    pub database: String,
    /// See [`SegmentHead::cluster_id`].
    pub cluster_id: String,
    /// See [`SegmentHead::schedule_id`].
    pub schedule_id: String,
    /// See [`SegmentHead::retention_ms`].
    pub retention_ms: u64,
    /// See [`SegmentHead::is_promised`].
    pub is_promised: bool,
}

impl CompactHead {
    pub(crate) fn new(head: SegmentHead, stored_link: Option<Link>) -> CompactHead {
        let SegmentHead {
            id,
            snapshot,
            job,
            start_ms,
            database,
            database_id,
            cluster_id,
            schedule_id,
            retention_ms,
            is_promised,
        } = head;
        let series = Arc::new(Series { database_id, database, cluster_id, schedule_id, retention_ms, is_promised });
        CompactHead { id, snapshot, start_ms, job, stored_link, series }
    }

    pub(crate) fn expanded(&self) -> SegmentHead {
        let CompactHead { id, snapshot, start_ms, job, series, .. } = self.clone();
        let Series { database_id, database, cluster_id, schedule_id, retention_ms, is_promised } =
            Arc::unwrap_or_clone(series);
        SegmentHead {
            id,
            snapshot,
            job,
            start_ms,
            database,
            database_id,
            cluster_id,
            schedule_id,
            retention_ms,
            is_promised,
        }
    }

    pub(crate) fn source(&self) -> (&str, u64) {
        (&self.cluster_id, self.database_id)
    }
}

impl Deref for CompactHead {
    type Target = Series;

    fn deref(&self) -> &Series {
        &self.series
    }
}

impl DerefMut for CompactHead {
    fn deref_mut(&mut self) -> &mut Series {
        Arc::make_mut(&mut self.series)
    }
}
