//! Tests of restores in the replicated state: which objects they replace or keep, and which commands are rejected.

use super::*;
use crate::apply::fixtures::Sample;
use crate::catalog::database::STANDBY_OWNER;
use crate::catalog::job::{JobError, RestoreOptions, TransferPlan};
use crate::command::Command;
use crate::definition::Definition;
use crate::error::ErrorKind;
use crate::limits;
use std::collections::BTreeMap;

/// A restore target copied from the sample table, either under another name or into the existing table.
fn target(sample: &Sample, name: &str, into: Option<TableId>) -> RestoreTarget {
    let mut table = sample.table().clone();
    name.clone_into(&mut table.name);
    table.partitions.values_mut().for_each(|partition| partition.visible_version = 7);
    let sources = (0..4).map(|n| (TabletId(n), TabletId(100 + n))).collect();
    RestoreTarget { table, into, sources, replaces: None }
}

fn new(sample: &Sample, targets: Vec<RestoreTarget>) -> NewRestore {
    NewRestore {
        db: sample.db,
        label: "snap".to_owned(),
        timestamp: "2024-01-01-00-00-00".to_owned(),
        repository: sample.repository,
        objects: String::new(),
        properties: BTreeMap::new(),
        timeout_s: 600,
        targets,
        views: Vec::new(),
        manifests: vec!["m".to_owned()],
        bytes: 1,
        files: 1,
        shares: Vec::new(),
        now_ms: 100,
        options: RestoreOptions::default(),
        warnings: Vec::new(),
    }
}

fn start(sample: &mut Sample, targets: Vec<RestoreTarget>) -> JobId {
    JobId(sample.create(&Command::CreateRestore(new(sample, targets))))
}

fn step(sample: &mut Sample, job: JobId, to: RestoreStep) {
    let from = sample.state.restores[&job].state.name().to_owned();
    sample.ok(&Command::AdvanceRestore { job, from, to, now_ms: 200 });
}

const BEFORE_SWITCH: [RestoreStep; 4] =
    [RestoreStep::Snapshoting, RestoreStep::Download, RestoreStep::Downloading, RestoreStep::Commit];

#[test]
fn targets_get_new_ids_and_keep_their_sources() {
    let mut sample = Sample::new();
    let wanted = target(&sample, "copy", None);
    let job = start(&mut sample, vec![wanted]);
    let made = &sample.state.restores[&job].targets[0];
    let ids: Vec<TabletId> = made.table.tablets().map(|(_, tablet)| tablet.id).collect();
    let expected: Vec<_> = ids.iter().zip(100..).map(|(id, source)| (*id, TabletId(source))).collect();
    assert_eq!(made.sources, expected);
    assert!(made.table.id.0 > sample.table.0 && made.table.partitions.iter().all(|(id, made)| *id == made.id));
    assert_eq!(sample.state.claimed_tablets().len(), 8);
}

#[test]
fn one_entry_switches_all_tables() {
    let mut sample = Sample::new();
    let old = sample.table().clone();
    let targets = vec![target(&sample, "t", Some(sample.table)), target(&sample, "copy", None)];
    let mut part = targets.clone();
    // Restore only one partition into the existing table.
    part[0].table.partitions.retain(|_, partition| partition.name == "p1");
    part[0].sources.truncate(2);
    let job = start(&mut sample, part);
    for to in BEFORE_SWITCH {
        step(&mut sample, job, to);
        assert_eq!(sample.table(), &old);
    }
    step(&mut sample, job, RestoreStep::Committing);
    let table = sample.table();
    assert_eq!(table.partitions.len(), 2);
    assert_eq!(table.partition("p1").unwrap().visible_version, 7);
    assert_eq!(table.partition("p2"), old.partition("p2"));
    assert!(sample.state.databases[&sample.db].table("copy").is_some());
    // The tables are installed, so it is too late to cancel.
    let error = JobError { kind: "CANCELLED".to_owned(), message: "user".to_owned() };
    sample.refuses(&Command::CancelJob { job, error, now_ms: 1 }, ErrorKind::Conflict, "state: COMMITTING");
    step(&mut sample, job, RestoreStep::Finished);
    let times = &sample.state.restores[&job].times;
    assert!([times.meta_prepared, times.snapshot_finished, times.transfer_finished, times.finished] == [200; 4]);
    sample.ok(&Command::JobCleaned { job });
    assert!(sample.state.restores[&job].targets.is_empty());
}

