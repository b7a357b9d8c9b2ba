//! Plans the sources and targets of replicas that move off decommissioned or lost backends, and of extra replicas after
//! the replica count was raised. Pure.
//!
//! The moves of one table form a `Round`, a batch that runs together. Each bucket of a colocation group is its own
//! round: its tablets in all partitions and tables move to one backend in one step, so the group stays colocated.

use crate::backends::Replica;
use crate::replica::sources::sources;
use coffer_fe_meta::catalog::table::Tablet;
use coffer_fe_meta::command::ReplicaSwap;
use coffer_fe_meta::decommission::PartitionRef;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{BackendId, DbId, TableId, TabletId};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Maximum replica moves in one table's `Round`.
pub(super) const ROUND_MOVES: usize = 64;

/// Returns the state of a replica as known to the leader.
pub(super) type ReplicaLookup<'a> = &'a dyn Fn(TabletId, BackendId) -> Replica;

/// What a `Round` (a batch of replica moves) covers. At most one round runs per key.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Key {
    Table(TableId),
    /// One bucket of a colocation group: the database, the group name and the bucket index.
    Bucket(DbId, String, usize),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::replica) struct Move {
    pub(in crate::replica) swap: ReplicaSwap,
    /// Healthy replicas to copy from, newest first. An empty tablet needs none.
    pub(in crate::replica) sources: Vec<BackendId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Round {
    pub(super) key: Key,
    pub(super) moves: Vec<Move>,
    /// Whether all moves must be swapped in atomically, as opposed to individually.
    pub(super) together: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) rounds: Vec<Round>,
    /// Tablets that need a new replica but have no healthy one to copy from.
    pub(super) without_source: BTreeSet<TabletId>,
    /// Tablets that need a new replica that no backend can take.
    pub(super) without_target: BTreeSet<TabletId>,
}

/// A tablet with its partition.
type Member<'a> = (PartitionRef<'a>, &'a Tablet);

/// Plans moves onto `targets` from backends that are being decommissioned, `dead` or no longer in the catalog. Skips
/// rounds for which `busy` returns true.
pub(super) fn plan(
    state: &State,
    look: ReplicaLookup<'_>,
    targets: &BTreeSet<BackendId>,
    dead: &BTreeSet<BackendId>,
    busy: impl Fn(&Key) -> bool,
) -> Plan {
    let mut planner = Planner::new(state, look, targets, dead);
    let mut plan = Plan::default();
    let mut rounds: BTreeMap<Key, Round> = BTreeMap::new();
    let mut groups: BTreeMap<(DbId, &str, usize), Vec<Member<'_>>> = BTreeMap::new();
    for placed in state.all_partitions() {
        for (bucket, tablet) in placed.partition.tablets.iter().enumerate() {
            if let (Some(db), Some(group)) = (placed.db, placed.group) {
                groups.entry((db, group, bucket)).or_default().push((placed, tablet));
            } else if !busy(&Key::Table(placed.table)) {
                planner.plan_tablet((placed, tablet), &mut rounds, &mut plan);
            }
        }
    }
    for ((db, group, bucket), members) in groups {
        let key = Key::Bucket(db, group.to_owned(), bucket);
        if busy(&key) {
            continue;
        }
        match planner.bucket(&members, &mut plan) {
            Bucket::Apart => members.into_iter().for_each(|member| {
                if !busy(&Key::Table(member.0.table)) {
                    planner.plan_tablet(member, &mut rounds, &mut plan);
                }
            }),
            Bucket::Moves(moves) if moves.is_empty() => {}
            Bucket::Moves(moves) => plan.rounds.push(Round { key, moves, together: true }),
        }
    }
    plan.rounds.extend(rounds.into_values());
    plan
}

enum Bucket {
    /// Moves to make atomically; empty if none is needed or possible yet.
    Moves(Vec<Move>),
    /// The bucket's tablets cannot move as a unit, so each is planned separately.
    Apart,
}

struct Planner<'a> {
    look: ReplicaLookup<'a>,
    /// Backends that are being decommissioned or have been dead for too long.
    leaving: BTreeSet<BackendId>,
    dead: &'a BTreeSet<BackendId>,
    /// The number of current and planned replicas on each backend that may receive replicas.
    load: BTreeMap<BackendId, usize>,
    hosts: HashMap<BackendId, &'a str>,
}

