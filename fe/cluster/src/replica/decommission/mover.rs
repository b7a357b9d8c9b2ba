//! Executes one `Round` of replica moves: copies the replicas, then swaps the copies into the catalog.
//!
//! A lost replica is replaced at the committed version, because that version may need this very replica to become
//! visible. [`Replicas::moved`] tells the task that publishes loads about the swap.

use super::plan::Move;
use crate::backends::{CopyGuard, Replica};
use crate::replica::context::Replicas;
use crate::replica::sources::sources;
use coffer_fe_meta::command::{Command, DrainChange, ReplicaSwap};
use coffer_fe_meta::state::State;
use coffer_proto::ids::{BackendId, TableId, TabletId};
use coffer_proto::v1;
use coffer_proto::v1::task::Work;
use coffer_stdx::{Error, Result};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Semaphore;

/// Maximum concurrent replica copies to and from one backend, across all `Mover`s.
const MAX_COPIES_PER_BACKEND: usize = 4;
const COPY_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Maximum time for which a table's new loads are blocked during its final copies.
pub(in crate::replica) const HOLD_TIMEOUT: Duration = Duration::from_secs(10);
/// How much of `HOLD_TIMEOUT` to wait for committed loads to become visible, when a lost replica may be blocking them.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(4);

/// Per-backend permits that limit concurrent copies.
#[derive(Debug, Default)]
pub(in crate::replica) struct Slots {
    backends: Mutex<HashMap<BackendId, Arc<Semaphore>>>,
}

impl Slots {
    fn of(&self, backend: BackendId) -> Arc<Semaphore> {
        let mut backends = self.backends.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(backends.entry(backend).or_insert_with(|| Arc::new(Semaphore::new(MAX_COPIES_PER_BACKEND))))
    }

    /// Runs `work` with a permit for both backends. Permits are acquired in id order to avoid deadlock.
    async fn run<T>(&self, pair: (BackendId, BackendId), work: impl Future<Output = T>) -> T {
        let (first, second) = (self.of(pair.0.min(pair.1)), self.of(pair.0.max(pair.1)));
        // The semaphore is never closed, so this cannot fail.
        let _first = first.acquire().await;
        let _second = if pair.0 == pair.1 { None } else { second.acquire().await.ok() };
        work.await
    }
}

pub(in crate::replica) struct Mover {
    replicas: Replicas,
    slots: Arc<Slots>,
    together: bool,
    /// Whether the moves only balance backends, so that they are abandoned when anything else needs the tables.
    balancing: bool,
    hold_timeout: Duration,
    visible_timeout: Duration,
    /// Backends to which a copy failed.
    pub(in crate::replica) faulty: BTreeSet<BackendId>,
    /// Guards that protect the copies from being dropped until they are in the catalog or abandoned.
    kept: Mutex<Vec<CopyGuard>>,
}

impl Mover {
    pub(super) fn new(replicas: Replicas, slots: Arc<Slots>, together: bool) -> Mover {
        Mover {
            replicas,
            slots,
            together,
            balancing: false,
            hold_timeout: HOLD_TIMEOUT,
            visible_timeout: VISIBLE_TIMEOUT,
            faulty: BTreeSet::new(),
            kept: Mutex::default(),
        }
    }

    pub(in crate::replica) fn balancing(replicas: Replicas, slots: Arc<Slots>, together: bool) -> Mover {
        Mover { balancing: true, ..Mover::new(replicas, slots, together) }
    }

