//! Evens out the replicas and bytes of the backends, so that a new backend gets its share. Runs on the leader.
//!
//! The balancer plans a batch of moves (`survey`, `plan`), runs it with the mover that decommissions use, and then
//! pauses for as long as the rate limit demands. `backends::redundant_replicas` drops the old copies. Nothing here is
//! durable: an interrupted move leaves an unused copy, which is reused or dropped, and a new leader plans anew.

mod plan;
mod survey;

use super::context::Replicas;
use super::decommission::MIN_ROOM_BYTES;
use super::decommission::mover::{Mover, Slots};
use crate::backends::CopyGuard;
use coffer_fe_meta::catalog::table::Tablet;
use coffer_fe_meta::command::ReplicaSwap;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{BackendId, DbId, TableId, TabletId};
use coffer_proto::v1::Disk;
use coffer_stdx::Result;
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::time::now_ms;
use futures::StreamExt;
use plan::Node;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use survey::{Facts, Round, Survey};
use tokio::sync::watch;
use tokio::time::Instant;

/// Interval between checks of the options and the backends, and the shortest pause between batches.
const TICK: Duration = Duration::from_secs(1);
/// Interval between scans of the catalog while nothing moves. A slow scan waits `IDLE_FACTOR` times its duration.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
const IDLE_FACTOR: u32 = 20;
/// The least interval for each tablet: 100 seconds for 200,000. A backend that joins or leaves starts a scan at once.
const IDLE_INTERVAL_PER_TABLET: Duration = Duration::from_micros(500);
/// How long the set of live backends must be unchanged, so that backends added one by one are planned for together.
const SETTLE_TIME: Duration = Duration::from_secs(15);
/// A batch holds what the rate limit allows in this many seconds.
const BATCH_SECONDS: u64 = 10;
const MAX_ROUNDS: usize = 4;
/// How long a table stays in place after a failed move. Doubles with each failure, up to 64 times this value.
const RETRY_AFTER: Duration = Duration::from_secs(15);
const MAX_DOUBLINGS: u32 = 6;
/// How long a backend gets no copies after one failed on it.
const FAULTY_TARGET_COOLDOWN: Duration = Duration::from_secs(60);
/// How long a query may need the replicas that it was planned with: the default `query_timeout`.
const QUERY_TIME: Duration = Duration::from_secs(900);

/// What the balancer is doing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Activity {
    /// This frontend is not the leader, or has not planned yet.
    #[default]
    Starting,
    Disabled,
    /// Something else goes first.
    Waiting(String),
    Moving,
    /// No move would improve the balance enough.
    Balanced,
}

impl Activity {
    pub fn name(&self) -> &'static str {
        match self {
            Activity::Starting | Activity::Waiting(_) => "WAITING",
            Activity::Disabled => "DISABLED",
            Activity::Moving => "MOVING",
            Activity::Balanced => "BALANCED",
        }
    }

    /// Why nothing moves; empty if replicas move or need not.
    pub fn reason(&self) -> &str {
        match self {
            Activity::Starting => "the leader has just started",
            Activity::Disabled => "disable_balance is true",
            Activity::Waiting(reason) => reason,
            Activity::Moving | Activity::Balanced => "",
        }
    }
}

/// The balancer's state on this frontend.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct Status {
    pub activity: Activity,
    /// The largest distance of a backend from its fair share of replicas, as a fraction of that share.
    pub replica_deviation: f64,
    /// The same for bytes.
    pub byte_deviation: f64,
    /// Replicas moved since the process started.
    pub moved_replicas: u64,
    pub moved_bytes: u64,
    /// Why a move last failed; cleared when the backends are balanced.
    pub last_error: Option<String>,
}

/// A handle to the balancer. Clones share its status.
#[derive(Debug, Clone, Default)]
pub struct Balancer {
    status: Arc<watch::Sender<Status>>,
}

impl Balancer {
    pub fn status(&self) -> Status {
        self.status.borrow().clone()
    }

