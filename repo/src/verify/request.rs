//! What to verify.

use crate::format::layout::PackId;

const MILLION: u64 = 1_000_000;

/// One verification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The snapshots. Their metadata is read in full, and all their packs are looked up in a listing.
    pub scope: Scope,
    /// How the selected packs are checked.
    pub depth: Depth,
    /// Which of their packs are checked.
    pub selection: Selection,
}

/// A set of snapshots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope {
    /// All of them.
    Repository,
    /// Those of one label.
    Label {
        /// The label.
        label: String,
        /// Narrows it to one snapshot.
        timestamp: Option<String>,
    },
    /// Those that a schedule took.
    Schedule {
        /// The schedule's id.
        id: String,
        /// What its labels start with.
        label_prefix: String,
    },
}

/// How much of a pack is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// The footer, which proves the size.
    Quick,
    /// Every byte.
    Full,
}

/// A subset of the packs. Each pack has a pseudo-random *position*, and packs are checked in that order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selection {
    /// Every pack.
    All,
    /// A random share, of at least one pack.
    Sample {
        /// The share.
        parts_per_million: u32,
        /// Another value picks other packs.
        salt: u64,
    },
    /// The packs within these positions, inclusive. Successive ranges cover a repository in turns.
    Range {
        /// The lowest position.
        first: u64,
        /// The highest position.
        last: u64,
    },
}

impl Selection {
    pub(super) fn position(self, pack: &PackId) -> u64 {
        let salt = if let Selection::Sample { salt, .. } = self { salt } else { 0 };
        let hash = blake3::Hasher::new().update(&salt.to_le_bytes()).update(pack.as_bytes()).finalize();
        hash.as_bytes().first_chunk().copied().map_or(0, u64::from_le_bytes)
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
