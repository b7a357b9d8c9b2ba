//! Decides what becomes of each lost tablet, and builds the restore job. Pure.

use super::search::{Lost, Source};
use crate::restore::submit::sizes::{self, Size, Sizes};
use coffer_fe_meta::catalog::job::RestoreTarget;
use coffer_fe_meta::catalog::lost_tablets::Rebuild;
use coffer_fe_meta::catalog::map::Map;
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Partition, Table, Tablet};
use coffer_fe_meta::catalog::transaction::{Transaction, TransactionState};
use coffer_fe_meta::history::exact_time;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{BackendId, TableId, TabletId};
use std::collections::{BTreeMap, BTreeSet};

const MAX_NAMED_LOADS: usize = 5;

/// What a recovery point can do for a lost tablet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Remedy {
    /// It gets exactly its rows.
    Rebuild,
    /// It gets the rows of an earlier time.
    RollBack,
    /// No point has the tablet.
    Empty,
}

/// Lost tablets of one table that have the same remedy and point.
pub(super) struct Group<'a> {
    pub(super) table: &'a Table,
    pub(super) remedy: Remedy,
    /// Each with the version that it is restored at.
    pub(super) tablets: Vec<(&'a Partition, &'a Tablet, u64)>,
    /// The loads and deletions that change them and are not visible yet.
    loads: BTreeSet<&'a str>,
}

/// The tablets that `source` is the newest point for.
pub(super) fn groups<'a>(state: &'a State, lost: &[Lost<'a>], source: &Source) -> Vec<Group<'a>> {
    let is_pending = |load: &&Transaction| {
        matches!(load.state, TransactionState::Committed { .. } | TransactionState::Precommitted { .. })
    };
    let mut pending: BTreeMap<TabletId, Vec<&str>> = BTreeMap::new();
    for load in state.transactions.values().filter(is_pending) {
        load.tablets
            .iter()
            .filter(|id| source.versions.contains_key(id))
            .for_each(|id| pending.entry(*id).or_default().push(&load.label));
    }
    let deletions: Vec<&Transaction> =
        state.transactions.values().filter(is_pending).filter(|one| one.delete.is_some()).collect();
    let mut groups: BTreeMap<(&str, Remedy), Group<'a>> = BTreeMap::new();
    for &(table, partition, tablet) in lost {
        let Some(version) = source.versions.get(&tablet.id) else { continue };
        let loads = pending.remove(&tablet.id).unwrap_or_default();
        let remedy = match version {
            None => Remedy::Empty,
            Some(version)
                if *version == partition.visible_version
                    && source.own.contains(&partition.id.0)
                    && source.stored_id(tablet.id) == tablet.id
                    && loads.is_empty() =>
            {
                Remedy::Rebuild
            }
            Some(_) => Remedy::RollBack,
        };
        let new = || Group { table, remedy, tablets: Vec::new(), loads: BTreeSet::new() };
        let group = groups.entry((&table.name, remedy)).or_insert_with(new);
        group.tablets.push((partition, tablet, version.unwrap_or(FIRST_VERSION)));
        group.loads.extend(loads);
        let is_skipped = |one: &&&Transaction| match &one.state {
            TransactionState::Committed { versions, .. } => versions.iter().any(|(id, _)| *id == partition.id),
            _ => false,
        };
        group.loads.extend(deletions.iter().filter(is_skipped).map(|one| one.label.as_str()));
    }
    groups.into_values().collect()
}

impl Group<'_> {
    /// The period whose changes are lost. It has no start if all are.
    pub(super) fn lost_period(&self, source: &Source, now_ms: u64) -> Option<(Option<u64>, u64)> {
        let last = |(partition, ..): &(&Partition, &Tablet, u64)| {
            if partition.is_settled() { partition.visible_ms } else { now_ms }
        };
        let until_ms = self.tablets.iter().map(last).max()?;
        match self.remedy {
            Remedy::Rebuild => None,
            Remedy::RollBack => Some((Some(source.at_ms), until_ms.max(source.at_ms))),
            Remedy::Empty => Some((None, until_ms)),
        }
    }

    pub(super) fn describe(&self, source: &Source, now_ms: u64) -> String {
        let subject = format!(
            "{} of {} tablets of table '{}'",
            self.tablets.len(),
            self.table.tablets().count(),
            self.table.name
        );
        let loads = Vec::from_iter(self.loads.iter().take(MAX_NAMED_LOADS).copied()).join(", ");
        let loads = if loads.is_empty() {
            loads
        } else {
            format!(". These pending loads and deletions have no effect there either: {loads}")
        };
        match self.lost_period(source, now_ms) {
            None => format!("{subject} are rebuilt with all their rows"),
            Some((Some(from_ms), until_ms)) => format!(
                "{subject} lose their changes from {} to {}: rows loaded in that period are gone, and rows deleted in it may return{loads}",
                exact_time(from_ms),
                exact_time(until_ms)
            ),
            Some((None, _)) => {
                format!("{subject} lose all their rows, because no backup has them{loads}")
            }
        }
    }
}

