//! Builds the publish tasks of a committed load and tracks the replies that make it visible. No I/O.
//!
//! A load is visible when every tablet of its partitions has the new version on a majority of replicas. Loads of one
//! table become visible in commit order. Loads are also published to objects in the recycle bin, so that RECOVER
//! returns all committed data, but visibility does not wait for those objects.

use super::quorum::majority;
use coffer_fe_backup::backup::boundaries;
use coffer_fe_meta::catalog::recycle_bin::Dropped;
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Table};
use coffer_fe_meta::catalog::transaction::{Transaction, TransactionState};
use coffer_fe_meta::state::State;
use coffer_proto::ids::{BackendId, PartitionId, TableId, TabletId, TransactionId};
use coffer_proto::v1::{PublishTablet, PublishVersion, RecycledTablet};
use coffer_table::Predicate;
use coffer_table::condition::Removal;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

/// A transaction id under which no backend has staged rows. A backend that missed a load publishes this id instead, so
/// that its partial rows are ignored. Publishing then succeeds on a replica that already has the version or whose
/// tablet got no rows; any other replica fails and is repaired.
const NO_ROWS: TransactionId = TransactionId(0);

/// The publish tasks of one committed load, by backend.
#[derive(Debug, PartialEq)]
pub(super) struct Publication {
    pub(super) id: TransactionId,
    pub(super) sequence: u64,
    pub(super) table: TableId,
    pub(super) tasks: BTreeMap<BackendId, PublishVersion>,
    /// Each tablet's partition and replica count.
    replicas: BTreeMap<TabletId, (PartitionId, usize)>,
}

impl Publication {
    /// Builds the publish tasks of a transaction, omitting erased partitions. `None` unless the transaction committed.
    pub(super) fn new(state: &State, transaction: &Transaction) -> Option<Publication> {
        let versions = versions(transaction)?;
        let mut publication = Publication {
            id: transaction.id,
            sequence: transaction.sequence,
            table: transaction.table,
            tasks: BTreeMap::new(),
            replicas: BTreeMap::new(),
        };
        let live = state.table_by_id(transaction.db, transaction.table).map(|(_, table)| table);
        let Some(table) = live.or_else(|| dropped_table(state, transaction.table)) else { return Some(publication) };
        let schema = serde_json::to_string(&table.schema).unwrap_or_default();
        let removal = transaction.delete.clone().map(|predicate| {
            let is_plain = transaction.tablets.is_empty() && predicate != Predicate::ALL;
            if is_plain { Removal::Delete(predicate) } else { Removal::Replace { replace: predicate } }
        });
        let delete = removal.and_then(|removal| serde_json::to_string(&removal).ok()).unwrap_or_default();
        let written: HashSet<TabletId> = transaction.tablets.iter().copied().collect();
        for (partition, version) in versions {
            let Some(partition) = state.partition_of(table, *partition) else { continue };
            let copy =
                state.history.recycled_copy(transaction.id, partition.id).and_then(|id| state.partition_of(table, id));
            let boundaries = boundaries::of(state, transaction.db, table.id, partition);
            for (bucket, tablet) in partition.tablets.iter().enumerate() {
                publication.replicas.insert(tablet.id, (partition.id, tablet.replicas.len()));
                for backend in &tablet.replicas {
                    let (own, missed) = match transaction.missed.contains(backend) {
                        true => (NO_ROWS, transaction.id),
                        false => (transaction.id, NO_ROWS),
                    };
                    let task = publication.tasks.entry(*backend).or_insert_with(|| PublishVersion {
                        transaction_id: own.0,
                        missed_transaction: missed.0,
                        tablets: Vec::new(),
                        table_id: table.id.0,
                        schema: schema.clone(),
                        delete: delete.clone(),
                        ..PublishVersion::default()
                    });
                    if !boundaries.versions.is_empty() {
                        task.boundaries.entry(partition.id.0).or_insert_with(|| boundaries.clone());
                    }
                    if let Some(lineage) = state.recovery.lineage(partition.id) {
                        task.lineages.entry(partition.id.0).or_insert_with(|| lineage.into());
                    }
                    if let Some(copy) = copy.filter(|copy| copy.tablets[bucket].replicas.contains(backend)) {
                        task.recycled.insert(
                            tablet.id.0,
                            RecycledTablet { tablet_id: copy.tablets[bucket].id.0, partition_id: copy.id.0 },
                        );
                    }
                    task.tablets.push(PublishTablet {
                        tablet_id: tablet.id.0,
                        version: *version,
                        partition_id: partition.id.0,
                        rows_expected: written.contains(&tablet.id),
                    });
                }
            }
        }
        Some(publication)
    }
}