#[test]
fn steps_are_ordered_and_stale_ones_change_nothing() {
    let mut sample = Sample::new();
    let wanted = target(&sample, "copy", None);
    let job = start(&mut sample, vec![wanted]);
    let jump = |from: &str, to| Command::AdvanceRestore { job, from: from.to_owned(), to, now_ms: 1 };
    sample.refuses(&jump("PENDING", RestoreStep::Commit), ErrorKind::Bug, "cannot go from PENDING to COMMIT");
    sample.refuses(&jump("DOWNLOAD", RestoreStep::Downloading), ErrorKind::Conflict, "not DOWNLOAD");
    let done = Command::DownloadDone { job, parts: vec![2, 1, 2], bytes: Vec::new() };
    sample.refuses(&done, ErrorKind::Conflict, "is PENDING, not DOWNLOADING");
    for to in &BEFORE_SWITCH[..3] {
        step(&mut sample, job, *to);
    }
    sample.ok(&done);
    sample.ok(&done);
    assert_eq!(sample.state.restores[&job].state, RestoreState::Downloading { done: vec![1, 2] });
    let unknown =
        Command::AdvanceRestore { job: JobId(1), from: "PENDING".to_owned(), to: RestoreStep::Snapshoting, now_ms: 1 };
    sample.refuses(&unknown, ErrorKind::NotFound, "job 1");
    let unknown = Command::DownloadDone { job: JobId(1), parts: Vec::new(), bytes: Vec::new() };
    sample.refuses(&unknown, ErrorKind::NotFound, "job 1");
}

#[test]
fn invalid_restores_are_rejected_with_a_reason() {
    let mut sample = Sample::new();
    let copy = target(&sample, "copy", None);
    let create = |targets: Vec<RestoreTarget>| Command::CreateRestore(new(&Sample::new(), targets));
    assert_eq!(sample.refused(&create(vec![target(&Sample::new(), "t", None)])).number(), 1050);
    let gone = target(&sample, "t", Some(TableId(1)));
    assert_eq!(sample.refused(&create(vec![gone])).number(), 1051);
    sample.refuses(&create(vec![copy.clone(), copy.clone()]), ErrorKind::Invalid, "Duplicated table: copy");
    let mut few = copy.clone();
    few.sources.pop();
    sample.refuses(&create(vec![few]), ErrorKind::Bug, "one source for each tablet");
    let mut lonely = copy.clone();
    let first = lonely.table.partitions.values_mut().next().unwrap();
    first.tablets[0].replicas.clear();
    sample.refuses(&create(vec![lonely]), ErrorKind::Bug, "without replicas");
    let mut lost = copy.clone();
    let first = lost.table.partitions.values_mut().next().unwrap();
    first.tablets[0].replicas = vec![coffer_proto::ids::BackendId(1)];
    sample.refuses(&create(vec![lost]), ErrorKind::Conflict, "dropped meanwhile");
    let mut nowhere = new(&sample, vec![copy.clone()]);
    nowhere.db = coffer_proto::ids::DbId(1);
    assert_eq!(sample.refused(&Command::CreateRestore(nowhere)).number(), 1049);
    let mut unknown = new(&sample, vec![copy.clone()]);
    unknown.repository = coffer_proto::ids::RepositoryId(1);
    sample.refuses(&Command::CreateRestore(unknown), ErrorKind::NotFound, "does not exist");
    start(&mut sample, vec![copy.clone()]);
    sample.refuses(&create(vec![copy]), ErrorKind::Conflict, "Can only run one backup or restore job");
}

#[test]
fn restore_targets_cannot_be_changed_during_the_restore() {
    let mut sample = Sample::new();
    let targets = vec![target(&sample, "t", Some(sample.table)), target(&sample, "copy", None)];
    start(&mut sample, targets);
    let table = Command::CreateTable(sample.new_table("copy"));
    let drop = Command::DropTable { db: sample.db, table: sample.table };
    let partitions = vec![(sample.partition("p1"), sample.placement())];
    let truncate = Command::Truncate { db: sample.db, table: sample.table, partitions, now_ms: 1 };
    let rename = Definition::RenameTable { db: sample.db, table: sample.table, name: "u".to_owned() };
    let no_alter = "Table[t]'s state(RESTORE) is not NORMAL. Do not allow doing ALTER ops: it is being restored by job";
    for (command, text) in [
        (table, "Table name[copy] is already used (in restoring): it is being created by restore job"),
        (drop, "The table [t]'s state is RESTORE, it cannot be dropped: it is being restored by job"),
        (truncate, no_alter),
        (Command::Define(rename), no_alter),
    ] {
        let error = sample.refused(&command);
        assert!(error.kind() == ErrorKind::Conflict && error.message().starts_with(text), "{error}");
    }
    let begin = sample.begin_command("l");
    sample.refuses(&begin, ErrorKind::Conflict, "is being restored by job");
}

