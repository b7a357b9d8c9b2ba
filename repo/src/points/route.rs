//! Decides which segments of one database a survey must read. Pure.
//!
//! Most histories are *regular*: one timeline after another, under one name, and in the order of their dates. There, a
//! restore to Tuesday noon depends only on the segments from the last intact snapshot before noon, and on where each
//! timeline ends. Whether Monday's are intact changes where the range begins, but not the state that is restored.

use super::bases::{self, Base};
use super::model::Surveyed;
use crate::archive::MAX_REPLAYED_ITEMS;
use std::collections::BTreeSet;
use std::iter::successors;

/// For each segment, the one before it on the way from its base. `segments` are in the order of the log.
fn ways(segments: &[Surveyed]) -> Vec<Option<usize>> {
    let mut links = bases::predecessors(segments.iter().map(|one| &one.segment));
    links.iter_mut().zip(segments).for_each(|(link, one)| _ = link.take_if(|_| one.base == Base::Intact));
    links
}

fn continues(before: &Surveyed, one: &Surveyed) -> bool {
    one.segment.previous().is_some_and(|link| link.segment == before.segment.head.id)
}

/// The positions of the segments that decide the best point for `at_ms`, if the history is regular.
pub(super) fn needed(segments: &[Surveyed], at_ms: u64) -> BTreeSet<usize> {
    let is_target = |at: &usize| {
        let (one, next) = (&segments[*at], segments.get(at + 1));
        one.is_open
            || next.is_none_or(|next| {
                !continues(one, next) || (one.segment.head.start_ms..=next.segment.head.start_ms).contains(&at_ms)
            })
    };
    let ways = ways(segments);
    (0..segments.len()).filter(is_target).flat_map(|at| successors(Some(at), |later| ways[*later])).collect()
}

/// Whether the history is regular, and the segments that have been read are intact.
pub(super) fn is_regular(segments: &[Surveyed]) -> bool {
    let is_plain = |one: &Surveyed| {
        one.unreadable.is_none()
            && one.damage.is_none()
            && one.renames.is_empty()
            && one.mark.ahead.or(one.mark.behind).is_none()
    };
    let follows = |pair: &[Surveyed]| {
        let (before, head) = (&pair[0], &pair[1].segment.head);
        let is_linked = continues(before, &pair[1]);
        before.segment.head.database == head.database
            && is_linked == before.segment.is_closed
            && if is_linked {
                before.last_change_ms() <= head.start_ms
            } else {
                before.last_change_ms() < head.start_ms
            }
    };
    segments.iter().all(is_plain) && segments.windows(2).all(follows) && past_limit(segments).is_empty()
}

/// The segments in which a replay may first exceed its limit, and those before them whose size is only an estimate.
pub(super) fn past_limit(segments: &[Surveyed]) -> BTreeSet<usize> {
    let (ways, mut totals, mut found) = (ways(segments), Vec::<u64>::new(), BTreeSet::new());
    for (at, one) in segments.iter().enumerate() {
        let before = ways[at].map_or(0, |before| totals[before]);
        totals.push(before.saturating_add(one.load.items));
        if before <= MAX_REPLAYED_ITEMS && totals[at] > MAX_REPLAYED_ITEMS {
            found.extend(
                successors(ways[at], |later| ways[*later]).filter(|at| segments[*at].load.is_estimate).chain([at]),
            );
        }
    }
    found
}
