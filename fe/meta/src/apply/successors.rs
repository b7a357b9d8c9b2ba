//! Timeouts: raises them, and continues the jobs that Coffer has started itself when they reach theirs.

use super::successor_timeout::{doubled_if, is_too_little, set_successor_timeout, take_successor_timeout};
use super::{backup_log, copy, job, job_condition, leftovers, notification, restore, slow_pass, verify};
use crate::catalog::cluster_recovery::RECOVERS_CLUSTER;
use crate::catalog::copy::CopyJob;
use crate::catalog::job::{JobError, RestoreJob};
use crate::catalog::long_jobs::Pace;
use crate::command::{CopyEnd, JobChange, Outcome};
use crate::error::{Error, Result};
use crate::job_summary::Kind;
use crate::jobs::{JobMut, JobRef};
use crate::state::State;
use coffer_proto::ids::JobId;

const BY_SCHEDULE: &str = "The schedule's next job continues it";
const BY_RECOVERY: &str = "Another job continues it";

pub(super) fn change(state: &mut State, id: JobId, change: &JobChange, now_ms: u64) -> Result<Outcome> {
    match change {
        JobChange::Pace(pace) => {
            check_active(state, id)?;
            state.resilience.long_jobs.paces.insert(id, *pace);
        }
        JobChange::RaiseTimeout { timeout_s } => raise_timeout(state, id, *timeout_s)?,
        JobChange::TimedOut { timeout_s, .. } if check_active(state, id)? > *timeout_s => {}
        JobChange::TimedOut { error, pace: Some(pace), .. } => timed_out(state, id, error, *pace, now_ms)?,
        JobChange::TimedOut { error, pace: None, .. } => end(state, id, error, now_ms)?,
        JobChange::Continue => return continue_restore(state, id, now_ms),
        JobChange::Saved { bytes, newest_ms } => leftovers::saved(state, id, *bytes, *newest_ms),
        JobChange::Discard => leftovers::discard(state, id),
        JobChange::Abandon => abandon(state, id),
        JobChange::Forget => drop(state.resilience.long_jobs.leftovers.remove(&id)),
    }
    Ok(Outcome::Done)
}

/// Returns the job's timeout.
fn check_active(state: &State, id: JobId) -> Result<u64> {
    let job = state.job_summary(id).ok_or_else(|| job::unknown(id))?;
    let ended = || Error::conflict(format!("Cannot change job {id}: it has ended, and is {}", job.state));
    job.is_active.then_some(job.timeout_s).ok_or_else(ended)
}

fn raise_timeout(state: &mut State, id: JobId, timeout_s: u64) -> Result<()> {
    let old_s = check_active(state, id)?;
    if timeout_s < old_s {
        return Err(Error::invalid(format!(
            "Cannot set the timeout of job {id} to {timeout_s} s: it is {old_s} s, and can only be raised. To end the job, cancel it"
        )));
    }
    // A drill ends when its restore does, and the other way round.
    let parent = state.job_summary(id).and_then(|job| job.parent).unwrap_or(id);
    let family = state.all_jobs().filter(|job| job.is_active && (job.id == parent || job.parent == Some(parent)));
    for member in Vec::from_iter(family.map(|job| job.id)) {
        let own_s = match state.job_mut(member) {
            Some(JobMut::Backup(job)) => &mut job.timeout_s,
            Some(JobMut::Restore(job)) => &mut job.timeout_s,
            Some(JobMut::Verify(job)) => &mut job.spec.timeout_s,
            None => &mut copy::active(state, member)?.spec.timeout_s,
        };
        *own_s = timeout_s.max(*own_s);
    }
    Ok(())
}

fn timed_out(state: &mut State, id: JobId, error: &JobError, pace: Pace, now_ms: u64) -> Result<()> {
    let timeout_s = check_active(state, id)?;
    state.resilience.long_jobs.paces.insert(id, pace);
    let Some(sequel) = sequel(state, id) else {
        let hint = match state.resilience.copies.contains_key(&id) {
            true => "Run the statement again to continue it; the packs that have arrived stay until the next PRUNE",
            false => "Run the statement again within 7 days to continue it",
        };
        let resumes =
            state.job_summary(id).is_some_and(|job| job.kind.family() != Kind::Verify && job.parent.is_none());
        return end(state, id, &if resumes { with_text(error, hint) } else { error.clone() }, now_ms);
    };
    let error = with_text(error, sequel);
    if let Some(copy) = state.resilience.copies.get(&id).cloned() {
        // A job's total is what the target lacked at its start, so it shrinks if the job before has stored a pack.
        let earlier =
            state.resilience.copies.range(..id).rev().find(|(_, one)| one.spec.schedule == copy.spec.schedule);
        let is_stuck = |(_, one): (_, &CopyJob)| one.error.is_some() && one.progress.total_bytes <= pace.total_bytes;
        set_successor_timeout(
            state,
            id,
            doubled_if(copy.progress.packs == 0 && earlier.is_some_and(is_stuck), timeout_s),
        );
        return copy::end(state, id, &CopyEnd { error: Some(error), ..CopyEnd::default() }, now_ms);
    }
    let is_slow = match state.job(id) {
        Some(JobRef::Verify(job)) => slow_pass::is_stuck(state, job),
        Some(job @ JobRef::Restore(_)) => state.leftovers_for(job).next().is_some_and(|(_, earlier)| {
            earlier.missing_bytes > 0
                && is_too_little(earlier.missing_bytes.saturating_sub(pace.missing_bytes()), &pace)
        }),
        // What a backup has kept is known only after its cleanup.
        _ => false,
    };
    leftovers::before_cancel(state, id, Some(&error), now_ms);
    job::cancel(state, id, &error, now_ms)?;
    set_successor_timeout(state, id, doubled_if(is_slow, timeout_s));
    slow_pass::timed_out(state, id, &pace);
    job_condition::after_step(state, id);
    notification::after_job_step(state, id);
    backup_log::after_job_step(state, id);
    queue_run(state, id);
    verify::record_outcome(state, id);
    Ok(())
}

