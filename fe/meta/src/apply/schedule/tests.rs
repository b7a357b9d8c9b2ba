//! Tests of schedules in the state machine: starting queued runs, recording outcomes, and catalog changes.

use super::*;
use crate::apply::fixtures::Sample;
use crate::catalog::job::JobError;
use crate::catalog::schedule::Selection;
use crate::command::Command;
use crate::definition::Definition;
use crate::error::ErrorKind;
use crate::feature_version;

fn command(change: ScheduleChange) -> Command {
    Command::Schedule { id: "id".to_owned(), change, now_ms: 50 }
}

fn scheduled(database: Option<&str>) -> Sample {
    let mut sample = Sample::new();
    let spec = ScheduleSpec {
        name: "s".to_owned(),
        database: database.map(str::to_owned),
        repository: sample.repository,
        selection: Selection::default(),
        timing: Timing::Cron("0 * * * *".to_owned()),
        properties: BTreeMap::from([("keep_last".to_owned(), "2".to_owned())]),
    };
    sample.ok(&command(ScheduleChange::Create(Box::new(spec))));
    sample
}

fn record(sample: &Sample) -> &Schedule {
    sample.state.find_schedule("s").unwrap()
}

/// Queue a run and return the command that starts it.
fn claim(sample: &mut Sample) -> Command {
    sample.ok(&command(ScheduleChange::Run));
    let ticket = record(sample).targets["db"].ticket.unwrap();
    command(ScheduleChange::Start { ticket, backup: Box::new(sample.new_backup()) })
}

fn run(sample: &mut Sample) -> JobId {
    let start = claim(sample);
    JobId(sample.create(&start))
}

fn finish(sample: &mut Sample, job: JobId) {
    let last = BackupState::UploadInfo { manifests: Vec::new(), meta: String::new() };
    let (from, to) = (last.name().to_owned(), BackupState::Finished);
    sample.state.backups.get_mut(&job).unwrap().state = last;
    sample.ok(&Command::AdvanceBackup { job, from, to, counts: None, now_ms: 200, passed_over: Vec::new() });
}

#[test]
fn a_run_waits_for_a_busy_database_and_is_claimed_once() {
    let mut sample = scheduled(Some("db"));
    let advance = command(ScheduleChange::Advance { revision: 0, fire: true });
    sample.ok(&advance);
    sample.refuses(&advance, ErrorKind::Conflict, "changed");
    let manual = sample.backup();
    let start = claim(&mut sample);
    sample.refuses(&start, ErrorKind::Conflict, "Can only run one");
    finish(&mut sample, manual);
    assert_eq!(record(&sample).targets["db"].success, None);
    let job = JobId(sample.create(&start));
    finish(&mut sample, job);
    let next = claim(&mut sample);
    sample.refuses(&start, ErrorKind::Conflict, "changed");
    sample.ok(&command(ScheduleChange::Pause));
    sample.refuses(&next, ErrorKind::Conflict, "changed");
}

#[test]
fn only_a_success_triggers_retention_and_an_older_pass_does_not_clear_it() {
    let mut sample = scheduled(Some("db"));
    let job = run(&mut sample);
    let error = JobError { kind: "TIMEOUT".to_owned(), message: "slow".to_owned() };
    sample.ok(&Command::CancelJob { job, error, now_ms: 150 });
    assert!(record(&sample).has_failed());
    assert_eq!(record(&sample).pending_retention().count(), 0);
    // The clock stays at 100, so each run's sequence number is one above the last.
    for sequence in [101, 102] {
        let job = run(&mut sample);
        assert_eq!(sample.state.backups[&job].schedule.as_ref().unwrap().sequence, sequence);
        finish(&mut sample, job);
        assert!(!record(&sample).has_failed());
    }
    for (sequence, retry, pending) in [(101, false, 1), (102, true, 1), (102, false, 0)] {
        sample.ok(&command(ScheduleChange::Retained { sequences: vec![sequence], error: None, retry }));
        assert_eq!(record(&sample).pending_retention().count(), pending);
    }
}

#[test]
fn a_failed_submit_keeps_its_run_only_for_a_retry() {
    let mut sample = scheduled(Some("db"));
    sample.ok(&command(ScheduleChange::Run));
    for retry in [true, false] {
        let error = Some("no broker".to_owned());
        sample.ok(&command(ScheduleChange::NotStarted { database: "db".to_owned(), ticket: 1, error, retry }));
        assert_eq!(record(&sample).targets["db"].ticket.is_some(), retry);
        assert!(record(&sample).has_failed());
    }
}

