//! Tests of timeouts, successors and leftovers in the state machine.

use super::*;
use crate::apply::fixtures::Sample;
use crate::catalog::job::{BackupState, RestoreOptions, RestoreTarget, TransferPlan, UploadPart};
use crate::catalog::schedule::{ScheduleSpec, Selection, Target, Timing, VERIFY_EVERY};
use crate::catalog::verify::{Checkpoint, Share, VerifyMode, VerifySpec, VerifyTarget};
use crate::command::{Command, Extension, NewBackup, NewRestore, RestoreStep, ScheduleChange, VerifyChange};
use crate::error::ErrorKind;
use crate::feature_version;
use coffer_proto::ids::TabletId;
use std::collections::BTreeMap;

const TIMEOUT_S: u64 = 600;

fn error(kind: ErrorKind) -> JobError {
    JobError { kind: kind.name().to_owned(), message: "why".to_owned() }
}

fn job_change(job: JobId, change: JobChange) -> Command {
    Extension::Job { job, change }.at(1_000)
}

/// Ends a job at its timeout. `done` is how many of its 1,000 bytes it has moved, if it is advancing.
fn time_out(sample: &mut Sample, job: JobId, done: Option<u64>) {
    let timeout_s = sample.state.job_summary(job).unwrap().timeout_s;
    let pace = done.map(|done| Pace::new(done, 1_000, 1));
    sample.ok(&job_change(job, JobChange::TimedOut { timeout_s, error: error(ErrorKind::Timeout), pace }));
}

fn cancel(sample: &mut Sample, job: JobId, kind: ErrorKind) {
    sample.ok(&Command::CancelJob { job, error: error(kind), now_ms: 900 });
}

fn save(sample: &mut Sample, job: JobId, bytes: u64) {
    sample.ok(&job_change(job, JobChange::Saved { bytes, newest_ms: 1 }));
    sample.ok(&Command::JobCleaned { job });
}

fn start_uploading(sample: &mut Sample, job: JobId) -> JobId {
    let parts = BTreeMap::from([(1, UploadPart { backend: sample.backends[0], tablets: Vec::new(), done: None })]);
    sample.state.backups.get_mut(&job).unwrap().state = BackupState::Uploading { parts };
    job
}

fn uploading(sample: &mut Sample, incremental: bool) -> JobId {
    let new = NewBackup { label: format!("l{}", sample.state.next_id), incremental, ..sample.new_backup() };
    let job = JobId(sample.create(&Command::CreateBackup(new)));
    start_uploading(sample, job)
}

fn interrupted(sample: &mut Sample, incremental: bool) -> JobId {
    let job = uploading(sample, incremental);
    cancel(sample, job, ErrorKind::Unavailable);
    save(sample, job, 10);
    job
}

fn reused_by(sample: &Sample, job: JobId) -> Vec<JobId> {
    sample.state.leftovers_for(sample.state.job(job).unwrap()).map(|(id, _)| id).collect()
}

fn schedule(change: ScheduleChange) -> Command {
    Command::Schedule { id: "id".to_owned(), change, now_ms: 50 }
}

fn with_schedule() -> Sample {
    let mut sample = Sample::new();
    let spec = ScheduleSpec {
        name: "s".to_owned(),
        database: Some("db".to_owned()),
        repository: sample.repository,
        selection: Selection::default(),
        timing: Timing::Cron("0 * * * *".to_owned()),
        properties: BTreeMap::from([(VERIFY_EVERY.to_owned(), "7 DAY".to_owned())]),
    };
    sample.ok(&schedule(ScheduleChange::Create(Box::new(spec))));
    sample.ok(&schedule(ScheduleChange::Run));
    sample
}

fn target(sample: &Sample) -> &Target {
    &sample.state.find_schedule("s").unwrap().targets["db"]
}

fn start_run(sample: &mut Sample) -> JobId {
    let backup = Box::new(NewBackup { label: format!("l{}", sample.state.next_id), ..sample.new_backup() });
    let job = sample.create(&schedule(ScheduleChange::Start { ticket: target(sample).ticket.unwrap(), backup }));
    start_uploading(sample, JobId(job))
}

