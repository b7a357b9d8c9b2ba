//! The switch to restored tablets, and backups meanwhile.

use crate::apply::fixtures::Sample;
use crate::catalog::database::LOST_PARTITIONS;
use crate::catalog::job::{RestoreOptions, RestoreTarget};
use crate::catalog::lost_tablets::Rebuild;
use crate::catalog::table::Tablet;
use crate::command::{Command, Extension, LostChange, NewRestore, RestoreStep};
use crate::error::ErrorKind;
use coffer_proto::ids::{JobId, TabletId};

/// Sets the version of `p1`, and returns its tablets.
fn load_p1(sample: &mut Sample, version: u64) -> Vec<Tablet> {
    let id = sample.partition("p1");
    let table = sample.state.databases.get_mut(&sample.db).unwrap().tables.get_mut(&sample.table).unwrap();
    let partition = table.partitions.get_mut(&id).unwrap();
    (partition.visible_version, partition.committed_version) = (version, version);
    partition.tablets.clone()
}

/// Loses the first tablet of `p1` at version 4, and returns the command that restores it on the third backend.
fn lose(sample: &mut Sample, is_exact: bool) -> (TabletId, Command) {
    let (lost, p1) = (load_p1(sample, 4)[0].id, sample.partition("p1"));
    sample.ok(&Extension::Lost(LostChange::Found { db: sample.db, tablets: [lost].into() }).at(1));
    let mut table = sample.table().clone();
    let rebuilds = vec![Rebuild::new(table.id, &table.partitions[&p1], lost, is_exact)];
    table.partitions.retain(|id, _| *id == p1);
    table.partitions.get_mut(&p1).unwrap().tablets = vec![Tablet { id: lost, replicas: vec![sample.backends[2]] }];
    let sources = [(TabletId(0), lost)].into_iter().collect();
    let restore = Box::new(NewRestore {
        db: sample.db,
        label: "snap".to_owned(),
        timestamp: "2024-01-01-00-00-00".to_owned(),
        repository: sample.repository,
        objects: String::new(),
        properties: Default::default(),
        timeout_s: 600,
        targets: vec![RestoreTarget { into: Some(table.id), table, sources, replaces: None }],
        views: Vec::new(),
        manifests: vec!["m".to_owned()],
        bytes: 1,
        files: 1,
        shares: Vec::new(),
        now_ms: 100,
        options: RestoreOptions::default(),
        warnings: Vec::new(),
    });
    (lost, Extension::Lost(LostChange::Restore { restore, rebuilds }).at(100))
}

#[test]
fn only_an_exact_rebuild_keeps_the_tablets_id() {
    use RestoreStep::{Commit, Committing, Download, Downloading, Snapshoting};
    for is_exact in [true, false] {
        let mut sample = Sample::new();
        let (lost, restore) = lose(&mut sample, is_exact);
        let load = sample.begin("earlier");
        sample.state.transactions.get_mut(&load).unwrap().tablets = vec![lost];
        let (job, before) = (JobId(sample.create(&restore)), load_p1(&mut sample, 4));
        for to in [Snapshoting, Download, Downloading, Commit, Committing] {
            assert_eq!(sample.table().partition("p1").unwrap().tablets, before);
            let from = sample.state.restores[&job].state.name().to_owned();
            sample.ok(&Command::AdvanceRestore { job, from, to, now_ms: 200 });
        }
        let (after, known) = (sample.table().partition("p1").unwrap(), &sample.state.resilience.lost);
        assert_eq!((after.visible_version, &after.tablets[1]), (4, &before[1]));
        assert_eq!((after.tablets[0].id == lost, &after.tablets[0].replicas[..]), (is_exact, &sample.backends[2..]));
        assert_eq!(sample.state.transactions[&load].tablets, [after.tablets[0].id]);
        assert_eq!((known.tablets.len(), known.replaced.contains_key(&lost)), (0, !is_exact));
    }
}

#[test]
fn a_load_after_the_plan_refuses_a_rebuild_and_moves_a_roll_back() {
    for is_exact in [true, false] {
        let mut sample = Sample::new();
        let (_, restore) = lose(&mut sample, is_exact);
        load_p1(&mut sample, 5);
        if is_exact {
            sample.refuses(&restore, ErrorKind::Conflict, "loaded meanwhile");
        } else {
            let job = JobId(sample.create(&restore));
            assert_eq!(sample.state.resilience.lost.rebuilds[&job][0].version, 5);
        }
    }
}

#[test]
fn a_backup_without_the_lost_partition_says_so() {
    let mut sample = Sample::new();
    lose(&mut sample, true);
    let id = sample.backup();
    super::leave_out(&mut sample.state, id);
    let job = &sample.state.backups[&id];
    assert_eq!(Vec::from_iter(job.tables[0].partitions.values().map(|one| one.name.as_str())), ["p2"]);
    assert_eq!((job.partial, job.db_properties[LOST_PARTITIONS].as_str()), (true, r#"{"t":["p1"]}"#));
}
