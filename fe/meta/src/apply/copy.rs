//! COPY jobs, and what schedules with `copy_to` know about their second repository.

use super::job::unknown;
use super::{archive_copy, backup_log, job_condition, notification, successor_timeout};
use crate::catalog::backup_log::{Entry, kind, outcome};
use crate::catalog::copy::{COPY_PREFIX, COPY_TO, CopyJob, CopySpec, GLOBAL_DB, ScheduleCopies};
use crate::catalog::job::JobError;
use crate::catalog::ledger::Ledger;
use crate::catalog::schedule::{Failure, GLOBAL, Success};
use crate::command::CopyEnd;
use crate::error::{self, Error, ErrorKind, Result};
use crate::feature_version::{CLAIMS, LOSSES};
use crate::limits::{MAX_ENDED_COPIES, MAX_PENDING_COPIES, MAX_RUNNING_COPIES};
use crate::state::State;
use coffer_proto::ids::{JobId, RepositoryId};
use std::collections::BTreeSet;

pub(super) fn create(state: &mut State, spec: &CopySpec, now_ms: u64) -> Result<JobId> {
    let name = |id: &RepositoryId| {
        state
            .repositories
            .get(id)
            .map(|found| found.name.clone())
            .ok_or_else(|| error::unknown_repository(&id.to_string()))
    };
    let (source_name, target_name) = (name(&spec.source)?, name(&spec.target)?);
    let running = || state.resilience.copies.values().filter(|job| !job.is_over());
    if state.room_for_copies(spec.schedule.is_some()) == 0 {
        return Err(Error::limit(format!(
            "a cluster runs at most {MAX_RUNNING_COPIES} COPY jobs at a time; wait for one or use CANCEL COPY"
        )));
    }
    if let Some(schedule) = &spec.schedule {
        let is_wanted =
            state.resilience.schedule_copies.get(schedule).is_some_and(|copies| copies.target == target_name);
        if !is_wanted || running().any(|job| job.spec.schedule == spec.schedule) {
            return Err(Error::conflict("the backup schedule changed after its copy was planned"));
        }
    }
    let id = JobId(state.take_id());
    let mut earlier = None;
    if let Some(copies) = spec.schedule.as_ref().and_then(|id| state.resilience.schedule_copies.get_mut(id)) {
        (earlier, copies.has_news) = (copies.job.replace(id), false);
    }
    let schedule_name = spec.schedule.as_ref().and_then(|id| Some(state.schedules.get(id)?.spec.name.clone()));
    let job = CopyJob {
        id,
        spec: CopySpec { timeout_s: successor_timeout::timeout_after(state, earlier, spec.timeout_s), ..spec.clone() },
        source_name,
        target_name,
        schedule_name,
        created_ms: now_ms,
        ..CopyJob::default()
    };
    state.resilience.copies.insert(id, job);
    Ok(id)
}

pub(super) fn active(state: &mut State, id: JobId) -> Result<&mut CopyJob> {
    let job = state.resilience.copies.get_mut(&id).ok_or_else(|| unknown(id))?;
    if job.is_over() { Err(Error::conflict(format!("job {id} is {}", job.state_name()))) } else { Ok(job) }
}

pub(super) fn end(state: &mut State, id: JobId, end: &CopyEnd, now_ms: u64) -> Result<()> {
    let job = active(state, id)?;
    (job.finished_ms, job.result, job.error) = (Some(now_ms), end.result.clone(), end.error.clone());
    job.progress.retrying = None;
    let tried = job.spec.labels.take_if(|_| job.spec.schedule.is_some()).filter(|_| end.result.is_some());
    let job = job.clone();
    job_condition::after_step(state, id);
    if job_condition::remembers_damage(state, job.spec.source) {
        job_condition::note_damage(state, job.spec.source, &end.damage, &[]);
    }
    let copies = job.spec.schedule.as_ref().and_then(|id| state.resilience.schedule_copies.get(id));
    let is_repeated_failure = end.error.is_some() && copies.is_some_and(|copies| copies.error.is_some());
    if !is_repeated_failure {
        notification::after_job_step(state, id);
    }
    backup_log::after_job_step(state, id);
    if let Some(schedule) =
        job.spec.schedule.as_ref().filter(|_| state.job_summary(id).is_some_and(|job| job.is_continued))
    {
        state.resilience.schedule_copies.get_mut(schedule).into_iter().for_each(|copies| copies.has_news = true);
    } else if let Some(schedule) = &job.spec.schedule {
        log_copies(state, schedule, &job, end);
        archive_copy::forget_ended(state, schedule);
        record_outcome(state, schedule, &job, end, &tried.into_iter().flatten().collect());
    }
    let alike = |other: &&CopyJob| other.is_over() && other.spec.schedule.is_some() == job.spec.schedule.is_some();
    let old: Vec<JobId> =
        state.resilience.copies.values().rev().filter(alike).skip(MAX_ENDED_COPIES).map(|old| old.id).collect();
    state.resilience.copies.retain(|other, _| *other == id || !old.contains(other));
    state.job_conditions.retain(|other, _| *other == id || !old.contains(other));
    Ok(())
}

