//! Decides which archived changes a pass must read before a snapshot expires, and when it reads them. Pure.
//!
//! Once a snapshot is gone, the changes after it are restored through its *chain*: the segments from the last snapshot that
//! stays up to it. A day of hourly expiries would read the first of those segments 23 times. So snapshots with a long chain
//! expire in batches, which share one reading.

use std::collections::BTreeSet;
use std::iter::successors;

/// Up to this many records that earlier expiries have read are read again in any pass.
const MAX_REREAD_RECORDS: u64 = 1_000;
/// Longer chains are read by one run in each period, and whenever this many snapshots are waiting.
const BATCH_PERIOD_MS: u64 = 8 * 3_600_000;
const MAX_WAITING: usize = 8;

/// What the plan does with the snapshot at which a segment starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    /// It is intact and stays.
    Stays,
    /// It expires, and promised changes follow it.
    Replaced,
    /// It is gone or damaged, or no promised change depends on it.
    Unusable,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Segment {
    pub(super) start: Start,
    /// The position of the segment that this one continues.
    pub(super) previous: Option<usize>,
    /// The number of its records with changes; `None` while it may grow.
    pub(super) records: Option<u64>,
}

/// What must be intact for a snapshot to expire, as positions in its archive.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Chain {
    /// The segment whose snapshot takes the expiring one's place.
    pub(super) base: Option<usize>,
    /// Newest first.
    pub(super) segments: Vec<usize>,
}

/// The chain of the snapshot that starts segment `at`; `None` if no snapshot that stays leads to it.
pub(super) fn chain(all: &[Segment], at: usize) -> Option<Chain> {
    let earlier = |later: &usize| all[*later].previous.filter(|_| all[*later].start != Start::Stays);
    let mut segments = Vec::from_iter(successors(all[at].previous, earlier));
    let base = segments.last().copied().filter(|first| all[*first].start == Start::Stays)?;
    // Without any change since the base and up to the next snapshot, that one has the same rows.
    let dependent = (at..all.len()).take_while(|later| all[*later].start != Start::Stays);
    let is_idle = dependent.chain(segments.iter().copied()).all(|one| all[one].records == Some(0));
    segments.retain(|_| !is_idle);
    Some(Chain { base: (!is_idle).then_some(base), segments })
}

/// Whether the expiring snapshots of an archive are few, and their chains long.
pub(super) fn may_wait(all: &[Segment]) -> bool {
    let replaced = Vec::from_iter((0..all.len()).filter(|at| all[*at].start == Start::Replaced));
    if replaced.len() >= MAX_WAITING {
        return false;
    }
    let mut reread = BTreeSet::from_iter(replaced.iter().filter_map(|at| chain(all, *at)).flat_map(|one| one.segments));
    reread.retain(|one| replaced.iter().all(|at| all[*at].previous != Some(*one)));
    reread.into_iter().filter_map(|at| all[at].records).fold(0, u64::saturating_add) > MAX_REREAD_RECORDS
}

/// Whether a database's newest run is its first in a period. The periods of different databases begin at different times.
pub(super) fn is_batch_due(database_id: u64, previous_run_ms: u64, newest_run_ms: u64) -> bool {
    let offset_ms = (database_id.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32) * BATCH_PERIOD_MS / (1 << 32);
    let period = |ms: u64| ms.saturating_add(offset_ms) / BATCH_PERIOD_MS;
    period(previous_run_ms) != period(newest_run_ms)
}

#[cfg(test)]
mod tests {
    use super::Start::{Replaced, Stays, Unusable};
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    fn archive(all: impl IntoIterator<Item = (Start, u64)>) -> Vec<Segment> {
        let segment =
            |(at, (start, records)): (usize, _)| Segment { start, previous: at.checked_sub(1), records: Some(records) };
        all.into_iter().enumerate().map(segment).collect()
    }

    #[test]
    fn a_chain_reaches_back_to_the_last_snapshot_that_stays() {
        let mut all = archive([Stays, Stays, Unusable, Replaced, Replaced, Stays].map(|start| (start, 1)));
        assert_eq!(chain(&all, 4), Some(Chain { base: Some(1), segments: vec![3, 2, 1] }));
        all[2].previous = None;
        assert_eq!(chain(&all, 4), None);
    }

    #[test]
    fn only_a_chain_without_any_change_between_two_snapshots_is_not_read() {
        let idle = archive([(Stays, 0), (Unusable, 0), (Replaced, 0), (Unusable, 0), (Stays, 5)]);
        assert_eq!(chain(&idle, 2), Some(Chain { base: None, segments: Vec::new() }));
        for (at, records) in (0..4).flat_map(|at| [(at, Some(1)), (at, None)]) {
            let mut all = idle.clone();
            all[at].records = records;
            assert_eq!(chain(&all, 2), Some(Chain { base: Some(0), segments: vec![1, 0] }), "{at}");
        }
    }

    /// Expires 30 days of hourly snapshots, except one per day. Returns the segments read per day, and the longest wait.
    fn month(records: u64, is_due: impl Fn(u64) -> bool) -> (usize, usize) {
        let (mut all, mut read, mut longest) = (archive([(Stays, records); 721]), 0, 0);
        for hour in 1..720 {
            all[hour].start = if hour % 24 == 0 { Stays } else { Replaced };
            if is_due(hour as u64) || !may_wait(&all) {
                let going = Vec::from_iter((0..=hour).filter(|at| all[*at].start == Replaced));
                read += BTreeSet::from_iter(going.iter().flat_map(|at| chain(&all, *at).unwrap().segments)).len();
                longest = longest.max(going.first().map_or(0, |first| hour - first));
                going.into_iter().for_each(|at| all[at].start = Unusable);
            }
        }
        (read.div_ceil(30), longest)
    }

    /// `tests/bench/scenarios/bill.py` takes the mean of at most 64 segments from here.
    #[test]
    fn the_recommended_schedule_reads_each_segment_about_three_times_and_expires_within_eight_hours() {
        let mut total = 0;
        for database in 0..16 {
            let (read, longest) = month(360, |hour| is_batch_due(database, (hour - 1) * HOUR_MS, hour * HOUR_MS));
            assert!(read < 3 * 24 && longest < 8, "{database}: {read} segments, {longest} hours");
            total += read;
        }
        assert!(total <= 16 * 64, "{total}");
        assert!(month(360, |_| false).1 <= 8, "also if the passes of the due runs are missed");
        assert_eq!(month(40, |_| false), (276, 0), "a short chain delays nothing");
    }

    #[test]
    fn databases_take_turns_and_a_daily_run_never_waits() {
        for hour in 0..8 {
            let due = (10_000..10_800).filter(|id| is_batch_due(*id, hour * HOUR_MS, (hour + 1) * HOUR_MS)).count();
            assert!((90..=110).contains(&due), "{due}");
            assert!(is_batch_due(hour, 0, 24 * HOUR_MS));
        }
    }
}