fn dropped_table(state: &State, table: TableId) -> Option<&Table> {
    match &state.bin.get(&table.0)?.what {
        Dropped::Table { table, .. } => Some(table),
        Dropped::Database(_) | Dropped::Partition { .. } | Dropped::View { .. } => None,
    }
}

fn versions(transaction: &Transaction) -> Option<&[(PartitionId, u64)]> {
    match &transaction.state {
        TransactionState::Committed { versions, .. } | TransactionState::Visible { versions, .. } => Some(versions),
        TransactionState::Prepared | TransactionState::Precommitted { .. } | TransactionState::Aborted { .. } => None,
    }
}

/// Tracks committed loads that are not yet visible, and which backends have published them.
#[derive(Debug, Default)]
pub(super) struct Tracker {
    /// Each table's pending loads, in commit order.
    tables: HashMap<TableId, BTreeMap<u64, Pending>>,
    places: HashMap<TransactionId, (TableId, u64)>,
}

#[derive(Debug)]
struct Pending {
    publication: Arc<Publication>,
    acks: HashMap<TabletId, BTreeSet<BackendId>>,
    /// Tablets that a majority has not yet published.
    open: BTreeSet<TabletId>,
}

impl Tracker {
    pub(super) fn knows(&self, id: TransactionId) -> bool {
        self.places.contains_key(&id)
    }

    pub(super) fn add(&mut self, publication: Arc<Publication>) {
        let place = (publication.table, publication.sequence);
        self.places.insert(publication.id, place);
        let open = publication.replicas.keys().copied().collect();
        let pending = Pending { publication, acks: HashMap::new(), open };
        self.tables.entry(place.0).or_default().insert(place.1, pending);
    }

    /// Records that a backend published all tablets of its task except `failed`.
    pub(super) fn acked(&mut self, id: TransactionId, backend: BackendId, failed: &HashSet<TabletId>) {
        let Some(pending) = self.pending(id) else { return };
        let Some(task) = pending.publication.tasks.get(&backend) else { return };
        for tablet in task.tablets.iter().map(|tablet| TabletId(tablet.tablet_id)) {
            if failed.contains(&tablet) {
                continue;
            }
            let acks = pending.acks.entry(tablet).or_default();
            acks.insert(backend);
            let replicas = pending.publication.replicas.get(&tablet).map_or(0, |(_, replicas)| *replicas);
            if acks.len() >= majority(replicas) {
                pending.open.remove(&tablet);
            }
        }
    }

    /// The oldest pending load of each table, if it can become visible. Ignores partitions dropped meanwhile.
    pub(super) fn ready(&self, exists: impl Fn(TableId, PartitionId) -> bool) -> Vec<TransactionId> {
        let firsts = self.tables.iter().filter_map(|(table, pending)| Some((*table, pending.values().next()?)));
        let is_ready = |(table, first): &(TableId, &Pending)| {
            let place = |tablet| first.publication.replicas.get(tablet);
            let waits = |tablet| place(tablet).is_some_and(|(partition, _)| exists(*table, *partition));
            !first.open.iter().any(waits)
        };
        firsts.filter(is_ready).map(|(_, first)| first.publication.id).collect()
    }

    /// All loads that lack a majority, in commit order per table, each with the backends that have not fully published
    /// it. Later loads of a table are included, so that a single retry round can clear the backlog.
    pub(super) fn waiting(&self) -> Vec<(Arc<Publication>, Vec<BackendId>)> {
        let open = self.tables.values().flat_map(BTreeMap::values).filter(|pending| !pending.open.is_empty());
        open.map(|pending| {
            let lacks = |backend: &BackendId, task: &PublishVersion| {
                task.tablets.iter().any(|tablet| {
                    let acks = pending.acks.get(&TabletId(tablet.tablet_id));
                    !acks.is_some_and(|acks| acks.contains(backend))
                })
            };
            let tasks = pending.publication.tasks.iter();
            let backends = tasks.filter(|(backend, task)| lacks(backend, task)).map(|(backend, _)| *backend);
            (Arc::clone(&pending.publication), backends.collect())
        })
        .collect()
    }

    /// Stops tracking a load that is visible or no longer exists.
    pub(super) fn remove(&mut self, id: TransactionId) {
        if let Some((table, sequence)) = self.places.remove(&id)
            && let Some(pending) = self.tables.get_mut(&table)
        {
            pending.remove(&sequence);
            if pending.is_empty() {
                self.tables.remove(&table);
            }
        }
    }

