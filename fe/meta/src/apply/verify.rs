//! VERIFY and REPAIR jobs, and how their results reach their schedule and repository.

use super::job::{keep_newest, unknown};
use super::{backup_log, drill_outcome, job_condition, notification, slow_pass};
use crate::catalog::job::JobTimes;
use crate::catalog::schedule::Failure;
use crate::catalog::verify::{Rotation, Share, VerifyJob, VerifyMode, VerifySpec, VerifyState};
use crate::command::{Outcome, VerifyChange};
use crate::error::{self, Error, Result};
use crate::jobs::JobRef;
use crate::limits;
use crate::state::State;
use coffer_proto::ids::JobId;

pub(super) fn change(state: &mut State, change: &VerifyChange, now_ms: u64) -> Result<Outcome> {
    match change {
        VerifyChange::Create(spec) => return create(state, spec, now_ms).map(|id| Outcome::Created(id.0)),
        VerifyChange::Checkpoint { job, checkpoint } => {
            let job = active(state, *job)?;
            let is_first = job.state == VerifyState::Pending;
            if is_first || job.checkpoint.as_ref().is_none_or(|known| known.position < checkpoint.position) {
                job.checkpoint = Some(checkpoint.clone());
            }
            job.state = VerifyState::Running;
        }
        VerifyChange::Finish { job: id, result } => {
            let job = active(state, *id)?;
            (job.state, job.times.finished, job.result) = (VerifyState::Finished, now_ms, Some(result.clone()));
            let (job, pace) = (job.clone(), state.resilience.long_jobs.paces.get(id).copied());
            if slow_pass::finished(state, &job, pace) {
                make_due(state, &job);
            }
            job_condition::after_step(state, *id);
            notification::after_job_step(state, *id);
            backup_log::after_job_step(state, *id);
            record_outcome(state, *id);
        }
    }
    Ok(Outcome::Done)
}

pub(super) fn create(state: &mut State, spec: &VerifySpec, now_ms: u64) -> Result<JobId> {
    let repository = state.repositories.get(&spec.repository);
    let repository = repository.ok_or_else(|| error::unknown_repository(&spec.repository.to_string()))?;
    let repository_name = repository.name.clone();
    let running: Vec<&VerifyJob> = state.verifications.values().filter(|job| !job.is_over()).collect();
    if spec.mode == VerifyMode::Repair {
        if repository.read_only {
            return Err(Error::denied(format!("Repository {repository_name} is read only; REPAIR must write to it")));
        }
        // Two repairs of one pack would overwrite each other's work.
        let repairs = |job: &&&VerifyJob| job.spec.mode == VerifyMode::Repair && job.spec.repository == spec.repository;
        if let Some(other) = running.iter().find(repairs) {
            return Err(Error::conflict(format!(
                "Job {} is already repairing repository {repository_name}; wait for it or use CANCEL VERIFY",
                other.id
            )));
        }
    }
    if running.len() >= limits::MAX_RUNNING_VERIFICATIONS {
        return Err(Error::limit(format!(
            "a cluster runs at most {} VERIFY and REPAIR jobs at a time; wait for one or use CANCEL VERIFY",
            limits::MAX_RUNNING_VERIFICATIONS
        )));
    }
    let mut job = VerifyJob {
        id: JobId(0),
        spec: spec.clone(),
        repository_name,
        state: VerifyState::Pending,
        times: JobTimes { created: now_ms, ..JobTimes::default() },
        checkpoint: None,
        result: None,
        error: None,
        used_ms: 0,
    };
    if job.schedule().is_some() {
        let is_running =
            running.iter().any(|other| other.schedule() == job.schedule() && other.spec.repository == spec.repository);
        let rotation = progress_of(state, &job).map(|(rotation, _)| rotation);
        let is_next = |position| matches!(spec.share, Share::Turn { first, .. } if first == position || first == 0);
        let is_due = rotation.is_some_and(|rotation| rotation.backups > 0 && is_next(rotation.position));
        if !is_due || is_running {
            return Err(Error::conflict("the backup schedule changed after its verification was planned"));
        }
    }
    job.id = JobId(state.take_id());
    if let Some((rotation, _)) = progress_of(state, &job) {
        rotation.backups = 0;
        let earlier = rotation.job.replace(job.id);
        slow_pass::begin(state, &mut job, earlier);
    }
    let id = job.id;
    state.verifications.insert(id, job);
    Ok(id)
}