fn start_with(sample: &mut Sample, options: RestoreOptions, targets: Vec<RestoreTarget>) -> JobId {
    let command = Command::CreateRestore(NewRestore { options, ..new(sample, targets) });
    JobId(sample.create(&command))
}

fn switch_now(sample: &mut Sample, job: JobId) {
    for to in BEFORE_SWITCH {
        step(sample, job, to);
    }
    step(sample, job, RestoreStep::Committing);
}

fn only_p1(mut target: RestoreTarget) -> RestoreTarget {
    target.table.partitions.retain(|_, partition| partition.name == "p1");
    target.sources.truncate(2);
    target
}

#[test]
fn an_atomic_restore_replaces_the_whole_table() {
    let mut sample = Sample::new();
    let old = sample.table;
    let wanted = RestoreTarget { replaces: Some(old), ..only_p1(target(&sample, "t", None)) };
    let job = start(&mut sample, vec![wanted]);
    // Loads continue until the table is replaced; their rows are then dropped with the old table.
    let load = sample.begin("l");
    let drop = Command::DropTable { db: sample.db, table: old };
    sample.refuses(&drop, ErrorKind::Conflict, "is being restored by job");
    let p1 = sample.partition("p1");
    switch_now(&mut sample, job);
    let table = sample.state.databases[&sample.db].table("t").unwrap();
    assert!(table.id != old && !sample.state.databases[&sample.db].tables.contains_key(&old));
    assert_eq!(table.partitions.values().map(|partition| partition.name.as_str()).collect::<Vec<_>>(), ["p1"]);
    let commit = Command::CommitTransaction {
        transaction: load,
        partitions: vec![p1],
        rows: 1,
        tablets: Vec::new(),
        missed: Vec::new(),
        now_ms: 1,
    };
    sample.refuses(&commit, ErrorKind::Conflict, "was dropped during the load");
}

#[test]
fn cleaning_drops_objects_that_are_not_in_the_restore() {
    let mut sample = Sample::new();
    let other = sample.new_table("other");
    let other = TableId(sample.create(&Command::CreateTable(other)));
    let options =
        RestoreOptions { clean_partitions: true, drop_tables: vec![other], recycle: true, ..RestoreOptions::default() };
    let wanted = only_p1(target(&sample, "t", Some(sample.table)));
    let job = start_with(&mut sample, options, vec![wanted]);
    // A table created after the restore was submitted is not dropped.
    let later = sample.new_table("later");
    sample.create(&Command::CreateTable(later));
    switch_now(&mut sample, job);
    let names: Vec<&str> = sample.table().partitions.values().map(|partition| partition.name.as_str()).collect();
    assert_eq!(names, ["p1"]);
    let mut binned: Vec<&str> = sample.state.bin.values().map(|entry| entry.what.name()).collect();
    binned.sort_unstable();
    assert_eq!(binned, ["other", "p1", "p2"]);
    let database = &sample.state.databases[&sample.db];
    assert!(database.table("other").is_none() && database.table("later").is_some());
}