fn downloading(sample: &mut Sample, properties: &[(&str, &str)]) -> JobId {
    let mut table = sample.table().clone();
    "copy".clone_into(&mut table.name);
    table.partitions.values_mut().for_each(|partition| partition.visible_version = 7);
    let sources = (0..4).map(|n| (TabletId(n), TabletId(100 + n))).collect();
    let job = JobId(sample.create(&Command::CreateRestore(NewRestore {
        db: sample.db,
        label: "old".to_owned(),
        timestamp: "2024-01-01-00-00-00".to_owned(),
        repository: sample.repository,
        objects: String::new(),
        properties: properties.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
        timeout_s: TIMEOUT_S,
        targets: vec![RestoreTarget { table, into: None, sources, replaces: None }],
        views: Vec::new(),
        manifests: vec!["m".to_owned()],
        bytes: 1_000,
        files: 4,
        shares: Vec::new(),
        now_ms: 100,
        options: RestoreOptions { transfer: Some(TransferPlan::default()), ..RestoreOptions::default() },
        warnings: Vec::new(),
    })));
    advance(sample, job, &[RestoreStep::Snapshoting, RestoreStep::Download, RestoreStep::Downloading]);
    job
}

fn advance(sample: &mut Sample, job: JobId, steps: &[RestoreStep]) {
    for to in steps {
        let from = sample.state.restores[&job].state.name().to_owned();
        sample.ok(&Command::AdvanceRestore { job, from, to: *to, now_ms: 200 });
    }
}

#[test]
fn a_backup_keeps_its_uploads_unless_it_was_cancelled_or_the_storage_is_full() {
    for (kind, rules, is_kept) in [
        (ErrorKind::Timeout, feature_version::LONG_JOBS, true),
        (ErrorKind::Unavailable, feature_version::LONG_JOBS, true),
        (ErrorKind::Cancelled, feature_version::LONG_JOBS, false),
        (ErrorKind::NoSpace, feature_version::LONG_JOBS, false),
        (ErrorKind::Timeout, feature_version::READ_ONLY_DAMAGE, false),
    ] {
        let mut sample = Sample::new();
        sample.state.rules = rules;
        let job = uploading(&mut sample, false);
        cancel(&mut sample, job, kind);
        assert_eq!(sample.state.needs_leftover(job), is_kept, "{kind:?} under {rules}");
    }
}

#[test]
fn a_full_backup_continues_only_full_ones() {
    let mut sample = Sample::new();
    let (full, incremental) = (interrupted(&mut sample, false), interrupted(&mut sample, true));
    let next = interrupted(&mut sample, true);
    assert_eq!(reused_by(&sample, next), [incremental, full]);
    let next = uploading(&mut sample, false);
    assert_eq!(reused_by(&sample, next), [full]);
}

#[test]
fn discarded_uploads_stay_while_a_job_may_use_them() {
    let mut sample = Sample::new();
    let first = interrupted(&mut sample, false);
    let second = uploading(&mut sample, false);
    sample.ok(&job_change(first, JobChange::Discard));
    assert!(sample.state.needs_leftover(first));
    cancel(&mut sample, second, ErrorKind::Cancelled);
    assert!(!sample.state.needs_leftover(first));
}

#[test]
fn each_attempt_keeps_the_earlier_uploads_for_another_week_and_their_number_is_limited() {
    let mut sample = Sample::new();
    let first = interrupted(&mut sample, false);
    let second = uploading(&mut sample, false);
    time_out(&mut sample, second, Some(5));
    assert_eq!(sample.state.leftover(first).unwrap().expires_ms(), 1_000 + 7 * 86_400_000);
    save(&mut sample, second, 5);
    let last = (0..63).map(|_| interrupted(&mut sample, false)).last().unwrap();
    let kept = sample.state.extensions().long_jobs.leftovers.values().filter(|one| !one.is_discarded);
    assert_eq!(kept.count(), 64);
    assert!(sample.state.needs_leftover(first) && sample.state.needs_leftover(last));
    assert!(!sample.state.needs_leftover(second), "it has the fewest bytes");
}

#[test]
fn a_raised_timeout_overrules_a_cancellation_that_is_on_its_way() {
    let mut sample = Sample::new();
    let job = sample.backup();
    let raise = |timeout_s| job_change(job, JobChange::RaiseTimeout { timeout_s });
    sample.refuses(&raise(TIMEOUT_S - 1), ErrorKind::Invalid, "can only be raised");
    sample.ok(&raise(900));
    let late = JobChange::TimedOut { timeout_s: TIMEOUT_S, error: error(ErrorKind::Timeout), pace: None };
    sample.ok(&job_change(job, late));
    assert!(sample.state.job(job).unwrap().is_active());
    time_out(&mut sample, job, None);
    sample.refuses(&raise(1_000), ErrorKind::Conflict, "has ended");
}

#[test]
fn a_scheduled_backup_gets_a_successor_only_if_it_was_advancing() {
    let mut sample = with_schedule();
    let first = start_run(&mut sample);
    time_out(&mut sample, first, Some(300));
    assert!(target(&sample).ticket.is_some() && target(&sample).error.is_none());
    save(&mut sample, first, 300);
    let second = start_run(&mut sample);
    assert_eq!((reused_by(&sample, second), sample.state.backups[&second].timeout_s), (vec![first], TIMEOUT_S));
    time_out(&mut sample, second, None);
    assert!(target(&sample).ticket.is_none() && target(&sample).error.is_some());
}

