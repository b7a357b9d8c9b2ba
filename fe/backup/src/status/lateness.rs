//! When a scheduled database's next backup is overdue. Pure.

use crate::schedule::timing::Slots;
use coffer_fe_meta::catalog::ledger::{Ledger, MAX_EARLIER_TIMINGS};
use coffer_fe_meta::catalog::schedule::Schedule;

/// Minimum grace period for a late scheduled run.
const MIN_GRACE_MS: u64 = 60_000;

/// Halfway between the first run after `finished_ms` and the next.
///
/// A new timing owes no run from before it was set. If an hourly schedule ran at 10:00 and becomes EVERY 4 MINUTE at 10:30,
/// it is overdue at 10:36. If it last ran at 8:00, it stays overdue.
pub(super) fn deadline_ms(schedule: &Schedule, ledger: Option<&Ledger>, finished_ms: u64, now_ms: u64) -> Option<u64> {
    let (current, all) = (Slots::of(schedule), ledger.into_iter().flat_map(Ledger::earlier_timings));
    let since = Vec::from_iter(all.filter(|earlier| (finished_ms..=now_ms).contains(&earlier.until_ms)));
    // Changes that keep postponing the next run must not hide that there is none.
    if since.len() >= MAX_EARLIER_TIMINGS {
        return deadline_by(current, finished_ms);
    }
    let (mut from_ms, mut deadlines) = (finished_ms, Vec::new());
    for earlier in since {
        let slots = Slots { timing: &earlier.timing, zone: &earlier.zone, origin_ms: earlier.origin_ms };
        if slots.after(from_ms).is_some_and(|due_ms| due_ms <= earlier.until_ms) {
            deadlines.extend(deadline_by(slots, from_ms));
        }
        from_ms = from_ms.max(earlier.until_ms);
    }
    deadlines.into_iter().chain(deadline_by(current, from_ms)).min()
}

fn deadline_by(slots: Slots<'_>, after_ms: u64) -> Option<u64> {
    let due_ms = slots.after(after_ms)?;
    Some(due_ms + ((slots.after(due_ms)? - due_ms) / 2).max(MIN_GRACE_MS))
}
