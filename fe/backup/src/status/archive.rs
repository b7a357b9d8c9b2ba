//! The lag and the problems of continuous backups. Pure.

use super::cause::Cause;
use coffer_fe_meta::catalog::schedule::Schedule;
use coffer_fe_meta::history::exact_time;
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;

/// An archive is late when its lag exceeds two intervals by this much.
const GRACE_MS: u64 = 30_000;

/// The age of the oldest change that the database's archive lacks; `None` if nothing can be restored from its timeline.
pub fn lag_ms(state: &State, schedule: &Schedule, db: DbId, now_ms: u64) -> Option<u64> {
    let archive = state.history.archive(db, &schedule.id).filter(|archive| archive.has_base)?;
    Some(state.history.unarchived_since(db, archive).map_or(0, |since_ms| now_ms.saturating_sub(since_ms).max(1)))
}

/// Why a continuous schedule does not keep the database within its interval.
pub fn problem(state: &State, schedule: &Schedule, db: DbId, now_ms: u64) -> Option<(Cause, String)> {
    let (interval_ms, archive) = (schedule.spec.continuous_ms()?, state.history.archive(db, &schedule.id));
    if state.extensions().lost.tablets.contains_key(&db) && archive.is_none_or(|archive| !archive.has_base) {
        let text = "takes no changes of any table while tablets are lost. It continues after RESTORE LOST TABLETS";
        return Some((Cause::Incomplete, text.to_owned()));
    }
    let archive = archive?;
    if let Some(gap) = &archive.gap {
        let text = format!(
            "has a gap since {} or earlier: {}. It continues with the next snapshot",
            exact_time(gap.at_ms),
            gap.message
        );
        return Some((Cause::Incomplete, text));
    }
    if let Some(error) = &archive.error {
        return Some((Cause::Failing, format!("failed: {}", error.message)));
    }
    let since_ms = state
        .history
        .unarchived_since(db, archive)
        .filter(|since_ms| now_ms > since_ms + 2 * interval_ms + GRACE_MS)?;
    Some((
        if schedule.paused { Cause::Paused } else { Cause::Stalled },
        format!("lacks the changes since {}", exact_time(since_ms)),
    ))
}
