//! What is wrong with a schedule's runs. SHOW BACKUP SCHEDULES, its metric and the database's health all use this. Pure.

use super::cause::Cause;
use crate::schedule::steps::gives_way;
use coffer_fe_meta::catalog::job::BackupJob;
use coffer_fe_meta::catalog::job_condition::Activity;
use coffer_fe_meta::catalog::schedule::Schedule;
use coffer_fe_meta::error::ErrorKind;
use coffer_fe_meta::jobs::JobRef;
use coffer_fe_meta::state::State;

/// A problem with the backups of one database under one schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunProblem {
    pub at_ms: u64,
    pub cause: Cause,
    pub message: String,
}

/// The stall that holds up a database's run now, or else the last failure since its last success.
pub fn problem(state: &State, schedule: &Schedule, database: &str) -> Option<RunProblem> {
    stall(state, schedule, database).or_else(|| failure(state, schedule, database))
}

/// Whether a run, retention or verification of the schedule has failed, or a run is stalled.
pub fn has_problem(state: &State, schedule: &Schedule) -> bool {
    schedule.has_failed() || schedule.targets.keys().any(|database| stall(state, schedule, database).is_some())
}

fn stall(state: &State, schedule: &Schedule, database: &str) -> Option<RunProblem> {
    let target = schedule.targets.get(database)?;
    let job = state.halted_job(state.find_database(database)?.id)?;
    let stall = state.stall(job.id())?;
    let subject = format!("{} job {}", job.kind().name(), job.id());
    let message = if target.job == Some(job.id()) {
        format!("{subject} is stalled: {}", stall.error.message)
    } else if target.ticket.is_some() && !gives_way(state, job, schedule) {
        format!("the run waits for {subject}, which is stalled: {}", stall.error.message)
    } else {
        return None;
    };
    Some(RunProblem { at_ms: stall.since_ms, cause: Cause::Stalled, message })
}

pub(super) fn failure(state: &State, schedule: &Schedule, database: &str) -> Option<RunProblem> {
    let error = schedule.targets.get(database)?.error.as_ref()?;
    let is_its_job = |job: &&BackupJob| {
        job.times.finished == error.at_ms && job.schedule.as_ref().is_some_and(|run| run.id == schedule.id)
    };
    let cause = state.backups.values().rfind(is_its_job).and_then(|job| cause_of_end(state, job));
    Some(RunProblem { at_ms: error.at_ms, cause: cause.unwrap_or(Cause::Failing), message: error.message.clone() })
}

/// Why a backup did not finish. `None` if it finished, is active, or was advancing when it gave way to a restore or
/// to its successor.
pub(super) fn cause_of_end(state: &State, job: &BackupJob) -> Option<Cause> {
    let kind = job.error.as_ref()?.kind.as_str();
    match state.job_activity(JobRef::Backup(job)) {
        _ if state.summarize(JobRef::Backup(job)).is_continued => None,
        Activity::Yielded => state.stall(job.id).map(|_| Cause::Stalled),
        Activity::Cancelled => Some(Cause::Cancelled),
        _ if [ErrorKind::NoSpace.name(), ErrorKind::Denied.name()].contains(&kind) => Some(Cause::Unwritable),
        _ => Some(Cause::Failing),
    }
}
