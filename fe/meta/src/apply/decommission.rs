//! Moves replicas off decommissioned or lost backends, and between backends to balance them.
//!
//! A copy replaces a replica only if nothing was loaded since it was made: the copy has the partition's visible
//! version, no commit is waiting to become visible, and the table has no open load, which would still write to the old
//! replicas. So the copy has every acknowledged row, and no row is acknowledged on a removed replica. A replacement
//! that fails these checks is skipped, and the leader copies again.
//!
//! A committed load may be waiting for a lost replica; the copy then has the committed version and lets the load become
//! visible. Partitions in the recycle bin are also copied at the committed version.

use crate::catalog::recycle_bin::Dropped;
use crate::catalog::table::Partition;
use crate::command::{DrainChange, Outcome, ReplicaSwap};
use crate::error::{Error, Result};
use crate::feature_version;
use crate::state::State;
use coffer_proto::ids::{BackendId, DbId, TableId};
use std::collections::BTreeSet;

pub(super) fn change(state: &mut State, change: &DrainChange) -> Result<Outcome> {
    match change {
        DrainChange::Decommission { backends, on } => decommission(state, backends, *on),
        DrainChange::Swap { swaps, together } => swap(state, swaps, *together, must_move),
        DrainChange::Balance { swaps, together } => swap(state, swaps, *together, State::may_balance),
        DrainChange::Remove { backend } => remove(state, *backend),
    }
}

fn decommission(state: &mut State, backends: &[BackendId], on: bool) -> Result<Outcome> {
    if let Some(unknown) = backends.iter().find(|backend| !state.backends.contains_key(backend)) {
        return Err(unknown_backend(*unknown));
    }
    let stays = |id: &BackendId, decommissioned: bool| !decommissioned && !backends.contains(id);
    if on && !state.backends.iter().any(|(id, backend)| stays(id, backend.decommissioned)) {
        return Err(Error::invalid("no backend would be left; add another one before these are decommissioned"));
    }
    for backend in backends {
        if let Some(backend) = state.backends.get_mut(backend) {
            backend.decommissioned = on;
        }
    }
    Ok(Outcome::Done)
}

fn unknown_backend(backend: BackendId) -> Error {
    Error::not_found(format!("backend does not exist[{backend}]"))
}

/// Whether the swap adds a replica, or replaces one that is lost or on a decommissioned backend.
fn must_move(state: &State, swap: &ReplicaSwap) -> bool {
    swap.adds() || swap.lost || state.backends.get(&swap.from).is_some_and(|backend| backend.decommissioned)
}

fn swap(
    state: &mut State,
    swaps: &[ReplicaSwap],
    together: bool,
    is_allowed: fn(&State, &ReplicaSwap) -> bool,
) -> Result<Outcome> {
    let busy = LoadingTables::of(state);
    let check = |state: &State, swap: &ReplicaSwap| check_swap(state, swap, &busy).filter(|_| is_allowed(state, swap));
    if together && !swaps.iter().all(|swap| check(state, swap).is_some()) {
        return Ok(Outcome::Done);
    }
    for swap in swaps {
        let Some(place) = check(state, swap) else { continue };
        let Some(partition) = partition_mut(state, place, swap) else { continue };
        let Some(tablet) = partition.tablets.iter_mut().find(|tablet| tablet.id == swap.tablet) else { continue };
        if swap.adds() {
            tablet.replicas.push(swap.to);
        }
        for replica in tablet.replicas.iter_mut().filter(|replica| **replica == swap.from) {
            *replica = swap.to;
        }
    }
    Ok(Outcome::Done)
}

/// Tables with loads in progress.
struct LoadingTables {
    /// Tables with open transactions.
    open: BTreeSet<TableId>,
    /// Tables with open or unpublished transactions.
    unsettled: BTreeSet<TableId>,
}

impl LoadingTables {
    fn of(state: &State) -> LoadingTables {
        let mut busy = LoadingTables { open: BTreeSet::new(), unsettled: BTreeSet::new() };
        for transaction in state.running_transactions() {
            busy.unsettled.insert(transaction.table);
            if transaction.state.is_open() {
                busy.open.insert(transaction.table);
            }
        }
        busy
    }
}