/// The rotation and the last error of the schedule that started `job`, in that job's repository.
fn progress_of<'a>(state: &'a mut State, job: &VerifyJob) -> Option<(&'a mut Rotation, &'a mut Option<Failure>)> {
    let id = job.schedule()?;
    if state.schedules.get(id)?.spec.repository == job.spec.repository {
        return state.schedules.get_mut(id).map(|schedule| (&mut schedule.rotation, &mut schedule.verify_error));
    }
    let copies = state.resilience.schedule_copies.get_mut(id).filter(|copies| copies.target == job.repository_name)?;
    Some((&mut copies.rotation, &mut copies.verify_error))
}

/// Starts the schedule's next job without waiting for another backup.
fn make_due(state: &mut State, job: &VerifyJob) {
    if let Some((rotation, _)) = progress_of(state, job) {
        rotation.backups = rotation.backups.max(1);
    }
}

fn active(state: &mut State, id: JobId) -> Result<&mut VerifyJob> {
    let job = state.verifications.get_mut(&id).ok_or_else(|| unknown(id))?;
    if job.is_over() {
        return Err(Error::conflict(format!("job {id} is {}", job.state_name())));
    }
    Ok(job)
}

/// Record an ended job's result in its repository's health and its schedule. Only affects VERIFY and REPAIR jobs.
pub(super) fn record_outcome(state: &mut State, id: JobId) {
    let Some(job) = state.verifications.get(&id).cloned() else { return };
    let at_ms = job.times.finished;
    if let Some(found) = state.resilience.drills.get_mut(&id) {
        found.pinned.clear();
        let found = found.clone();
        drill_outcome::record(state, &job, &found);
    } else if let Some(result) = &job.result {
        let health = state.repository_health.entry(job.spec.repository).or_default();
        let is_healed = health.damaged_snapshots > 0 && result.damaged_snapshots + result.damaged_objects == 0;
        (health.checked_ms, health.damaged_snapshots) = (at_ms, result.damaged_snapshots);
        health.verified_ms = job.completed_cycle().map(|_| at_ms).or(health.verified_ms);
        if is_healed && state.rules >= crate::feature_version::CLAIMS {
            let first = state.schedules.values_mut().filter(|one| one.spec.repository == job.spec.repository);
            first.for_each(|schedule| schedule.verify_error = None);
            let copies = state.resilience.schedule_copies.values_mut().filter(|one| one.target == job.repository_name);
            copies.for_each(|copies| copies.verify_error = None);
        }
    }
    if state.job_summary(id).is_some_and(|job| job.is_continued) {
        make_due(state, &job);
    } else if let Some((rotation, verify_error)) = progress_of(state, &job) {
        let problem = match (&job.result, &job.error) {
            (Some(result), _) if result.damaged_objects == 0 => None,
            (Some(result), _) => Some(format!("found {} damaged object(s); see SHOW VERIFY", result.damaged_objects)),
            (None, error) => Some(format!("was cancelled: {}", error.as_ref().map_or("", |error| &error.message))),
        };
        *verify_error = problem.map(|problem| Failure::new(&format!("job {id} {problem}"), at_ms));
        // Only a finished job advances the schedule's pack position, which the job after a failed one starts from too.
        if let (Some(_), Share::Turn { last, .. }) = (&job.result, job.spec.share) {
            rotation.position = last.wrapping_add(1);
            rotation.cycle = job.cycle().filter(|_| rotation.position != 0);
            rotation.turn_ms = Some(job.times.created);
        }
    }
    // Keep separate histories, so that frequent scheduled jobs do not evict manual ones.
    let drills = state.resilience.drills.clone();
    let is_scheduled =
        |job: &VerifyJob| job.schedule().is_some() || drills.get(&job.id).is_some_and(|drill| drill.schedule.is_some());
    keep_newest(
        state,
        limits::MAX_ENDED_VERIFICATIONS,
        |other| matches!(other, JobRef::Verify(other) if other.is_over() && is_scheduled(other) == is_scheduled(&job)),
    );
    state.resilience.drills.retain(|job, _| state.verifications.contains_key(job));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixtures::Sample;
    use crate::catalog::verify::{Checkpoint, VerifyResult, VerifyTarget};
    use crate::command::Command;
    use crate::error::ErrorKind;

    fn run(sample: &mut Sample, change: VerifyChange) -> Result<Outcome> {
        crate::apply::apply(&mut sample.state, &Command::Verify { change, now_ms: 5 }).into_result()
    }

    fn submit(sample: &mut Sample, mode: VerifyMode) -> Result<JobId> {
        let (repository, target) = (sample.repository, VerifyTarget::Repository);
        create(&mut sample.state, &VerifySpec { repository, target, mode, share: Share::All, timeout_s: 600 }, 1)
    }

    #[test]
    fn running_jobs_and_the_history_are_bounded() {
        let mut sample = Sample::new();
        let repair = submit(&mut sample, VerifyMode::Repair).unwrap();
        assert_eq!(submit(&mut sample, VerifyMode::Repair).unwrap_err().kind(), ErrorKind::Conflict);
        for _ in 0..2 * limits::MAX_ENDED_VERIFICATIONS {
            let job = submit(&mut sample, VerifyMode::Quick).unwrap();
            run(&mut sample, VerifyChange::Finish { job, result: VerifyResult::default() }).unwrap();
        }
        assert_eq!(sample.state.verifications.len(), limits::MAX_ENDED_VERIFICATIONS + 1);
        assert!(sample.state.job(repair).is_some_and(JobRef::is_active));
        assert_eq!(sample.state.repository_health[&sample.repository].verified_ms, None);
        for _ in 1..limits::MAX_RUNNING_VERIFICATIONS {
            submit(&mut sample, VerifyMode::Full).unwrap();
        }
        assert_eq!(submit(&mut sample, VerifyMode::Full).unwrap_err().kind(), ErrorKind::Limit);
    }

    #[test]
    fn unrecorded_damage_stays_until_it_is_recorded() {
        let mut sample = Sample::new();
        let job = submit(&mut sample, VerifyMode::Full).unwrap();
        let entry = r#"{"pack":"ab","labels":["s"],"timestamp":"2026-01-01-00-00-00"}"#;
        for (found, recorded, left) in [(entry, "", 1), (entry, "", 1), ("", "", 1), ("", entry, 0)] {
            let stored = format!(r#"{{"Damage":{{"found":[{found}],"recorded":[{recorded}]}}}}"#);
            sample.ok(&Command::JobCondition { job, change: serde_json::from_str(&stored).unwrap() });
            assert_eq!(sample.state.unrecorded_damage.values().flatten().count(), left);
        }
    }

    #[test]
    fn a_late_driver_cannot_move_the_checkpoint_back_or_change_the_result() {
        let mut sample = Sample::new();
        let job = submit(&mut sample, VerifyMode::Full).unwrap();
        for position in [0, 9, 4] {
            let checkpoint = Checkpoint { position, ..Checkpoint::default() };
            run(&mut sample, VerifyChange::Checkpoint { job, checkpoint }).unwrap();
        }
        assert_eq!(sample.state.verifications[&job].checkpoint.as_ref().unwrap().position, 9);
        let result = VerifyResult { damaged_snapshots: 2, ..VerifyResult::default() };
        run(&mut sample, VerifyChange::Finish { job, result }).unwrap();
        let again = run(&mut sample, VerifyChange::Finish { job, result: VerifyResult::default() });
        assert_eq!(again.unwrap_err().kind(), ErrorKind::Conflict);
        let health = sample.state.repository_health[&sample.repository];
        assert_eq!((health.damaged_snapshots, health.verified_ms), (2, Some(5)));
    }
}
