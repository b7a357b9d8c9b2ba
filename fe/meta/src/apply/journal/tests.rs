//! Past states, floors and archive progress, against states remembered along the way.

mod clock_steps;
mod corrections;

use super::*;
use crate::apply::fixtures::Sample;
use crate::catalog::archive::Archive;
use crate::catalog::history::HISTORY_RETENTION;
use crate::catalog::schedule::{CONTINUOUS, ScheduleSpec, Selection, Timing};
use crate::catalog::table::Table;
use crate::command::{ArchiveStep, ScheduleChange, UndoChange};
use crate::error::ErrorKind;
use std::collections::BTreeMap;

const HOUR: u64 = 3_600_000;
const START: u64 = 100 * HOUR;

fn stamped(now_ms: u64, command: Command) -> Command {
    let author = Author { user: "ann".to_owned(), kind: "INSERT".to_owned() };
    Command::Stamped { now_ms, author, command: Box::new(command) }
}

fn started() -> Sample {
    let mut sample = Sample::new();
    expire(&mut sample, START);
    sample
}

fn expire(sample: &mut Sample, now_ms: u64) {
    sample.ok(&stamped(now_ms, Command::Undo(UndoChange::Expire)));
}

/// Lets the time pass as it does under an idle leader.
fn idle(sample: &mut Sample, until_ms: u64) {
    for now_ms in (sample.state.history.clock_ms..until_ms).step_by(300_000) {
        expire(sample, now_ms);
    }
}

fn load(sample: &mut Sample, partition: &str, now_ms: u64) {
    let transaction =
        TransactionId(sample.create(&stamped(now_ms, sample.begin_command(&format!("l{}", sample.state.next_id)))));
    let (partitions, tablets, missed) = (vec![sample.partition(partition)], Vec::new(), Vec::new());
    sample.ok(&Command::CommitTransaction { transaction, partitions, rows: 3, tablets, missed, now_ms: 20 });
    sample.ok(&stamped(now_ms, Command::MakeVisible { transaction, now_ms }));
}

fn truncate(sample: &mut Sample, now_ms: u64) {
    let (db, table, partitions) = (sample.db, sample.table, vec![(sample.partition("p1"), sample.placement())]);
    sample.ok(&stamped(now_ms, Command::Undo(UndoChange::Truncate { db, table, partitions, now_ms })));
}

fn retain(sample: &mut Sample, retention: &str, now_ms: u64) {
    let properties = BTreeMap::from([(HISTORY_RETENTION.to_owned(), retention.to_owned())]);
    sample.ok(&stamped(now_ms, Command::SetProperties { db: sample.db, table: sample.table, properties }));
}

fn versions(table: &Table) -> Vec<(u64, u64)> {
    table.partitions.values().map(|partition| (partition.id.0, partition.visible_version)).collect()
}

fn past(sample: &Sample, at_ms: u64, now_ms: u64) -> Result<Vec<(u64, u64)>> {
    Ok(versions(&sample.state.table_at(&sample.state.databases[&sample.db], sample.table(), at_ms, now_ms)?))
}

fn earliest(sample: &Sample, now_ms: u64) -> u64 {
    sample.state.earliest_ms(&sample.state.databases[&sample.db], sample.table(), now_ms)
}

fn floor(sample: &Sample, now_ms: u64) -> u64 {
    sample.state.floors(&[sample.partition("p1")].into(), now_ms)[&sample.partition("p1")]
}

fn archiving() -> Sample {
    let mut sample = started();
    let spec = ScheduleSpec {
        name: "s".to_owned(),
        database: Some("db".to_owned()),
        repository: sample.repository,
        selection: Selection::default(),
        timing: Timing::Cron("0 * * * *".to_owned()),
        properties: BTreeMap::from([(CONTINUOUS.to_owned(), "10 SECOND".to_owned())]),
    };
    let start = ScheduleChange::Start { ticket: 1, backup: Box::new(sample.new_backup()) };
    for change in [ScheduleChange::Create(Box::new(spec)), ScheduleChange::Run, start] {
        sample.ok(&stamped(START, Command::Schedule { id: "s".to_owned(), change, now_ms: START }));
    }
    sample.ok(&stored(&sample, 0, 0));
    sample
}

fn stored(sample: &Sample, number: u64, changes: u64) -> Command {
    let step = ArchiveStep::Stored { segment: "ab".to_owned(), number, checksum: String::new(), changes, items: 0 };
    Command::Undo(UndoChange::Archive { db: sample.db, schedule: "s".to_owned(), step, now_ms: 0 })
}

