//! The state of a database's second copies. Pure.

use super::cause::Cause;
use crate::schedule::timing;
use coffer_fe_meta::catalog::schedule::Schedule;
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;

/// A copy is overdue after one interval of its schedule, but no sooner and no later than this.
const MIN_COPY_GRACE_MS: u64 = 60_000;
const MAX_COPY_GRACE_MS: u64 = 86_400_000;

/// How long the oldest uncopied backup of `db`, or of any database, has waited. `None` if there has been none to copy.
pub fn copy_lag_ms(state: &State, schedule: &Schedule, db: Option<DbId>, now_ms: u64) -> Option<u64> {
    let copies = state.extensions().schedule_copies.get(&schedule.id)?;
    let (since_ms, has_copy) = match db {
        Some(db) => (copies.behind_since(db), copies.newest.contains_key(&db)),
        None => (copies.pending.keys().filter_map(|db| copies.behind_since(*db)).min(), !copies.newest.is_empty()),
    };
    since_ms.map(|since_ms| now_ms.saturating_sub(since_ms).max(1)).or(has_copy.then_some(0))
}

/// What is wrong with a schedule's copy of `db`, or of any database. The text follows "the copy".
pub fn copy_problem(state: &State, schedule: &Schedule, db: Option<DbId>, now_ms: u64) -> Option<(Cause, String)> {
    let copies = state.extensions().schedule_copies.get(&schedule.id)?;
    let target = &copies.target;
    if state.find_repository(target).is_none_or(|found| found.read_only) {
        return Some((Cause::Unwritable, format!("needs repository {target}, which is missing or READ ONLY")));
    }
    if let Some(lag_ms) = copy_lag_ms(state, schedule, db, now_ms).filter(|lag_ms| *lag_ms > 0) {
        let (behind, since_ms) =
            (format!("in repository {target} is {} s behind", lag_ms.div_ceil(1_000)), now_ms.saturating_sub(lag_ms));
        let slot = timing::slot_after(schedule, since_ms);
        let interval_ms = slot.and_then(|slot| Some(timing::slot_after(schedule, slot)? - slot)).unwrap_or(u64::MAX);
        let job = copies.job.and_then(|job| state.extensions().copies.get(&job));
        let is_paused = job.is_some_and(|job| state.pause(job.id).is_some());
        let stall = job.and_then(|job| state.stall(job.id)).map(|stall| &stall.error.message);
        let behind = if is_paused { format!("{behind}, and its job is paused until RESUME COPY") } else { behind };
        if let Some(error) = stall.or_else(|| job?.progress.retrying.as_ref()).filter(|_| !is_paused) {
            return Some((Cause::Stalled, format!("{behind}, and its job is retrying: {error}")));
        } else if let Some(error) = &copies.error {
            return Some((Cause::Failing, format!("{behind}: {}", error.message)));
        } else if lag_ms > interval_ms.clamp(MIN_COPY_GRACE_MS, MAX_COPY_GRACE_MS) {
            return Some((Cause::Overdue, format!("{behind}; see SHOW COPY")));
        }
    }
    copies.retention_error.as_ref().map(|error| (Cause::Failing, format!("cannot be expired {}", error.message)))
}