/// Logs each backup that a schedule's job has copied, with its database, and the first failure of each other one.
fn log_copies(state: &mut State, schedule: &String, job: &CopyJob, end: &CopyEnd) {
    let Some(copies) = state.resilience.schedule_copies.get(schedule) else { return };
    let (pending, failed_ms) = (copies.pending.clone(), copies.error.as_ref().map(|error| error.at_ms));
    for (db, backups) in pending.iter() {
        let Some(database) = state.databases.get(db).map(|database| database.name.clone()) else { continue };
        for backup in backups {
            let (outcome, detail) = match &end.error {
                _ if end.copied.contains_key(&backup.label) => (outcome::OK, format!("From {}", job.source_name)),
                Some(error) if failed_ms < Some(backup.finished_ms) => (outcome::FAILED, error.message.clone()),
                _ => continue,
            };
            let entry = Entry {
                at_ms: job.finished_ms.unwrap_or(0),
                job: Some(job.id),
                database: database.clone(),
                label: backup.label.clone(),
                schedule: job.schedule_name.clone().unwrap_or_default(),
                outcome: outcome.to_owned(),
                detail,
                ..Entry::new(kind::COPY, &job.target_name)
            };
            backup_log::append(state, [job.spec.target], entry);
        }
    }
}

fn record_outcome(state: &mut State, schedule: &String, job: &CopyJob, end: &CopyEnd, tried: &BTreeSet<String>) {
    let has_retention = has_retention(state, schedule);
    let counts_for_verification = state.rules >= crate::feature_version::CLAIMS
        || state.rules >= LOSSES && state.schedules.get(schedule).is_some_and(|found| found.spec.verifies());
    let Some(copies) = state.resilience.schedule_copies.get_mut(schedule) else { return };
    for (db, mut backups) in std::mem::take(&mut copies.pending) {
        for backup in backups.extract_if(.., |backup| end.copied.contains_key(&backup.label)) {
            own(copies, state.ledgers.get(schedule), &backup);
            if copies.newest.get(&db).is_none_or(|(newest, _)| newest.sequence < backup.sequence) {
                let timestamp = end.copied[&backup.label].clone();
                copies.newest.insert(db, (backup, timestamp));
            }
        }
        // A backup that cannot be copied is given up once a newer one has been.
        let newest = copies.newest.get(&db).map_or(0, |(newest, _)| newest.sequence);
        let is_given_up = |backup: &mut Success| {
            end.skipped.contains(&backup.label) || (backup.sequence <= newest && tried.contains(&backup.label))
        };
        // An interrupted attempt may have stored it all the same. If not, the next retention pass forgets its label.
        for backup in backups.extract_if(.., is_given_up).filter(|_| state.rules >= CLAIMS) {
            own(copies, state.ledgers.get(schedule), &backup);
            copies.ledger.snapshots.get_mut(&backup.label).into_iter().for_each(|entry| entry.unconfirmed = true);
        }
        copies.pending.set(db, Some(backups).filter(|left| !left.is_empty()));
    }
    copies.newest.retain(|db, _| *db == GLOBAL_DB || state.databases.contains_key(db));
    let failure =
        |error: &JobError| Failure::new(&format!("job {}: {}", job.id, error.message), job.finished_ms.unwrap_or(0));
    copies.error = end.error.as_ref().filter(|_| !copies.pending.is_empty()).map(failure);
    copies.is_retention_due |= has_retention && !end.copied.is_empty();
    copies.rotation.backups += if counts_for_verification { end.copied.len() as u64 } else { 0 };
}

/// Lets the schedule's retention expire the copy of a backup.
fn own(copies: &mut ScheduleCopies, originals: Option<&Ledger>, backup: &Success) {
    copies.ledger.record(&backup.label, backup.sequence);
    if let Some(entry) = originals.and_then(|ledger| ledger.snapshots.get(&backup.label)) {
        copies.ledger.snapshots.insert(backup.label.clone(), *entry);
    }
}