fn archive(sample: &Sample) -> Option<&Archive> {
    sample.state.history.archive(sample.db, "s")
}

#[test]
fn every_readable_time_gives_its_state_and_lies_above_the_floors() {
    for seed in 0..20_u64 {
        let (mut sample, mut now_ms, mut random) = (started(), START, seed);
        let (mut states, mut promised) = (vec![(START, versions(sample.table()))], BTreeMap::new());
        for _ in 0..60 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            now_ms += 1 + (random >> 20) % (HOUR / 5);
            match (random >> 60, random >> 59 & 1 == 0) {
                (0, _) => truncate(&mut sample, now_ms),
                (1, is_long) => retain(&mut sample, if is_long { "3 HOUR" } else { "20 MINUTE" }, now_ms),
                (2, is_urgent) => {
                    let change = UndoChange::GiveWay { tables: [sample.table].into(), is_urgent, now_ms };
                    sample.ok(&stamped(now_ms, Command::Undo(change)));
                }
                (3, _) => expire(&mut sample, now_ms),
                (_, is_first) => load(&mut sample, if is_first { "p1" } else { "p2" }, now_ms),
            }
            states.push((now_ms, versions(sample.table())));
            let all = sample.state.all_partitions().map(|placed| placed.partition.id).collect();
            for (partition, floor) in sample.state.floors(&all, now_ms) {
                assert!(promised.insert(partition.0, floor) <= Some(floor), "seed {seed}: a floor fell");
            }
            for (at_ms, then) in &states {
                let found = past(&sample, *at_ms, now_ms).ok();
                assert_eq!(found.as_ref(), (*at_ms >= earliest(&sample, now_ms)).then_some(then), "seed {seed}");
                assert!(found.iter().flatten().all(|(id, version)| promised.get(id) <= Some(version)), "seed {seed}");
            }
        }
    }
}

#[test]
fn history_lasts_an_hour_and_the_error_names_the_earliest_time() {
    let mut sample = started();
    load(&mut sample, "p1", START + 10);
    let entry = sample.state.changes_of(sample.db, sample.table).next().unwrap();
    assert_eq!((&*entry.author.user, &*entry.author.kind, entry.rows), ("ann", "INSERT", 3));
    idle(&mut sample, START + HOUR);
    assert_eq!((floor(&sample, START + HOUR), floor(&sample, START + HOUR + 10)), (1, 2));
    assert!(sample.state.needs_expiry(START + HOUR + 11));
    idle(&mut sample, START + 2 * HOUR);
    let error = past(&sample, START, START + 2 * HOUR).unwrap_err();
    assert!(error.message().contains("history is 1970-01-05 05:00:00.000 UTC"), "{error}");
    assert_eq!(sample.state.history.journal(sample.db).unwrap().weight, 0);
}

#[test]
fn the_time_of_a_drop_is_kept_for_the_retention_of_its_database() {
    let mut sample = started();
    let drop = Command::DropTable { db: sample.db, table: sample.table };
    sample.ok(&stamped(START + 10, drop));
    let times = |sample: &Sample| {
        Vec::from_iter(sample.state.history.journal(sample.db).unwrap().entries_from(0).map(|(_, entry)| entry.at_ms))
    };
    idle(&mut sample, START + HOUR);
    assert_eq!(times(&sample), [START + 10]);
    idle(&mut sample, START + 2 * HOUR);
    assert!(times(&sample).is_empty());
}

#[test]
fn history_ends_where_the_recycle_bin_has_lost_a_partition() {
    let mut sample = started();
    load(&mut sample, "p1", START + 10);
    truncate(&mut sample, START + 20);
    assert_eq!(earliest(&sample, START + 30), START);
    sample.state.bin = Map::new();
    assert_eq!(earliest(&sample, START + 30), START + 20);
}

#[test]
fn a_slow_clock_keeps_the_order_and_a_clock_that_jumps_back_ends_the_timeline() {
    let mut sample = archiving();
    load(&mut sample, "p1", START + 5_000);
    load(&mut sample, "p1", START + 1_000);
    let times = sample.state.changes_of(sample.db, sample.table).map(|entry| entry.at_ms);
    assert_eq!(times.collect::<Vec<_>>(), [START + 5_001, START + 5_000]);
    load(&mut sample, "p1", START - HOUR);
    assert_eq!(earliest(&sample, START - HOUR), START - HOUR);
    assert!(archive(&sample).unwrap().gap.is_some());
}