    pub(in crate::replica) async fn run(&mut self, moves: Vec<Move>) -> Result<()> {
        let wanted: Vec<ReplicaSwap> = moves.iter().map(|found| found.swap).collect();
        let failed = self.copy_and_swap(moves).await?;
        if self.together
            && let Some(error) = failed.values().next()
        {
            return Err(error.clone());
        }
        // For tablets that got new loads during the copy: copy the new data, then block loads and copy the rest.
        let late = self.outdated(&wanted, &failed);
        if !late.is_empty() {
            self.copy(&late).await;
            let held = tokio::time::timeout(self.hold_timeout, self.move_held(late)).await;
            held.unwrap_or_else(|_| Err(Error::timeout("loads did not end while new ones were held")))?;
        }
        match failed.into_values().next() {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Finishes the moves while new loads into their tables are blocked.
    async fn move_held(&mut self, moves: Vec<Move>) -> Result<()> {
        let tables: BTreeSet<TableId> = moves.iter().map(|found| found.swap.table).collect();
        let wanted: Vec<ReplicaSwap> = moves.iter().map(|found| found.swap).collect();
        let _hold = self.replicas.holds().hold(tables.iter().copied().collect());
        if wanted.iter().all(|swap| swap.lost) {
            // Committed loads may be blocked by the lost replica, so limit the wait.
            let _ = tokio::time::timeout(self.visible_timeout, self.wait_for_loads(&tables, false)).await;
            self.wait_for_loads(&tables, true).await?;
        } else {
            self.wait_for_loads(&tables, false).await?;
        }
        let moves = self.outdated(&wanted, &BTreeMap::new());
        let failed = self.copy_and_swap(moves).await?;
        if let Some(error) = failed.into_values().next() {
            return Err(error);
        }
        if self.outdated(&wanted, &BTreeMap::new()).is_empty() {
            return Ok(());
        }
        Err(Error::conflict("the tables changed while their replicas were moved"))
    }

    /// Waits until these tables have no open loads and, unless `only_open`, no unpublished ones.
    async fn wait_for_loads(&self, tables: &BTreeSet<TableId>, only_open: bool) -> Result<()> {
        let meta = &self.replicas.meta;
        let mut applied = meta.applied();
        loop {
            applied.borrow_and_update();
            let open = meta.view(|state| {
                let counts = |state: &coffer_fe_meta::catalog::transaction::TransactionState| {
                    if only_open { state.is_open() } else { !state.is_over() }
                };
                let mut open = state.transactions.values().filter(|transaction| counts(&transaction.state));
                open.any(|transaction| tables.contains(&transaction.table))
            });
            if !open {
                return Ok(());
            }
            applied.changed().await.map_err(|_| Error::unavailable("this frontend stops"))?;
        }
    }

    /// Copies replicas and swaps the successful copies into the catalog. Returns the errors of the failed ones.
    async fn copy_and_swap(&mut self, moves: Vec<Move>) -> Result<BTreeMap<TabletId, Error>> {
        let failed = self.copy(&moves).await;
        let copied = moves.into_iter().map(|found| found.swap).filter(|swap| !failed.contains_key(&swap.tablet));
        let swaps: Vec<ReplicaSwap> = copied.collect();
        if !swaps.is_empty() && (failed.is_empty() || !self.together) {
            let lost = swaps.iter().any(|swap| swap.lost);
            let change = match self.balancing {
                true => DrainChange::Balance { swaps, together: self.together },
                false => DrainChange::Swap { swaps, together: self.together },
            };
            let done = self.replicas.meta.propose(Command::Drain(change)).await;
            if lost {
                // Record the move even if the proposal failed, since it may still have been committed.
                self.replicas.record_move();
            }
            done?;
        }
        Ok(failed)
    }

    async fn copy(&mut self, moves: &[Move]) -> BTreeMap<TabletId, Error> {
        let copies = futures::future::join_all(moves.iter().map(|found| self.copy_one(found))).await;
        let mut failed = BTreeMap::new();
        for (found, result) in moves.iter().zip(copies) {
            if let Err(error) = result {
                self.faulty.insert(found.swap.to);
                failed.insert(found.swap.tablet, error);
            }
        }
        failed
    }

    async fn copy_one(&self, found: &Move) -> Result<()> {
        let swap = &found.swap;
        // An empty tablet has no files to copy.
        let Some(source) = found.sources.first() else { return Ok(()) };
        let shared = &self.replicas;
        let kept = shared.backends.keep(swap.tablet, swap.to).ok_or_else(|| {
            Error::conflict(format!(
                "an old replica of tablet {} is being removed from backend {}",
                swap.tablet, swap.to
            ))
        })?;
        self.kept.lock().unwrap_or_else(PoisonError::into_inner).push(kept);
        let address = |state: &State, backend: &BackendId| state.backends.get(backend).map(|known| known.address());
        let sources =
            shared.meta.view(|state| found.sources.iter().filter_map(|backend| address(state, backend)).collect());
        let work = Work::Clone(v1::CloneTablet {
            tablet_id: swap.tablet.0,
            table_id: swap.table.0,
            partition_id: swap.partition.0,
            version: swap.version,
            sources,
        });
        // Use a new task id, or the backend would answer a second copy of this replica with its cached result.
        let id = format!("clone/{}/{}", swap.tablet, shared.backends.unique());
        let copy = tokio::time::timeout(COPY_TIMEOUT, shared.backends.run(swap.to, id, work));
        match self.slots.run((swap.to, *source), copy).await {
            Ok(done) => done.map(|_| ()),
            Err(_) => Err(Error::timeout(format!("not copied within {} s", COPY_TIMEOUT.as_secs()))),
        }
    }

    /// The moves in `wanted` that are still needed, at their current versions. Omits those that `failed`, and tablets
    /// that were dropped, have moved, or must stay because the decommission was cancelled.
    fn outdated(&self, wanted: &[ReplicaSwap], failed: &BTreeMap<TabletId, Error>) -> Vec<Move> {
        let shared = &self.replicas;
        shared.meta.view(|state| {
            let wanted: HashMap<TabletId, &ReplicaSwap> = wanted
                .iter()
                .filter(|swap| !failed.contains_key(&swap.tablet))
                .map(|swap| (swap.tablet, swap))
                .collect();
            shared.backends.look(|replica| still_to_move(state, replica, &wanted, self.balancing))
        })
    }
}

fn still_to_move(
    state: &State,
    look: &dyn Fn(TabletId, BackendId) -> Replica,
    wanted: &HashMap<TabletId, &ReplicaSwap>,
    balancing: bool,
) -> Vec<Move> {
    let mut moves = Vec::new();
    let tables: BTreeSet<TableId> = wanted.values().map(|swap| swap.table).collect();
    for placed in state.all_partitions().filter(|placed| tables.contains(&placed.table)) {
        for tablet in &placed.partition.tablets {
            let Some(swap) = wanted.get(&tablet.id) else { continue };
            let is_leaving = |backend| state.backends.get(backend).is_some_and(|backend| backend.decommissioned);
            let leaves = match balancing {
                true => state.may_balance(swap) && !is_leaving(&swap.to),
                false => swap.lost || is_leaving(&swap.from),
            };
            let wanted = match swap.adds() {
                true => placed.lacks_replicas(tablet),
                false => leaves && tablet.replicas.contains(&swap.from),
            };
            if !wanted || tablet.replicas.contains(&swap.to) {
                continue;
            }
            let version = placed.version_to_copy(swap.lost);
            // Without a reachable source, let the copy fail and report the error.
            let sources = sources(look, tablet, version, state.backends.keys().copied());
            let sources = sources.unwrap_or_else(|| tablet.replicas.clone());
            moves.push(Move { swap: ReplicaSwap { version, ..**swap }, sources });
        }
    }
    moves
}

#[cfg(test)]
mod tests {
    use super::super::plan;
    use super::*;
    use crate::replica::context::disconnected;
    use coffer_fe_meta::command::Outcome;
    use coffer_fe_raft::Meta;
    use coffer_proto::ids::TransactionId;

    async fn decommission(meta: &Meta, on: bool) -> BackendId {
        let backend = meta.view(|state| *state.backends.keys().next().unwrap());
        meta.propose(Command::Drain(DrainChange::Decommission { backends: vec![backend], on })).await.unwrap();
        backend
    }

    /// Adds a fourth backend and plans the table's moves from `from` to it.
    async fn moves(meta: &Meta, from: BackendId) -> Vec<Move> {
        meta.propose(Command::AddBackends { addresses: vec![("c".to_owned(), 1)], now_ms: 0 }).await.unwrap();
        meta.view(|state| {
            let to = *state.backends.keys().next_back().unwrap();
            let targets = BTreeSet::from([to]);
            let plan = plan::plan(state, &|_, _| Replica::Unknown, &targets, &BTreeSet::new(), |_| false);
            let moves = plan.rounds.into_iter().flat_map(|round| round.moves).collect::<Vec<_>>();
            assert!(moves.iter().all(|found| found.swap.from == from && found.sources.is_empty()));
            moves
        })
    }

    async fn begin(meta: &Meta) -> TransactionId {
        let (db, table) =
            meta.view(|state| state.all_partitions().map(|placed| (placed.db.unwrap(), placed.table)).next().unwrap());
        let begin = Command::BeginTransaction { label: "open".to_owned(), db, table, now_ms: 0, deadline_ms: u64::MAX };
        let Outcome::Created(id) = meta.propose(begin).await.unwrap() else { panic!("no transaction") };
        TransactionId(id)
    }

    /// Commit rows in the first tablet.
    async fn commit(meta: &Meta, transaction: TransactionId) {
        let partition = meta.view(|state| state.all_partitions().next().unwrap().partition.clone());
        let (partitions, tablets) = ([partition.id].into(), [partition.tablets[0].id].into());
        let commit =
            Command::CommitTransaction { transaction, partitions, rows: 3, tablets, missed: Vec::new(), now_ms: 1 };
        meta.propose(commit).await.unwrap();
    }

    fn mover(replicas: &Replicas) -> Mover {
        Mover::new(replicas.clone(), Arc::default(), false)
    }

    #[tokio::test]
    async fn a_round_waits_for_open_loads_and_new_ones_wait_for_it() {
        let (replicas, meta) = disconnected().await.unwrap();
        let backend = decommission(&meta, true).await;
        let moves = moves(&meta, backend).await;
        let open = begin(&meta).await;
        let round = tokio::spawn({
            let (mut mover, moves) = (mover(&replicas), moves.clone());
            async move { mover.run(moves).await }
        });
        while !replicas.holds().holds_any() {
            tokio::task::yield_now().await;
        }
        assert_eq!(meta.view(|state| state.leftovers(backend).replicas), 2, "a load is open");
        let table = meta.view(|state| state.transactions[&open].table);
        let mut later = Box::pin(replicas.holds().wait(table));
        assert!(futures::FutureExt::now_or_never(&mut later).is_none());
        meta.propose(Command::AbortTransaction { transaction: open, reason: "enough".to_owned(), now_ms: 1 })
            .await
            .unwrap();
        later.await;
        assert_eq!(meta.view(|state| state.leftovers(backend).replicas), 0, "a later load sees the new replicas");
        round.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn the_wait_for_an_open_load_times_out_and_cancel_ends_a_round() {
        let (replicas, meta) = disconnected().await.unwrap();
        let backend = decommission(&meta, true).await;
        let moves = moves(&meta, backend).await;
        let open = begin(&meta).await;
        let mut hasty = Mover { hold_timeout: Duration::from_millis(1), ..mover(&replicas) };
        let error = hasty.run(moves.clone()).await.unwrap_err();
        assert_eq!(error.kind(), coffer_stdx::ErrorKind::Timeout, "{error}");
        assert!(!replicas.holds().holds_any());
        decommission(&meta, false).await;
        mover(&replicas).run(moves.clone()).await.unwrap();
        assert_eq!(meta.view(|state| state.leftovers(backend).replicas), 2, "it stays");
        decommission(&meta, true).await;
        commit(&meta, open).await;
        meta.propose(Command::MakeVisible { transaction: open, now_ms: 1 }).await.unwrap();
        // The tablets now have rows, and no backend is reachable to copy them.
        let mut mover = mover(&replicas);
        let error = mover.run(moves).await.unwrap_err();
        assert_eq!(error.kind(), coffer_stdx::ErrorKind::Unavailable, "{error}");
        assert_eq!(meta.view(|state| state.leftovers(backend).replicas), 2);
        assert_eq!(mover.faulty.len(), 1);
    }

    #[tokio::test]
    async fn an_unpublished_load_does_not_block_replacing_a_lost_replica() {
        let (replicas, meta) = disconnected().await.unwrap();
        let backend = meta.view(|state| *state.backends.keys().next().unwrap());
        meta.propose(Command::DropBackends { backends: vec![backend] }).await.unwrap();
        let moves = moves(&meta, backend).await;
        assert!(moves.len() == 2 && moves.iter().all(|found| found.swap.lost));
        let open = begin(&meta).await;
        let mut hasty = Mover { hold_timeout: Duration::from_millis(1), ..mover(&replicas) };
        assert!(hasty.run(moves.clone()).await.is_err(), "rows are on their way");
        commit(&meta, open).await;
        let mut mover = Mover { visible_timeout: Duration::from_millis(1), ..mover(&replicas) };
        // The load is committed but not visible. Copying the committed version fails because no backend is reachable.
        let error = mover.run(moves).await.unwrap_err();
        assert_eq!(error.kind(), coffer_stdx::ErrorKind::Unavailable, "{error}");
        assert_eq!(replicas.moved(), 2, "the publisher looks again");
    }
}
