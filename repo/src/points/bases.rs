//! Decides which snapshot each segment is restored from. Ranges and expiry both follow this. Pure.

use crate::archive::segment::Segment;
use crate::format::layout::PackPrefix;
use std::collections::BTreeMap;

/// The state of the snapshot at the start of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Base {
    Absent,
    /// It is being written or dropped, is damaged, or is attached and may expire when that ends.
    Doubtful,
    /// Only an attachment keeps it.
    Lingering,
    Intact,
    /// Intact, and on hold.
    Held,
    /// Intact, and kept only as the last verified snapshot.
    LastVerified,
    /// A job reads it.
    Leased,
    /// A job reads it, and it is intact.
    LeasedIntact,
}

impl Base {
    pub(super) fn is_intact(self) -> bool {
        matches!(self, Base::Intact | Base::Held | Base::LastVerified)
    }
}

/// For each segment, the index of the one that it continues. `segments` are in the order of the log.
pub(super) fn predecessors<'a>(segments: impl IntoIterator<Item = &'a Segment>) -> Vec<Option<usize>> {
    let mut seen: BTreeMap<PackPrefix, usize> = BTreeMap::new();
    let find = |(at, segment): (usize, &Segment)| {
        let found = segment.previous().and_then(|link| seen.get(&link.segment).copied());
        seen.insert(segment.head.id, at);
        found
    };
    segments.into_iter().enumerate().map(find).collect()
}

/// For each segment, the index of its base: the nearest intact snapshot that leads to it, or else the nearest of any kind.
pub(super) fn nearest(predecessors: &[Option<usize>], states: &[Base]) -> Vec<Option<usize>> {
    let mut bases: Vec<Option<usize>> = Vec::new();
    for (at, state) in states.iter().enumerate() {
        let (inherited, own) =
            (predecessors[at].and_then(|before| bases[before]), (*state != Base::Absent).then_some(at));
        bases.push(inherited.into_iter().chain(own).max_by_key(|base| states[*base].is_intact()));
    }
    bases
}
