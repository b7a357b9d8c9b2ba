//! Tests a partition's compaction boundaries as backups run, finish and expire. The simulated job pins version 5.

use crate::simulation::World;
use coffer_fe_meta::apply::apply;
use coffer_fe_meta::catalog::job::JobError;
use coffer_fe_meta::catalog::table::Partition;
use coffer_fe_meta::command::{Command, NewBackup};

const DAY_MS: u64 = 86_400_000;

/// The boundaries of a partition once it has reached this version at this time.
fn boundaries(world: &World, partition: &str, visible_version: u64, visible_ms: u64) -> Vec<u64> {
    let database = world.state.databases.values().next().unwrap();
    let table = database.table("t").unwrap();
    let partition = Partition { visible_version, visible_ms, ..table.partition(partition).unwrap().clone() };
    super::of(&world.state, database.id, table.id, &partition).versions
}

/// A finished backup of version 5, and a running backup of `p1` alone at version 7.
fn second_backup(metadata_only: bool) -> World {
    let mut world = World::backup();
    world.run();
    let first = world.state.backups[&world.job].clone();
    let table = world.state.databases.get_mut(&first.db).unwrap().tables.values_mut().next().unwrap();
    let partition = table.partitions.values_mut().next().unwrap();
    (partition.visible_version, partition.committed_version) = (7, 7);
    let new = NewBackup {
        db: first.db,
        label: "second".to_owned(),
        repository: first.repository,
        objects: vec![("t".to_owned(), vec!["p1".to_owned()])],
        timestamp: first.timestamp,
        timeout_s: first.timeout_s,
        pack_prefix: "fedcba9876543210".to_owned(),
        now_ms: world.now_ms,
        metadata_only,
        incremental: !metadata_only,
        warnings: Vec::new(),
    };
    apply(&mut world.state, &Command::CreateBackup(new)).into_result().unwrap();
    world.job = *world.state.backups.keys().next_back().unwrap();
    world.memory = Default::default();
    world
}

#[test]
fn a_running_backup_is_a_boundary_until_it_is_cancelled() {
    let mut world = World::backup();
    assert_eq!(boundaries(&world, "p1", 5, 0), [5, 5]);
    assert_eq!(boundaries(&world, "p1", 9, 0), [5, 9]);
    let error = JobError { kind: "TIMEOUT".to_owned(), message: "late".to_owned() };
    apply(&mut world.state, &Command::CancelJob { job: world.job, error, now_ms: 2 }).into_result().unwrap();
    assert!(boundaries(&world, "p1", 9, 0).is_empty());
}

#[test]
fn a_finished_backup_is_a_boundary_until_it_expires() {
    let mut world = World::backup();
    world.run();
    assert_eq!(boundaries(&world, "p1", 9, 34 * DAY_MS), [5, 9]);
    assert!(boundaries(&world, "p1", 9, 36 * DAY_MS).is_empty());
}

#[test]
fn the_boundary_moves_only_when_the_next_backup_finishes() {
    let mut world = second_backup(false);
    assert_eq!(boundaries(&world, "p1", 9, 0), [5, 7, 9]);
    assert!(boundaries(&world, "p2", 9, 0).is_empty(), "no backup has rows of this partition");
    world.run();
    assert_eq!(boundaries(&world, "p1", 9, 0), [7, 9]);
}

#[test]
fn a_metadata_only_backup_changes_no_boundary() {
    let mut world = second_backup(true);
    assert_eq!(boundaries(&world, "p1", 9, 0), [5, 9]);
    world.run();
    assert_eq!(boundaries(&world, "p1", 9, 0), [5, 9]);
}