/// A partition's location: a database or a recycle bin entry.
#[derive(Debug, Clone, Copy)]
enum PartitionLocation {
    Table(DbId),
    Bin(u64),
}

/// Check whether `swap` is safe to apply now. If so, returns the location of its partition.
fn check_swap(state: &State, swap: &ReplicaSwap, busy: &LoadingTables) -> Option<PartitionLocation> {
    let stays = !state.backends.get(&swap.to)?.decommissioned;
    let busy = if swap.lost { &busy.open } else { &busy.unsettled };
    if !stays || busy.contains(&swap.table) {
        return None;
    }
    let (place, partition) = find(state, swap)?;
    let tablet = partition.tablets.iter().find(|tablet| tablet.id == swap.tablet)?;
    let settled = swap.lost || matches!(place, PartitionLocation::Bin(_)) || partition.visible_version == swap.version;
    let current = settled && partition.committed_version == swap.version;
    let wanted = match swap.adds() {
        true => partition.lacks_replicas(tablet),
        false => tablet.replicas.contains(&swap.from),
    };
    (current && wanted && !tablet.replicas.contains(&swap.to)).then_some(place)
}

fn find<'a>(state: &'a State, swap: &ReplicaSwap) -> Option<(PartitionLocation, &'a Partition)> {
    let live = state.databases.values().find_map(|database| {
        let partition = database.tables.get(&swap.table)?.partitions.get(&swap.partition)?;
        Some((PartitionLocation::Table(database.id), partition))
    });
    live.or_else(|| {
        state.bin.iter().find_map(|(key, entry)| {
            let partition = match &entry.what {
                Dropped::Database(database) => database.tables.get(&swap.table)?.partitions.get(&swap.partition)?,
                Dropped::Table { table, .. } if table.id == swap.table => table.partitions.get(&swap.partition)?,
                Dropped::Partition { partition, .. } if partition.id == swap.partition => partition,
                Dropped::Table { .. } | Dropped::Partition { .. } | Dropped::View { .. } => return None,
            };
            Some((PartitionLocation::Bin(*key), partition))
        })
    })
}

fn partition_mut<'a>(state: &'a mut State, place: PartitionLocation, swap: &ReplicaSwap) -> Option<&'a mut Partition> {
    let tables = match place {
        PartitionLocation::Table(db) => &mut state.databases.get_mut(&db)?.tables,
        PartitionLocation::Bin(key) => match &mut state.bin.get_mut(&key)?.what {
            Dropped::Database(database) => &mut database.tables,
            Dropped::Table { table, .. } => return table.partitions.get_mut(&swap.partition),
            Dropped::Partition { partition, .. } => return Some(partition),
            Dropped::View { .. } => return None,
        },
    };
    tables.get_mut(&swap.table)?.partitions.get_mut(&swap.partition)
}