#[test]
fn a_schedule_follows_a_rename_during_a_job_and_skips_empty_databases() {
    for database in [Some("db"), None] {
        let mut sample = scheduled(database);
        sample.ok(&Command::CreateDatabase { name: "empty".to_owned() });
        let job = run(&mut sample);
        let rename = Definition::RenameDatabase { db: sample.db, name: "new".to_owned(), views: None };
        sample.ok(&Command::Define(rename));
        finish(&mut sample, job);
        sample.ok(&command(ScheduleChange::Run));
        let global = database.is_none().then_some(crate::catalog::schedule::GLOBAL);
        assert!(record(&sample).targets.keys().eq(global.into_iter().chain(["new"])));
        assert!(record(&sample).targets["new"].success.is_some());
    }
}

#[test]
fn schedules_are_stored_only_when_present_and_need_upgraded_frontends() {
    let mut sample = Sample::new();
    sample.backup();
    assert!(!serde_json::to_string(&sample.state).unwrap().contains("schedule"));
    sample.state.rules = feature_version::INCREMENTAL - 1;
    assert!(feature_version::check(&sample.state, &command(ScheduleChange::Run)).is_err());

    let mut sample = scheduled(None);
    let job = run(&mut sample);
    finish(&mut sample, job);
    let read: State = serde_json::from_str(&serde_json::to_string(&sample.state).unwrap()).unwrap();
    assert_eq!(read.schedules, sample.state.schedules);
}

#[test]
fn a_changed_keep_count_makes_retention_due_without_a_backup() {
    let mut sample = scheduled(Some("db"));
    let job = run(&mut sample);
    finish(&mut sample, job);
    let sequence = record(&sample).sequence;
    let retained = |retry| ScheduleChange::Retained { sequences: vec![sequence], error: None, retry };
    let keep = |count: &str| {
        let properties = BTreeMap::from([("keep_last".to_owned(), count.to_owned())]);
        ScheduleChange::Alter { timing: None, properties }
    };
    let is_due_after = |sample: &mut Sample, change| {
        sample.ok(&command(change));
        record(sample).pending_retention().count() == 1
    };
    sample.state.rules = feature_version::RECOVERY;
    assert!(!is_due_after(&mut sample, retained(false)));
    assert!(!is_due_after(&mut sample, keep("5")), "an older frontend would not do the same");
    sample.state.rules = feature_version::UNATTENDED;
    assert!(!is_due_after(&mut sample, keep("5")));
    assert!(is_due_after(&mut sample, keep("1")));
    assert!(!is_due_after(&mut sample, retained(false)));
    assert!(is_due_after(&mut sample, retained(true)));
    pause_for_recovery(&mut sample.state);
    assert!(!is_due_after(&mut sample, ScheduleChange::Resume), "a rolled-back policy waits for the next backup");
    pause_for_recovery(&mut sample.state);
    assert!(!is_due_after(&mut sample, keep("2")));
    assert!(is_due_after(&mut sample, ScheduleChange::Resume));
}

#[test]
fn a_database_that_is_dropped_or_emptied_is_announced_once() {
    use crate::catalog::notification::{EventKind, Notification};
    for (database, is_dropped) in [(None, true), (None, false), (Some("db"), true), (Some("db"), false)] {
        let mut sample = scheduled(database);
        let hook = Notification { events: [EventKind::Shrunk].into(), ..Notification::default() };
        sample.state.notifications.hooks.insert("n".to_owned(), hook);
        let (job, db, table) = (run(&mut sample), sample.db, sample.table);
        finish(&mut sample, job);
        let removal = if is_dropped { Command::DropDatabase { db } } else { Command::DropTable { db, table } };
        for step in [command(ScheduleChange::Run), removal, command(ScheduleChange::Run), command(ScheduleChange::Run)]
        {
            sample.ok(&step);
        }
        let events = Vec::from_iter(sample.state.notifications.hooks.values().flat_map(|hook| hook.outbox.values()));
        assert!(matches!(events[..], [one] if one.text.ends_with("was dropped") == is_dropped), "{events:?}");
    }
}