    /// Balances the backends whenever this frontend is the leader, until `shutdown`.
    pub async fn run(self, replicas: Replicas, shutdown: Shutdown) {
        replicas.meta.while_leading(&shutdown, || Leader::new(self.clone(), replicas.clone()).lead()).await;
    }

    fn set(&self, activity: Activity) {
        self.status.send_modify(|status| status.activity = activity);
    }
}

/// The balancer's memory during one term as leader.
struct Leader {
    balancer: Balancer,
    replicas: Replicas,
    /// The live backends, and since when they have been the same.
    live: (Vec<BackendId>, Instant),
    /// The earliest retry time and the failure count of each table whose move failed.
    postponed: HashMap<TableId, (Instant, u32)>,
    cooldown_until: HashMap<BackendId, Instant>,
    /// The recent moves of each tablet, with a guard for an old copy that running queries may depend on.
    recent: HashMap<TabletId, Vec<(Instant, Option<CopyGuard>)>>,
}

impl Drop for Leader {
    fn drop(&mut self) {
        self.balancer.status.send_modify(|status| {
            *status =
                Status { moved_replicas: status.moved_replicas, moved_bytes: status.moved_bytes, ..Status::default() };
        });
    }
}

impl Leader {
    fn new(balancer: Balancer, replicas: Replicas) -> Leader {
        Leader {
            balancer,
            replicas,
            live: (Vec::new(), Instant::now()),
            postponed: HashMap::new(),
            cooldown_until: HashMap::new(),
            recent: HashMap::new(),
        }
    }

    async fn lead(mut self) {
        // `last_batch` holds its start, and the bytes that its busiest backend copied.
        let (mut next_scan, mut last_batch) = (Instant::now(), (Instant::now(), 0));
        let mut was_interrupted = false;
        loop {
            tokio::time::sleep(TICK).await;
            let (now, nodes) = (Instant::now(), self.nodes());
            self.forget_old(now);
            let live: Vec<BackendId> = nodes.iter().map(|node| node.id).collect();
            if live != self.live.0 {
                (self.live, next_scan) = ((live, now), now);
            }
            let is_settling = now < self.live.1 + SETTLE_TIME;
            let settling = is_settling.then(|| Activity::Waiting("a backend has just joined or left".to_owned()));
            let interruption = interruption(&self.replicas).or(settling);
            if let Some(activity) = &interruption {
                self.balancer.set(activity.clone());
                was_interrupted = true;
            } else if std::mem::take(&mut was_interrupted) {
                next_scan = now;
                if last_batch.1 > 0 {
                    self.balancer.set(Activity::Moving);
                }
            }
            // The rate is read anew, so that raising it shortens the current pause.
            let pause = Duration::from_secs_f64(last_batch.1 as f64 / self.bytes_per_second() as f64);
            if now < next_scan || now < last_batch.0 + pause {
                continue;
            }
            last_batch.1 = 0;
            let Some(survey) = self.survey(nodes, now).await else { continue };
            let tablets = self
                .replicas
                .meta
                .view(|state| state.all_partitions().map(|placed| placed.partition.tablets.len() as u32).sum::<u32>());
            let rest = if survey.obstacle.is_some() { Duration::ZERO } else { IDLE_INTERVAL_PER_TABLET * tablets };
            next_scan = now + IDLE_INTERVAL.max(now.elapsed() * IDLE_FACTOR).max(rest);
            let activity = interruption.unwrap_or(match survey.obstacle {
                Some(reason) => Activity::Waiting(reason),
                None if survey.rounds.is_empty() => Activity::Balanced,
                None => Activity::Moving,
            });
            self.balancer.status.send_modify(|status| {
                [status.replica_deviation, status.byte_deviation] = survey.deviation;
                status.last_error.take_if(|_| activity == Activity::Balanced);
                status.activity = activity.clone();
            });
            if activity == Activity::Moving {
                (next_scan, last_batch) = (now, (Instant::now(), busiest_backend_bytes(&survey.rounds)));
                self.run_batch(survey.rounds).await;
            }
        }
    }