/// Whether copies expire, or at least their archive.
fn has_retention(state: &State, schedule: &String) -> bool {
    state.schedules.get(schedule).is_some_and(|found| {
        found.spec.properties.keys().any(|key| key.starts_with(COPY_PREFIX) && key != COPY_TO)
            || state.rules >= LOSSES && found.spec.is_continuous()
    })
}

pub(super) fn record_retention(
    state: &mut State,
    schedule: &String,
    target: &str,
    gone: &[String],
    error: Option<Failure>,
    retry: bool,
) {
    // A pass that finds its policy changed asks for a retry, which undoes its own earlier report.
    let reopens = retry && state.rules >= CLAIMS && has_retention(state, schedule);
    let copies = state.resilience.schedule_copies.get_mut(schedule);
    let Some(copies) = copies.filter(|copies| copies.target == target && (copies.is_retention_due || reopens)) else {
        return;
    };
    gone.iter().for_each(|label| copies.ledger.snapshots.set(label.clone(), None));
    copies.is_retention_due = retry;
    if let (None, Some(error)) = (std::mem::replace(&mut copies.retention_error, error.clone()), error) {
        notification::retention_failed(state, schedule, &error);
    }
}

/// Queues the newest backup of `database` for the schedule's copy.
pub(super) fn backup_finished(state: &mut State, schedule: &String, database: &str) {
    let db = if database == GLOBAL { Some(GLOBAL_DB) } else { state.find_database(database).map(|found| found.id) };
    let backup = state.schedules.get(schedule).and_then(|found| found.targets.get(database)?.success.clone());
    let Some((copies, (db, backup))) = state.resilience.schedule_copies.get_mut(schedule).zip(db.zip(backup)) else {
        return;
    };
    let pending = copies.pending.get_or_default(db);
    pending.push(backup);
    // The oldest stays, because the lag counts from it.
    if pending.len() > MAX_PENDING_COPIES {
        pending.remove(1);
    }
    copies.has_news = true;
}

/// Starts, moves or ends a schedule's copies after it was created, altered or dropped.
pub(super) fn follow_schedule(state: &mut State, id: &String, now_ms: u64) {
    let (schedule, has_retention) = (state.schedules.get(id).cloned(), has_retention(state, id));
    let target = schedule.as_ref().and_then(|schedule| schedule.spec.properties.get(COPY_TO)).cloned();
    if let Some(copies) =
        state.resilience.schedule_copies.get_mut(id).filter(|copies| Some(&copies.target) == target.as_ref())
    {
        copies.is_retention_due = has_retention && !copies.newest.is_empty();
        copies.retention_error.take_if(|_| !has_retention);
        copies.verify_error.take_if(|_| schedule.as_ref().is_some_and(|schedule| !schedule.spec.verifies()));
        return;
    }
    cancel(state, "its schedule no longer copies there", now_ms, |job| job.spec.schedule.as_ref() == Some(id));
    state
        .resilience
        .schedule_copies
        .set(id.clone(), target.map(|target| ScheduleCopies { target, ..ScheduleCopies::default() }));
    for database in schedule.iter().flat_map(|schedule| schedule.targets.keys()) {
        backup_finished(state, id, database);
    }
    archive_copy::want_existing(state, id);
}

pub(super) fn stop_for_recovery(state: &mut State, now_ms: u64) {
    cancel(state, "the metadata was recovered while the job was running; copy again", now_ms, |_| true);
    state
        .resilience
        .schedule_copies
        .values_mut()
        .for_each(|copies| (copies.is_retention_due, copies.rotation.backups) = (false, 0));
}

fn cancel(state: &mut State, why: &str, now_ms: u64, is_affected: impl Fn(&CopyJob) -> bool) {
    let error = Some(JobError { kind: ErrorKind::Cancelled.name().to_owned(), message: why.to_owned() });
    let cancelled = CopyEnd { error, ..CopyEnd::default() };
    for job in state.resilience.copies.clone().values().filter(|job| is_affected(job)) {
        // Fails only for a job that is over.
        let _ = end(state, job.id, &cancelled, now_ms);
    }
}

pub(super) fn check_repository_unused(state: &State, repository: RepositoryId) -> Result<()> {
    let name = state.repositories.get(&repository).map(|found| &found.name);
    if let Some(schedule) = state.schedules.values().find(|schedule| schedule.spec.properties.get(COPY_TO) == name) {
        return Err(Error::conflict(format!(
            "Cannot drop the repository: backup schedule '{}' copies to it; set its {COPY_TO} to \"\" first",
            schedule.spec.name
        )));
    }
    Ok(())
}