#[test]
fn views_are_created_by_the_switch() {
    let mut sample = Sample::new();
    let view = |name: &str, query: &str| View {
        id: TableId(0),
        name: name.to_owned(),
        columns: Vec::new(),
        query: query.to_owned(),
        comment: String::new(),
        created_ms: 0,
    };
    let db = sample.db;
    let define = |view: View| {
        let new = crate::definition::NewView { db, view, replace: false };
        Command::Define(crate::definition::Definition::CreateView(new))
    };
    sample.create(&define(view("v", "SELECT 1")));
    let with = |sample: &Sample, name: &str, replaces| {
        let views = vec![RestoreView { view: view(name, "SELECT 2"), replaces }];
        let options = RestoreOptions { recycle: true, settles: true, ..RestoreOptions::default() };
        Command::CreateRestore(NewRestore { views, options, ..new(sample, Vec::new()) })
    };
    let (taken, of_table) = (with(&sample, "v", false), with(&sample, "t", true));
    assert_eq!(sample.refused(&taken).number(), 1050);
    assert_eq!(sample.refused(&of_table).number(), 1050);
    let replacing = with(&sample, "v", true);
    let job = JobId(sample.create(&replacing));
    switch_now(&mut sample, job);
    let found = sample.state.databases[&db].view("v").unwrap();
    assert_eq!((found.query.as_str(), found.created_ms), ("SELECT 2", 200));
    let before: Vec<&Dropped> = sample.state.bin.values().map(|entry| &entry.what).collect();
    assert!(matches!(before[..], [Dropped::View { view, .. }] if view.query == "SELECT 1"), "{before:?}");
    step(&mut sample, job, RestoreStep::Finished);
    sample.ok(&Command::JobCleaned { job });
    let fresh = with(&sample, "w", false);
    sample.create(&fresh);
    sample.refuses(&define(view("w", "SELECT 3")), ErrorKind::Conflict, "being created by restore job");
}

#[test]
fn loads_into_overwritten_partitions_wait_unless_they_are_allowed() {
    for (allow_load, part) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut sample = Sample::new();
        let whole = target(&sample, "t", Some(sample.table));
        let wanted = if part { only_p1(whole) } else { whole };
        let options = RestoreOptions { allow_load, ..RestoreOptions::default() };
        start_with(&mut sample, options, vec![wanted]);
        let begin = sample.begin_command("l");
        if !allow_load && !part {
            sample.refuses(&begin, ErrorKind::Conflict, "is being restored by job");
            continue;
        }
        let load = sample.begin("l");
        let (p1, p2) = (sample.partition("p1"), sample.partition("p2"));
        let commit = |partitions| Command::CommitTransaction {
            transaction: load,
            partitions,
            rows: 1,
            tablets: Vec::new(),
            missed: Vec::new(),
            now_ms: 1,
        };
        if allow_load {
            sample.ok(&commit(vec![p1, p2]));
        } else {
            sample.refuses(&commit(vec![p1, p2]), ErrorKind::Conflict, "partition p1 is being restored by job");
            sample.ok(&commit(vec![p2]));
        }
    }
}

#[test]
fn in_commit_loads_into_replaced_objects_are_rejected() {
    for atomic in [false, true] {
        let mut sample = Sample::new();
        let other = sample.new_table("other");
        let other = TableId(sample.create(&Command::CreateTable(other)));
        let options = RestoreOptions {
            allow_load: true,
            drop_tables: vec![other],
            recycle: true,
            settles: true,
            ..RestoreOptions::default()
        };
        let mut wanted = only_p1(target(&sample, "t", Some(sample.table)));
        if atomic {
            (wanted.into, wanted.replaces) = (None, Some(sample.table));
        }
        let job = start_with(&mut sample, options, vec![wanted]);
        let (p1, p2) = (sample.partition("p1"), sample.partition("p2"));
        let commit = |transaction, partitions| Command::CommitTransaction {
            transaction,
            partitions,
            rows: 1,
            tablets: Vec::new(),
            missed: Vec::new(),
            now_ms: 1,
        };
        let (early, late, beside) = (sample.begin("early"), sample.begin("late"), sample.begin("beside"));
        for to in BEFORE_SWITCH {
            assert_eq!(sample.state.unsettled(&sample.state.restores[&job]), 0);
            if to == RestoreStep::Commit {
                sample.ok(&commit(early, vec![p1, p2]));
            }
            step(&mut sample, job, to);
        }
        let unsettled = if atomic { 2 } else { 1 };
        assert_eq!(sample.state.unsettled(&sample.state.restores[&job]), unsettled);
        sample.refuses(&commit(late, vec![p1]), ErrorKind::Conflict, "is being restored by job");
        if atomic {
            sample.refuses(&commit(beside, vec![p2]), ErrorKind::Conflict, "is being restored by job");
            sample.refuses(&sample.begin_command("new"), ErrorKind::Conflict, "is being restored by job");
        } else {
            sample.ok(&commit(beside, vec![p2]));
        }
        let dropped = Command::BeginTransaction {
            label: "other".to_owned(),
            db: sample.db,
            table: other,
            now_ms: 1,
            deadline_ms: 9,
        };
        sample.refuses(&dropped, ErrorKind::Conflict, "is being restored by job");
        sample.ok(&Command::MakeVisible { transaction: early, now_ms: 1 });
        step(&mut sample, job, RestoreStep::Committing);
        let binned: Vec<&str> = sample.state.bin.values().map(|entry| entry.what.name()).collect();
        assert_eq!(binned, if atomic { ["t", "other"] } else { ["p1", "other"] });
        assert!(sample.state.restores[&job].warnings.is_empty());
        if !atomic {
            sample.begin("after");
        }
    }
}