    fn bytes_per_second(&self) -> u64 {
        self.replicas.config.balance_mib_s.get().max(1).saturating_mul(1 << 20)
    }

    fn forget_old(&mut self, now: Instant) {
        self.cooldown_until.retain(|_, until| *until > now);
        self.postponed.retain(|_, (until, _)| *until + RETRY_AFTER * (1 << MAX_DOUBLINGS) > now);
        self.recent.retain(|_, moves| {
            moves.retain(|(at, _)| *at + QUERY_TIME > now);
            !moves.is_empty()
        });
    }

    /// The live backends whose disks are known.
    fn nodes(&self) -> Vec<Node> {
        let Replicas { meta, backends, config, .. } = &self.replicas;
        let known: Vec<_> = meta.view(|state| state.backends.values().map(|one| (one.id, one.host.clone())).collect());
        let node = |(id, host)| {
            let mut disks = backends.status(id).filter(|_| backends.alive(id))?.disks;
            disks.retain(|disk| disk.usable);
            let room_bytes = room(&disks, config.storage_high_watermark_usage_percent.get());
            let room_bytes = room_bytes.filter(|_| !self.cooldown_until.contains_key(&id));
            let capacity_bytes = disks.iter().map(|disk| disk.total_bytes).sum();
            (capacity_bytes > 0).then_some(Node { id, host, capacity_bytes, room_bytes })
        };
        known.into_iter().filter_map(node).collect()
    }

    /// Plans on another thread and on a clone of the state, because it visits every tablet.
    async fn survey(&self, nodes: Vec<Node>, now: Instant) -> Option<Survey> {
        let (state, backends) = (self.replicas.meta.view(State::clone), self.replicas.backends.clone());
        let waiting = self.postponed.iter().filter(|(_, (until, _))| *until > now);
        let postponed: BTreeSet<TableId> = waiting.map(|(table, _)| *table).collect();
        let budget_bytes = self.bytes_per_second().saturating_mul(BATCH_SECONDS);
        let planned = tokio::task::spawn_blocking(move || {
            let facts = Facts {
                nodes: &nodes,
                replica: &|tablet, backend| backends.replica(tablet, backend),
                bytes: &|tablet| backends.tablet_sums([tablet]).bytes,
                postponed: &postponed,
                budget_bytes,
                now_ms: now_ms(),
            };
            survey::survey(&state, &facts)
        });
        planned.await.inspect_err(|error| tracing::error!(%error, "cannot plan balancing moves")).ok()
    }

    /// Runs the rounds, and abandons them if balancing is disabled or more urgent work begins.
    async fn run_batch(&mut self, rounds: Vec<Round>) {
        tracing::info!(replicas = rounds.iter().map(|round| round.moves.len()).sum::<usize>(), "balancing backends");
        let (replicas, slots) = (self.replicas.clone(), Arc::<Slots>::default());
        let runs: Vec<_> =
            rounds.into_iter().map(|round| run_round(replicas.clone(), Arc::clone(&slots), round)).collect();
        let mut running = futures::stream::iter(runs).buffer_unordered(MAX_ROUNDS);
        while interruption(&replicas).is_none() {
            match tokio::time::timeout(TICK, running.next()).await {
                Ok(Some(ended)) => self.record(ended, Instant::now()),
                Ok(None) => return,
                Err(_) => {}
            }
        }
    }

