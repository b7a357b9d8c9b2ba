//! Moves replicas off decommissioned backends and then removes those backends. Replicas lost with a dropped or
//! long-dead backend are recreated in the same way. Runs on the leader.
//!
//! Work proceeds in rounds (`plan`, `mover`). A round copies replicas to other backends, as a repair does, and swaps
//! them into the catalog in one log entry, which skips tablets that were loaded into meanwhile. For those, the round
//! copies the new data, briefly blocks new loads into their tables, waits for open loads, copies the small remainder
//! and tries again. A round that still fails is retried later. Nothing is deleted from a decommissioned backend: it is
//! removed with its data once neither the catalog, the recycle bin, an archive nor a job refers to it.
//! `backends::redundant_replicas` removes the surplus on a backend that returns or stays.
//!
//! Nothing here is durable. A crash before the log entry leaves an unused copy, which the next round to that backend
//! reuses where it can; a crash after it leaves nothing to do. A new leader starts from the catalog. After CANCEL, the
//! entries of running rounds have no effect, and replicas that have already moved stay where they are.

pub(super) mod mover;
pub(super) mod plan;

use super::context::Replicas;
use crate::backends::{Backends, Presence};
use coffer_fe_meta::command::{Command, DrainChange};
use coffer_fe_meta::state::State;
use coffer_proto::ids::BackendId;
use coffer_stdx::Result;
use coffer_stdx::shutdown::Shutdown;
use mover::{Mover, Slots};
use plan::{Key, Plan, Round};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Interval between passes that plan replica moves.
const TICK: Duration = Duration::from_secs(2);
const MAX_ROUNDS: usize = 8;
/// Delay before a failed `Round` of replica moves is retried. Doubles with each failure, up to 32 times this value.
const RETRY_AFTER: Duration = Duration::from_secs(5);
const MAX_DOUBLINGS: u32 = 5;
/// How long a backend gets no new copies after one failed on it.
const FAULTY_TARGET_COOLDOWN: Duration = Duration::from_secs(60);
/// How long nothing must refer to a decommissioned backend before it is removed. Any statement that chose it for new
/// replicas before the decommission has committed by then.
const UNREFERENCED_GRACE: Duration = Duration::from_secs(5);
/// Planning passes between warnings about replicas that cannot move.
const WARN_EVERY_PASSES: u64 = 30;
/// Planning passes between searches for lost replicas while idle.
const SEARCH_EVERY_PASSES: u64 = 5;
/// Minimum free disk space for a backend to receive replicas.
pub(super) const MIN_ROOM_BYTES: u64 = 1 << 30;

/// Moves replicas off decommissioned or lost backends whenever this frontend is the leader, until `shutdown`.
pub async fn run(replicas: Replicas, shutdown: Shutdown) {
    replicas.meta.while_leading(&shutdown, || Drain::new(replicas.clone()).lead()).await;
}

/// The result of a background task: a `Round` of replica moves, or the removal of a backend.
enum Ended {
    Round {
        key: Key,
        result: Result<()>,
        /// Backends to which a copy failed.
        faulty: BTreeSet<BackendId>,
    },
    Removed {
        backend: BackendId,
        result: Result<()>,
    },
}

struct Drain {
    replicas: Replicas,
    slots: Arc<Slots>,
    running: JoinSet<Ended>,
    keys: HashSet<Key>,
    removing: HashSet<BackendId>,
    /// Since when nothing has referred to each decommissioned backend.
    free: HashMap<BackendId, Instant>,
    /// The earliest retry time and the failure count of each failed `Round` of moves.
    after: HashMap<Key, (Instant, u32)>,
    cooldown_until: HashMap<BackendId, Instant>,
    passes: u64,
    found_work: bool,
}

impl Drain {
    fn new(replicas: Replicas) -> Drain {
        Drain {
            replicas,
            slots: Arc::default(),
            running: JoinSet::new(),
            keys: HashSet::new(),
            removing: HashSet::new(),
            free: HashMap::new(),
            after: HashMap::new(),
            cooldown_until: HashMap::new(),
            passes: 0,
            found_work: true,
        }
    }