#[test]
fn an_unpublished_load_survives_the_recycle_bin_and_blocks_nothing() {
    for atomic in [false, true] {
        let mut sample = Sample::new();
        let (db, table, p1, p2) = (sample.db, sample.table, sample.partition("p1"), sample.partition("p2"));
        let commit = |transaction, partitions| Command::CommitTransaction {
            transaction,
            partitions,
            rows: 1,
            tablets: Vec::new(),
            missed: Vec::new(),
            now_ms: 1,
        };
        let (first, second) = (sample.begin("first"), sample.begin("second"));
        sample.ok(&commit(first, vec![p1, p2]));
        sample.ok(&commit(second, vec![p1]));
        let before = sample.table().partitions[&p1].clone();
        assert_eq!((before.visible_version, before.committed_version), (1, 3));
        let mut wanted = only_p1(target(&sample, "t", Some(table)));
        if atomic {
            (wanted.into, wanted.replaces) = (None, Some(table));
        }
        let options = RestoreOptions { recycle: true, settles: true, ..RestoreOptions::default() };
        let job = start_with(&mut sample, options, vec![wanted]);
        switch_now(&mut sample, job);
        assert!(sample.state.restores[&job].warnings.concat().contains("is in the recycle bin with a load"));
        step(&mut sample, job, RestoreStep::Finished);
        // While their partition is in the recycle bin, the loads become visible at once and survive a purge.
        let visible = |transaction, now_ms| Command::MakeVisible { transaction, now_ms };
        sample.ok(&visible(first, 5));
        sample.ok(&visible(second, 5));
        sample.ok(&Command::PurgeTransactions { before_ms: 1_000 });
        let define = |definition| Command::Define(definition);
        let drop = |partition| Definition::DropPartition { db, table, partition, recycle_ms: None };
        let entry = if atomic {
            sample.ok(&define(Definition::RenameTable {
                db,
                table: sample.state.databases[&db].table("t").unwrap().id,
                name: "restored".to_owned(),
            }));
            table.0
        } else {
            assert_eq!(sample.table().partitions[&p2].visible_version, 2);
            let restored = sample.partition("p1");
            sample.ok(&define(drop(restored)));
            p1.0
        };
        sample.ok(&define(Definition::Recover { entry, name: None, now_ms: 7, views: None }));
        assert_eq!(sample.table().partitions[&p1], before);
        // After RECOVER the loads wait for their replicas again, in version order.
        sample.refuses(&visible(second, 9), ErrorKind::Conflict, "has to wait for version 2");
        sample.ok(&visible(first, 9));
        sample.ok(&visible(second, 9));
        assert_eq!(sample.table().partitions[&p1].visible_version, 3);
        assert!(sample.table().partitions.values().all(Partition::is_settled));
        sample.ok(&Command::PurgeTransactions { before_ms: 1_000 });
        assert!(sample.state.transactions.is_empty());
    }
}

#[test]
fn repeated_restores_keep_the_original_table_in_the_bin() {
    let mut sample = Sample::new();
    let original = sample.partition("p1");
    for _ in 0..6 {
        let wanted = only_p1(target(&sample, "t", Some(sample.table)));
        let options = RestoreOptions { recycle: true, settles: true, ..RestoreOptions::default() };
        let job = start_with(&mut sample, options, vec![wanted]);
        switch_now(&mut sample, job);
        step(&mut sample, job, RestoreStep::Finished);
    }
    assert_eq!(sample.state.bin.len(), 6);
    assert!(sample.state.bin.contains_key(&original.0));
}

