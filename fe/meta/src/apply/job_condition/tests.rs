//! Tests of pauses, stalls and yielding in the state machine.

use super::*;
use crate::apply::fixtures::Sample;
use crate::catalog::database::STANDBY_OWNER;
use crate::catalog::job_condition::Activity;
use crate::catalog::schedule::{ScheduleSpec, Selection, Target, Timing};
use crate::command::{Command, NewBackup, NewRestore, ScheduleChange};
use crate::definition::Definition;
use crate::feature_version;
use std::collections::BTreeMap;

const BUSY: &str = "Can only run one backup or restore job";
const PAUSE: Pause = Pause { since_ms: 1, until_ms: 9, bytes: 5, files: 1 };

fn schedule(change: ScheduleChange) -> Command {
    Command::Schedule { id: "id".to_owned(), change, now_ms: 50 }
}

fn target(sample: &Sample) -> &Target {
    &sample.state.find_schedule("s").unwrap().targets["db"]
}

/// A sample with a running scheduled backup, labelled `snap`.
fn scheduled() -> (Sample, JobId) {
    let mut sample = Sample::new();
    let spec = ScheduleSpec {
        name: "s".to_owned(),
        database: Some("db".to_owned()),
        repository: sample.repository,
        selection: Selection::default(),
        timing: Timing::Cron("0 * * * *".to_owned()),
        properties: BTreeMap::new(),
    };
    sample.ok(&schedule(ScheduleChange::Create(Box::new(spec))));
    sample.ok(&schedule(ScheduleChange::Run));
    let start =
        ScheduleChange::Start { ticket: target(&sample).ticket.unwrap(), backup: Box::new(sample.new_backup()) };
    let job = JobId(sample.create(&schedule(start)));
    (sample, job)
}

fn restore(sample: &Sample, label: &str, properties: &[(&str, &str)]) -> Command {
    let new = serde_json::json!({
        "db": sample.db, "label": label, "timestamp": "", "repository": sample.repository, "objects": "",
        "properties": BTreeMap::from_iter(properties.iter().copied()), "timeout_s": 600, "targets": [], "manifests": [],
        "bytes": 0, "files": 0, "now_ms": 300,
    });
    Command::CreateRestore(serde_json::from_value::<NewRestore>(new).unwrap())
}

fn other_backup(sample: &Sample) -> Command {
    Command::CreateBackup(NewBackup { label: "other".to_owned(), ..sample.new_backup() })
}

fn set(job: JobId, change: ConditionChange) -> Command {
    Command::JobCondition { job, change }
}

fn stall(job: JobId) -> Command {
    let error = JobError { kind: "UNAVAILABLE".to_owned(), message: "safe mode".to_owned() };
    set(job, ConditionChange::Stall(Stall { since_ms: 7, error, awaits_backend: false }))
}

fn activity(sample: &Sample, job: JobId) -> Activity {
    sample.state.job_activity(sample.state.job(job).unwrap())
}

#[test]
fn a_scheduled_backup_yields_to_a_restore_and_is_queued_again_without_an_error() {
    let (mut sample, job) = scheduled();
    sample.refuses(&other_backup(&sample), ErrorKind::Conflict, BUSY);
    sample.refuses(&restore(&sample, "snap", &[]), ErrorKind::Conflict, BUSY);
    let successor = JobId(sample.create(&restore(&sample, "old", &[])));
    assert_eq!(
        (activity(&sample, job), sample.state.running_job(sample.db).unwrap().id),
        (Activity::Yielded, successor)
    );
    assert!(target(&sample).ticket.is_some() && target(&sample).error.is_none());
}

#[test]
fn a_paused_schedule_does_not_repeat_a_yielded_run() {
    let (mut sample, _) = scheduled();
    sample.ok(&schedule(ScheduleChange::Pause));
    sample.create(&restore(&sample, "old", &[]));
    assert_eq!(target(&sample).ticket, None);
}

