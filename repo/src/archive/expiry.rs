//! Decides which segments of the archive are no longer needed. Pure.

use super::segment::{Segment, Segments};
use crate::format::layout::PackPrefix;
use std::collections::{BTreeMap, BTreeSet};

/// The state of the snapshot at the start of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Base {
    Absent,
    /// It is being written or dropped, or is damaged.
    Doubtful,
    Intact,
    /// A job reads it.
    Leased,
}

/// The segments that no snapshot leads to, or that are older than their schedule's retention. Oldest first.
pub(crate) fn expired(segments: &Segments, base: impl Fn(&Segment) -> Base) -> Vec<PackPrefix> {
    let follows_unreadable =
        |segment: &Segment| segment.previous.is_some_and(|link| segments.unreadable.contains(&link.segment));
    let useful = segments.reachable(|segment| base(segment) != Base::Absent || follows_unreadable(segment));
    let leased = segments.reachable(|segment| base(segment) == Base::Leased);
    // Segments are visited newest first, so each one's successors are already known.
    let (mut horizons, mut needed_later, mut found) = (BTreeMap::new(), BTreeSet::new(), Vec::new());
    for segment in segments.readable.iter().rev() {
        let head = &segment.head;
        let horizon_ms = *horizons
            .entry((head.source(), &head.schedule_id))
            .or_insert(head.start_ms.saturating_sub(head.retention_ms));
        let is_in_window = !segment.is_closed || needed_later.contains(&head.id);
        let starts_window = base(segment) == Base::Intact && head.start_ms <= horizon_ms;
        if is_in_window && !starts_window {
            needed_later.extend(segment.previous.map(|link| link.segment));
        }
        if !(leased.contains(&head.id) || is_in_window && useful.contains(&head.id)) {
            found.push(head.id);
        }
    }
    found.reverse();
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::checksum::Checksum;
    use crate::format::layout::SnapshotId;
    use crate::format::record::{Link, SegmentHead};
    use Base::{Absent, Doubtful, Intact, Leased};

    /// The number of expired segments in a timeline with one segment every 10 ms and a retention of 15 ms.
    fn count(bases: [Base; 5]) -> usize {
        let mut segments = Segments::default();
        for job in 0..5 {
            let head = SegmentHead::new(PackPrefix::random(), SnapshotId::new("s", "2022-04-08-15-52-29").unwrap());
            let head = SegmentHead { job, start_ms: job * 10, retention_ms: 15, ..head };
            let previous = segments.readable.last().map(|last| Link::new(last.head.id, 0, Checksum::of(b"")));
            segments.readable.push(Segment { head, previous, known_last: 0, is_closed: job < 4 });
        }
        let found = expired(&segments, |segment| bases[segment.head.job as usize]);
        assert!(found.iter().zip(&segments.readable).all(|(id, segment)| *id == segment.head.id));
        found.len()
    }

    #[test]
    fn the_window_starts_at_an_intact_snapshot_before_the_retention() {
        assert_eq!(count([Intact; 5]), 2);
        assert_eq!(count([Intact, Intact, Doubtful, Intact, Intact]), 1);
        assert_eq!(count([Intact, Absent, Absent, Absent, Intact]), 0);
        assert_eq!(count([Leased, Intact, Intact, Intact, Intact]), 0);
        assert_eq!(count([Absent, Absent, Absent, Intact, Absent]), 3);
    }
}
