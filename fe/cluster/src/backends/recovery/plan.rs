//! Decides what happens to the replicas of a backend after a metadata recovery. Pure.
//!
//! A replica with versions that the recovered metadata did not issue is moved to `set_aside/`, then put back in service
//! at the last version that it shares with the metadata. If compaction merged that version away on every replica of a
//! tablet, rolling back would lose older rows too. The whole partition then rolls forward to a version that all its
//! tablets have, and its table adopts the columns of that version.

use super::columns::extends;
use coffer_fe_meta::catalog::recovery::Lineage;
use coffer_fe_meta::catalog::recycle_bin::Dropped;
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Partition, Table};
use coffer_fe_meta::catalog::transaction::{Transaction, TransactionState};
use coffer_fe_meta::command::{RollForward, Settlement};
use coffer_fe_meta::definition::TableChange;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{BackendId, PartitionId, TableId, TabletId, TransactionId};
use coffer_stdx::{Error, Result};
use coffer_table::Schema;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    InService,
    Trash,
    /// In this folder under `set_aside/`.
    SetAside(u64),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Copy {
    pub(super) disk: Arc<str>,
    pub(super) place: Place,
    pub(super) tablet: TabletId,
    pub(super) table: TableId,
    pub(super) partition: PartitionId,
    pub(super) version: u64,
    pub(super) lineage: Lineage,
    /// The versions that the copy is known to provide.
    pub(super) available: Vec<u64>,
}

impl Copy {
    pub(super) fn folder(&self) -> Option<u64> {
        match self.place {
            Place::SetAside(folder) => Some(folder),
            Place::InService | Place::Trash => None,
        }
    }
}

/// The tablet copies on a backend, and its loads that are written but not yet published (`staged`).
#[derive(Debug, Clone, Default)]
pub(super) struct Inventory {
    /// The epoch of each usable data directory.
    pub(super) disks: BTreeMap<Arc<str>, u64>,
    pub(super) copies: Vec<Copy>,
    pub(super) staged: BTreeSet<TransactionId>,
    /// The schemas of copies that cannot return to the metadata's version, where they differ from the catalog's.
    pub(super) schemas: BTreeMap<PartitionId, Vec<Schema>>,
}

/// Finds tables and partitions by id, including those in the recycle bin.
pub(super) struct Catalog<'a> {
    state: &'a State,
    tables: HashMap<TableId, &'a Table>,
    original: Lineage,
}

impl<'a> Catalog<'a> {
    pub(super) fn of(state: &'a State) -> Catalog<'a> {
        let mut tables: Vec<&Table> = state.databases.values().flat_map(|db| db.tables.values()).collect();
        for entry in state.bin.values() {
            match &entry.what {
                Dropped::Database(database) => tables.extend(database.tables.values()),
                Dropped::Table { table, .. } => tables.push(table),
                Dropped::Partition { .. } | Dropped::View { .. } => {}
            }
        }
        let tables = tables.into_iter().map(|table| (table.id, table)).collect();
        Catalog { state, tables, original: Lineage::default() }
    }

    pub(super) fn schema(&self, table: TableId) -> Option<&'a Schema> {
        self.tables.get(&table).map(|table| &table.schema)
    }

    fn partition(&self, copy: &Copy) -> Option<&'a Partition> {
        let in_table = self.tables.get(&copy.table).and_then(|table| table.partitions.get(&copy.partition));
        in_table.or_else(|| match &self.state.bin.get(&copy.partition.0)?.what {
            Dropped::Partition { partition, .. } => Some(partition),
            Dropped::Database(_) | Dropped::Table { .. } | Dropped::View { .. } => None,
        })
    }

    /// The last version of a copy that this state issued; `None` if the state does not have its partition.
    pub(super) fn shared(&self, copy: &Copy) -> Option<u64> {
        let limit = copy.version.min(self.partition(copy)?.committed_version);
        let lineage = self.state.recovery.lineage(copy.partition).unwrap_or(&self.original);
        Some(copy.lineage.shared_with(lineage, limit))
    }

    /// Whether the catalog expects the tablet on this backend.
    fn places(&self, copy: &Copy, backend: BackendId) -> bool {
        let mut tablets = self.partition(copy).into_iter().flat_map(|partition| &partition.tablets);
        tablets.any(|tablet| tablet.id == copy.tablet && tablet.replicas.contains(&backend))
    }
}