    fn record(&mut self, Ended { round, result, faulty }: Ended, now: Instant) {
        self.cooldown_until.extend(faulty.into_iter().map(|backend| (backend, now + FAULTY_TARGET_COOLDOWN)));
        for (one, bytes) in &round.moves {
            let Some(replicas) = self.replicas.meta.view(|state| replicas_if_moved(state, round.db, &one.swap)) else {
                continue;
            };
            self.balancer.status.send_modify(|status| {
                status.moved_replicas += 1;
                status.moved_bytes += bytes;
            });
            // A query reads only the replicas that it was planned with, so keep the last of those for a while.
            let moves = self.recent.entry(one.swap.tablet).or_default();
            let is_last = moves.len() + 1 >= replicas;
            moves.push((now, is_last.then(|| self.replicas.backends.keep(one.swap.tablet, one.swap.from)).flatten()));
        }
        let tables: BTreeSet<TableId> = round.moves.iter().map(|(one, _)| one.swap.table).collect();
        let Err(error) = result else { return self.postponed.retain(|table, _| !tables.contains(table)) };
        tracing::warn!(?tables, %error, "balancing could not move some replicas; it will try again");
        self.balancer.status.send_modify(|status| status.last_error = Some(error.to_string()));
        for table in tables {
            let failures = self.postponed.get(&table).map_or(0, |(_, failures)| *failures);
            self.postponed.insert(table, (now + RETRY_AFTER * (1 << failures.min(MAX_DOUBLINGS)), failures + 1));
        }
    }
}

/// The reason, if any, to stop balancing at once.
fn interruption(replicas: &Replicas) -> Option<Activity> {
    if replicas.config.disable_balance.get() {
        return Some(Activity::Disabled);
    }
    let draining = replicas.draining.load(Ordering::Relaxed).then(|| "missing replicas are being copied".to_owned());
    replicas.meta.view(survey::cluster_obstacle).or(draining).map(Activity::Waiting)
}

/// The bytes that these disks can take before they are `percent` full; `None` if they are nearly full already.
fn room(disks: &[Disk], percent: u64) -> Option<u64> {
    let of_disk = |disk: &Disk| {
        let reserve = (disk.total_bytes / 100 * 100_u64.saturating_sub(percent)).max(MIN_ROOM_BYTES);
        disk.available_bytes.checked_sub(reserve)
    };
    // The backend chooses the disk, so every one must have room.
    disks.iter().map(of_disk).sum()
}

/// The most bytes that the rounds copy to or from one backend.
fn busiest_backend_bytes(rounds: &[Round]) -> u64 {
    let mut moving: HashMap<BackendId, u64> = HashMap::new();
    for (one, bytes) in rounds.iter().flat_map(|round| &round.moves) {
        [one.swap.from, one.swap.to].into_iter().for_each(|backend| *moving.entry(backend).or_default() += bytes);
    }
    moving.into_values().max().unwrap_or(0)
}

/// The tablet's number of replicas, if the swap has taken effect.
fn replicas_if_moved(state: &State, db: DbId, swap: &ReplicaSwap) -> Option<usize> {
    let partition = state.table_by_id(db, swap.table)?.1.partitions.get(&swap.partition)?;
    let is_moved = |tablet: &&Tablet| tablet.id == swap.tablet && tablet.replicas.contains(&swap.to);
    partition.tablets.iter().find(is_moved).map(|tablet| tablet.replicas.len())
}

struct Ended {
    round: Round,
    result: Result<()>,
    /// Backends to which a copy failed.
    faulty: BTreeSet<BackendId>,
}

async fn run_round(replicas: Replicas, slots: Arc<Slots>, round: Round) -> Ended {
    let mut mover = Mover::balancing(replicas, slots, round.together);
    let result = mover.run(round.moves.iter().map(|(one, _)| one.clone()).collect()).await;
    Ended { round, result, faulty: mover.faulty }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backend_has_room_only_below_the_watermark_on_every_disk() {
        let disk = |free_gib: u64| Disk { total_bytes: 100 << 30, available_bytes: free_gib << 30, ..Disk::default() };
        assert_eq!(room(&[disk(20), disk(16)], 85), Some(6 << 30));
        assert_eq!(room(&[disk(90), disk(14)], 85), None);
        assert_eq!(room(&[disk(3)], 100), Some(2 << 30));
    }
}
