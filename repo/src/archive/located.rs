//! Describes a state or a period in the archive.

use super::replay::Point;
use crate::format::layout::SnapshotId;
use crate::format::meta::SnapshotMeta;
use crate::format::record::SegmentHead;
use std::collections::BTreeMap;

/// The latest state at or before a time that the archive can provide.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Located {
    /// The snapshot to which the changes apply.
    pub base: SnapshotId,
    /// `None` if no record can be applied.
    pub point: Option<Point>,
    /// The time of the state.
    pub at_ms: u64,
    /// Why no later change is included.
    pub ending: Ending,
    /// The definitions at that time.
    pub meta: SnapshotMeta,
    /// The database's name at that time.
    pub database: String,
    /// The database's properties, if they changed after the snapshot.
    pub properties: Option<BTreeMap<String, String>>,
    /// Damage that a verification found in the files of these changes.
    pub known_damage: Option<String>,
}

/// What follows a [`Located`] state.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ending {
    /// The next change came after the requested time, so the state is exact.
    Exact,
    /// Nothing: the source was idle, or stopped archiving.
    LastRecord,
    /// A gap, and then another timeline that starts at this time.
    Gap(u64),
    /// A record that cannot be read, and why.
    Damage(String),
}

/// A period without gaps that begins with an intact snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestorableRange {
    /// The range begins at this segment's start.
    pub first: SegmentHead,
    /// The segment in which the range ends.
    pub last: SegmentHead,
    /// The time of the last change.
    pub until_ms: u64,
    /// The damage that ends the range, if any does.
    pub damage: Option<String>,
}
