//! Verification requests: scope, depth and pack selection.

use crate::format::layout::{PackId, PackPrefix, SnapshotId};

const MILLION: u64 = 1_000_000;
/// In a range, the positions of a segment's packs differ only in these bits, so that one job reads the whole segment.
const WITHIN_SEGMENT: u64 = u32::MAX as u64;

/// The parameters of one verification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The snapshots to verify. Their metadata is read in full, and all their packs are looked up in a listing.
    pub scope: Scope,
    /// How the selected packs are checked.
    pub depth: Depth,
    /// Which packs of the snapshots in scope are checked.
    pub selection: Selection,
}

/// A set of snapshots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope {
    /// All snapshots in the repository.
    Repository,
    /// The snapshots with one label.
    Label {
        /// The label.
        label: String,
        /// If set, only the snapshot with this timestamp.
        timestamp: Option<String>,
    },
    /// The snapshots created by one schedule.
    Schedule {
        /// The schedule's id.
        id: String,
        /// The prefix of the schedule's snapshot labels.
        label_prefix: String,
    },
}

/// How much of a pack is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// Read only the footer, which confirms the pack's size.
    Quick,
    /// Every byte.
    Full,
}

/// A subset of the packs. Each pack has a pseudo-random *position*, and packs are checked in that order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selection {
    /// Every pack.
    All,
    /// A random fraction of the packs, at least one.
    Sample {
        /// The fraction to select, in parts per million.
        parts_per_million: u32,
        /// Seeds the sample; a different salt selects different packs.
        salt: u64,
    },
    /// The packs in an inclusive range of positions. Successive runs can cover a repository range by range.
    Range {
        /// The lowest position.
        first: u64,
        /// The highest position.
        last: u64,
    },
}

impl Selection {
    fn hash(self, name: &[u8]) -> u64 {
        let salt = if let Selection::Sample { salt, .. } = self { salt } else { 0 };
        let hash = blake3::Hasher::new().update(&salt.to_le_bytes()).update(name).finalize();
        hash.as_bytes().first_chunk().copied().map_or(0, u64::from_le_bytes)
    }

    fn start_of(self, segment: PackPrefix) -> u64 {
        self.hash(segment.to_string().as_bytes()) & !WITHIN_SEGMENT
    }

    pub(super) fn position(self, pack: &PackId) -> u64 {
        match self {
            Selection::Range { .. } if pack.is_archived() => {
                self.start_of(pack.prefix()) | self.hash(pack.as_bytes()) & WITHIN_SEGMENT
            }
            _ => self.hash(pack.as_bytes()),
        }
    }

    /// The position of a pack that is checked even if it lies outside the bounds. It is near their end, so that a job which
    /// continues another from its checkpoint, with a narrower range, does not skip it.
    pub(super) fn position_within(self, pack: &PackId) -> u64 {
        let (first, last) = self.bounds();
        if self.has_pack(pack) {
            self.position(pack)
        } else {
            last - self.hash(pack.as_bytes()) % last.saturating_sub(first).clamp(1, WITHIN_SEGMENT)
        }
    }

    fn overlaps(self, lowest: u64, highest: u64) -> bool {
        self.bounds().0 <= highest && lowest <= self.bounds().1
    }

    pub(super) fn has_pack(self, pack: &PackId) -> bool {
        let position = self.position(pack);
        self.overlaps(position, position)
    }

    pub(super) fn has_segment(self, id: PackPrefix) -> bool {
        let start = self.start_of(id);
        self.overlaps(start, start | WITHIN_SEGMENT)
    }

    pub(super) fn has_snapshot(self, id: &SnapshotId) -> bool {
        let position = self.hash([id.label(), id.timestamp()].concat().as_bytes());
        self.overlaps(position, position)
    }

    /// The lowest and highest position that can be selected.
    pub(super) fn bounds(self) -> (u64, u64) {
        match self {
            Selection::All | Selection::Sample { .. } => (0, u64::MAX),
            Selection::Range { first, last } => (first, last),
        }
    }

    /// How many of `count` packs within the bounds are selected, lowest positions first.
    pub(super) fn share_of(self, count: usize) -> usize {
        match self {
            Selection::All | Selection::Range { .. } => count,
            Selection::Sample { parts_per_million, .. } => {
                (count as u64 * u64::from(parts_per_million)).div_ceil(MILLION) as usize
            }
        }
    }
}

/// Every byte of the snapshots committed up to `committed_ms` has been read since `since_ms`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Verified {
    /// When the earliest of the pack reads began.
    pub since_ms: u64,
    /// The value of [`Inventory::newest_ms`](super::Inventory::newest_ms) at `since_ms`.
    pub committed_ms: u64,
}

impl Verified {
    /// Whether a snapshot was there from the start of the pass, by the store's clock and by the cluster's.
    pub(super) fn covers(self, committed_ms: u64, covered_ms: u64) -> bool {
        committed_ms <= self.committed_ms && covered_ms <= self.since_ms
    }
}