/// The job's targets, which have only the lost tablets, and what becomes of each. `usable` are the backends that take replicas.
pub(super) fn targets(
    groups: &[&Group<'_>],
    source: &Source,
    usable: &[BackendId],
) -> (Vec<RestoreTarget>, Vec<Rebuild>) {
    let (mut tables, mut rebuilds) = (BTreeMap::<TableId, Table>::new(), Vec::new());
    for group in groups {
        let table =
            tables.entry(group.table.id).or_insert_with(|| Table { partitions: Map::new(), ..group.table.clone() });
        for &(partition, tablet, version) in &group.tablets {
            let empty = || Partition {
                visible_version: version,
                committed_version: version,
                tablets: Vec::new(),
                ..partition.clone()
            };
            let mut restored = table.partitions.remove(&partition.id).unwrap_or_else(empty);
            let mut rebuild = Rebuild::new(group.table.id, partition, tablet.id, group.remedy == Remedy::Rebuild);
            rebuild.source = source.stored_id(tablet.id);
            restored
                .tablets
                .push(Tablet { id: rebuild.source, replicas: place(group.table, partition, tablet, usable) });
            table.partitions.insert(partition.id, restored);
            rebuilds.push(rebuild);
        }
    }
    let target = |table: Table| {
        let sources = table.tablets().zip(0..).map(|((_, tablet), at)| (TabletId(at), tablet.id)).collect();
        RestoreTarget { into: Some(table.id), table, sources, replaces: None }
    };
    (tables.into_values().map(target).collect(), rebuilds)
}

/// The `usable` backends without those whose share of the tablets exceeds their `room`, as far as that costs no replica.
pub(super) fn with_room(
    groups: &[&Group<'_>],
    source: &Source,
    mut usable: Vec<BackendId>,
    sizes: &Sizes,
    room: &BTreeMap<BackendId, u64>,
) -> Vec<BackendId> {
    let tablets = groups.iter().flat_map(|group| &group.tablets);
    let replicas = tablets.map(|(_, tablet, _)| tablet.replicas.len()).max().unwrap_or(0);
    while usable.len() > replicas.max(1) {
        let shares = sizes::shares(&targets(groups, source, &usable).0, sizes);
        let excess =
            |(backend, share): (&BackendId, &Size)| Some((share.bytes.saturating_sub(*room.get(backend)?), *backend));
        let Some((1.., full)) = shares.iter().filter_map(excess).max() else { break };
        usable.retain(|backend| *backend != full);
    }
    usable
}

/// Keeps the tablet's backends that are usable. The tablets of one colocated bucket get the same new ones.
fn place(table: &Table, partition: &Partition, tablet: &Tablet, usable: &[BackendId]) -> Vec<BackendId> {
    let bucket = partition.tablets.iter().position(|other| other.id == tablet.id).unwrap_or(0);
    let turn = if table.group().is_some() { bucket } else { tablet.id.0 as usize };
    let others = usable.iter().cycle().skip(turn % usable.len().max(1)).take(usable.len());
    let mut free = others.filter(|backend| !tablet.replicas.contains(backend));
    tablet
        .replicas
        .iter()
        .filter_map(|backend| if usable.contains(backend) { Some(backend) } else { free.next() })
        .copied()
        .collect()
}
