//! Turns the catalog and the backends' reports into the next rounds of balancing moves, or a reason to wait. Pure.
//!
//! A bucket of a colocation group moves as a whole. A partition that is created or recovered while its bucket moves can
//! end up on the old backends; its replicas then follow the rest of the group before anything else is balanced.

use super::plan::{self, Load, MAX_REPLICAS_PER_BACKEND, Node, Unit};
use crate::backends::Replica;
use crate::replica::decommission::mover::HOLD_TIMEOUT;
use crate::replica::decommission::plan::Move;
use crate::replica::sources::sources;
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Partition, Tablet};
use coffer_fe_meta::command::ReplicaSwap;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{BackendId, DbId, TableId, TabletId};
use std::collections::{BTreeMap, BTreeSet};

/// A replica that lacks a version this old needs a repair; a newer version may still be being published to it.
const PUBLISH_MS: u64 = 10_000;

/// What the leader knows besides the catalog.
pub(super) struct Facts<'a> {
    pub(super) nodes: &'a [Node],
    pub(super) replica: &'a dyn Fn(TabletId, BackendId) -> Replica,
    pub(super) bytes: &'a dyn Fn(&Tablet) -> u64,
    /// Tables whose last moves failed.
    pub(super) postponed: &'a BTreeSet<TableId>,
    pub(super) budget_bytes: u64,
    pub(super) now_ms: u64,
}

/// Moves that run together, each with its tablet's size.
#[derive(Debug, Default)]
pub(super) struct Round {
    pub(super) db: DbId,
    pub(super) moves: Vec<(Move, u64)>,
    /// Whether all moves must be swapped in atomically.
    pub(super) together: bool,
}

#[derive(Debug, Default)]
pub(super) struct Survey {
    pub(super) rounds: Vec<Round>,
    /// Why there are no rounds although some may be needed.
    pub(super) obstacle: Option<String>,
    /// See [`plan::Batch::deviation`].
    pub(super) deviation: [f64; 2],
}

#[derive(Clone, Copy)]
struct Member<'a> {
    db: DbId,
    table: TableId,
    partition: &'a Partition,
    tablet: &'a Tablet,
    bytes: u64,
    /// Whether all replicas are complete and current.
    is_healthy: bool,
    /// Whether a job, a long load or a failed move keeps the table in place.
    is_busy: bool,
}

impl Member<'_> {
    fn is_movable(&self) -> bool {
        self.is_healthy && !self.is_busy
    }

    fn is_on(&self, backends: &[BackendId]) -> bool {
        let replicas = &self.tablet.replicas;
        replicas.len() == backends.len() && replicas.iter().all(|backend| backends.contains(backend))
    }
}