/// The legacy recycle bin stays in use during a rolling upgrade, until all frontends are upgraded.
#[test]
fn earlier_feature_versions_keep_the_legacy_recycle_bin() {
    let mut sample = Sample::new();
    sample.state.rules = 0;
    let mut replaced = Vec::new();
    for round in 0..5 {
        replaced.push(sample.partition("p1").0);
        let wanted = only_p1(target(&sample, "t", Some(sample.table)));
        let options = RestoreOptions { recycle: true, settles: true, ..RestoreOptions::default() };
        let job = start_with(&mut sample, options, vec![wanted]);
        if round == 4 {
            let (db, table, p1) = (sample.db, sample.table, sample.partition("p1"));
            let table = sample.state.databases.get_mut(&db).and_then(|db| db.tables.get_mut(&table)).unwrap();
            let p1 = table.partitions.get_mut(&p1).unwrap();
            p1.committed_version = p1.visible_version + 1;
        }
        switch_now(&mut sample, job);
        let lost = sample.state.restores[&job].warnings.concat().contains("is not in the recycle bin");
        assert_eq!(lost, round == 4);
        step(&mut sample, job, RestoreStep::Finished);
    }
    assert_eq!(sample.state.bin.keys().copied().collect::<Vec<_>>(), replaced[1..4]);
    sample.ok(&Command::UseRules { rules: crate::feature_version::KNOWN });
    sample.ok(&Command::UseRules { rules: 0 });
    assert_eq!(sample.state.rules, crate::feature_version::KNOWN, "they never go back");
}

#[test]
fn a_table_reserves_the_periods_of_restored_partitions_with_the_switch() {
    let mut sample = Sample::new();
    let table = sample.table;
    let wanted = only_p1(target(&sample, "t", Some(table)));
    let period = "[2024-01-01,2024-01-31]".to_owned();
    let options = RestoreOptions { reserves: vec![(table, period.clone())], ..RestoreOptions::default() };
    let command = Command::CreateRestore(NewRestore { options, ..new(&sample, vec![wanted]) });
    assert!(
        feature_version::check(&State::default(), &command).is_err(),
        "frontends of earlier builds would reserve nothing"
    );
    let job = JobId(sample.create(&command));
    // Reserve another period during the restore, which only earlier feature versions allow.
    let key = crate::catalog::table::RESERVED_PERIODS;
    let properties = BTreeMap::from([(key.to_owned(), "[2023-01-01,2023-01-02]".to_owned())]);
    let set = Command::SetProperties { db: sample.db, table, properties };
    sample.refuses(&set, ErrorKind::Conflict, "Do not allow doing ALTER ops");
    sample.state.rules = feature_version::WHOLE_BIN;
    sample.ok(&set);
    switch_now(&mut sample, job);
    assert_eq!(sample.table().properties[key], format!("[2023-01-01,2023-01-02],{period}"));
}

#[test]
fn a_table_that_was_changed_meanwhile_is_not_switched() {
    let mut sample = Sample::new();
    let wanted = only_p1(target(&sample, "t", Some(sample.table)));
    let job = start(&mut sample, vec![wanted]);
    for to in BEFORE_SWITCH {
        step(&mut sample, job, to);
    }
    let (db, table) = (sample.db, sample.table);
    let commit = Command::AdvanceRestore { job, from: "COMMIT".to_owned(), to: RestoreStep::Committing, now_ms: 1 };
    let existing = sample.state.databases.get_mut(&db).and_then(|db| db.tables.get_mut(&table)).unwrap();
    let p1 = existing.partition("p1").unwrap().range.clone();
    existing.partitions.values_mut().filter(|old| old.name == "p2").for_each(|old| old.range = p1.clone());
    sample.refuses(&commit, ErrorKind::Conflict, "partition p2 overlaps the restored p1");
    let existing = sample.state.databases.get_mut(&db).and_then(|db| db.tables.get_mut(&table)).unwrap();
    existing.schema.columns[1].nullable ^= true;
    sample.refuses(&commit, ErrorKind::Conflict, "its columns are others");
}

