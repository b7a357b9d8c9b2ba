//! What read-only and standby databases accept and record.

use crate::apply::fixtures::Sample;
use crate::catalog::database::{MOVED_TO, READ_ONLY, STANDBY, STANDBY_OWNER, STANDBY_SNAPSHOT, STANDBY_TIMESTAMP};
use crate::catalog::view::View;
use crate::command::{Command, NewRestore, RestoreStep};
use crate::definition::{DatabaseChange, Definition, NewView, TableChange};
use crate::error::{ErrorKind, number};
use crate::feature_version;
use coffer_proto::ids::{JobId, TableId, TransactionId};
use std::collections::BTreeMap;

fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn set(sample: &Sample, pairs: &[(&str, &str)]) -> Command {
    Command::Define(Definition::SetDatabase { db: sample.db, properties: map(pairs) })
}

fn alter_if(sample: &Sample, expected: &[(&str, &str)], change: DatabaseChange) -> Command {
    Command::Define(Definition::AlterDatabaseIf { db: sample.db, expected: map(expected), change })
}

fn add_label(sample: &Sample, label: &str) -> Command {
    alter_if(sample, &[], DatabaseChange::AddLabels(vec![label.to_owned()]))
}

/// The restore of an empty snapshot.
fn restore(sample: &Sample, properties: &[(&str, &str)]) -> Command {
    Command::CreateRestore(NewRestore {
        db: sample.db,
        label: "snap".to_owned(),
        timestamp: "2024-01-01-00-00-00".to_owned(),
        repository: sample.repository,
        objects: String::new(),
        properties: map(properties),
        timeout_s: 600,
        targets: Vec::new(),
        views: Vec::new(),
        manifests: Vec::new(),
        bytes: 0,
        files: 0,
        shares: Vec::new(),
        now_ms: 1,
        options: Default::default(),
        warnings: Vec::new(),
    })
}

fn finish(sample: &mut Sample, job: JobId) {
    use RestoreStep::{Commit, Committing, Download, Downloading, Finished, Snapshoting};
    for to in [Snapshoting, Download, Downloading, Commit, Committing, Finished] {
        let from = sample.state.restores[&job].state.name().to_owned();
        sample.ok(&Command::AdvanceRestore { job, from, to, now_ms: 50 });
    }
}

fn standby() -> Sample {
    let mut sample = Sample::new();
    sample.ok(&set(&sample, &[(STANDBY, "true"), (STANDBY_OWNER, "me")]));
    sample
}

fn commit(sample: &Sample, transaction: TransactionId) -> Command {
    let partitions = vec![sample.partition("p1")];
    Command::CommitTransaction { transaction, partitions, rows: 1, tablets: vec![], missed: vec![], now_ms: 20 }
}

fn writes(sample: &Sample, recycled: u64) -> Vec<Command> {
    let (db, table, partition, name) = (sample.db, sample.table, sample.partition("p1"), "other".to_owned());
    let view = View {
        id: TableId(0),
        name: "v".to_owned(),
        columns: Vec::new(),
        query: "SELECT 1".to_owned(),
        comment: String::new(),
        created_ms: 1,
    };
    let schema = sample.table().schema.clone();
    let change = TableChange { db, table, seen: (0, 0), schema, properties: map(&[]), comment: None, now_ms: 1 };
    let definitions = [
        Definition::AddPartitions { db, table, partitions: Vec::new(), now_ms: 1 },
        Definition::DropPartition { db, table, partition, recycle_ms: None },
        Definition::RenameTable { db, table, name: name.clone() },
        Definition::RenamePartition { db, table, partition, name: name.clone() },
        Definition::SetReplicas { db, table, partitions: vec![partition], replication_num: 3 },
        Definition::RenameDatabase { db, name, views: None },
        Definition::ChangeTable(Box::new(change)),
        Definition::ReplaceTable { db, table, with: table, swap: true, now_ms: 1 },
        Definition::RecycleTable { db, table, now_ms: 1 },
        Definition::RecycleDatabase { db, now_ms: 1 },
        Definition::Recover { entry: recycled, name: None, now_ms: 1, views: None },
        Definition::CreateView(NewView { db, view, replace: false }),
        Definition::DropView { db, view: table, recycle_ms: None },
    ];
    let others = [
        sample.begin_command("new"),
        restore(sample, &[]),
        Command::CreateTable(sample.new_table("u")),
        Command::DropTable { db, table },
        Command::DropDatabase { db },
        Command::Truncate { db, table, partitions: vec![(partition, sample.placement())], now_ms: 1 },
        Command::SetProperties { db, table, properties: map(&[("k", "v")]) },
    ];
    definitions.into_iter().map(Command::Define).chain(others).collect()
}

#[test]
fn a_read_only_or_standby_database_refuses_every_write_until_reopened() {
    for property in [READ_ONLY, STANDBY] {
        let mut sample = Sample::new();
        let recycled = sample.create(&Command::CreateTable(sample.new_table("old")));
        sample.ok(&Command::Define(Definition::RecycleTable { db: sample.db, table: TableId(recycled), now_ms: 1 }));
        sample.ok(&set(&sample, &[(property, "true")]));
        for command in writes(&sample, recycled) {
            let error = sample.refused(&command);
            assert_eq!(error.number(), number::READ_ONLY_DATABASE, "{command:?}: {error}");
            assert!(error.message().contains(property), "{error}");
        }
        sample.ok(&set(&sample, &[(property, "false")]));
        sample.begin("new");
    }
}