    /// Runs until this frontend loses leadership or shuts down, which cancels the running rounds.
    async fn lead(mut self) {
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Some(ended) = self.running.join_next() => match ended {
                    Ok(ended) => self.ended(ended, Instant::now()),
                    // The task's `Key` stays in `keys`, so its replicas are not moved until the leader changes.
                    Err(error) => tracing::error!(%error, "a round of a drain panicked"),
                },
                _ = tick.tick() => (),
            }
            self.run_pass(Instant::now());
        }
    }

    fn run_pass(&mut self, now: Instant) {
        self.passes += 1;
        let leaving: Vec<BackendId> = self.replicas.meta.view(leaving);
        self.free.retain(|backend, _| leaving.contains(backend));
        if leaving.is_empty() && !self.found_work && !self.passes.is_multiple_of(SEARCH_EVERY_PASSES) {
            return;
        }
        self.cooldown_until.retain(|_, until| *until > now);
        let plan = self.plan(now);
        self.found_work = plan != Plan::default() || !self.keys.is_empty();
        self.after.retain(|_, (after, _)| self.found_work || *after > now);
        self.warn_if_stuck(&plan);
        for round in plan.rounds {
            if self.keys.len() >= MAX_ROUNDS {
                break;
            }
            tracing::info!(key = ?round.key, replicas = round.moves.len(), "moving replicas");
            self.keys.insert(round.key.clone());
            self.running.spawn(run_round(self.replicas.clone(), Arc::clone(&self.slots), round));
        }
        self.replicas.draining.store(!self.keys.is_empty(), Ordering::Relaxed);
        for backend in leaving {
            if self.replicas.meta.view(State::clone).removal_blocker(backend).is_some() {
                self.free.remove(&backend);
                continue;
            }
            let since = *self.free.entry(backend).or_insert(now);
            if now >= since + UNREFERENCED_GRACE && self.removing.insert(backend) {
                let meta = self.replicas.meta.clone();
                let command = Command::Drain(DrainChange::Remove { backend });
                self.running
                    .spawn(async move { Ended::Removed { backend, result: meta.propose(command).await.map(|_| ()) } });
            }
        }
    }

    fn plan(&self, now: Instant) -> Plan {
        let (keys, after) = (&self.keys, &self.after);
        let busy = |key: &Key| keys.contains(key) || after.get(key).is_some_and(|(after, _)| *after > now);
        let (backends, config) = (&self.replicas.backends, &self.replicas.config);
        let timeout = Duration::from_secs(config.tablet_repair_delay_factor_second.get());
        // Plan on a cheap clone, so that scanning millions of tablets does not block commits.
        let state = self.replicas.meta.view(State::clone);
        let takes = |backend: &&BackendId| backends.alive(**backend) && has_room(backends, **backend);
        let targets = state.backends.keys().filter(takes).filter(|backend| !self.cooldown_until.contains_key(backend));
        let targets = targets.copied().collect();
        let away = |backend: &BackendId| match backends.presence(*backend) {
            Presence::Down { since } => !timeout.is_zero() && since >= timeout,
            Presence::Up | Presence::Unknown => false,
        };
        let dead = state.backends.keys().copied().filter(away).collect();
        // Lock the registry per replica: few are queried, and backend reports must not wait for the whole scan.
        plan::plan(&state, &|tablet, backend| backends.replica(tablet, backend), &targets, &dead, busy)
    }

    fn warn_if_stuck(&mut self, plan: &Plan) {
        if !self.passes.is_multiple_of(WARN_EVERY_PASSES) {
            return;
        }
        if let Some(tablet) = plan.without_target.first() {
            tracing::warn!(tablets = plan.without_target.len(), %tablet, "no other live backend can take replicas");
        }
        if let Some(tablet) = plan.without_source.first() {
            tracing::warn!(tablets = plan.without_source.len(), %tablet, "no healthy replica is reachable to copy from");
        }
    }

    fn ended(&mut self, ended: Ended, now: Instant) {
        match ended {
            Ended::Round { key, result, faulty } => {
                self.keys.remove(&key);
                self.cooldown_until.extend(faulty.into_iter().map(|backend| (backend, now + FAULTY_TARGET_COOLDOWN)));
                match result {
                    Ok(()) => drop(self.after.remove(&key)),
                    Err(error) => {
                        let failed = self.after.get(&key).map_or(0, |(_, failed)| *failed);
                        let wait = RETRY_AFTER * 2u32.pow(failed.min(MAX_DOUBLINGS));
                        tracing::warn!(?key, %error, wait_s = wait.as_secs(), "replicas could not all be moved yet");
                        self.after.insert(key, (now + wait, failed + 1));
                    }
                }
            }
            Ended::Removed { backend, result } => {
                self.removing.remove(&backend);
                match result {
                    Ok(()) => tracing::info!(%backend, "removed a decommissioned backend"),
                    Err(error) => tracing::info!(%backend, %error, "a backend cannot leave yet"),
                }
            }
        }
    }
}