#[test]
fn replicas_of_a_lost_backend_are_moved_or_dropped_but_never_the_last() {
    let mut sample = Sample::new();
    let wanted = target(&sample, "copy", None);
    let job = start(&mut sample, vec![wanted]);
    let lost = sample.backends[0];
    let tablets = |sample: &Sample| -> Vec<(TabletId, Vec<BackendId>)> {
        let job = &sample.state.restores[&job];
        let tablets = job.targets[0].table.tablets();
        tablets.map(|(_, tablet)| (tablet.id, job.replicas(tablet))).collect()
    };
    let on_lost: Vec<(TabletId, Vec<BackendId>)> =
        tablets(&sample).into_iter().filter(|(_, replicas)| replicas.contains(&lost)).collect();
    assert!(!on_lost.is_empty() && on_lost.iter().all(|(_, replicas)| replicas.len() == 2));
    let taken = vec![(on_lost[0].0, *on_lost[0].1.iter().find(|other| **other != lost).unwrap())];
    let take = |to| Command::MoveReplicas { job, from: lost, to };
    sample.refuses(&take(taken), ErrorKind::Conflict, "cannot take tablet");
    sample.refuses(&take(vec![(on_lost[0].0, BackendId(1))]), ErrorKind::Conflict, "cannot take tablet");
    sample.ok(&take(Vec::new()));
    assert!(tablets(&sample).iter().all(|(_, replicas)| !replicas.contains(&lost)));
    sample.refuses(&take(Vec::new()), ErrorKind::Conflict, "has nothing on backend");
    let (tablet, replicas) = tablets(&sample).into_iter().find(|(_, replicas)| replicas.len() == 1).unwrap();
    let last = Command::MoveReplicas { job, from: replicas[0], to: Vec::new() };
    sample.refuses(&last, ErrorKind::Unavailable, "is left");
    let back = Command::MoveReplicas {
        job,
        from: replicas[0],
        to: {
            let on_it = tablets(&sample).into_iter().filter(|(_, others)| others.contains(&replicas[0]));
            on_it.map(|(tablet, _)| (tablet, lost)).collect()
        },
    };
    sample.ok(&back);
    assert!(tablets(&sample).contains(&(tablet, vec![lost])));
    switch_now(&mut sample, job);
    let copy = sample.state.databases[&sample.db].table("copy").unwrap();
    assert!(copy.tablets().any(|(_, made)| made.id == tablet && made.replicas == [lost]));
    sample.refuses(&take(Vec::new()), ErrorKind::Conflict, "is COMMITTING");
}

#[test]
fn a_restore_of_more_tablets_than_a_job_may_have_is_refused() {
    let mut sample = Sample::new();
    let mut wanted = only_p1(target(&sample, "copy", None));
    sample.state.rules = feature_version::GUARDED_CLEANING;
    let count = limits::MAX_TABLETS_PER_JOB + 1;
    let partition = wanted.table.partitions.values_mut().next().unwrap();
    partition.tablets = vec![partition.tablets[0].clone(); count];
    wanted.sources = (0..).map(|n| (TabletId(n), TabletId(n))).take(count).collect();
    let command = Command::CreateRestore(new(&sample, vec![wanted]));
    sample.refuses(&command, ErrorKind::Limit, "the num involved tablets 300001 exceeds the limit 300000");
}

#[test]
fn backups_and_restores_share_one_history_limit() {
    let mut sample = Sample::new();
    let run = |number: usize| {
        let job = if number.is_multiple_of(2) { sample.backup() } else { start(&mut sample, Vec::new()) };
        let error = JobError { kind: "CANCELLED".to_owned(), message: "user".to_owned() };
        sample.ok(&Command::CancelJob { job, error, now_ms: 1 });
        sample.ok(&Command::JobCleaned { job });
        job
    };
    let jobs: Vec<JobId> = (0..limits::MAX_ENDED_JOBS_PER_DATABASE + 3).map(run).collect();
    let mut kept: Vec<JobId> = sample.state.backups.keys().chain(sample.state.restores.keys()).copied().collect();
    kept.sort_unstable();
    assert_eq!(kept, jobs[3..]);
}

#[test]
fn a_mirror_replaces_everything_whatever_its_name_or_kind() {
    let mut sample = Sample::new();
    let view = View {
        id: TableId(0),
        name: "t".to_owned(),
        columns: Vec::new(),
        query: "SELECT 1".to_owned(),
        comment: String::new(),
        created_ms: 0,
    };
    let options = RestoreOptions { mirror: true, recycle: true, settles: true, ..RestoreOptions::default() };
    let views = vec![RestoreView { view, replaces: false }];
    let command =
        Command::CreateRestore(NewRestore { views, options, ..new(&sample, vec![target(&sample, "u", None)]) });
    let mixed = State { rules: feature_version::PROTECTION, ..sample.state.clone() };
    assert!(feature_version::check(&mixed, &command).is_err());
    let job = JobId(sample.create(&command));
    let later = sample.new_table("later");
    sample.create(&Command::CreateTable(later));
    switch_now(&mut sample, job);
    let database = &sample.state.databases[&sample.db];
    assert_eq!(database.tables.values().map(|table| table.name.as_str()).collect::<Vec<_>>(), ["u"]);
    assert!(database.view("t").is_some());
    assert_eq!(sample.state.bin.values().map(|entry| entry.what.name()).collect::<Vec<_>>(), ["t", "later"]);
}

