//! Finds surplus replicas, which the catalog does not list: those of a backend that returned after being replaced, and
//! copies left by a cancelled DECOMMISSION.
//!
//! One is dropped only if it has been surplus for [`SURPLUS_GRACE`], all listed replicas are healthy, no job refers to
//! the tablet, and no copy to it is running ([`super::replica_locks`]). A backend finishes such drops, from any leader,
//! before it starts a copy of the same tablet. Nothing here is durable: a new leader finds the surplus again. Dropped
//! replicas go to the backend's trash.

use super::registry::{Registry, Replica};
use super::replica_locks::ReplicaKey;
use coffer_fe_meta::catalog::table::FIRST_VERSION;
use coffer_fe_meta::jobs::JobRef;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{BackendId, TabletId};
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;
use tokio::time::Instant;

/// How long an unlisted replica must be droppable before it is dropped, so that its readers can switch to others.
const SURPLUS_GRACE: Duration = Duration::from_secs(10);
/// Maximum replicas dropped from one backend at a time.
const MAX_DROPS: usize = 64;

/// Tracks since when each replica that the catalog does not list has been safe to drop.
#[derive(Debug, Default)]
pub(super) struct Surplus {
    since: HashMap<ReplicaKey, Instant>,
}

impl Surplus {
    /// Records the droppable replicas `found` and returns those whose `SURPLUS_GRACE` has passed.
    fn due(&mut self, found: Vec<ReplicaKey>, now: Instant) -> Vec<ReplicaKey> {
        let mut before = std::mem::take(&mut self.since);
        let seen = |place: ReplicaKey| (place, before.remove(&place).unwrap_or(now));
        self.since = found.iter().copied().map(seen).collect();
        let mut drops: HashMap<BackendId, usize> = HashMap::new();
        let mut due = Vec::new();
        for place in found {
            let waited = self.since.get(&place).is_some_and(|since| now >= *since + SURPLUS_GRACE);
            let drops = drops.entry(place.1).or_default();
            if waited && *drops < MAX_DROPS {
                *drops += 1;
                due.push(place);
            }
        }
        due
    }

    /// Scans the backends' tablets and returns the replicas to drop now.
    pub(super) fn scan(&mut self, state: &State, registry: &Registry) -> Vec<ReplicaKey> {
        let held = state.backends.keys().flat_map(|backend| {
            let tablets = registry.tablets(*backend);
            tablets.into_iter().map(|tablet| (tablet, *backend))
        });
        let strangers = unlisted_replicas(state, held.collect());
        let found = strangers
            .iter()
            .filter(|stranger| stranger.is_dispensable(&|tablet, backend| registry.replica(tablet, backend)));
        self.due(found.map(|stranger| stranger.place).collect(), Instant::now())
    }
}

/// A replica that the catalog does not list.
#[derive(Debug, Clone, Copy)]
struct UnlistedReplica<'a> {
    place: ReplicaKey,
    /// The tablet's replicas in the catalog, and the version that they must have.
    wanted: (&'a [BackendId], u64),
}

impl UnlistedReplica<'_> {
    /// Whether all replicas in the catalog are healthy and current.
    fn is_dispensable(&self, replica: &dyn Fn(TabletId, BackendId) -> Replica) -> bool {
        let (replicas, version) = self.wanted;
        replicas.iter().all(|backend| match replica(self.place.0, *backend) {
            Replica::At(there) => there >= version,
            Replica::Missing => version <= FIRST_VERSION,
            Replica::Unknown | Replica::Bad => false,
        })
    }
}