fn leaving(state: &State) -> Vec<BackendId> {
    state.backends.values().filter(|backend| backend.decommissioned).map(|backend| backend.id).collect()
}

fn has_room(backends: &Backends, backend: BackendId) -> bool {
    let disks = backends.status(backend).map(|status| status.disks).unwrap_or_default();
    disks.iter().any(|disk| disk.usable && disk.available_bytes >= MIN_ROOM_BYTES)
}

async fn run_round(replicas: Replicas, slots: Arc<Slots>, round: Round) -> Ended {
    let Round { key, moves, together } = round;
    let mut mover = Mover::new(replicas, slots, together);
    let result = mover.run(moves).await;
    Ended::Round { key, result, faulty: mover.faulty }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::context::disconnected;
    use coffer_fe_raft::Meta;
    use coffer_proto::ids::TableId;
    use coffer_stdx::Error;

    async fn decommission(meta: &Meta, on: bool) -> BackendId {
        let backend = meta.view(|state| *state.backends.keys().next().unwrap());
        meta.propose(Command::Drain(DrainChange::Decommission { backends: vec![backend], on })).await.unwrap();
        backend
    }

    #[tokio::test]
    async fn failed_rounds_back_off_and_an_unreferenced_backend_is_removed() {
        let (replicas, meta) = disconnected().await.unwrap();
        let (mut drain, now) = (Drain::new(replicas), Instant::now());
        let key = Key::Table(TableId(1));
        for wait in [1, 2, 4, 8, 16, 32, 32] {
            let result = Err(Error::unavailable("no"));
            drain.ended(Ended::Round { key: key.clone(), result, faulty: BTreeSet::from([BackendId(1)]) }, now);
            assert_eq!(drain.after[&key].0, now + RETRY_AFTER * wait);
        }
        assert_eq!(drain.cooldown_until[&BackendId(1)], now + FAULTY_TARGET_COOLDOWN);
        drain.ended(Ended::Round { key, result: Ok(()), faulty: BTreeSet::new() }, now);
        assert!(drain.after.is_empty());
        let backend = decommission(&meta, true).await;
        drain.run_pass(now);
        assert!(drain.running.is_empty(), "no backend is alive, and the table is in the way");
        let (db, table) = meta.view(|state| {
            let database = state.databases.values().next().unwrap();
            (database.id, database.tables.values().next().unwrap().id)
        });
        meta.propose(Command::DropTable { db, table }).await.unwrap();
        drain.run_pass(now);
        assert!(drain.running.is_empty(), "a table may just be on its way to it");
        drain.run_pass(now + UNREFERENCED_GRACE);
        drain.run_pass(now + UNREFERENCED_GRACE);
        assert_eq!(drain.running.len(), 1);
        let ended = drain.running.join_next().await.unwrap().unwrap();
        drain.ended(ended, now);
        assert!(meta.view(|state| !state.backends.contains_key(&backend)) && drain.removing.is_empty());
    }
}