#[test]
fn a_successor_has_more_time_if_next_to_nothing_was_kept() {
    let mut sample = with_schedule();
    for expected_s in [TIMEOUT_S, 2 * TIMEOUT_S, 4 * TIMEOUT_S] {
        let job = start_run(&mut sample);
        assert_eq!(sample.state.backups[&job].timeout_s, expected_s);
        time_out(&mut sample, job, Some(300));
        save(&mut sample, job, 1);
    }
}

#[test]
fn an_operator_can_call_off_a_successor() {
    let mut sample = with_schedule();
    let job = start_run(&mut sample);
    time_out(&mut sample, job, Some(300));
    sample.ok(&job_change(job, JobChange::Abandon));
    assert!(target(&sample).ticket.is_none() && !sample.state.needs_leftover(job));
    assert!(target(&sample).error.as_ref().unwrap().message.ends_with("CANCEL BACKUP has removed its uploads"));
}

#[test]
fn a_backup_that_gives_way_to_a_restore_keeps_its_uploads() {
    let mut sample = with_schedule();
    let job = start_run(&mut sample);
    downloading(&mut sample, &[]);
    assert!(!sample.state.job(job).unwrap().is_active() && sample.state.needs_leftover(job));
}

#[test]
fn only_a_recovery_without_a_timeout_of_its_own_is_continued() {
    for (properties, is_continued) in
        [(&[(RECOVERS_CLUSTER, "c")][..], true), (&[(RECOVERS_CLUSTER, "c"), ("timeout", "600")], false), (&[], false)]
    {
        let mut sample = Sample::new();
        let job = downloading(&mut sample, properties);
        time_out(&mut sample, job, Some(300));
        assert!(sample.state.needs_leftover(job));
        sample.ok(&job_change(job, JobChange::Continue));
        let successor = sample.state.running_job(sample.db).map(|job| job.id);
        assert_eq!(successor.map(|next| reused_by(&sample, next)), is_continued.then_some(vec![job]), "{properties:?}");
    }
}

#[test]
fn downloads_are_kept_until_a_restore_of_their_tablets_finishes_or_is_cancelled() {
    for is_cancelled in [false, true] {
        let mut sample = Sample::new();
        let first = downloading(&mut sample, &[]);
        cancel(&mut sample, first, ErrorKind::Unavailable);
        let forced = downloading(&mut sample, &[("force_download", "true")]);
        assert_eq!(reused_by(&sample, forced), []);
        time_out(&mut sample, forced, None);
        let last = downloading(&mut sample, &[]);
        assert_eq!(reused_by(&sample, last), [forced, first]);
        match is_cancelled {
            true => cancel(&mut sample, last, ErrorKind::Cancelled),
            false => advance(&mut sample, last, &[RestoreStep::Commit, RestoreStep::Committing, RestoreStep::Finished]),
        }
        assert!([first, forced, last].iter().all(|job| !sample.state.needs_leftover(*job)));
    }
}

#[test]
fn a_verification_continues_at_its_checkpoint_with_what_it_can_read_in_half_its_time() {
    let mut sample = with_schedule();
    let spec = VerifySpec {
        repository: sample.repository,
        target: VerifyTarget::Schedule { id: "id".to_owned(), name: "s".to_owned() },
        mode: VerifyMode::Full,
        share: Share::Turn { first: 0, last: u64::MAX, cycle: None },
        timeout_s: 100,
    };
    let create = |now_ms| Command::Verify { change: VerifyChange::Create(spec.clone()), now_ms };
    sample.state.schedules.get_mut(&"id".to_owned()).unwrap().rotation.backups = 1;
    let first = JobId(sample.create(&create(70)));
    let checkpoint = Checkpoint { position: u64::MAX / 10, suspects: ["p".to_owned()].into(), ..Checkpoint::default() };
    let change = VerifyChange::Checkpoint { job: first, checkpoint: checkpoint.clone() };
    sample.ok(&Command::Verify { change, now_ms: 80 });
    // At one byte per second, the pass takes ten timeouts.
    time_out(&mut sample, first, Some(100));
    assert_eq!(sample.state.slow_pass("id", sample.repository).unwrap().pass_ms, 1_000_000);
    let second = JobId(sample.create(&create(2_000)));
    let second = &sample.state.verifications[&second];
    assert_eq!((second.checkpoint.as_ref(), second.times.created), (Some(&checkpoint), 70));
    assert_eq!(second.spec.share, Share::Turn { first: 0, last: u64::MAX / 10 + u64::MAX / 20, cycle: None });
}