#[test]
fn an_archive_holds_the_floor_until_it_has_stored_the_commit() {
    let mut sample = archiving();
    load(&mut sample, "p1", START + 10);
    load(&mut sample, "p1", START + 20);
    let later = START + 5 * HOUR;
    idle(&mut sample, later);
    assert_eq!(floor(&sample, later), 1);
    sample.ok(&stored(&sample, 1, 1));
    assert_eq!(floor(&sample, later), 2);
    // A repeated record, a skipped one, and one with more changes than exist.
    for (number, changes) in [(1, 1), (3, 1), (2, 2)] {
        sample.refuses(&stored(&sample, number, changes), ErrorKind::Conflict, "changed after this step");
    }
    sample.ok(&stamped(later, Command::Schedule { id: "s".to_owned(), change: ScheduleChange::Drop, now_ms: later }));
    assert_eq!((floor(&sample, later), archive(&sample)), (3, None));
}

#[test]
fn before_version_14_a_full_journal_drops_its_oldest_entry_and_ends_the_timeline() {
    let mut sample = archiving();
    sample.state.rules = RECOVERY_POINTS - 1;
    load(&mut sample, "p1", START + 10);
    sample.state.history.journals.get_or_default(sample.db).weight = MAX_JOURNAL_WEIGHT;
    load(&mut sample, "p1", START + 20);
    let archive = archive(&sample).unwrap();
    assert_eq!((archive.next_position(), archive.gap.is_some()), (None, true));
    assert_eq!(earliest(&sample, START + 20), START + 10);
}

#[test]
fn a_table_that_fills_the_journal_loses_only_its_own_history() {
    for (mut sample, loads, truncates) in [(started(), 0, 1), (started(), 1, 1), (started(), 3, 0), (archiving(), 1, 1)]
    {
        let (quiet, before) = (sample.table, versions(sample.table()));
        load(&mut sample, "p1", START + 10);
        truncate(&mut sample, START + 20);
        sample.table = TableId(sample.create(&stamped(START + 30, Command::CreateTable(sample.new_table("busy")))));
        for now_ms in (START + 100..START + 1_000).step_by(10) {
            (0..loads).for_each(|_| load(&mut sample, "p1", now_ms));
            (0..truncates).for_each(|_| truncate(&mut sample, now_ms));
            overflow::enforce(&mut sample.state, sample.db, 200);
            assert!(sample.state.history.journal(sample.db).unwrap().weight <= 420);
        }
        assert!((START + 500..START + 980).contains(&earliest(&sample, START + 1_000)));
        assert!(archive(&sample).is_none_or(|archive| archive.gap.is_some()));
        sample.table = quiet;
        assert_eq!(past(&sample, START + 9, START + 1_000).unwrap(), before);
    }
}

#[test]
fn a_snapshot_is_extra_only_if_nothing_but_a_long_segment_asked_for_it() {
    for (items, requests, is_extra) in [
        (100_000, "archive", true),
        (99_999, "archive", false),
        (100_000, "archive run", false),
        (100_000, "run archive", false),
    ] {
        let mut sample = archiving();
        let job = *sample.state.backups.keys().next().unwrap();
        let record = sample.state.backups.get_mut(&job).unwrap();
        (record.state, record.cleaned) = (crate::catalog::job::BackupState::Finished, true);
        let open = sample.state.history.journals.get_mut(&sample.db).unwrap().archives.get_mut("s").unwrap();
        (open.has_base, open.segment.as_mut().unwrap().items) = (true, items);
        let (db, schedule) = (sample.db, "s".to_owned());
        let change = |change| Command::Schedule { id: "s".to_owned(), change, now_ms: START };
        let request =
            Command::Undo(UndoChange::Archive { db, schedule, step: ArchiveStep::RequestSnapshot, now_ms: 0 });
        for who in requests.split(' ') {
            sample.ok(&if who == "run" { change(ScheduleChange::Run) } else { request.clone() });
        }
        let ticket = sample.state.find_schedule("s").unwrap().targets[&"db".to_owned()].ticket.unwrap();
        let backup = Box::new(crate::command::NewBackup { label: "next".to_owned(), ..sample.new_backup() });
        sample.ok(&change(ScheduleChange::Start { ticket, backup }));
        let ledger = sample.state.ledger(sample.state.find_schedule("s").unwrap()).unwrap();
        assert_eq!((ledger.is_extra("next"), ledger.extra_tickets.len()), (is_extra, 0), "{items}, {requests}");
    }
}
