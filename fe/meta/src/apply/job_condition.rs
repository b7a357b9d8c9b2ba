//! Stalls, pauses and resumes jobs, and cancels a scheduled backup in favour of another job.

use super::notification;
use crate::catalog::job::{BackupState, JobError};
use crate::catalog::job_condition::{ConditionChange, JobCondition, Pause, Stall};
use crate::catalog::schedule::Failure;
use crate::catalog::verify::UnrecordedDamage;
use crate::command::Outcome;
use crate::error::{Error, ErrorKind, Result};
use crate::job_summary::JobSummary;
use crate::jobs::JobRef;
use crate::limits;
use crate::state::State;
use coffer_proto::ids::{JobId, RepositoryId};

/// Per repository. The newest entries stay.
const MAX_UNRECORDED_DAMAGE: usize = 2_000;

pub(super) fn change(state: &mut State, id: JobId, change: &ConditionChange) -> Result<Outcome> {
    let job = state.job_summary(id).filter(|job| job.is_active);
    let job = job.ok_or_else(|| Error::conflict(format!("Job {id} has ended; see SHOW BACKUP or SHOW RESTORE")))?;
    let (was_stalled, (repository, _)) = (job.stall.is_some(), job.repository);
    let mut condition = state.job_conditions.get(&id).cloned().unwrap_or_default();
    match change {
        // A report that was on its way when the job was paused.
        ConditionChange::Stall(_) if condition.pause.is_some() && job.can_wait => {}
        ConditionChange::Stall(stall) => {
            let message = stall.error.message.chars().take(limits::MAX_SCHEDULE_ERROR_CHARS).collect();
            let error = JobError { kind: stall.error.kind.clone(), message };
            let since_ms = condition.stall.map_or(stall.since_ms, |known| known.since_ms);
            condition.stall = Some(Stall { since_ms, error, awaits_backend: stall.awaits_backend });
        }
        ConditionChange::Progress => condition.stall = None,
        ConditionChange::Pause(pause) => {
            check_pausable(&job)?;
            let extended = |known| Pause { since_ms: pause.since_ms, until_ms: pause.until_ms, ..known };
            condition.pause = Some(condition.pause.map_or(*pause, extended));
            condition.stall = None;
        }
        ConditionChange::Resume => condition.pause = None,
        ConditionChange::Expire { until_ms } => drop(condition.pause.take_if(|pause| pause.until_ms == *until_ms)),
        ConditionChange::Damage { found, recorded } => note_damage(state, repository, found, recorded),
    }
    if condition == JobCondition::default() {
        state.job_conditions.remove(&id);
    } else {
        state.job_conditions.insert(id, condition);
    }
    if let (ConditionChange::Stall(_), false) = (change, was_stalled) {
        notification::job_stalled(state, id);
    }
    Ok(Outcome::Done)
}

pub(super) fn remembers_damage(state: &State, repository: RepositoryId) -> bool {
    let is_new_enough = state.rules >= crate::feature_version::READ_ONLY_DAMAGE;
    state.repositories.get(&repository).is_some_and(|one| is_new_enough || !one.read_only)
}

/// Adds `found` to the damage that a repository does not record, and removes what it has `recorded`.
pub(super) fn note_damage(
    state: &mut State,
    repository: RepositoryId,
    found: &[UnrecordedDamage],
    recorded: &[UnrecordedDamage],
) {
    let mut known = state.unrecorded_damage.remove(&repository).unwrap_or_default();
    known.retain(|old| !recorded.contains(old) && !found.contains(old));
    known.splice(..0, found.iter().cloned());
    known.truncate(MAX_UNRECORDED_DAMAGE);
    state.unrecorded_damage.set(repository, Some(known).filter(|known| !known.is_empty()));
}

fn check_pausable(job: &JobSummary<'_>) -> Result<()> {
    if !job.is_committing {
        return Ok(());
    }
    Err(Error::conflict(format!(
        "Cannot pause job {}: it has finished its transfer and is in state {}; wait for it or cancel it",
        job.id, job.state
    )))
}

/// Keeps a paused job in its transfer state. The error is transient, because the job's driver may not have seen the pause.
pub(super) fn check_may_advance(state: &State, id: JobId) -> Result<()> {
    match state.pause(id).and(state.job(id)).is_some_and(JobRef::is_transferring) {
        true => Err(Error::unavailable(format!("job {id} is paused"))),
        false => Ok(()),
    }
}

/// Call after a job changed state. A step is progress and ends a transfer, and an ended job is not paused.
pub(super) fn after_step(state: &mut State, id: JobId) {
    let is_active = state.job_summary(id).is_some_and(|job| job.is_active);
    let old = state.job_conditions.remove(&id).unwrap_or_default();
    let new = JobCondition { stall: None, pause: old.pause.filter(|_| is_active), ..old };
    state.job_conditions.set(id, Some(new).filter(|new| *new != JobCondition::default()));
    state.resilience.long_jobs.paces.remove(&id);
}

/// Cancels a scheduled backup in favour of the job `successor`, and queues its run again unless its schedule is paused.
/// Only a stall counts as an error of the schedule.
pub(super) fn give_way(state: &mut State, id: JobId, successor: JobId, now_ms: u64) {
    let stall = state.stall(id).cloned();
    super::leftovers::before_cancel(state, id, None, now_ms);
    state.resilience.long_jobs.paces.remove(&id);
    let Some(job) = state.backups.get_mut(&id) else { return };
    let mut sequel = "its schedule is paused or dropped";
    if let Some(schedule) = job.schedule.as_ref().and_then(|run| state.schedules.get_mut(&run.id))
        && let Some(target) = schedule.targets.values_mut().find(|target| target.job == Some(id))
    {
        if let Some(stall) = &stall {
            let text = format!("backup job {id} stalled and gave way to job {successor}: {}", stall.error.message);
            target.error = Some(Failure::new(&text, now_ms));
        }
        if !schedule.paused {
            schedule.revision += 1;
            target.ticket.get_or_insert(schedule.revision);
            sequel = "the run repeats afterwards";
        }
    }
    let cause = stall.as_ref().map(|stall| format!(". It was stalled: {}", stall.error.message)).unwrap_or_default();
    let message = format!("the scheduled backup gave way to job {successor}; {sequel}{cause}");
    job.error = Some(JobError { kind: ErrorKind::Cancelled.name().to_owned(), message });
    (job.state, job.times.finished) = (BackupState::Cancelled, now_ms);
    state.job_conditions.insert(id, JobCondition { stall, yielded: true, ..JobCondition::default() });
    super::backup_log::after_job_step(state, id);
}

#[cfg(test)]
mod tests;
