//! Decides which segments no recovery point within `continuous_retention` needs. Reads no clock. Pure.

use super::bases::{self, Base};
use crate::archive::segment::{Segment, Segments};
use crate::format::layout::{PackPrefix, SnapshotId};
use std::collections::{BTreeMap, BTreeSet};

/// An interval between two segments that exceeds this, and twice the usual one, is a clock jump or an outage.
const MIN_JUMP_MS: u64 = 8 * 86_400_000;

/// The segments to delete, oldest first.
pub(super) fn expired(segments: &Segments, base: impl Fn(&Segment) -> Base) -> Vec<PackPrefix> {
    let state = |segment: &&Segment| match base(segment) {
        Base::Absent if segment.previous.is_some_and(|link| segments.unreadable.contains(&link.segment)) => {
            Base::Doubtful
        }
        state => state,
    };
    let mut kept = segments.reachable(|segment| base(segment) == Base::Leased);
    for series in by_schedule(segments) {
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
    let newest = BTreeSet::from_iter(by_schedule(segments).filter_map(|series| Some(series.last()?.head.id)));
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
    for series in by_schedule(segments).filter(|series| series.iter().any(|one| disputed.contains(&one.head.id))) {
        let mut needs_successor = false;
        for segment in series {
            let replaces = needs_successor && !likely.contains(&segment.head.id);
            if is_assumed(segment) && (replaces || base(segment) == Base::Held) {
                awaited.insert(segment.head.snapshot.clone());
                needs_successor &= !replaces;
            }
            needs_successor |= disputed.contains(&segment.head.id);
        }
    }
    Expiry { expired: certain, awaited }
}

/// The segments of each database and schedule.
pub(super) fn by_schedule(segments: &Segments) -> impl Iterator<Item = Vec<&Segment>> {
    let mut all: BTreeMap<_, Vec<&Segment>> = BTreeMap::new();
    for segment in &segments.readable {
        all.entry((segment.head.source(), &segment.head.schedule_id)).or_default().push(segment);
    }
    all.into_values()
}

/// The indexes of the segments of one database and schedule that stay.
fn needed(series: &[&Segment], states: &[Base]) -> BTreeSet<usize> {
    let (links, ages) = (bases::predecessors(series.iter().copied()), ages(series));
    let (bases, retention_ms) =
        (bases::nearest(&links, states), series.last().map_or(0, |newest| newest.head.retention_ms));
    let is_promised = series.last().is_some_and(|newest| newest.head.is_promised);
    let last_intact = states.iter().rposition(|state| state.is_intact());
    let newest_start_ms = series.last().map_or(0, |newest| newest.head.start_ms);
    // Whether a later segment needs this one, and whether an intact snapshot continues its timeline.
    let (mut leads_on, mut is_continued) = (vec![false; series.len()], vec![false; series.len()]);
    let mut found = BTreeSet::new();
    for at in (0..series.len()).rev() {
        let is_recent = ages.get(at + 1).is_none_or(|age_ms| *age_ms < retention_ms);
        // A copy of the cluster has its own job ids, so it may still be writing a segment that seems to come early.
        let may_be_open = !series[at].is_closed
            && (last_intact <= Some(at) || newest_start_ms.abs_diff(series[at].head.start_ms) < retention_ms);
        let is_outlived = |base: usize| {
            base != at
                && matches!(states[base], Base::Held | Base::Lingering)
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

/// The time from each segment's start to that of the newest, without jumps. No segment is older than one before it.
pub(super) fn ages(series: &[&Segment]) -> Vec<u64> {
    let starts: Vec<u64> = series.iter().map(|segment| segment.head.start_ms).collect();
    let mut intervals: Vec<u64> = starts.windows(2).map(|pair| pair[0].abs_diff(pair[1])).collect();
    intervals.sort_unstable();
    // A jump and its correction are two intervals, and must not be taken for the usual one.
    let usual_ms = intervals.len().checked_sub(3).map_or(0, |last| intervals[last / 2]);
    let longest_ms = MIN_JUMP_MS.max(usual_ms.saturating_mul(2));
    let mut ages = vec![0i128; starts.len()];
    for (at, pair) in starts.windows(2).enumerate().rev() {
        let is_jump = pair[0].abs_diff(pair[1]) > longest_ms;
        ages[at] = ages[at + 1] + if is_jump { 0 } else { i128::from(pair[1]) - i128::from(pair[0]) };
    }
    let least_so_far = |least: &mut i128, age: i128| {
        *least = age.min(*least);
        Some(u64::try_from(*least).unwrap_or(0))
    };
    ages.into_iter().scan(i128::MAX, least_so_far).collect()
}
