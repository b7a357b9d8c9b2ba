//! Tests how a new epoch affects ids, jobs, loads and schedules, and how a `Settlement` lets partitions accept loads.

use super::*;
use crate::apply::fixtures::Sample;
use crate::catalog::job::BackupState;
use crate::catalog::schedule::{ScheduleSpec, Selection, Timing};
use crate::command::{Command, ScheduleChange};

const NOW_MS: u64 = 1_800_000_000_000;

fn schedule(change: ScheduleChange) -> Command {
    Command::Schedule { id: "id".to_owned(), change, now_ms: 50 }
}

fn run_schedule(sample: &mut Sample) -> JobId {
    let (name, database, repository) = ("s".to_owned(), Some("db".to_owned()), sample.repository);
    let (selection, timing) = (Selection::default(), Timing::Cron("0 * * * *".to_owned()));
    let spec = ScheduleSpec { name, database, repository, selection, timing, properties: BTreeMap::new() };
    sample.ok(&schedule(ScheduleChange::Create(Box::new(spec))));
    sample.ok(&schedule(ScheduleChange::Run));
    let ticket = sample.state.find_schedule("s").unwrap().targets["db"].ticket.unwrap();
    JobId(sample.create(&schedule(ScheduleChange::Start { ticket, backup: Box::new(sample.new_backup()) })))
}

fn commit(sample: &mut Sample, label: &str) -> Command {
    let (transaction, partitions) = (sample.begin(label), vec![sample.partition("p1")]);
    Command::CommitTransaction { transaction, partitions, rows: 1, tablets: Vec::new(), missed: Vec::new(), now_ms: 20 }
}

#[test]
fn two_imports_of_one_export_issue_different_ids() {
    let export = Sample::new().state;
    let imported = |from: &State, now_ms| {
        let mut state = from.clone();
        begin_epoch(&mut state, now_ms);
        state
    };
    let (first, second) = (imported(&export, NOW_MS), imported(&export, NOW_MS + 1_000));
    assert!(first.next_id > export.next_id + IDS_SKIPPED && second.next_id >= first.next_id + 1_000_000);
    assert_eq!(imported(&first, 5).next_id, first.next_id + IDS_SKIPPED, "with a clock that was reset");
}

#[test]
fn jobs_end_without_touching_the_repository_and_schedules_pause() {
    let mut sample = Sample::new();
    let (job, load) = (run_schedule(&mut sample), sample.begin("open"));
    sample.ok(&schedule(ScheduleChange::Run));
    begin_epoch(&mut sample.state, NOW_MS);
    let backup = &sample.state.backups[&job];
    assert!(backup.state == BackupState::Cancelled && backup.is_done() && !backup.works_in_repository());
    sample.ok(&Command::Sweep { job });
    assert!(sample.state.backups[&job].is_done());
    assert_eq!(sample.state.transactions[&load].state.name(), "ABORTED");
    let record = sample.state.find_schedule("s").unwrap();
    assert!(record.paused && record.targets["db"].ticket.is_none());
    assert!(sample.state.ledger(record).unwrap().is_paused_by_recovery());
    sample.ok(&schedule(ScheduleChange::Resume));
    assert!(!sample.state.ledger(sample.state.find_schedule("s").unwrap()).unwrap().is_paused_by_recovery());
}

#[test]
fn snapshots_from_before_the_upgrade_are_inherited_and_later_ones_recorded() {
    for (rules, recorded) in [(feature_version::ADOPTION, false), (feature_version::RECOVERY, true)] {
        let mut sample = Sample::new();
        sample.state.rules = rules;
        run_schedule(&mut sample);
        sample.ok(&Command::UseRules { rules: feature_version::RECOVERY });
        let record = sample.state.find_schedule("s").unwrap();
        let ledger = sample.state.ledger(record).unwrap();
        assert_eq!((ledger.has("snap", record.sequence), ledger.inherits(record.sequence)), (recorded, !recorded));
        assert!(!ledger.inherits(record.sequence + 1) && !ledger.has("snap", record.sequence + 1));
        sample.ok(&schedule(ScheduleChange::Drop));
        assert!(sample.state.ledgers.is_empty());
    }
}

#[test]
fn a_partition_rejects_commits_until_its_version_is_settled_once() {
    let mut sample = Sample::new();
    begin_epoch(&mut sample.state, NOW_MS);
    let (load, partition) = (commit(&mut sample, "a"), sample.partition("p1"));
    sample.refuses(&load, ErrorKind::Unavailable, "SHOW BACKENDS");
    let settle = |backend: usize, version| {
        let forward = vec![RollForward { partition, version, lineage: Lineage::default() }];
        Command::Settle(Settlement { backends: vec![sample.backends[backend]], forward, ..Settlement::default() })
    };
    let (first, late) = (settle(1, 5), settle(0, 9));
    sample.ok(&first);
    sample.ok(&late);
    assert_eq!(sample.ok(&load), Outcome::Versions(vec![(partition, 6)]));
    let recovery = &sample.state.recovery;
    assert_eq!([5, 6].map(|version| recovery.lineage(partition).unwrap().epoch_of(version)), [0, recovery.epoch()]);
    assert_eq!(recovery.rolled_forward().collect::<Vec<_>>(), [(partition, 1)]);
    assert!(recovery.awaits(sample.backends[2]) && !recovery.awaits(sample.backends[0]));
}