impl<'a> Planner<'a> {
    fn new(
        state: &'a State,
        look: ReplicaLookup<'a>,
        targets: &BTreeSet<BackendId>,
        dead: &'a BTreeSet<BackendId>,
    ) -> Planner<'a> {
        let leaving = state.backends.values().filter(|backend| backend.decommissioned).map(|backend| backend.id);
        let leaving = leaving.chain(dead.iter().copied());
        let hosts = state.backends.values().map(|backend| (backend.id, backend.host.as_str())).collect();
        let leaving: BTreeSet<BackendId> = leaving.collect();
        let mut load: BTreeMap<BackendId, usize> = targets.difference(&leaving).map(|backend| (*backend, 0)).collect();
        for replica in
            state.all_partitions().flat_map(|placed| &placed.partition.tablets).flat_map(|tablet| &tablet.replicas)
        {
            load.entry(*replica).and_modify(|count| *count += 1);
        }
        Planner { look, leaving, dead, load, hosts }
    }

    /// Whether a backend is dead or was dropped, so that its replicas are lost.
    fn is_lost(&self, backend: BackendId) -> bool {
        self.dead.contains(&backend) || !self.hosts.contains_key(&backend)
    }

    /// The first of these backends that a replica must move off, taking lost ones before decommissioned ones.
    fn next_to_vacate(&self, replicas: impl Iterator<Item = BackendId> + Clone) -> Option<BackendId> {
        let lost = replicas.clone().find(|backend| self.is_lost(*backend));
        lost.or_else(|| replicas.clone().find(|backend| self.leaving.contains(backend)))
    }

    /// Picks a backend outside `kept`, preferring a host that `kept` does not use, then the fewest replicas.
    fn target(&self, kept: &BTreeSet<BackendId>) -> Option<BackendId> {
        let taken: BTreeSet<&str> = kept.iter().filter_map(|backend| self.hosts.get(backend).copied()).collect();
        let near = |backend: &BackendId| self.hosts.get(backend).is_some_and(|host| taken.contains(host));
        let free = self.load.iter().filter(|(backend, _)| !kept.contains(backend));
        free.min_by_key(|(backend, load)| (near(backend), **load, **backend)).map(|(backend, _)| *backend)
    }

    /// Plans a move for a single tablet, one replica at a time.
    fn plan_tablet(&mut self, (placed, tablet): Member<'_>, rounds: &mut BTreeMap<Key, Round>, plan: &mut Plan) {
        let from = self.next_to_vacate(tablet.replicas.iter().copied());
        if from.is_none() && !placed.lacks_replicas(tablet) {
            return;
        }
        let key = Key::Table(placed.table);
        if rounds.get(&key).is_some_and(|round| round.moves.len() >= ROUND_MOVES) {
            return;
        }
        let kept = tablet.replicas.iter().copied().filter(|backend| Some(*backend) != from).collect();
        let Some(to) = self.target(&kept) else {
            plan.without_target.insert(tablet.id);
            return;
        };
        let Some(found) = self.plan_move((placed, tablet), from.unwrap_or(to), to) else {
            plan.without_source.insert(tablet.id);
            return;
        };
        let round = rounds.entry(key.clone()).or_insert_with(|| Round { key, moves: Vec::new(), together: false });
        round.moves.push(found);
    }

    /// Builds a move and adds it to the target's load; `None` if there is no source.
    fn plan_move(&mut self, (placed, tablet): Member<'_>, from: BackendId, to: BackendId) -> Option<Move> {
        let lost = self.is_lost(from);
        let version = placed.version_to_copy(lost);
        let sources = sources(self.look, tablet, version, self.hosts.keys().copied())?;
        *self.load.entry(to).or_default() += 1;
        let (table, partition) = (placed.table, placed.partition.id);
        let swap = ReplicaSwap { table, partition, tablet: tablet.id, version, from, to, lost };
        Some(Move { swap, sources })
    }

    fn bucket(&mut self, members: &[Member<'_>], plan: &mut Plan) -> Bucket {
        let replicas = members.iter().flat_map(|(_, tablet)| &tablet.replicas).copied();
        let Some(from) = self.next_to_vacate(replicas) else { return self.fill(members, plan) };
        let (going, gone): (Vec<Member<'_>>, Vec<Member<'_>>) =
            members.iter().copied().partition(|(_, tablet)| tablet.replicas.contains(&from));
        let Some((_, first)) = going.first() else { return Bucket::Moves(Vec::new()) };
        let place = first.replicas.iter().position(|backend| *backend == from).unwrap_or_default();
        let kept: BTreeSet<BackendId> = first.replicas.iter().copied().filter(|backend| *backend != from).collect();
        let forced = gone.first().and_then(|(_, tablet)| tablet.replicas.get(place).copied());
        // New partitions may already use the moved placement; move as a unit only if all tablets have one of the two.
        let mut moved = first.replicas.clone();
        moved[place] = forced.unwrap_or(from);
        let together = going.iter().all(|(_, tablet)| tablet.replicas == first.replicas)
            && gone.iter().all(|(_, tablet)| tablet.replicas == moved);
        if !together {
            return Bucket::Apart;
        }
        let target = match forced {
            Some(to) if kept.contains(&to) || self.leaving.contains(&to) || self.is_lost(to) => return Bucket::Apart,
            Some(to) => Some(to).filter(|to| self.load.contains_key(to)),
            None => self.target(&kept),
        };
        let Some(to) = target else {
            plan.without_target.extend(going.iter().map(|(_, tablet)| tablet.id));
            return Bucket::Moves(Vec::new());
        };
        self.all_or_none(&going, from, to, plan)
    }

    /// Plans one more replica for each tablet of a bucket that has too few, as after a restore while a backend was
    /// down.
    fn fill(&mut self, members: &[Member<'_>], plan: &mut Plan) -> Bucket {
        let (short, full): (Vec<Member<'_>>, Vec<Member<'_>>) =
            members.iter().copied().partition(|(placed, tablet)| placed.lacks_replicas(tablet));
        let Some((_, first)) = short.first() else { return Bucket::Moves(Vec::new()) };
        if short.iter().any(|(_, tablet)| tablet.replicas != first.replicas) {
            return Bucket::Apart;
        }
        let kept: BTreeSet<BackendId> = first.replicas.iter().copied().collect();
        let target = match full.iter().flat_map(|(_, tablet)| &tablet.replicas).find(|to| !kept.contains(to)) {
            Some(to) => Some(*to).filter(|to| self.load.contains_key(to)),
            None => self.target(&kept),
        };
        let Some(to) = target else {
            plan.without_target.extend(short.iter().map(|(_, tablet)| tablet.id));
            return Bucket::Moves(Vec::new());
        };
        self.all_or_none(&short, to, to, plan)
    }

    /// Plans the moves of all `members` from `from` to `to`, or none if one of them has no healthy source.
    fn all_or_none(&mut self, members: &[Member<'_>], from: BackendId, to: BackendId, plan: &mut Plan) -> Bucket {
        let mut moves = Vec::with_capacity(members.len());
        for member in members {
            match self.plan_move(*member, from, to) {
                Some(found) => moves.push(found),
                None => drop(plan.without_source.insert(member.1.id)),
            }
        }
        Bucket::Moves(if moves.len() == members.len() { moves } else { Vec::new() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::fixtures;
    use coffer_fe_meta::catalog::cluster::Backend;
    use coffer_fe_meta::catalog::recycle_bin::{BinEntry, Dropped};
    use coffer_fe_meta::catalog::table::{COLOCATE_WITH, Table};
    use coffer_proto::ids::PartitionId;

    fn ids<const N: usize>(ids: [u64; N]) -> BTreeSet<BackendId> {
        ids.into_iter().map(BackendId).collect()
    }

    /// Four backends, two of them on one host; the first is being decommissioned.
    fn state(table: Table) -> State {
        let mut state = fixtures::state(table);
        for (id, host) in [(1, "a"), (2, "b"), (3, "b"), (4, "c")] {
            let backend = Backend {
                id: BackendId(id),
                host: host.to_owned(),
                port: id as u16,
                added_ms: 0,
                decommissioned: id == 1,
            };
            state.backends.insert(backend.id, backend);
        }
        state
    }

    fn at_version(mut table: Table, version: u64) -> Table {
        for partition in table.partitions.values_mut() {
            (partition.visible_version, partition.committed_version) = (version, version);
        }
        table
    }

    fn healthy(_: TabletId, _: BackendId) -> Replica {
        Replica::At(5)
    }

    fn planned(state: &State, targets: &BTreeSet<BackendId>) -> Plan {
        plan(state, &healthy, targets, &BTreeSet::new(), |_| false)
    }

    fn targets(plan: &Plan) -> Vec<(u64, u64)> {
        let moves = plan.rounds.iter().flat_map(|round| &round.moves);
        moves.map(|found| (found.swap.tablet.0, found.swap.to.0)).collect()
    }

    #[test]
    fn replicas_go_to_the_least_loaded_that_does_not_hold_them_and_to_another_host_if_possible() {
        let state = state(at_version(fixtures::table(&[(1, &[10, 11])], &[1, 2]), 5));
        let found = planned(&state, &ids([2, 3, 4]));
        assert_eq!(targets(&found), [(10, 4), (11, 4)], "3 is on the host of 2");
        assert_eq!(found.rounds[0].moves[0].sources, [BackendId(2), BackendId(1)]);
        assert_eq!((&found.rounds[0].key, found.rounds[0].together), (&Key::Table(fixtures::TABLE), false));
        assert_eq!(targets(&planned(&state, &ids([2, 3]))), [(10, 3), (11, 3)], "if not, on the same");
        let single = state_of_one();
        assert_eq!(targets(&planned(&single, &ids([2, 3, 4]))), [(10, 2), (11, 3), (12, 4)], "spread");
    }

    fn state_of_one() -> State {
        state(at_version(fixtures::table(&[(1, &[10, 11, 12])], &[1]), 5))
    }

    #[test]
    fn tablets_without_a_source_or_a_target_are_reported_separately() {
        let state = state(at_version(fixtures::table(&[(1, &[10])], &[1, 2]), 5));
        let found = planned(&state, &ids([2]));
        assert!(found.rounds.is_empty() && found.without_target == BTreeSet::from([TabletId(10)]));
        let behind = |_: TabletId, _: BackendId| Replica::At(4);
        let found = plan(&state, &behind, &ids([2, 4]), &BTreeSet::new(), |_| false);
        assert!(found.rounds.is_empty() && found.without_source == BTreeSet::from([TabletId(10)]));
        let found = plan(&state, &healthy, &ids([2, 4]), &BTreeSet::new(), |key| *key == Key::Table(fixtures::TABLE));
        assert_eq!(found, Plan::default(), "under way");
        let mut stays = state;
        stays.backends.values_mut().for_each(|backend| backend.decommissioned = false);
        assert_eq!(planned(&stays, &ids([2, 3, 4])), Plan::default());
    }

    #[test]
    fn an_empty_tablet_needs_no_source_and_a_round_is_bounded() {
        let tablets: Vec<u64> = (10..110).collect();
        let state = state(fixtures::table(&[(1, &tablets)], &[1]));
        let found = plan(&state, &|_, _| Replica::Missing, &ids([2, 3, 4]), &BTreeSet::new(), |_| false);
        assert_eq!(found.rounds[0].moves.len(), ROUND_MOVES);
        assert!(found.rounds[0].moves.iter().all(|found| found.sources.is_empty() && found.swap.version == 1));
    }

    #[test]
    fn two_leaving_replicas_move_one_at_a_time() {
        let mut state = state(at_version(fixtures::table(&[(1, &[10])], &[1, 2]), 5));
        state.backends.get_mut(&BackendId(2)).unwrap().decommissioned = true;
        let found = planned(&state, &ids([3, 4]));
        assert_eq!(found.rounds[0].moves.len(), 1);
        assert_eq!(found.rounds[0].moves[0].swap.from, BackendId(1));
    }

    #[test]
    fn a_tablet_gets_more_replicas_one_at_a_time() {
        let mut table = at_version(fixtures::table(&[(1, &[10])], &[2]), 5);
        table.partitions.values_mut().for_each(|partition| partition.replication_num = 3);
        let state = state(table);
        let found = planned(&state, &ids([2, 3, 4]));
        assert_eq!(targets(&found), [(10, 4)], "not on the host of the first");
        let first = &found.rounds[0].moves[0];
        assert!(first.swap.adds() && !first.swap.lost);
        assert_eq!((first.swap.version, first.sources.as_slice()), (5, [BackendId(2)].as_slice()));
        assert_eq!(planned(&state, &ids([2])).without_target, BTreeSet::from([TabletId(10)]));
    }

    #[test]
    fn a_lost_replica_is_recreated_at_the_committed_version() {
        let mut table = at_version(fixtures::table(&[(1, &[10])], &[9, 1, 2]), 5);
        table.partitions.values_mut().for_each(|partition| partition.committed_version = 6);
        let state = state(table);
        let at = |healthy: &'static [u64]| {
            move |_: TabletId, backend: BackendId| match healthy.contains(&backend.0) {
                true => Replica::At(6),
                false => Replica::Unknown,
            }
        };
        let moved =
            |look: ReplicaLookup<'_>, dead: &BTreeSet<BackendId>| plan(&state, look, &ids([3, 4]), dead, |_| false);
        let found = moved(&at(&[2]), &BTreeSet::new());
        let first = &found.rounds[0].moves[0];
        assert_eq!((first.swap.from.0, first.swap.to.0, first.swap.version, first.swap.lost), (9, 4, 6, true));
        assert_eq!(first.sources, [BackendId(2)], "9 is not in the catalog; 1 only leaves");
        let found = moved(&at(&[3]), &BTreeSet::new());
        assert_eq!(found.rounds[0].moves[0].sources, [BackendId(3)], "it has kept what nobody else has");
        assert_eq!(moved(&at(&[]), &BTreeSet::new()).without_source, BTreeSet::from([TabletId(10)]));
        let mut dead = state.clone();
        for partition in dead.databases.values_mut().flat_map(|db| db.tables.values_mut()) {
            for part in partition.partitions.values_mut() {
                (part.replication_num, part.tablets[0].replicas) = (2, vec![BackendId(2), BackendId(3)]);
            }
        }
        let found = plan(&dead, &at(&[3]), &ids([4]), &ids([2]), |_| false);
        let first = &found.rounds[0].moves[0];
        assert_eq!((first.swap.from.0, first.swap.to.0, first.swap.lost), (2, 4, true));
        assert_eq!(plan(&dead, &at(&[3]), &ids([4]), &BTreeSet::new(), |_| false), Plan::default(), "not for long");
    }

    #[test]
    fn replicas_in_the_recycle_bin_move_too() {
        let mut state = state(at_version(fixtures::table(&[(1, &[10])], &[1]), 5));
        let database = state.databases.remove(&fixtures::DB).unwrap();
        state.bin.insert(1, BinEntry { what: Dropped::Database(database), dropped_ms: 0 });
        assert_eq!(targets(&planned(&state, &ids([2, 3, 4]))), [(10, 2)]);
        // The table was replaced while it had unpublished loads.
        let Dropped::Database(database) = &mut state.bin.get_mut(&1).unwrap().what else { panic!() };
        let tables = database.tables.values_mut().flat_map(|table| table.partitions.values_mut());
        tables.for_each(|partition| partition.committed_version = 6);
        let at = |version| move |_, _| Replica::At(version);
        let moved = |version| plan(&state, &at(version), &ids([2, 3, 4]), &BTreeSet::new(), |_| false);
        assert_eq!(moved(6).rounds[0].moves[0].swap.version, 6);
        assert_eq!(moved(5).without_source, BTreeSet::from([TabletId(10)]));
    }

    /// A colocated table with two partitions of two buckets.
    fn grouped() -> Table {
        let mut table = at_version(fixtures::table(&[(1, &[10, 11]), (2, &[20, 21])], &[1, 2]), 5);
        table.properties.insert(COLOCATE_WITH.to_owned(), "g".to_owned());
        table
    }

    fn place(table: &mut Table, partition: u64, bucket: usize, replicas: [u64; 2]) {
        let partition = table.partitions.get_mut(&PartitionId(partition)).unwrap();
        partition.tablets[bucket].replicas = replicas.map(BackendId).to_vec();
    }

    #[test]
    fn a_bucket_of_a_group_moves_as_one() {
        let found = planned(&state(grouped()), &ids([2, 3, 4]));
        assert_eq!(found.rounds.len(), 2);
        assert!(found.rounds.iter().all(|round| round.together));
        assert_eq!(found.rounds[0].key, Key::Bucket(fixtures::DB, "g".to_owned(), 0));
        assert_eq!(targets(&found), [(10, 4), (20, 4), (11, 4), (21, 4)]);
        let bad = |tablet: TabletId, _: BackendId| if tablet.0 == 20 { Replica::Bad } else { Replica::At(5) };
        let found = plan(&state(grouped()), &bad, &ids([2, 3, 4]), &BTreeSet::new(), |_| false);
        assert_eq!(targets(&found), [(11, 4), (21, 4)], "or not at all");
        assert_eq!(found.without_source, BTreeSet::from([TabletId(20)]));
    }

    #[test]
    fn a_new_partition_of_a_group_follows_those_that_moved() {
        let mut table = grouped();
        place(&mut table, 1, 0, [3, 2]);
        assert_eq!(targets(&planned(&state(table.clone()), &ids([2, 3, 4]))), [(20, 3), (11, 4), (21, 4)]);
        let found = planned(&state(table.clone()), &ids([2, 4]));
        assert_eq!(found.without_target, BTreeSet::from([TabletId(20)]), "it waits for that backend");
        place(&mut table, 1, 0, [3, 4]);
        let found = planned(&state(table), &ids([2, 3, 4]));
        let apart = found.rounds.iter().find(|round| !round.together).unwrap();
        assert_eq!((&apart.key, apart.moves.len()), (&Key::Table(fixtures::TABLE), 1), "a group that is not together");
    }
}