fn remove(state: &mut State, backend: BackendId) -> Result<Outcome> {
    let known = state.backends.get(&backend).ok_or_else(|| unknown_backend(backend))?;
    if !known.decommissioned {
        return Err(Error::conflict(format!("backend {} is not decommissioned any more", known.address())));
    }
    let blocker = match state.rules >= feature_version::RECOVERY_POINTS {
        true => state.removal_blocker(backend),
        false => state.leftovers(backend).describe(),
    };
    if let Some(left) = blocker {
        return Err(Error::conflict(format!("backend {} is still needed: {left}", known.address())));
    }
    state.backends.remove(&backend);
    Ok(Outcome::Done)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixtures::Sample;
    use crate::command::Command;
    use crate::definition::Definition;
    use crate::error::ErrorKind;
    use coffer_proto::ids::PartitionId;

    fn mark(backends: &[BackendId], on: bool) -> Command {
        Command::Drain(DrainChange::Decommission { backends: backends.to_vec(), on })
    }

    /// Commands that replace partition `name`'s replicas on the first backend with copies on the third, at `version`.
    fn swaps(sample: &Sample, name: &str, version: u64) -> Vec<ReplicaSwap> {
        let partition = sample.table().partition(name).unwrap();
        let (from, to) = (sample.backends[0], sample.backends[2]);
        let tablets = partition.tablets.iter().filter(|tablet| tablet.replicas.contains(&from));
        let swap = |tablet: &crate::catalog::table::Tablet| ReplicaSwap {
            table: sample.table,
            partition: partition.id,
            tablet: tablet.id,
            version,
            from,
            to,
            lost: false,
        };
        tablets.map(swap).collect()
    }

    fn swap_all(sample: &mut Sample, swaps: Vec<ReplicaSwap>, together: bool) {
        sample.ok(&Command::Drain(DrainChange::Swap { swaps, together }));
    }

    /// Number of table replicas left on the first backend.
    fn left(sample: &Sample) -> u64 {
        sample.state.leftovers(sample.backends[0]).replicas
    }

    #[test]
    fn decommission_is_set_and_cancelled_and_one_backend_must_remain() {
        let mut sample = Sample::new();
        let all = sample.backends.clone();
        sample.refuses(&mark(&[BackendId(7)], true), ErrorKind::NotFound, "backend does not exist[7]");
        sample.refuses(&mark(&all, true), ErrorKind::Invalid, "no backend would be left");
        sample.ok(&mark(&all[..2], true));
        sample.ok(&mark(&all[..1], true));
        sample.refuses(&mark(&all[2..], true), ErrorKind::Invalid, "no backend would be left");
        sample.ok(&mark(&all[..2], false));
        assert!(sample.state.backends.values().all(|backend| !backend.decommissioned));
    }

    #[test]
    fn the_decommission_flag_is_serialized_only_when_set() {
        let mut sample = Sample::new();
        let backend = |sample: &Sample| serde_json::to_string(&sample.state.backends[&sample.backends[0]]).unwrap();
        assert!(!backend(&sample).contains("decommissioned"));
        sample.ok(&mark(&[sample.backends[0]], true));
        let text = backend(&sample);
        let read: crate::catalog::cluster::Backend = serde_json::from_str(&text).unwrap();
        assert!(read.decommissioned, "{text}");
    }

    #[test]
    fn a_copy_replaces_a_decommissioned_replica() {
        let mut sample = Sample::new();
        let swaps = swaps(&sample, "p1", 1);
        swap_all(&mut sample, swaps.clone(), false);
        assert_eq!(left(&sample), 2, "nobody is to leave");
        sample.ok(&mark(&[sample.backends[0], sample.backends[2]], true));
        swap_all(&mut sample, swaps.clone(), false);
        assert_eq!(left(&sample), 2, "the other one leaves, too");
        sample.ok(&mark(&[sample.backends[2]], false));
        swap_all(&mut sample, swaps.clone(), false);
        assert_eq!(left(&sample), 1);
        let tablet = &sample.table().partition("p1").unwrap().tablets[0];
        assert_eq!(tablet.replicas, [sample.backends[2], sample.backends[1]]);
        swap_all(&mut sample, swaps, false);
        assert_eq!(left(&sample), 1, "once");
    }

    #[test]
    fn a_copy_is_added_where_the_number_of_replicas_was_raised() {
        let mut sample = Sample::new();
        let (db, table, third) = (sample.db, sample.table, sample.backends[2]);
        let more: Vec<ReplicaSwap> =
            swaps(&sample, "p1", 1).into_iter().map(|swap| ReplicaSwap { from: third, ..swap }).collect();
        let replicas = |sample: &Sample| sample.table().partition("p1").unwrap().tablets[0].replicas.clone();
        let before = replicas(&sample);
        swap_all(&mut sample, more.clone(), false);
        assert_eq!(replicas(&sample), before, "it has what it should");
        let raise = |partitions: Vec<PartitionId>, replication_num| {
            Command::Define(Definition::SetReplicas { db, table, partitions, replication_num })
        };
        let p1 = sample.partition("p1");
        sample.refuses(&raise(vec![PartitionId(7)], 3), ErrorKind::NotFound, "7");
        sample.refuses(&raise(vec![p1], 1), ErrorKind::NotSupported, "reducing the replica count");
        sample.ok(&raise(vec![p1], 3));
        let transaction = sample.begin("l");
        swap_all(&mut sample, more.clone(), false);
        assert_eq!(replicas(&sample), before, "rows are on their way to the others alone");
        sample.ok(&Command::AbortTransaction { transaction, reason: String::new(), now_ms: 1 });
        for _ in 0..2 {
            swap_all(&mut sample, more.clone(), false);
            assert_eq!(replicas(&sample), [before.clone(), vec![third]].concat());
        }
    }

    #[test]
    fn a_swap_loses_no_newer_or_running_load() {
        let mut sample = Sample::new();
        sample.ok(&mark(&[sample.backends[0]], true));
        let p1 = sample.partition("p1");
        let transaction = sample.begin("l");
        let of_first = swaps(&sample, "p1", 1);
        swap_all(&mut sample, of_first.clone(), false);
        assert_eq!(left(&sample), 2, "rows are on their way");
        sample.ok(&Command::CommitTransaction {
            transaction,
            partitions: vec![p1],
            rows: 1,
            tablets: Vec::new(),
            missed: Vec::new(),
            now_ms: 11,
        });
        swap_all(&mut sample, of_first.clone(), false);
        assert_eq!(left(&sample), 2, "a version waits to become visible");
        sample.ok(&Command::MakeVisible { transaction, now_ms: 12 });
        swap_all(&mut sample, of_first.clone(), false);
        assert_eq!(left(&sample), 2, "the copy is older");
        let both = [of_first, swaps(&sample, "p2", 1)].concat();
        swap_all(&mut sample, both.clone(), true);
        assert_eq!(left(&sample), 2, "all or none");
        swap_all(&mut sample, both, false);
        assert_eq!(left(&sample), 1, "what fits");
        let newer = swaps(&sample, "p1", 2);
        swap_all(&mut sample, newer, true);
        assert_eq!(left(&sample), 0);
    }

    #[test]
    fn a_copy_at_the_committed_version_replaces_a_lost_replica() {
        let mut sample = Sample::new();
        let p1 = sample.partition("p1");
        let lost = |version| -> Vec<ReplicaSwap> {
            swaps(&sample, "p1", version).into_iter().map(|swap| ReplicaSwap { lost: true, ..swap }).collect()
        };
        let (first, second) = (lost(1), lost(2));
        let transaction = sample.begin("l");
        sample.ok(&Command::DropBackends { backends: vec![sample.backends[0]] });
        swap_all(&mut sample, first.clone(), false);
        assert_eq!(left(&sample), 2, "rows are on their way");
        let (partitions, tablets) = (vec![p1], Vec::new());
        sample.ok(&Command::CommitTransaction {
            transaction,
            partitions,
            rows: 1,
            tablets,
            missed: Vec::new(),
            now_ms: 11,
        });
        swap_all(&mut sample, first, false);
        assert_eq!(left(&sample), 2, "the copy is older than the commit");
        let waiting: Vec<_> = second.iter().map(|swap| ReplicaSwap { lost: false, ..*swap }).collect();
        swap_all(&mut sample, waiting, false);
        assert_eq!(left(&sample), 2, "only what is lost is not waited for");
        swap_all(&mut sample, second, true);
        assert_eq!(left(&sample), 1);
        assert_eq!(sample.table().partition("p1").unwrap().visible_version, 1);
    }

    #[test]
    fn recycled_replicas_move_too_and_an_unreferenced_backend_is_removed() {
        let mut sample = Sample::new();
        let backend = sample.backends[0];
        let remove = Command::Drain(DrainChange::Remove { backend });
        sample.refuses(&remove, ErrorKind::Conflict, "is not decommissioned any more");
        sample.ok(&mark(&[backend], true));
        sample.refuses(&remove, ErrorKind::Conflict, "still needed: 2 tablets of tables");
        let job = sample.backup();
        let of_both = [swaps(&sample, "p1", 1), swaps(&sample, "p2", 1)];
        let [first, second] = of_both;
        let partition = sample.partition("p1");
        let error = crate::catalog::job::JobError { kind: "CANCELLED".to_owned(), message: "user".to_owned() };
        sample.refuses(&remove, ErrorKind::Conflict, &format!("2 tablets of tables, backup {job} with label snap"));
        sample.ok(&Command::CancelJob { job, error, now_ms: 1 });
        let (db, table) = (sample.db, sample.table);
        let drop = Definition::DropPartition { db, table, partition, recycle_ms: Some(3) };
        sample.ok(&Command::Define(drop));
        assert_eq!((left(&sample), sample.state.leftovers(backend).in_bin), (1, 1));
        let Dropped::Partition { partition, .. } = &mut sample.state.bin.get_mut(&partition.0).unwrap().what else {
            panic!()
        };
        partition.committed_version = 2;
        swap_all(&mut sample, first.clone(), false);
        assert_eq!(sample.state.leftovers(backend).in_bin, 1, "the copy lacks a load");
        let whole: Vec<_> = first.into_iter().map(|swap| ReplicaSwap { version: 2, ..swap }).collect();
        swap_all(&mut sample, whole, false);
        assert_eq!(sample.state.leftovers(backend).in_bin, 0, "a partition");
        sample.ok(&Command::Define(Definition::RecycleTable { db, table, now_ms: 4 }));
        sample.refuses(&remove, ErrorKind::Conflict, "still needed: 1 tablets in the recycle bin");
        let mut whole = Sample { state: sample.state.clone(), backends: sample.backends.clone(), ..sample };
        swap_all(&mut whole, second.clone(), false);
        assert_eq!(whole.state.leftovers(backend).describe(), None, "a table");
        whole.ok(&remove);
        whole.refuses(&remove, ErrorKind::NotFound, "does not exist");
    }

    #[test]
    fn a_balancing_swap_waits_for_loads_jobs_and_a_recovery() {
        let mut sample = Sample::new();
        let balance = |swaps| Command::Drain(DrainChange::Balance { swaps, together: false });
        let command = balance(swaps(&sample, "p1", 1));
        let old = State { rules: crate::feature_version::RECOVERY, ..sample.state.clone() };
        assert!(crate::feature_version::check(&old, &command).is_err());

        let transaction = sample.begin("l");
        sample.ok(&command);
        assert_eq!(left(&sample), 2, "a load is open");
        sample.ok(&Command::AbortTransaction { transaction, reason: String::new(), now_ms: 1 });
        let job = sample.backup();
        sample.ok(&command);
        assert_eq!(left(&sample), 2, "a backup is running");
        let error = crate::catalog::job::JobError { kind: "CANCELLED".to_owned(), message: "user".to_owned() };
        sample.ok(&Command::CancelJob { job, error, now_ms: 1 });
        let lost = swaps(&sample, "p1", 1).into_iter().map(|swap| ReplicaSwap { lost: true, ..swap }).collect();
        sample.ok(&balance(lost));
        assert_eq!(left(&sample), 2, "balancing must not use the weaker checks for lost replicas");

        let settled = sample.state.clone();
        crate::apply::begin_epoch(&mut sample.state, 1_000_000);
        sample.ok(&command);
        assert_eq!(left(&sample), 2, "the backends are not reconciled");
        sample.state = settled;
        sample.ok(&command);
        assert_eq!(left(&sample), 1);
    }

    #[test]
    fn a_dropped_database_moves_too() {
        let mut sample = Sample::new();
        let backend = sample.backends[0];
        sample.ok(&mark(&[backend], true));
        let all = [swaps(&sample, "p1", 1), swaps(&sample, "p2", 1)].concat();
        sample.ok(&Command::Define(Definition::RecycleDatabase { db: sample.db, now_ms: 4 }));
        assert_eq!(sample.state.leftovers(backend).in_bin, 2);
        swap_all(&mut sample, all, true);
        sample.ok(&Command::Drain(DrainChange::Remove { backend }));
        assert_eq!(sample.state.backends.len(), 2);
    }
}
