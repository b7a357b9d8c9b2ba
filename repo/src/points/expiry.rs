//! Decides which segments no recovery point within `continuous_retention` needs. Reads no clock. Pure.

use super::bases::{self, Base};
use crate::archive::segment::{Segment, Segments};
use crate::format::layout::{PackPrefix, SnapshotId};
use std::collections::BTreeSet;

/// The segments to delete, oldest first.
pub(super) fn expired(segments: &Segments, base: impl Fn(&Segment) -> Base) -> Vec<PackPrefix> {
    let state = |segment: &&Segment| match base(segment) {
        Base::Absent if segment.previous().is_some_and(|link| segments.unreadable.contains(&link.segment)) => {
            Base::Doubtful
        }
        state => state,
    };
    let mut kept = segments.reachable(|segment| base(segment) == Base::Leased);
    for series in segments.by_schedule() {
        kept.extend(
            needed(&series, &Vec::from_iter(series.iter().map(state))).into_iter().map(|at| series[at].head.id),
        );
    }
    segments.readable.iter().map(|segment| segment.head.id).filter(|id| !kept.contains(id)).collect()
}

/// What [`expired`] finds if only the `confirmed` snapshots count as intact.
pub(crate) struct Expiry {
    pub(crate) expired: Vec<PackPrefix>,
    /// The snapshots to confirm next, because more segments expire if they are intact.
    pub(crate) awaited: BTreeSet<SnapshotId>,
}

/// Like [`expired`], but no segment is given up for a snapshot that merely looks intact in a listing.
pub(crate) fn confirmed_expiry(
    segments: &Segments,
    base: impl Fn(&Segment) -> Base,
    confirmed: &BTreeSet<SnapshotId>,
) -> Expiry {
    // A leased snapshot may go as soon as its job ends, so it replaces nothing. But a schedule keeps its newest one, which
    // its copy job reads during almost every prune.
    let newest = BTreeSet::from_iter(segments.by_schedule().filter_map(|series| Some(series.last()?.head.id)));
    let base = |segment: &Segment| match base(segment) {
        Base::LeasedIntact if newest.contains(&segment.head.id) => Base::Intact,
        Base::LeasedIntact => Base::Leased,
        state => state,
    };
    let is_assumed = |segment: &Segment| base(segment).is_intact() && !confirmed.contains(&segment.head.snapshot);
    let likely = BTreeSet::from_iter(expired(segments, base));
    let mut certain = expired(segments, |segment| if is_assumed(segment) { Base::Doubtful } else { base(segment) });
    certain.retain(|id| likely.contains(id));
    let (disputed, mut awaited) = (&likely - &certain.iter().copied().collect(), BTreeSet::new());
    for series in segments.by_schedule().filter(|series| series.iter().any(|one| disputed.contains(&one.head.id))) {
        let mut needs_successor = false;
        for segment in series {
            let replaces = needs_successor && !likely.contains(&segment.head.id);
            if is_assumed(segment) && (replaces || matches!(base(segment), Base::Held | Base::LastVerified)) {
                awaited.insert(segment.head.snapshot.clone());
                needs_successor &= !replaces;
            }
            needs_successor |= disputed.contains(&segment.head.id);
        }
    }
    Expiry { expired: certain, awaited }
}

/// The indexes of the segments of one database and schedule that stay.
fn needed(series: &[&Segment], states: &[Base]) -> BTreeSet<usize> {
    let (mut links, ages) = (bases::predecessors(series.iter().copied()), Segment::ages(series));
    for at in (1..series.len()).filter(|at| series[*at].has_lost_link && !states[*at].is_intact()) {
        links[at] = Some(at - 1);
    }
    let (bases, retention_ms) =
        (bases::nearest(&links, states), series.last().map_or(0, |newest| newest.head.retention_ms));
    let is_promised = series.last().is_some_and(|newest| newest.head.is_promised);
    let last_intact = states.iter().rposition(|state| state.is_intact());
    let newest_start_ms = series.last().map_or(0, |newest| newest.head.start_ms);
    // Whether a later segment needs this one, and whether an intact snapshot continues its timeline.
    let (mut leads_on, mut is_continued) = (vec![false; series.len()], vec![false; series.len()]);
    // The last verified snapshot must not shorten the archive that an older one would have kept.
    let is_only_verified = |base: usize| {
        let mut earlier = std::iter::successors(links[base], |at| links[*at]).map(|at| states[at]);
        states[base] == Base::LastVerified && !earlier.any(|state| matches!(state, Base::Intact | Base::Doubtful))
    };
    let mut found = BTreeSet::new();
    for at in (0..series.len()).rev() {
        let is_recent = ages.get(at + 1).is_none_or(|age_ms| *age_ms < retention_ms);
        // A copy of the cluster has its own job ids, so it may still be writing a segment that seems to come early.
        let may_be_open = !series[at].is_closed
            && (last_intact <= Some(at) || newest_start_ms.abs_diff(series[at].head.start_ms) < retention_ms);
        let is_outlived = |base: usize| {
            base != at
                && (matches!(states[base], Base::Held | Base::Lingering) || is_only_verified(base))
                && !is_promised
                && ages[base] / 2 >= retention_ms
                && is_continued[at]
                && !states[base..=at].contains(&Base::Doubtful)
        };
        if bases[at].is_some_and(|base| leads_on[at] || may_be_open || is_recent && !is_outlived(base)) {
            found.insert(at);
        }
        if let Some(before) = links[at] {
            leads_on[before] |= found.contains(&at) && !states[at].is_intact();
            is_continued[before] |= is_continued[at] || states[at].is_intact();
        }
    }
    found
}