#[test]
fn manual_backups_and_backups_under_older_rules_do_not_yield() {
    let mut sample = Sample::new();
    let job = sample.backup();
    sample.ok(&stall(job));
    sample.refuses(&restore(&sample, "old", &[]), ErrorKind::Conflict, BUSY);
    let (mut sample, _) = scheduled();
    sample.state.rules = feature_version::RECOVERY;
    sample.refuses(&restore(&sample, "old", &[]), ErrorKind::Conflict, BUSY);
}

#[test]
fn a_standby_s_restore_waits_for_a_scheduled_backup_that_makes_progress() {
    let (mut sample, job) = scheduled();
    let properties =
        [("standby", "true"), (STANDBY_OWNER, "me")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    sample.ok(&Command::Define(Definition::SetDatabase { db: sample.db, properties: properties.into() }));
    let pass = restore(&sample, "old", &[(STANDBY_OWNER, "me")]);
    sample.refuses(&pass, ErrorKind::Conflict, BUSY);
    sample.ok(&stall(job));
    sample.create(&pass);
}

#[test]
fn a_stalled_scheduled_backup_yields_to_a_valid_backup_and_leaves_its_cause() {
    let (mut sample, job) = scheduled();
    sample.ok(&stall(job));
    let invalid =
        NewBackup { label: "x".to_owned(), objects: vec![("no".to_owned(), Vec::new())], ..sample.new_backup() };
    sample.refuses(&Command::CreateBackup(invalid), ErrorKind::NotFound, "no");
    assert_eq!(activity(&sample, job), Activity::Stalled);
    sample.create(&other_backup(&sample));
    assert_eq!(activity(&sample, job), Activity::Yielded);
    assert!(target(&sample).ticket.is_some() && target(&sample).error.as_ref().unwrap().message.ends_with("safe mode"));
}

#[test]
fn a_pause_holds_a_job_in_its_transfer_until_it_ends() {
    let mut sample = Sample::new();
    let job = sample.backup();
    let advance = |from: &str, to| Command::AdvanceBackup {
        job,
        from: from.to_owned(),
        to,
        counts: None,
        now_ms: 2,
        passed_over: Vec::new(),
    };
    sample.ok(&set(job, ConditionChange::Pause(PAUSE)));
    sample.ok(&advance("PENDING", BackupState::Snapshoting));
    sample.ok(&advance("SNAPSHOTING", BackupState::UploadSnapshot { holders: Vec::new() }));
    sample.ok(&advance("UPLOAD_SNAPSHOT", BackupState::Uploading { parts: BTreeMap::new() }));
    let save = advance("UPLOADING", BackupState::SaveMeta { manifests: Vec::new() });
    sample.ok(&stall(job));
    sample.ok(&set(job, ConditionChange::Pause(Pause { until_ms: 20, bytes: 0, ..PAUSE })));
    sample.ok(&set(job, ConditionChange::Expire { until_ms: PAUSE.until_ms }));
    assert_eq!((sample.state.pause(job), sample.state.stall(job)), (Some(&Pause { until_ms: 20, ..PAUSE }), None));
    sample.refuses(&save, ErrorKind::Unavailable, "is paused");
    sample.ok(&set(job, ConditionChange::Expire { until_ms: 20 }));
    sample.ok(&save);
    sample.refuses(&set(job, ConditionChange::Pause(PAUSE)), ErrorKind::Conflict, "finished its transfer");
}

#[test]
fn a_cancelled_job_has_no_condition() {
    let mut sample = Sample::new();
    let job = sample.backup();
    sample.ok(&set(job, ConditionChange::Pause(PAUSE)));
    let error = JobError { kind: "CANCELLED".to_owned(), message: String::new() };
    sample.ok(&Command::CancelJob { job, error, now_ms: 3 });
    assert!(activity(&sample, job) == Activity::Cancelled && sample.state.job_conditions.is_empty());
    sample.refuses(&set(job, ConditionChange::Resume), ErrorKind::Conflict, "has ended");
}