fn end(state: &mut State, id: JobId, error: &JobError, now_ms: u64) -> Result<()> {
    match state.resilience.copies.contains_key(&id) {
        true => copy::end(state, id, &CopyEnd { error: Some(error.clone()), ..CopyEnd::default() }, now_ms),
        false => super::cancel_job(state, id, error, now_ms).map(drop),
    }
}

fn with_text(error: &JobError, text: &str) -> JobError {
    JobError { kind: error.kind.clone(), message: format!("{}. {text}", error.message) }
}

impl State {
    /// Whether an active job gets a successor if it is advancing at its timeout.
    pub fn would_continue(&self, job: JobId) -> bool {
        sequel(self, job).is_some()
    }
}

/// What will continue the job, if Coffer does that by itself.
fn sequel(state: &State, id: JobId) -> Option<&'static str> {
    let schedule = match state.job(id) {
        Some(JobRef::Restore(job)) => return is_recovery_without_timeout(job).then_some(BY_RECOVERY),
        Some(JobRef::Backup(job)) => {
            let schedule = state.schedules.get(&job.schedule.as_ref()?.id)?;
            let is_current = schedule.targets.values().any(|target| target.job == Some(id));
            Some(schedule).filter(|schedule| is_current && !schedule.paused)
        }
        Some(JobRef::Verify(job)) => state.schedules.get(job.schedule()?).filter(|found| found.spec.verifies()),
        None => state.schedules.get(state.resilience.copies.get(&id)?.spec.schedule.as_ref()?),
    };
    schedule.map(|_| BY_SCHEDULE)
}

fn is_recovery_without_timeout(job: &RestoreJob) -> bool {
    job.properties.contains_key(RECOVERS_CLUSTER)
        && !job.properties.keys().any(|key| key.eq_ignore_ascii_case("timeout"))
}

/// Queues the run of a scheduled backup again.
fn queue_run(state: &mut State, id: JobId) {
    let run = state.backups.get(&id).and_then(|job| job.schedule.as_ref());
    let Some(schedule) = run.and_then(|run| state.schedules.get_mut(&run.id)) else { return };
    schedule.revision += 1;
    for target in schedule.targets.values_mut().filter(|target| target.job == Some(id)) {
        target.ticket.get_or_insert(schedule.revision);
    }
}

fn abandon(state: &mut State, id: JobId) {
    leftovers::discard(state, id);
    if let Some(job) = state.restores.get_mut(&id).filter(|job| !job.cleaned) {
        withdraw(&mut job.error, BY_RECOVERY, "CANCEL RESTORE has removed its downloads");
        take_successor_timeout(state, id);
    }
    let schedule = state.backups.get(&id).and_then(|job| Some(job.schedule.as_ref()?.id.clone()));
    let Some(schedule) = schedule.filter(|_| state.job_summary(id).is_some_and(|job| job.is_continued)) else { return };
    let Some(schedule) = state.schedules.get_mut(&schedule) else { return };
    if let Some(target) = schedule.targets.values_mut().find(|target| target.job == Some(id)) {
        target.ticket = None;
        take_successor_timeout(state, id);
        if let Some(job) = state.backups.get_mut(&id) {
            withdraw(&mut job.error, BY_SCHEDULE, "CANCEL BACKUP has removed its uploads");
        }
        super::schedule::record_outcome(state, id);
    }
}

/// Replaces the `promise` of a successor in a job's error.
fn withdraw(error: &mut Option<JobError>, promise: &str, reason: &str) {
    error.iter_mut().for_each(|error| error.message = error.message.replace(promise, reason));
}

/// If the successor cannot start, the restore counts as failed.
fn continue_restore(state: &mut State, id: JobId, now_ms: u64) -> Result<Outcome> {
    let ended = state.restores.get(&id).filter(|job| job.state.is_over() && !job.cleaned).cloned();
    let ended = ended.ok_or_else(|| Error::conflict(format!("job {id} is not being cleaned up")))?;
    let is_replaced = state.restores.range(id..).any(|(other, job)| *other != id && job.db == ended.db);
    if let Some(timeout_s) = take_successor_timeout(state, id).filter(|_| !is_replaced) {
        let again = restore::repetition(state, &ended, timeout_s, now_ms);
        match restore::create(state, &again) {
            Ok(_) => set_successor_timeout(state, id, timeout_s),
            Err(refusal) => {
                let error = state.restores.get_mut(&id).and_then(|job| job.error.as_mut());
                error
                    .into_iter()
                    .for_each(|error| *error = with_text(error, &format!("That job cannot start: {refusal}")));
            }
        }
    }
    job::cleaned(state, id)
}

#[cfg(test)]
mod tests;