pub(super) fn survey(state: &State, facts: &Facts<'_>) -> Survey {
    let mut obstacle = cluster_obstacle(state);
    let busy = busy_tables(state, facts);
    let mut singles = Vec::new();
    let mut buckets: BTreeMap<(DbId, &str, usize), Vec<Member<'_>>> = BTreeMap::new();
    for placed in state.all_partitions() {
        let (Some(db), table, partition) = (placed.db, placed.table, placed.partition) else { continue };
        for (bucket, tablet) in partition.tablets.iter().enumerate() {
            let health = health(state, facts, partition, tablet);
            let (bytes, is_busy) = ((facts.bytes)(tablet), busy.contains(&table));
            let member = Member { db, table, partition, tablet, bytes, is_healthy: health == Ok(true), is_busy };
            obstacle = obstacle.or_else(|| health.err().map(|wait| wait.describe(state)));
            match placed.group {
                Some(group) => buckets.entry((db, group, bucket)).or_default().push(member),
                None => singles.push(member),
            }
        }
    }
    let (whole, split): (Vec<&[Member<'_>]>, Vec<&[Member<'_>]>) = buckets
        .values()
        .map(Vec::as_slice)
        .partition(|members| members.iter().all(|member| member.is_on(&members[0].tablet.replicas)));
    let mut groups: Vec<&[Member<'_>]> = singles.chunks(1).chain(whole).collect();
    let movable = groups.len();
    groups.extend(split.iter().flat_map(|members| members.chunks(1)));
    let units: Vec<Unit<'_>> = groups.iter().enumerate().map(|(at, members)| unit(members, at < movable)).collect();
    let batch = plan::plan(facts.nodes, &units, facts.budget_bytes);
    if obstacle.is_some() {
        return Survey { rounds: Vec::new(), obstacle, deviation: batch.deviation };
    }
    let mut rounds = rejoin(&split, facts);
    if rounds.is_empty() {
        rounds = into_rounds(&batch.transfers, &groups, facts);
    }
    if rounds.is_empty() && batch.lacks_room {
        let cause = "a backend that should get replicas is nearly full (storage_high_watermark_usage_percent), or a \
                     copy to it failed";
        obstacle = Some(cause.to_owned());
    } else if rounds.is_empty() && !units.iter().all(|unit| unit.is_movable) {
        let unhindered: Vec<Unit<'_>> = units.iter().map(|unit| Unit { is_movable: true, ..*unit }).collect();
        let is_held_up = !plan::plan(facts.nodes, &unhindered, facts.budget_bytes).transfers.is_empty();
        let cause =
            "the tables that should move have a running job, a long load, an incomplete replica or a failed move";
        obstacle = is_held_up.then(|| cause.to_owned());
    }
    Survey { rounds, obstacle, deviation: batch.deviation }
}

/// Work on the whole cluster that goes before balancing.
pub(super) fn cluster_obstacle(state: &State) -> Option<String> {
    if state.rules < coffer_fe_meta::feature_version::UNATTENDED {
        return Some("some frontends run an earlier build; see SHOW FRONTENDS".to_owned());
    }
    if state.is_recovering() {
        return Some("backends are being reconciled after a metadata recovery".to_owned());
    }
    let leaving = state.backends.values().find(|backend| backend.decommissioned)?;
    Some(format!("backend {} is being decommissioned", leaving.address()))
}

/// Tables in a database with a running job, and those with a load that a swap would probably wait for in vain.
fn busy_tables(state: &State, facts: &Facts<'_>) -> BTreeSet<TableId> {
    let databases = state.active_jobs().filter_map(|job| state.databases.get(&job.database()?));
    let open = state.running_transactions();
    let long = open.filter(|load| facts.now_ms.saturating_sub(load.begun_ms) > HOLD_TIMEOUT.as_millis() as u64);
    let in_jobs = databases.flat_map(|database| database.tables.keys().copied());
    in_jobs.chain(long.map(|load| load.table)).chain(facts.postponed.iter().copied()).collect()
}

/// A replica's problem that all balancing waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wait {
    Down(BackendId),
    Repair,
}

impl Wait {
    fn describe(self, state: &State) -> String {
        match self {
            Wait::Down(backend) => {
                let name = state.backends.get(&backend).map_or_else(|| backend.to_string(), |known| known.address());
                format!("backend {name} has replicas, and is down or has not reported them")
            }
            Wait::Repair => "replicas are being repaired".to_owned(),
        }
    }
}

/// Whether all replicas of a tablet are complete and current. Damage that no repair can fix holds up only this tablet.
fn health(state: &State, facts: &Facts<'_>, partition: &Partition, tablet: &Tablet) -> Result<bool, Wait> {
    let version = partition.visible_version;
    let (mut is_healthy, mut is_broken) = (!partition.lacks_replicas(tablet), false);
    for backend in &tablet.replicas {
        match (facts.replica)(tablet.id, *backend) {
            Replica::At(there) if there >= version => {}
            Replica::Missing if version <= FIRST_VERSION => {}
            Replica::Unknown if state.backends.contains_key(backend) => return Err(Wait::Down(*backend)),
            Replica::Unknown => is_healthy = false,
            // A replica that a load is just being published to hinders nothing: the copy comes from another one.
            Replica::At(there) if there + 1 == version && facts.now_ms < partition.visible_ms + PUBLISH_MS => {}
            Replica::At(_) | Replica::Missing | Replica::Bad => is_broken = true,
        }
    }
    let has_source = || sources(facts.replica, tablet, version, std::iter::empty()).is_some_and(|all| !all.is_empty());
    if is_broken && has_source() { Err(Wait::Repair) } else { Ok(is_healthy && !is_broken) }
}

fn unit<'a>(members: &[Member<'a>], may_move: bool) -> Unit<'a> {
    let load = Load { replicas: members.len() as u64, bytes: members.iter().map(|member| member.bytes).sum() };
    Unit { backends: &members[0].tablet.replicas, load, is_movable: may_move && members.iter().all(Member::is_movable) }
}