/// Rejects a backend whose data is newer than the metadata, unless a recovery epoch accounts for it. This happens when
/// a frontend starts from an old copy of the metadata directory: new loads would reuse existing versions and vanish.
pub(super) fn check(state: &State, inventory: &Inventory) -> Result<()> {
    let (catalog, epoch) = (Catalog::of(state), state.recovery.epoch());
    let refusal = |evidence: String| {
        Err(Error::conflict(format!(
            "not used, because it has newer data than the metadata: {evidence}. Start the frontends with their current \
             metadata directories. If those are lost, check the clock and run coffer-fe recover-single on one frontend"
        )))
    };
    if let Some((disk, later)) = inventory.disks.iter().find(|(_, found)| **found > epoch) {
        return refusal(format!("{disk} is at recovery epoch {later}, and the metadata at {epoch}"));
    }
    for copy in inventory.copies.iter().filter(|copy| copy.place == Place::InService) {
        let is_reconciled = inventory.disks.get(&copy.disk) == Some(&epoch);
        if copy.tablet.0 >= if is_reconciled { state.next_id } else { epoch } {
            return refusal(format!("the metadata never created tablet {}", copy.tablet));
        }
        if let Some(shared) = catalog.shared(copy).filter(|shared| is_reconciled && *shared < copy.version) {
            let (tablet, version) = (copy.tablet, copy.version);
            return refusal(format!("tablet {tablet} is at version {version}, and the metadata knows {shared}"));
        }
    }
    Ok(())
}

/// The copies to move to `set_aside/`: replicas with versions that the metadata lacks, replicas of which the backend
/// has a more complete copy elsewhere, and the best copy of an expected tablet if it is in the trash.
pub(super) fn to_set_aside<'a>(state: &State, backend: BackendId, inventory: &'a Inventory) -> Vec<&'a Copy> {
    let catalog = Catalog::of(state);
    // Of equally complete copies, one in service is best and one in the trash worst.
    let rank = |copy: &Copy| (catalog.shared(copy), copy.place != Place::Trash, copy.place == Place::InService);
    let mut best = HashMap::new();
    for copy in &inventory.copies {
        let known = best.entry(copy.tablet).or_insert_with(|| rank(copy));
        *known = rank(copy).max(*known);
    }
    let must_move = |copy: &&Copy| match copy.place {
        Place::InService => catalog.shared(copy) != Some(copy.version) || rank(copy) < best[&copy.tablet],
        Place::Trash => catalog.places(copy, backend) && rank(copy) == best[&copy.tablet],
        Place::SetAside(_) => false,
    };
    let is_stale = |copy: &&Copy| inventory.disks.get(&copy.disk) < Some(&state.recovery.epoch());
    inventory.copies.iter().filter(is_stale).filter(must_move).collect()
}

/// The already reconciled backends with replicas of partitions whose version after the recovery is still undecided.
pub(super) fn earlier_holders(state: &State) -> BTreeSet<BackendId> {
    let undecided = state
        .all_partitions()
        .map(|placed| placed.partition)
        .filter(|partition| state.recovery.is_undecided(partition));
    let replicas = undecided.flat_map(|partition| &partition.tablets).flat_map(|tablet| &tablet.replicas);
    replicas.copied().filter(|backend| !state.recovery.awaits(*backend)).collect()
}

/// The replicas of an already reconciled backend that are behind the newer version that `settlement` adopts.
pub(super) fn behind_settlement<'a>(settlement: &Settlement, inventory: &'a Inventory) -> Vec<&'a Copy> {
    let versions: BTreeMap<PartitionId, u64> =
        settlement.forward.iter().map(|one| (one.partition, one.version)).collect();
    let is_behind = |copy: &&Copy| versions.get(&copy.partition).is_some_and(|version| copy.version < *version);
    inventory.copies.iter().filter(|copy| copy.place == Place::InService).filter(is_behind).collect()
}

pub(super) type Surveys = BTreeMap<BackendId, Arc<Inventory>>;

/// A partition whose recovered version is undecided and, by tablet, the copies with all its committed versions.
struct Candidates<'a> {
    partition: &'a Partition,
    tablets: BTreeMap<TabletId, Vec<&'a Copy>>,
}

impl Candidates<'_> {
    fn all_have(&self, version: u64, lineage: &Lineage) -> bool {
        let has =
            |copy: &&Copy| copy.available.contains(&version) && copy.lineage.shared_with(lineage, version) == version;
        self.tablets.values().all(|copies| copies.iter().any(has))
    }

    fn can_roll_back(&self) -> bool {
        let has = |copy: &&Copy| copy.available.contains(&self.partition.committed_version);
        self.tablets.values().all(|copies| copies.iter().any(has))
    }

    fn roll_forward(&self) -> Option<RollForward> {
        let first = self.tablets.values().next()?;
        let offers = first.iter().flat_map(|copy| copy.available.iter().map(|version| (*version, &copy.lineage)));
        let possible = offers.filter(|(version, lineage)| self.all_have(*version, lineage));
        let (version, lineage) = possible.max_by_key(|(version, lineage)| (lineage.epoch_of(*version), *version))?;
        Some(RollForward { partition: self.partition.id, version, lineage: lineage.clone() })
    }
}