    pub(super) fn ids(&self) -> Vec<TransactionId> {
        self.places.keys().copied().collect()
    }

    fn pending(&mut self, id: TransactionId) -> Option<&mut Pending> {
        let (table, sequence) = self.places.get(&id)?;
        self.tables.get_mut(table)?.get_mut(sequence)
    }
}

/// The visible loads that a backend has not published according to its report, in commit order. A tablet missing from
/// the report counts as being at `FIRST_VERSION`.
pub(super) fn lagging(
    state: &State,
    backend: BackendId,
    reported: impl Fn(TabletId) -> Option<u64>,
) -> Vec<TransactionId> {
    let mut behind: HashMap<PartitionId, u64> = HashMap::new();
    for table in state.databases.values().flat_map(|database| database.tables.values()) {
        for (partition, tablet) in table.tablets().filter(|(_, tablet)| tablet.replicas.contains(&backend)) {
            let version = reported(tablet.id).unwrap_or(FIRST_VERSION);
            if version < partition.visible_version {
                let lowest = behind.entry(partition.id).or_insert(version);
                *lowest = version.min(*lowest);
            }
        }
    }
    if behind.is_empty() {
        return Vec::new();
    }
    let wanted = |transaction: &&Transaction| {
        matches!(transaction.state, TransactionState::Visible { .. })
            && versions(transaction)
                .unwrap_or_default()
                .iter()
                .any(|(partition, version)| behind.get(partition).is_some_and(|lowest| lowest < version))
    };
    let mut found: Vec<(u64, TransactionId)> =
        state.transactions.values().filter(wanted).map(|transaction| (transaction.sequence, transaction.id)).collect();
    found.sort_unstable();
    found.into_iter().map(|(_, id)| id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::sample::{committed, state, table};

    fn none() -> HashSet<TabletId> {
        HashSet::new()
    }

    /// The ready loads, assuming that no partition was dropped.
    fn ready(tracker: &Tracker) -> Vec<TransactionId> {
        tracker.ready(|_, _| true)
    }

    fn tracked(transactions: &[Transaction], state: &State) -> Tracker {
        let mut tracker = Tracker::default();
        for transaction in transactions {
            let publication = Publication::new(state, transaction).unwrap();
            tracker.add(Arc::new(publication));
        }
        tracker
    }

    #[test]
    fn every_backend_publishes_every_tablet_of_the_partitions() {
        let state = state(table(&[(1, &[10, 11]), (2, &[20])], &[1, 2]));
        let mut transaction = committed(7, 8, &[(1, 5)]);
        transaction.tablets = vec![TabletId(11)];
        let publication = Publication::new(&state, &transaction).unwrap();
        assert_eq!(publication.tasks.len(), 2);
        let task = &publication.tasks[&BackendId(1)];
        let tablets: Vec<(u64, u64, bool)> =
            task.tablets.iter().map(|tablet| (tablet.tablet_id, tablet.version, tablet.rows_expected)).collect();
        assert_eq!(tablets, [(10, 5, false), (11, 5, true)]);
        transaction.state = TransactionState::Prepared;
        assert_eq!(Publication::new(&state, &transaction), None);
    }

    #[test]
    fn a_backend_that_missed_a_load_publishes_none_of_the_rows_it_may_have_kept() {
        let state = state(table(&[(1, &[10, 11])], &[1, 2, 3]));
        let mut transaction = committed(7, 8, &[(1, 5)]);
        (transaction.tablets, transaction.missed) = (vec![TabletId(11)], vec![BackendId(3)]);
        let publication = Publication::new(&state, &transaction).unwrap();
        let task = |backend| &publication.tasks[&BackendId(backend)];
        let told = |backend| (task(backend).transaction_id, task(backend).missed_transaction);
        assert_eq!([1, 2, 3].map(told), [(7, NO_ROWS.0), (7, NO_ROWS.0), (NO_ROWS.0, 7)]);
        assert_eq!(task(1).tablets, task(3).tablets, "it says of each replica whether it has the version");
        assert!(State::default().next_id > NO_ROWS.0);
    }

    #[test]
    fn a_majority_of_every_tablet_makes_it_visible() {
        let state = state(table(&[(1, &[10, 11])], &[1, 2, 3]));
        let mut tracker = tracked(&[committed(7, 8, &[(1, 2)])], &state);
        let id = TransactionId(7);
        tracker.acked(id, BackendId(1), &none());
        assert!(ready(&tracker).is_empty());
        tracker.acked(id, BackendId(1), &none());
        tracker.acked(id, BackendId(2), &HashSet::from([TabletId(11)]));
        assert!(ready(&tracker).is_empty(), "tablet 11 has one of three");
        assert_eq!(tracker.waiting()[0].1, [BackendId(2), BackendId(3)]);
        tracker.acked(id, BackendId(3), &none());
        assert_eq!(ready(&tracker), [id]);
        tracker.remove(id);
        assert!(ready(&tracker).is_empty() && !tracker.knows(id) && tracker.tables.is_empty());
    }

    #[test]
    fn loads_become_visible_in_commit_order() {
        let state = state(table(&[(1, &[10])], &[1]));
        // The load that began last committed first.
        let mut tracker = tracked(&[committed(5, 9, &[(1, 3)]), committed(6, 8, &[(1, 2)])], &state);
        let waiting = |tracker: &Tracker| tracker.waiting().iter().map(|(load, _)| load.id.0).collect::<Vec<u64>>();
        assert_eq!(waiting(&tracker), [6, 5], "all that wait are asked for again, in their order");
        tracker.acked(TransactionId(5), BackendId(1), &none());
        assert!(ready(&tracker).is_empty());
        assert_eq!(waiting(&tracker), [6]);
        tracker.acked(TransactionId(6), BackendId(1), &none());
        assert_eq!(ready(&tracker), [TransactionId(6)]);
        tracker.remove(TransactionId(6));
        assert_eq!(ready(&tracker), [TransactionId(5)]);
    }

    #[test]
    fn dropped_partitions_and_tables_are_not_waited_for() {
        let state = state(table(&[(1, &[10])], &[1]));
        let tracker = tracked(&[committed(5, 9, &[(1, 3)])], &state);
        assert!(ready(&tracker).is_empty());
        assert_eq!(tracker.ready(|_, _| false), [TransactionId(5)]);
        assert!(ready(&tracker).is_empty(), "it may come back");
        let tracker = tracked(&[committed(5, 9, &[(1, 3)])], &State::default());
        assert_eq!(ready(&tracker), [TransactionId(5)]);
    }

    #[test]
    fn objects_in_the_recycle_bin_are_published_too() {
        let mut state = state(table(&[(1, &[10]), (2, &[20])], &[1]));
        let transaction = committed(5, 9, &[(1, 3), (2, 3)]);
        let whole = Publication::new(&state, &transaction);
        assert_eq!(whole.as_ref().unwrap().tasks[&BackendId(1)].tablets.len(), 2);
        let database = state.databases.values_mut().next().unwrap();
        let (db, known) = (database.id, database.tables.values_mut().next().unwrap());
        let partition = known.partitions.remove(&PartitionId(1)).unwrap();
        let put = |state: &mut State, what: Dropped| {
            let entry = coffer_fe_meta::catalog::recycle_bin::BinEntry { dropped_ms: 1, what };
            state.bin.insert(entry.what.id(), entry);
        };
        let table = known.id;
        put(&mut state, Dropped::Partition { db, table, partition });
        assert_eq!(Publication::new(&state, &transaction), whole);
        let table = state.databases.get_mut(&db).unwrap().tables.remove(&table).unwrap();
        put(&mut state, Dropped::Table { db, table });
        assert_eq!(Publication::new(&state, &transaction), whole);
        state.bin.clear();
        assert!(Publication::new(&state, &transaction).unwrap().tasks.is_empty());
    }

    #[test]
    fn a_lagging_backend_gets_the_missed_loads() {
        let mut table = table(&[(1, &[10]), (2, &[20])], &[1, 2]);
        table.partitions.values_mut().for_each(|partition| partition.visible_version = 3);
        let mut state = state(table);
        for (id, sequence, versions) in [(5, 9, [(1, 3), (2, 3)]), (6, 8, [(1, 2), (2, 2)])] {
            let mut transaction = committed(id, sequence, &versions);
            let versions = super::versions(&transaction).unwrap().to_vec();
            transaction.state = TransactionState::Visible { versions, rows: 1, at_ms: 0 };
            state.transactions.insert(transaction.id, transaction);
        }
        let (first, second) = (TransactionId(6), TransactionId(5));
        assert_eq!(lagging(&state, BackendId(1), |_| None), [first, second]);
        assert_eq!(lagging(&state, BackendId(1), |tablet| Some(if tablet.0 == 10 { 2 } else { 3 })), [second]);
        assert!(lagging(&state, BackendId(1), |_| Some(3)).is_empty());
        assert!(lagging(&state, BackendId(9), |_| None).is_empty());
    }
}