/// The replicas that neither the catalog nor a job needs, on backends that are not being decommissioned. Pure. It
/// visits all tablets, so call it without holding a lock.
fn unlisted_replicas(state: &State, mut held: Vec<ReplicaKey>) -> Vec<UnlistedReplica<'_>> {
    // Skip backends that are being decommissioned; their replicas disappear with them.
    held.retain(|(_, backend)| state.backends.get(backend).is_some_and(|known| !known.decommissioned));
    held.sort_unstable();
    let mut found = Vec::new();
    for placed in state.all_partitions() {
        for tablet in &placed.partition.tablets {
            let first = held.partition_point(|(id, _)| *id < tablet.id);
            let here = held[first..].iter().take_while(|(id, _)| *id == tablet.id);
            let others = here.filter(|(_, backend)| !tablet.replicas.contains(backend));
            let wanted = (tablet.replicas.as_slice(), placed.partition.visible_version);
            found.extend(others.map(|place| UnlistedReplica { place: *place, wanted }));
        }
    }
    if !found.is_empty() {
        let tables = state.jobs().flat_map(JobRef::claimed_tables);
        let pinned: BTreeSet<TabletId> =
            tables.flat_map(|table| table.tablets().map(|(_, tablet)| tablet.id)).collect();
        found.retain(|stranger| !pinned.contains(&stranger.place.0));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_meta::catalog::cluster::Backend;
    use coffer_fe_meta::catalog::database::Database;
    use coffer_fe_meta::catalog::map::Map;
    use coffer_fe_meta::catalog::table::{Partition, Table, Tablet};
    use coffer_proto::ids::{DbId, PartitionId, TableId};

    const PLACE: ReplicaKey = (TabletId(10), BackendId(3));

    /// Tablet 10 at version 5 on backends 1 and 2 of three.
    fn state() -> State {
        let tablet = Tablet { id: TabletId(10), replicas: vec![BackendId(1), BackendId(2)] };
        let partition = Partition {
            id: PartitionId(3),
            name: "t".to_owned(),
            range: None,
            replication_num: 2,
            visible_version: 5,
            visible_ms: 0,
            committed_version: 5,
            tablets: vec![tablet],
        };
        let table = Table {
            id: TableId(2),
            name: "t".to_owned(),
            schema: coffer_table::Schema {
                columns: Vec::new(),
                model: coffer_table::Model::Duplicate,
                past: coffer_table::Past::default(),
            },
            partition_columns: Vec::new(),
            partitioning: Default::default(),
            bucket_columns: Vec::new(),
            properties: Default::default(),
            comment: String::new(),
            created_ms: 0,
            had_deletes: false,
            partitions: Map::from([(PartitionId(3), partition)]),
        };
        let db = Database { tables: Map::from([(TableId(2), table)]), ..Database::new(DbId(1), "d") };
        let backend = |id| Backend { id, host: "h".to_owned(), port: 1, added_ms: 0, decommissioned: false };
        let backends = [1, 2, 3].map(BackendId).map(|id| (id, backend(id)));
        State { databases: Map::from([(DbId(1), db)]), backends: backends.into(), ..State::default() }
    }

    fn found(state: &State, of_second: Replica) -> Vec<ReplicaKey> {
        let look = |_: TabletId, backend: BackendId| if backend.0 == 2 { of_second } else { Replica::At(5) };
        let held = [1, 2, 3].into_iter().flat_map(|id| [10, 11].map(|tablet| (TabletId(tablet), BackendId(id))));
        let found = unlisted_replicas(state, held.collect());
        found.iter().filter(|stranger| stranger.is_dispensable(&look)).map(|stranger| stranger.place).collect()
    }

    #[test]
    fn an_unlisted_replica_is_surplus_only_while_all_listed_ones_are_healthy() {
        let mut state = state();
        assert_eq!(found(&state, Replica::At(6)), [PLACE], "11 is not of the catalog: others remove it");
        for lacking in [Replica::At(4), Replica::Missing, Replica::Bad, Replica::Unknown] {
            assert!(found(&state, lacking).is_empty(), "{lacking:?}");
        }
        state.backends.get_mut(&BackendId(3)).unwrap().decommissioned = true;
        assert!(found(&state, Replica::At(5)).is_empty(), "it goes with its backend");
        state.backends.remove(&BackendId(3));
        assert!(found(&state, Replica::At(5)).is_empty());
    }

    #[test]
    fn a_drop_waits_for_the_grace_period_which_a_copy_restarts() {
        let (mut surplus, now) = (Surplus::default(), Instant::now());
        assert!(surplus.due(vec![PLACE], now).is_empty());
        assert!(surplus.due(vec![], now + SURPLUS_GRACE).is_empty());
        assert!(surplus.due(vec![PLACE], now + SURPLUS_GRACE).is_empty());
        assert_eq!(surplus.due(vec![PLACE], now + 2 * SURPLUS_GRACE), [PLACE]);
        let many: Vec<ReplicaKey> = (0..200).map(|id| (TabletId(id), BackendId(3))).collect();
        surplus.due(many.clone(), now);
        assert_eq!(surplus.due(many, now + SURPLUS_GRACE).len(), MAX_DROPS);
    }
}