/// The partitions with an undecided version that cannot return to the metadata's, because compaction merged it away.
fn merged_partitions<'a>(state: &'a State, surveys: &'a Surveys) -> BTreeMap<PartitionId, Candidates<'a>> {
    let catalog = Catalog::of(state);
    let mut found = BTreeMap::new();
    for inventory in surveys.values() {
        for copy in inventory.copies.iter().filter(|copy| copy.place != Place::Trash) {
            let is_complete = |partition: &&Partition| catalog.shared(copy) == Some(partition.committed_version);
            if let Some(partition) = catalog.partition(copy).filter(is_complete) {
                let entry =
                    found.entry(partition.id).or_insert_with(|| Candidates { partition, tablets: BTreeMap::new() });
                entry.tablets.entry(copy.tablet).or_default().push(copy);
            }
        }
    }
    found.retain(|_, one| state.recovery.is_undecided(one.partition) && !one.can_roll_back());
    found
}

/// The column changes that tables need before their partitions can adopt versions newer than the metadata's.
pub(super) fn column_changes(state: &State, surveys: &Surveys, now_ms: u64) -> Vec<TableChange> {
    let merged = merged_partitions(state, surveys);
    let mut offered: BTreeMap<PartitionId, Vec<&Schema>> = BTreeMap::new();
    for (partition, schemas) in surveys.values().flat_map(|inventory| &inventory.schemas) {
        offered.entry(*partition).or_default().extend(schemas.iter().filter(|_| merged.contains_key(partition)));
    }
    let change = |db, table: &Table| {
        let schemas = table.partitions.keys().filter_map(|partition| offered.get(partition)).flatten();
        let later = schemas.filter(|schema| extends(schema, &table.schema));
        let schema = Schema::clone(later.max_by_key(|schema| schema.past.changed_ms)?);
        let (seen, properties) = (table.schema.past.seen(), BTreeMap::new());
        Some(TableChange { db, table: table.id, seen, schema, properties, comment: None, now_ms })
    };
    let tables = state.databases.values().flat_map(|db| db.tables.values().map(move |table| (db.id, table)));
    tables.filter_map(|(db, table)| change(db, table)).collect()
}

/// Decides the final versions of the partitions on the backends in `surveys`.
pub(super) fn settlement(state: &State, surveys: &Surveys, now_ms: u64) -> Settlement {
    let forward = merged_partitions(state, surveys).values().filter_map(Candidates::roll_forward).collect();
    let catalog = Catalog::of(state);
    let is_ahead =
        |copy: &&Copy| copy.folder() >= Some(state.recovery.epoch()) && catalog.shared(copy) < Some(copy.version);
    let ahead = surveys.values().flat_map(|inventory| &inventory.copies).filter(is_ahead).map(|copy| copy.table);
    let loaded =
        ahead.filter(|table| catalog.tables.get(table).is_some_and(|table| table.next_id().is_some())).collect();
    let lost = state.transactions.values().filter(|load| has_lost_rows(state, load, surveys));
    Settlement {
        backends: surveys.keys().copied().collect(),
        forward,
        loaded,
        altered: Vec::new(),
        abort: lost.map(|load| load.id).collect(),
        now_ms,
    }
}

/// Whether a precommitted load was published or discarded after the metadata was saved, so that a backend no longer has
/// its staged rows. Committing it would block its partitions permanently.
fn has_lost_rows(state: &State, load: &Transaction, surveys: &Surveys) -> bool {
    if !matches!(load.state, TransactionState::Precommitted { .. }) || load.id.0 >= state.recovery.epoch() {
        return false;
    }
    let Some((_, table)) = state.table_by_id(load.db, load.table) else { return false };
    let written = table.tablets().filter(|(_, tablet)| load.tablets.contains(&tablet.id));
    let mut holders = written.flat_map(|(_, tablet)| &tablet.replicas).filter(|backend| !load.missed.contains(backend));
    holders.any(|backend| surveys.get(backend).is_some_and(|inventory| !inventory.staged.contains(&load.id)))
}

/// The copies under `set_aside/` to put back in service, each with its version. A copy that shares no data with the
/// metadata is listed at the empty first version, so that the backend still prepares its rows for the operator. Copies
/// that the catalog expects on another backend are included too: the replica may have moved here after the metadata was
/// saved, and repairs copy from it.
pub(super) fn to_reinstate<'a>(state: &State, inventory: &'a Inventory) -> Vec<(&'a Copy, u64)> {
    let catalog = Catalog::of(state);
    let serving: BTreeSet<TabletId> =
        inventory.copies.iter().filter(|copy| copy.place == Place::InService).map(|copy| copy.tablet).collect();
    let mut best: BTreeMap<TabletId, (&Copy, u64)> = BTreeMap::new();
    for copy in inventory.copies.iter().filter(|copy| !serving.contains(&copy.tablet)) {
        let version = catalog.shared(copy).unwrap_or(FIRST_VERSION);
        if copy.folder().is_none() || (version > FIRST_VERSION && !copy.available.contains(&version)) {
            continue;
        }
        let is_new = copy.folder() >= Some(state.recovery.epoch());
        let is_better =
            best.get(&copy.tablet).is_none_or(|(other, known)| (version, copy.place) > (*known, other.place));
        if is_better && (version > FIRST_VERSION || is_new) {
            best.insert(copy.tablet, (copy, version));
        }
    }
    best.into_values().collect()
}

#[cfg(test)]
mod tests;
