//! Finds the times that a wrong clock gave, by comparing them with the order of the log. Pure.

use super::model::Mark;
use std::ops::{Range, RangeInclusive};

/// A clock may move by this much without that counting as a step.
const MAX_SKEW_MS: u64 = 600_000;
/// An idle period of up to this length is too common to show that a clock jumped.
const MAX_OUTAGE_MS: u64 = 86_400_000;

/// A segment or a snapshot.
pub(super) struct Dated<'a> {
    /// When it started and changed, in order. Not empty.
    pub(super) times: &'a [u64],
    pub(super) mark: Mark,
    /// The items of one schedule follow each other; those of different schedules may overlap.
    pub(super) schedule: &'a str,
    /// Whether the clock may have gone back just before it.
    pub(super) may_step: bool,
    /// The index of the last item of its timeline. A step ends every timeline, so one that goes on is another writer's.
    pub(super) timeline_end: usize,
}

pub(super) struct Dating {
    /// For each item, the times that can be believed.
    pub(super) trusted: Vec<RangeInclusive<u64>>,
    /// The times from and to which the clock went back.
    pub(super) steps: Vec<u64>,
}

/// `items` are in the order of the log.
pub(super) fn judge(items: &[Dated<'_>]) -> Dating {
    let marked = |item: &Dated<'_>| {
        let last_before = |limit| item.times.iter().copied().rfind(|ms| *ms <= limit).unwrap_or(0);
        item.mark.behind.unwrap_or(0)..=item.mark.ahead.map_or(u64::MAX, last_before)
    };
    let (mut trusted, mut steps) = (Vec::from_iter(items.iter().map(marked)), Vec::new());
    for (at, item) in items.iter().enumerate().filter(|(_, item)| item.may_step) {
        let ended = || (0..at).filter(|earlier| items[*earlier].timeline_end < at);
        let times = |of: usize| {
            let window = trusted[of].clone();
            items[of].times.iter().copied().filter(move |ms| window.contains(ms))
        };
        let precedes = |of: usize, ms: u64| items[of].schedule == item.schedule || ms == items[of].times[0];
        let preceding = ended().flat_map(|of| times(of).filter(move |ms| precedes(of, *ms)));
        let to_ms = item.times[0].max(*trusted[at].start());
        let Some(from_ms) = preceding.max().filter(|from_ms| *from_ms > to_ms && trusted[at].contains(&to_ms)) else {
            continue;
        };
        let from_ms = from_ms - MAX_SKEW_MS.min((from_ms - to_ms) / 10);
        steps.extend([from_ms, to_ms]);
        // The opposite jump looks like an idle period that is about as long as the step, or longer.
        let explains = |idle: &Range<u64>| idle.end - idle.start >= (from_ms - to_ms) / 10 * 9;
        let before = idle_around(ended().flat_map(times), to_ms);
        let after = idle_around((at..items.len()).flat_map(times), from_ms);
        if let Some(after) = after.filter(|after| {
            from_ms - to_ms > MAX_OUTAGE_MS
                && explains(after)
                && after.end - from_ms <= from_ms - to_ms
                && !before.as_ref().is_some_and(explains)
        }) {
            for (_, window) in
                items[at..].iter().zip(&mut trusted[at..]).take_while(|(later, _)| later.times[0] < after.end)
            {
                *window = after.end..=*window.end();
            }
        } else {
            let last_ms = before.map_or(0, |idle| idle.start);
            ended().for_each(|of| trusted[of] = *trusted[of].start()..=last_ms.min(*trusted[of].end()));
        }
    }
    Dating { trusted, steps }
}

/// From the last of `times` at or before `at_ms` to the first after it.
fn idle_around(times: impl Iterator<Item = u64>, at_ms: u64) -> Option<Range<u64>> {
    let (before, after): (Vec<u64>, Vec<u64>) = times.partition(|ms| *ms <= at_ms);
    Some(before.into_iter().max()?..after.into_iter().min()?)
}
