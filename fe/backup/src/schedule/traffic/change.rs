//! Measures how fast a database changes, from what its newest scheduled backups have uploaded. Pure.
//!
//! A snapshot records its new bytes, but not the time in which they arrived, and the snapshot before it may have expired. So
//! only the newest runs count, back to the first one that may be missing. The snapshots that retention keeps beyond that are
//! all from the same time of day, and would be no fair sample.

use crate::schedule::timing::Slots;

const HOUR_MS: u64 = 3_600_000;
/// Older runs are ignored once this much time is measured.
const ENOUGH_MS: u64 = 7 * 24 * HOUR_MS;

/// A snapshot that the schedule has taken of one database.
#[derive(Debug, Clone, Copy)]
pub(super) struct Run {
    pub(super) time_ms: u64,
    /// `None` for a full backup.
    pub(super) new_bytes: Option<u64>,
    /// When the run before it began, if the cluster or the archive remembers that.
    pub(super) previous_ms: Option<u64>,
}

/// Incremental backups have uploaded `bytes` for the changes of `ms`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) bytes: u64,
    pub(super) ms: u64,
}

/// `runs` is newest first, and `interval_ms` the mean time between the `slots`. `None` unless the runs cover an hour or half
/// an interval: two RUN statements in a row say nothing about a month.
pub(super) fn measure(runs: &[Run], slots: Slots<'_>, interval_ms: u64) -> Option<Change> {
    let mut sum = Change::default();
    for (at, run) in runs.iter().enumerate() {
        let listed_ms = runs.get(at + 1).map(|earlier| earlier.time_ms);
        let is_next = listed_ms.is_some_and(|earlier_ms| is_next_run(slots, earlier_ms, run.time_ms));
        let is_fair = is_next || at == 0 && run.previous_ms.is_some();
        let Some(since_ms) = listed_ms.max(run.previous_ms).filter(|_| is_fair && sum.ms < ENOUGH_MS) else { break };
        if let Some(bytes) = run.new_bytes.filter(|_| since_ms < run.time_ms) {
            sum = Change { bytes: sum.bytes.saturating_add(bytes), ms: sum.ms + (run.time_ms - since_ms) };
        }
    }
    Some(sum).filter(|sum| sum.ms >= (interval_ms / 2).clamp(1, HOUR_MS))
}

/// Whether no scheduled run lies between two snapshots. That is unknown for those from before the present timing.
fn is_next_run(slots: Slots<'_>, earlier_ms: u64, later_ms: u64) -> bool {
    let second_slot = || slots.after(slots.after(earlier_ms)?);
    earlier_ms >= slots.origin_ms && second_slot().is_none_or(|slot_ms| slot_ms > later_ms)
}