#[test]
fn open_loads_finish_and_backups_run_in_a_read_only_database() {
    let mut sample = Sample::new();
    let (early, late) = (sample.begin("early"), sample.begin("late"));
    sample.ok(&set(&sample, &[(READ_ONLY, "true")]));
    for transaction in [late, early] {
        sample.ok(&commit(&sample, transaction));
    }
    sample.ok(&Command::MakeVisible { transaction: late, now_ms: 30 });
    let job = sample.backup();
    sample.ok(&Command::MakeVisible { transaction: early, now_ms: 30 });
    let position = |id| sample.state.transactions[&id].visible_position().unwrap();
    assert!(position(late) < job.0 && job.0 < position(early), "only the load that was visible is in the backup");
    sample.refuses(&sample.begin_command("early"), ErrorKind::AlreadyExists, "has already been used");
}

#[test]
fn earlier_feature_versions_neither_enforce_nor_accept_the_properties() {
    let mut sample = Sample::new();
    sample.state.rules = feature_version::PROTECTION;
    let close = set(&sample, &[(READ_ONLY, "true")]);
    for command in [&close, &set(&sample, &[(STANDBY, "true")]), &add_label(&sample, "l")] {
        assert!(feature_version::check(&sample.state, command).is_err(), "{command:?}");
    }
    feature_version::check(&sample.state, &set(&sample, &[(READ_ONLY, "")])).unwrap();
    sample.ok(&close);
    sample.begin("an old log entry keeps its effect");
}

#[test]
fn a_conditional_change_needs_the_expected_values() {
    let mut sample = Sample::new();
    let change = alter_if(&sample, &[("k", "")], DatabaseChange::SetProperties(map(&[("k", "1")])));
    sample.ok(&change);
    sample.refuses(&change, ErrorKind::Conflict, "property 'k' is '1', not ''");
}

#[test]
fn only_a_standby_takes_the_restores_of_its_owner() {
    let mut sample = standby();
    let owned = restore(&sample, &[(STANDBY_OWNER, "me")]);
    let open = set(&sample, &[(STANDBY, "")]);
    sample.refuses(&restore(&sample, &[(STANDBY_OWNER, "you")]), ErrorKind::Conflict, "took it over");
    let job = JobId(sample.create(&owned));
    sample.refuses(&open, ErrorKind::Conflict, "is running in it");
    finish(&mut sample, job);
    sample.ok(&open);
    sample.refuses(&owned, ErrorKind::Conflict, "is not a standby");
    sample.create(&restore(&sample, &[]));
    sample.refuses(&set(&sample, &[(READ_ONLY, "true")]), ErrorKind::Conflict, "is running in it");
}

#[test]
fn labels_take_effect_with_their_restore_and_not_without_it() {
    let mut sample = standby();
    for _ in 0..2 {
        sample.ok(&add_label(&sample, "restored"));
        let job = JobId(sample.create(&restore(&sample, &[(STANDBY_OWNER, "me")])));
        sample.refuses(&add_label(&sample, "newer"), ErrorKind::Conflict, "is running in it");
        finish(&mut sample, job);
        assert_eq!(sample.state.transactions.len(), 1);
    }
    let properties = &sample.state.databases[&sample.db].properties;
    assert_eq!((&*properties[STANDBY_SNAPSHOT], &*properties[STANDBY_TIMESTAMP]), ("snap", "2024-01-01-00-00-00"));
    sample.ok(&add_label(&sample, "lost"));
    sample.ok(&set(&sample, &[(STANDBY, "")]));
    sample.refuses(&sample.begin_command("restored"), ErrorKind::AlreadyExists, "status [VISIBLE]");
    sample.begin("lost");
    assert!(sample.state.databases[&sample.db].pending_labels.is_empty());
    sample.refuses(&add_label(&sample, "l"), ErrorKind::Conflict, "is not a standby");
}

#[test]
fn a_standby_forgets_the_labels_of_rows_that_its_restores_erased() {
    let mut sample = Sample::new();
    let own = sample.begin("own");
    sample.ok(&commit(&sample, own));
    sample.ok(&Command::MakeVisible { transaction: own, now_ms: 30 });
    for source in ["first", "second"] {
        sample.ok(&set(&sample, &[(STANDBY, "true"), (STANDBY_OWNER, "me"), (STANDBY_SNAPSHOT, "")]));
        sample.ok(&add_label(&sample, source));
        for _ in 0..2 {
            let job = JobId(sample.create(&restore(&sample, &[(STANDBY_OWNER, "me")])));
            finish(&mut sample, job);
            assert_eq!(sample.state.transactions.values().map(|one| &one.label).collect::<Vec<_>>(), [source]);
        }
    }
}

#[test]
fn a_database_that_was_writable_again_no_longer_counts_as_moved() {
    let mut sample = Sample::new();
    let is_moved = |sample: &Sample| sample.state.databases[&sample.db].properties.contains_key(MOVED_TO);
    sample.ok(&set(&sample, &[(READ_ONLY, "true"), (MOVED_TO, "migration")]));
    assert!(is_moved(&sample));
    for value in ["false", "true"] {
        sample.ok(&set(&sample, &[(READ_ONLY, value)]));
        assert!(!is_moved(&sample));
    }
}
