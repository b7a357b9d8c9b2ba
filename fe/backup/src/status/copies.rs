//! The state of a database's second copies. Pure.

use super::cause::Cause;
use crate::schedule::timing;
use coffer_fe_meta::catalog::copy::COPY_TO;
use coffer_fe_meta::catalog::copy::{ArchiveCopy, ScheduleCopies};
use coffer_fe_meta::catalog::schedule::Schedule;
use coffer_fe_meta::history::exact_time;
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;

/// A copy is overdue after one interval of its schedule, but no sooner and no later than this.
const MIN_COPY_GRACE_MS: u64 = 60_000;
const MAX_COPY_GRACE_MS: u64 = 86_400_000;

/// Whether a database has a second copy, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum CopyStatus {
    Ok,
    /// No backup has been copied yet.
    Waiting,
    /// The copy is late, failing, gone or damaged.
    Failing,
}

impl CopyStatus {
    pub fn name(self) -> &'static str {
        match self {
            CopyStatus::Ok => "OK",
            CopyStatus::Waiting => "WAITING",
            CopyStatus::Failing => "FAILING",
        }
    }
}

/// The status of a schedule's copy of `db`, as far as the metadata shows it. `None` without `copy_to`.
pub(super) fn status(state: &State, schedule: &Schedule, db: DbId, now_ms: u64) -> Option<CopyStatus> {
    schedule.spec.properties.get(COPY_TO)?;
    let copies = state.extensions().schedule_copies.get(&schedule.id);
    Some(match copy_problem(state, schedule, Some(db), now_ms) {
        Some(_) => CopyStatus::Failing,
        None if copies.is_some_and(|copies| copies.newest.contains_key(&db)) => CopyStatus::Ok,
        None => CopyStatus::Waiting,
    })
}

/// How long the oldest backup or change of `db`, or of any database, has waited to be copied. `None` if there has been none.
pub fn copy_lag_ms(state: &State, schedule: &Schedule, db: Option<DbId>, now_ms: u64) -> Option<u64> {
    let copies = state.extensions().schedule_copies.get(&schedule.id)?;
    let since = archives(copies, db).filter_map(|(db, copy)| {
        copy.behind_ms.or_else(|| state.history.unarchived_since(db, state.history.archive(db, &schedule.id)?))
    });
    backup_lag_ms(state, schedule, db, now_ms).max(since.min().map(|since_ms| now_ms.saturating_sub(since_ms).max(1)))
}

fn archives(copies: &ScheduleCopies, db: Option<DbId>) -> impl Iterator<Item = (DbId, &ArchiveCopy)> {
    let range = db.map_or(DbId(0)..=DbId(u64::MAX), |db| db..=db);
    copies.archives.range(range).map(|(db, copy)| (*db, copy))
}

/// What is wrong with the copy of an archive. While it waits for a snapshot, that snapshot's lag is reported instead.
fn archive_problem(
    schedule: &Schedule,
    copies: &ScheduleCopies,
    db: Option<DbId>,
    now_ms: u64,
) -> Option<(Cause, String)> {
    let grace_ms = 2 * schedule.spec.continuous_ms().unwrap_or(0) + MIN_COPY_GRACE_MS;
    archives(copies, db).find_map(|(db, copy)| {
        let target = &copies.target;
        if let Some(error) = &copy.error {
            return Some((
                Cause::Failing,
                format!("in repository {target} cannot follow the archive: {}", error.message),
            ));
        }
        let is_waiting =
            copy.copied.is_none() && (copies.pending.contains_key(&db) || !copies.newest.contains_key(&db));
        let since_ms = copy.behind_ms.filter(|since_ms| !is_waiting && now_ms > since_ms + grace_ms)?;
        Some((
            Cause::Overdue,
            format!("in repository {target} lacks the archived changes since {}", exact_time(since_ms)),
        ))
    })
}

/// Like [`copy_lag_ms`], without the archive.
pub(super) fn backup_lag_ms(state: &State, schedule: &Schedule, db: Option<DbId>, now_ms: u64) -> Option<u64> {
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
    if let Some(lag_ms) = backup_lag_ms(state, schedule, db, now_ms).filter(|lag_ms| *lag_ms > 0) {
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
    let unverified = copies
        .verify_error
        .as_ref()
        .map(|error| format!("in repository {target} failed its verification: {}", error.message));
    let unexpired = copies.retention_error.as_ref().map(|error| format!("cannot be expired {}", error.message));
    archive_problem(schedule, copies, db, now_ms).or(unverified.or(unexpired).map(|text| (Cause::Failing, text)))
}