#[test]
fn purged_tablets_skip_the_bin_and_stay_claimed_until_the_cleanup() {
    for whole in [false, true] {
        let mut sample = Sample::new();
        let old: Vec<TabletId> = sample.table().tablets().map(|(_, tablet)| tablet.id).collect();
        let (into, replaces) = if whole { (None, Some(sample.table)) } else { (Some(sample.table), None) };
        let wanted = RestoreTarget { replaces, ..target(&sample, "t", into) };
        let options = RestoreOptions { purge: true, recycle: true, ..RestoreOptions::default() };
        let job = start_with(&mut sample, options, vec![wanted]);
        switch_now(&mut sample, job);
        step(&mut sample, job, RestoreStep::Finished);
        let claimed = |sample: &Sample| old.iter().filter(|id| sample.state.claimed_tablets().contains(id)).count();
        assert_eq!((claimed(&sample), sample.state.bin.len()), (4, 0));
        assert!(sample.state.running_job(sample.db).is_none());
        sample.ok(&Command::JobCleaned { job });
        assert_eq!((claimed(&sample), sample.state.claimed_tablets().len()), (0, 4));
    }
}

#[test]
fn bytes_are_counted_once_per_task_and_outlive_the_cleanup() {
    let mut sample = Sample::new();
    let options = RestoreOptions { transfer: Some(TransferPlan::default()), ..RestoreOptions::default() };
    let wanted = target(&sample, "copy", None);
    let job = start_with(&mut sample, options, vec![wanted]);
    BEFORE_SWITCH[..3].iter().for_each(|to| step(&mut sample, job, *to));
    let one = RestoredBytes { downloaded: 1, peer_copied: 2, reused: 3 };
    for parts in [vec![1], vec![1, 2]] {
        sample.ok(&Command::DownloadDone { job, bytes: vec![one; parts.len()], parts });
    }
    for to in [RestoreStep::Commit, RestoreStep::Committing, RestoreStep::Finished] {
        step(&mut sample, job, to);
    }
    sample.ok(&Command::JobCleaned { job });
    let kept: Vec<RestoredBytes> = sample.state.restores[&job].restored.values().copied().collect();
    assert_eq!(kept, [RestoredBytes { downloaded: 2, peer_copied: 4, reused: 6 }]);
}

/// Replaces table `t` as a standby's restore does. Returns whether the old table went to the recycle bin.
fn mirror_pass(sample: &mut Sample) -> bool {
    let options = RestoreOptions { mirror: true, purge: true, recycle: true, ..RestoreOptions::default() };
    let (old, wanted) = (sample.table, target(sample, "t", None));
    let properties = BTreeMap::from([(STANDBY_OWNER.to_owned(), "me".to_owned())]);
    let job =
        JobId(sample.create(&Command::CreateRestore(NewRestore { options, properties, ..new(sample, vec![wanted]) })));
    switch_now(sample, job);
    step(sample, job, RestoreStep::Finished);
    sample.table = sample.state.restores[&job].targets[0].table.id;
    let is_in_bin = sample.state.bin.contains_key(&old.0);
    assert_eq!(sample.state.restores[&job].purged.is_empty(), is_in_bin);
    is_in_bin
}

#[test]
fn a_standby_erases_only_data_from_an_earlier_pass() {
    for (rules, keeps) in [(feature_version::ADOPTION, false), (feature_version::RECOVERY, true)] {
        let mut sample = Sample::new();
        sample.state.rules = rules;
        let marks = [("standby", "true"), (STANDBY_OWNER, "me")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        sample.state.databases.get_mut(&sample.db).unwrap().properties.extend(marks);
        assert_eq!([mirror_pass(&mut sample), mirror_pass(&mut sample)], [keeps, false]);
        // Simulate a standby that was made writable by hand, loaded, and made a standby again.
        let table = sample.state.databases.get_mut(&sample.db).unwrap().tables.get_mut(&sample.table).unwrap();
        table.partitions.values_mut().for_each(|partition| partition.visible_ms += 1);
        assert_eq!([mirror_pass(&mut sample), mirror_pass(&mut sample)], [keeps, false]);
        assert_eq!(sample.state.bin.len(), 2 * usize::from(keeps));
    }
}
