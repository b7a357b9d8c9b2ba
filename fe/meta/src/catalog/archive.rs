//! The progress of one database's continuous backup under one schedule.

use crate::catalog::schedule::Failure;
use coffer_proto::ids::JobId;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// A segment is long once it has this many files and DELETEs, or records. Applying a command depends on them.
const SEGMENT_ITEMS: u64 = 100_000;
const SEGMENT_RECORDS: u64 = 20_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Archive {
    /// The segment that is being written.
    pub segment: Option<OpenSegment>,
    /// The segments to write after it, oldest first.
    pub anchors: VecDeque<Anchor>,
    /// The backup that started the timeline; `None` after a gap, until the next one starts.
    pub first_job: Option<JobId>,
    /// Whether a backup of this timeline has finished. Until then nothing can be restored from it.
    pub has_base: bool,
    /// Why the last attempt to write failed.
    pub error: Option<Failure>,
    /// Why the previous timeline ended, or this one lost its base. Cleared once it has a base.
    pub gap: Option<Failure>,
}

impl Archive {
    /// Whether so many changes follow the last snapshot that the schedule should take another before its next run.
    pub fn has_long_segment(&self) -> bool {
        self.segment.as_ref().is_some_and(|open| open.items >= SEGMENT_ITEMS || open.number >= SEGMENT_RECORDS)
    }

    /// The journal position of the next change to write; `None` if there is no timeline.
    pub fn next_position(&self) -> Option<u64> {
        self.segment.as_ref().map(|segment| segment.position).or_else(|| Some(self.anchors.front()?.position))
    }

    /// The anchor whose segment must be opened before any further change is written.
    pub fn due_anchor(&self) -> Option<&Anchor> {
        self.anchors.front().filter(|anchor| Some(anchor.position) == self.next_position())
    }

    pub fn newest_anchor(&self) -> Option<&Anchor> {
        self.anchors.back().or(self.segment.as_ref().map(|open| &open.anchor))
    }

    pub(crate) fn end_timeline(&mut self, reason: &str, now_ms: u64) {
        *self = Archive { gap: Some(Failure::new(reason, now_ms)), ..Archive::default() };
    }
}

/// The point in the journal at which a scheduled backup pinned the database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Anchor {
    pub position: u64,
    pub at_ms: u64,
    pub job: JobId,
    pub database: String,
    pub label: String,
    pub timestamp: String,
    /// The backup's pack prefix, which also names the segment.
    pub pack_prefix: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OpenSegment {
    pub anchor: Anchor,
    /// The journal position after the last record.
    pub position: u64,
    /// The time of the last archived change, or of the anchor.
    pub until_ms: u64,
    /// The number and the checksum of the last record.
    pub number: u64,
    pub checksum: String,
    /// The files and DELETEs in all records.
    pub items: u64,
}