/// Makes a round of each bucket, and one of the other tablets of each table.
fn into_rounds(transfers: &[plan::Transfer], groups: &[&[Member<'_>]], facts: &Facts<'_>) -> Vec<Round> {
    let (mut buckets, mut tables) = (Vec::new(), BTreeMap::<TableId, Round>::new());
    for transfer in transfers {
        let members = groups[transfer.unit];
        let moves = members.iter().map(|member| to_move(member, transfer.from, transfer.to, facts));
        let Some(moves) = moves.collect::<Option<Vec<_>>>() else { continue };
        let db = members[0].db;
        match members {
            [only] => tables.entry(only.table).or_insert_with(|| Round { db, ..Round::default() }).moves.extend(moves),
            _ => buckets.push(Round { db, moves, together: true }),
        }
    }
    buckets.into_iter().chain(tables.into_values()).collect()
}

/// Moves the stray tablets of split buckets, one replica at a time, to the backends that new partitions of the group get.
fn rejoin(split: &[&[Member<'_>]], facts: &Facts<'_>) -> Vec<Round> {
    let mut moving: BTreeMap<BackendId, Load> = BTreeMap::new();
    let mut rounds: BTreeMap<TableId, Round> = BTreeMap::new();
    for members in split {
        let home = &members[0].tablet.replicas;
        for member in members.iter().filter(|member| member.is_movable()) {
            let replicas = &member.tablet.replicas;
            let Some(from) = replicas.iter().find(|backend| !home.contains(backend)) else { continue };
            let Some(to) = home.iter().find(|backend| !replicas.contains(backend)) else { continue };
            let room = facts.nodes.iter().find(|node| node.id == *to).and_then(|node| node.room_bytes);
            let moving = moving.entry(*to).or_default();
            let has_budget = moving.replicas < MAX_REPLICAS_PER_BACKEND && moving.bytes < facts.budget_bytes;
            if has_budget && room.is_some_and(|room| moving.bytes + member.bytes <= room) {
                moving.add(Load { replicas: 1, bytes: member.bytes });
                let round = rounds.entry(member.table).or_insert_with(|| Round { db: member.db, ..Round::default() });
                round.moves.extend(to_move(member, *from, *to, facts));
            }
        }
    }
    rounds.into_values().filter(|round| !round.moves.is_empty()).collect()
}

fn to_move(member: &Member<'_>, from: BackendId, to: BackendId, facts: &Facts<'_>) -> Option<(Move, u64)> {
    let Member { table, partition, tablet, bytes, .. } = *member;
    let version = partition.visible_version;
    let mut sources = sources(facts.replica, tablet, version, std::iter::empty())?;
    // Copy from the backend that gives up the replica, since the rate limit is accounted to it.
    sources.sort_by_key(|source| *source != from);
    let swap = ReplicaSwap { table, partition: partition.id, tablet: tablet.id, version, from, to, lost: false };
    Some((Move { swap, sources }, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::fixtures;
    use coffer_fe_meta::apply::{apply, begin_epoch};
    use coffer_fe_meta::catalog::cluster::Backend;
    use coffer_fe_meta::catalog::table::{COLOCATE_WITH, Table};
    use coffer_fe_meta::command::{Command, DrainChange};
    use coffer_proto::ids::PartitionId;

    const NOW_MS: u64 = 100_000;

    /// Four backends, and a table at version 5 whose two partitions of four buckets are on the first two.
    fn state(change: impl FnOnce(&mut Table)) -> State {
        let mut table = fixtures::table(&[(1, &[10, 11, 12, 13]), (2, &[20, 21, 22, 23])], &[1, 2]);
        table.partitions.values_mut().for_each(|one| (one.visible_version, one.committed_version) = (5, 5));
        change(&mut table);
        let mut state = State { rules: coffer_fe_meta::feature_version::KNOWN, ..fixtures::state(table) };
        for id in (1..=4).map(BackendId) {
            state
                .backends
                .insert(id, Backend { id, host: format!("h{id}"), port: 1, added_ms: 0, decommissioned: false });
        }
        state
    }

    fn surveyed(state: &State, replica: &dyn Fn(TabletId, BackendId) -> Replica) -> Survey {
        let node = |backend: &Backend| Node {
            id: backend.id,
            host: backend.host.clone(),
            capacity_bytes: 1 << 40,
            room_bytes: Some(1 << 40),
        };
        let (nodes, postponed) = (&state.backends.values().map(node).collect::<Vec<_>>(), &BTreeSet::new());
        survey(state, &Facts { nodes, replica, bytes: &|_| 100, postponed, budget_bytes: 1 << 30, now_ms: NOW_MS })
    }

    fn healthy(_: TabletId, _: BackendId) -> Replica {
        Replica::At(5)
    }

    /// Applies rounds until there are none, and returns the backends of each partition's tablets.
    fn settle(state: &mut State) -> Vec<Vec<Vec<BackendId>>> {
        for _ in 0..20 {
            for round in surveyed(state, &healthy).rounds {
                let swaps = round.moves.iter().map(|(one, _)| one.swap).collect();
                apply(state, &Command::Drain(DrainChange::Balance { swaps, together: round.together }));
            }
        }
        let last = surveyed(state, &healthy);
        assert!(last.rounds.is_empty() && last.obstacle.is_none() && last.deviation == [0.0; 2], "{last:?}");
        let backends = |partition: &Partition| partition.tablets.iter().map(|tablet| tablet.replicas.clone()).collect();
        state.all_partitions().map(|placed| backends(placed.partition)).collect()
    }

    fn colocate(table: &mut Table) {
        table.properties.insert(COLOCATE_WITH.to_owned(), "g".to_owned());
    }

    #[test]
    fn a_colocated_bucket_moves_as_a_whole() {
        let mut state = state(colocate);
        let rounds = surveyed(&state, &healthy).rounds;
        assert!(!rounds.is_empty() && rounds.iter().all(|round| round.together && round.moves.len() == 2));
        let placement = settle(&mut state);
        assert_eq!(placement[0], placement[1]);
    }

    #[test]
    fn a_partition_that_missed_the_move_of_its_bucket_follows() {
        let mut state = state(|table| {
            colocate(table);
            table.partitions.get_mut(&PartitionId(1)).unwrap().tablets[0].replicas = vec![BackendId(3), BackendId(4)];
        });
        let placement = settle(&mut state);
        assert_eq!(placement[0], placement[1]);
    }

    #[test]
    fn repairs_decommission_and_recovery_go_first() {
        let waits = |state: &State, found: Replica, cause: &str| {
            let one = |tablet: TabletId, backend: BackendId| match (tablet.0, backend.0) {
                (10, 1) => found,
                _ => Replica::At(5),
            };
            let survey = surveyed(state, &one);
            assert!(survey.rounds.is_empty() && survey.obstacle.as_ref().unwrap().contains(cause), "{survey:?}");
        };
        let plain = state(|_| ());
        for broken in [Replica::Bad, Replica::Missing, Replica::At(4)] {
            waits(&plain, broken, "being repaired");
        }
        waits(&plain, Replica::Unknown, "h1:1 has replicas, and is down");
        let mut leaving = plain.clone();
        leaving.backends.get_mut(&BackendId(2)).unwrap().decommissioned = true;
        waits(&leaving, Replica::At(5), "decommissioned");
        let mut recovered = plain.clone();
        begin_epoch(&mut recovered, NOW_MS);
        waits(&recovered, Replica::At(5), "metadata recovery");
        waits(&State { rules: 10, ..plain.clone() }, Replica::At(5), "earlier build");
        let mut loading = plain;
        let (db, table) = (fixtures::DB, fixtures::TABLE);
        apply(&mut loading, &Command::BeginTransaction { label: "l".to_owned(), db, table, now_ms: 1, deadline_ms: 2 });
        waits(&loading, Replica::At(5), "a long load");
    }

    #[test]
    fn a_tablet_beyond_repair_stays_and_holds_up_nothing() {
        let lost = |tablet: TabletId, _: BackendId| if tablet.0 == 10 { Replica::Bad } else { Replica::At(5) };
        let rounds = surveyed(&state(|_| ()), &lost).rounds;
        assert!(rounds[0].moves.iter().all(|(one, _)| one.swap.tablet.0 != 10 && one.sources[0] == one.swap.from));
    }
}
