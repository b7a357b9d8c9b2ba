//! The leader's task that tells backends to publish committed loads.
//!
//! After log entries are applied, newly committed loads are queued for every backend that holds replicas. Each queue (a
//! lane, one per table and backend) publishes one load at a time in commit order, and retries while its backend is
//! down. Replies go to the [`Tracker`], and the loads that it reports as ready are made visible.
//!
//! Nothing here is durable. A new leader starts again from the committed loads in the state; publishing is idempotent.
//! Visible loads that a backend missed are found when it registers: first from its staged loads, then from its reported
//! versions. Replicas that still lag are copied from other backends ([`coffer_fe_cluster::replica::repair`]).

use super::Loads;
use super::leftovers::Leftovers;
use super::orphans::Orphans;
use super::publication::{Publication, Tracker, lagging};
use coffer_fe_cluster::backends::Event;
use coffer_fe_cluster::replica::repair::{Ended as Repaired, Repairs};
use coffer_fe_meta::catalog::transaction::TransactionState;
use coffer_fe_meta::command::Command;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{BackendId, TableId, TabletId, TransactionId};
use coffer_proto::v1::task::Work;
use coffer_proto::v1::task_result::Output;
use coffer_proto::{status, v1};
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, broadcast};
use tokio::task::JoinSet;
use tokio::time::Instant;

const MAX_RUNNING: usize = 256;
/// Maximum concurrent publish tasks per backend, so that a hung backend cannot block the others.
const MAX_RUNNING_PER_BACKEND: usize = 32;
/// Maximum queued loads per `Lane`. Loads that do not fit are found again later from the backend's tablet report.
const MAX_LANE: usize = 10_000;
/// Timeout of a publish task, after which it frees its slot and is retried.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum attempts to publish a load on a backend that returns errors.
const MAX_TRIES: u32 = 3;
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// Interval between checks of deadlines, stalled loads and the reports of newly registered backends.
const TICK: Duration = Duration::from_secs(5);
/// Delay after a repair before publishing the loads that are newer than the copied version.
const CATCH_UP_AFTER: Duration = Duration::from_millis(500);
/// Ticks between purges of finished transactions whose labels have expired.
const PURGE_EVERY_TICKS: u64 = 120;
/// Ticks between retries of loads that no majority has published.
const WAITING_EVERY_TICKS: u64 = 4;
/// Ticks between scans for replicas that need repair.
const REPAIR_EVERY_TICKS: u64 = 2;
/// Ticks to wait after a backend registers before checking its report.
const REPORT_TICKS: u64 = 2;

/// Publishes committed loads while this frontend is the leader, until `shutdown`.
pub(super) async fn run(loads: Loads, events: broadcast::Receiver<Event>, shutdown: Shutdown) {
    // Share one receiver across all leadership terms, so that no backend event is lost when a term starts.
    let events = Mutex::new(events);
    let lead = || async { Publisher::new(loads.clone()).lead(&mut *events.lock().await).await };
    loads.shared.meta.while_leading(&shutdown, lead).await;
}

type LaneKey = (TableId, BackendId);

/// Queue of one table's loads to publish on one backend, in commit order.
#[derive(Default)]
struct Lane {
    queue: VecDeque<Arc<Publication>>,
    running: bool,
    tries: u32,
    /// Earliest time for the next attempt.
    retry_at: Option<Instant>,
}

struct TaskResult {
    lane: LaneKey,
    publication: Arc<Publication>,
    switches: u64,
    result: Result<Option<Output>>,
}

struct Publisher {
    loads: Loads,
    tracker: Tracker,
    lanes: HashMap<LaneKey, Lane>,
    running: JoinSet<TaskResult>,
    /// Raft proposals in flight. Each returns its transaction id.
    proposals: JoinSet<TransactionId>,
    proposed: HashSet<TransactionId>,
    /// Newly registered backends, with the tick at which to check their report.
    registered: HashMap<BackendId, u64>,
    repairs: Repairs,
    orphans: Orphans,
    leftovers: Leftovers,
    /// Backends with repaired replicas, with the time at which to publish newer loads there.
    catch_up_due: HashMap<BackendId, Instant>,
    ticks: u64,
    /// The value of `Replicas::moved` at the last check. When it changes, pending publish tasks are rebuilt.
    moved: u64,
    /// Likewise `LostTablets::switches`. A rebuilt tablet lacks the pending loads, whatever its backend has answered before.
    switches: u64,
}

impl Publisher {
    fn new(loads: Loads) -> Publisher {
        Publisher {
            loads,
            tracker: Tracker::default(),
            lanes: HashMap::new(),
            running: JoinSet::new(),
            proposals: JoinSet::new(),
            proposed: HashSet::new(),
            registered: HashMap::new(),
            repairs: Repairs::default(),
            orphans: Orphans::default(),
            leftovers: Leftovers::default(),
            catch_up_due: HashMap::new(),
            ticks: 0,
            moved: 0,
            switches: 0,
        }
    }

    /// Runs until leadership is lost or shutdown begins, then cancels the tasks in flight.
    async fn lead(mut self, events: &mut broadcast::Receiver<Event>) {
        let mut applied = self.loads.shared.meta.applied();
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        self.expect_reports_of_all();
        loop {
            applied.borrow_and_update();
            self.sync_with_state();
            self.run_due_catch_ups();
            self.start_tasks();
            self.make_visible();
            let next_try = self.next_try();
            tokio::select! {
                changed = applied.changed() => if changed.is_err() { return },
                Some(ended) = self.running.join_next() => if let Ok(ended) = ended { self.ended(ended) },
                Some(done) = self.proposals.join_next() => if let Ok(id) = done { self.proposed.remove(&id); },
                Some(repaired) = self.repairs.next() => self.repaired(&repaired),
                event = events.recv() => self.handle_event(event),
                _ = tick.tick() => self.tick(),
                () = sleep_until(next_try) => (),
            }
        }
    }

    /// Starts tracking newly committed loads and drops finished ones.
    fn sync_with_state(&mut self) {
        let switches = self.loads.shared.meta.view(|state| state.extensions().lost.switches);
        let moved = self.loads.shared.replicas.moved();
        if (moved, switches) != (self.moved, self.switches) {
            (self.moved, self.switches) = (moved, switches);
            // Replicas have moved, so rebuild the publish tasks of all pending loads. Publishing twice is harmless.
            self.tracker = Tracker::default();
        }
        let tracker = &mut self.tracker;
        let new = self.loads.shared.meta.view(|state| {
            for id in tracker.ids() {
                let waits = state.transactions.get(&id).is_some_and(|found| is_committed(&found.state));
                if !waits {
                    tracker.remove(id);
                }
            }
            let committed = state.running_transactions().filter(|found| is_committed(&found.state));
            let new = committed.filter(|found| !tracker.knows(found.id));
            let publications = new.filter_map(|found| Publication::new(state, found));
            let mut publications: Vec<Publication> = publications.collect();
            publications.sort_unstable_by_key(|publication| publication.sequence);
            self.lanes.retain(|(_, backend), _| state.backends.contains_key(backend));
            publications
        });
        for publication in new {
            let publication = Arc::new(publication);
            self.tracker.add(Arc::clone(&publication));
            for backend in publication.tasks.keys() {
                self.enqueue(*backend, &publication);
            }
        }
    }

    fn enqueue(&mut self, backend: BackendId, publication: &Arc<Publication>) {
        if !publication.tasks.contains_key(&backend) {
            return;
        }
        let lane = self.lanes.entry((publication.table, backend)).or_default();
        if let Some(queued) = lane.queue.iter_mut().find(|queued| queued.id == publication.id) {
            *queued = Arc::clone(publication);
            return;
        }
        if lane.queue.len() >= MAX_LANE {
            self.registered.insert(backend, self.ticks + REPORT_TICKS);
            return;
        }
        let later = lane.queue.iter().position(|queued| queued.sequence > publication.sequence);
        // Never insert ahead of a load whose task is running.
        let place = later.unwrap_or(lane.queue.len()).max(usize::from(lane.running));
        lane.queue.insert(place, Arc::clone(publication));
    }

    fn start_tasks(&mut self) {
        for key in due(&self.lanes, Instant::now()) {
            let Some(lane) = self.lanes.get_mut(&key) else { continue };
            let Some(publication) = lane.queue.front().cloned() else { continue };
            let Some(task) = publication.tasks.get(&key.1).cloned() else { continue };
            (lane.running, lane.retry_at) = (true, None);
            let backends = self.loads.shared.backends.clone();
            let (id, switches) = (format!("publish/{}/{}/{}", publication.id, key.1, self.switches), self.switches);
            self.running.spawn(async move {
                let run = tokio::time::timeout(PUBLISH_TIMEOUT, backends.run(key.1, id, Work::Publish(task))).await;
                let late = |_| Err(Error::timeout(format!("no result within {} s", PUBLISH_TIMEOUT.as_secs())));
                TaskResult { lane: key, publication, switches, result: run.unwrap_or_else(late) }
            });
        }
    }

    fn ended(&mut self, ended: TaskResult) {
        let id = ended.publication.id;
        let verdict = match ended.switches == self.switches {
            true => classify(ended.result),
            false => Verdict::Unreachable(Error::unavailable("tablets were rebuilt meanwhile")),
        };
        if let Verdict::Done(failed) | Verdict::Faulty(Some(failed), _) = &verdict {
            self.tracker.acked(id, ended.lane.1, failed);
        }
        self.leftovers.set(ended.lane.1, id, !matches!(&verdict, Verdict::Done(failed) if failed.is_empty()));
        let Some(lane) = self.lanes.get_mut(&ended.lane) else { return };
        lane.running = false;
        let again = match verdict {
            Verdict::Done(_) => false,
            Verdict::Faulty(_, error) => {
                lane.tries += 1;
                let last = lane.tries >= MAX_TRIES;
                tracing::warn!(transaction = %id, backend = %ended.lane.1, %error, last, "publish failed");
                !last
            }
            Verdict::Unreachable(error) => {
                tracing::debug!(transaction = %id, backend = %ended.lane.1, %error, "publish waits");
                true
            }
        };
        if again {
            lane.retry_at = Some(Instant::now() + RETRY_AFTER);
        } else {
            lane.tries = 0;
            lane.queue.retain(|queued| queued.id != id);
            if lane.queue.is_empty() {
                self.lanes.remove(&ended.lane);
            }
        }
    }

    fn make_visible(&mut self) {
        let ready = self.loads.shared.meta.view(|state| {
            self.tracker.ready(|table, partition| {
                let mut tables = state.databases.values().filter_map(|database| database.tables.get(&table));
                tables.any(|table| table.partitions.contains_key(&partition))
            })
        });
        for id in ready {
            if self.proposed.insert(id) {
                let meta = self.loads.shared.meta.clone();
                self.proposals.spawn(async move {
                    if let Err(error) = meta.propose(Command::MakeVisible { transaction: id, now_ms: now_ms() }).await {
                        tracing::warn!(transaction = %id, %error, "a load cannot be made visible yet");
                        tokio::time::sleep(RETRY_AFTER).await;
                    }
                    id
                });
            }
        }
    }

    fn handle_event(&mut self, event: std::result::Result<Event, broadcast::error::RecvError>) {
        match event {
            Ok(Event::Up { backend, staged }) => {
                for (_, lane) in self.lanes.iter_mut().filter(|((_, at), _)| *at == backend) {
                    lane.retry_at = None;
                }
                self.registered.insert(backend, self.ticks + REPORT_TICKS);
                self.resolve_staged(backend, &staged);
            }
            Ok(Event::Down { .. }) | Err(broadcast::error::RecvError::Closed) => (),
            Err(broadcast::error::RecvError::Lagged(_)) => self.expect_reports_of_all(),
        }
    }

    /// Resolves a newly registered backend's staged loads: publishes committed ones, discards aborted or unknown ones.
    fn resolve_staged(&mut self, backend: BackendId, staged: &[TransactionId]) {
        let (publish, discard) = self.loads.shared.meta.view(|state| {
            let (mut publish, mut discard) = (Vec::new(), Vec::new());
            for id in staged {
                let found = state.transactions.get(id);
                if found.is_some_and(|found| found.missed.contains(&backend)) {
                    // The backend has only part of a load that committed without it.
                    discard.push(*id);
                    continue;
                }
                match found.map(|found| &found.state) {
                    Some(TransactionState::Prepared | TransactionState::Precommitted { .. }) => (),
                    Some(TransactionState::Committed { .. } | TransactionState::Visible { .. }) => publish.push(*id),
                    Some(TransactionState::Aborted { .. }) | None => discard.push(*id),
                }
            }
            (publish, discard)
        });
        publish.iter().for_each(|id| self.leftovers.set(backend, *id, true));
        let publish = self.loads.shared.meta.view(|state| self.publications(state, &publish));
        publish.iter().for_each(|publication| self.enqueue(backend, publication));
        self.loads.discard(backend, discard);
    }

    fn publications(&self, state: &State, ids: &[TransactionId]) -> Vec<Arc<Publication>> {
        let found = ids.iter().filter_map(|id| state.transactions.get(id));
        found.filter_map(|found| Publication::new(state, found)).map(Arc::new).collect()
    }

    fn tick(&mut self) {
        self.ticks += 1;
        self.expire();
        self.abort_orphans();
        let expired =
            self.loads.shared.meta.view(|state| self.leftovers.take_expired(|id| state.transactions.contains_key(&id)));
        expired.into_iter().for_each(|(backend, ids)| self.loads.discard(backend, ids));
        let due: Vec<BackendId> =
            self.registered.iter().filter(|(_, due)| **due <= self.ticks).map(|(backend, _)| *backend).collect();
        for backend in due {
            self.registered.remove(&backend);
            self.catch_up(backend);
        }
        if self.ticks.is_multiple_of(WAITING_EVERY_TICKS) {
            self.retry_waiting(None);
        }
        if self.ticks.is_multiple_of(REPAIR_EVERY_TICKS) {
            let (lanes, backends) = (&self.lanes, &self.loads.shared.backends);
            let publishing = |table, backend| lanes.contains_key(&(table, backend));
            self.loads.shared.meta.view(|state| self.repairs.look(state, backends, publishing));
        }
        if self.ticks.is_multiple_of(PURGE_EVERY_TICKS) {
            self.purge();
        }
    }

    /// Aborts loads that are past their deadline.
    fn expire(&mut self) {
        let now_ms = now_ms();
        let late: Vec<TransactionId> = self.loads.shared.meta.view(|state| {
            let open = state.running_transactions().filter(|found| found.state.is_open());
            open.filter(|found| found.deadline_ms < now_ms).map(|found| found.id).collect()
        });
        for id in late {
            self.abort(id, Error::timeout("timeout: the load did not finish in time"));
        }
    }

    fn abort_orphans(&mut self) {
        let (prepared, claims) = self.loads.claims();
        for id in self.orphans.due(prepared, claims, Instant::now()) {
            self.abort(id, Error::unavailable("the load lost its coordinator to a crash or failover; send it again"));
        }
    }

    fn abort(&mut self, id: TransactionId, reason: Error) {
        if self.proposed.insert(id) {
            let loads = self.loads.clone();
            self.proposals.spawn(async move {
                match loads.abort(id, reason.message()).await {
                    Ok(()) => loads.audit_abort(id.0, &reason),
                    Err(error) => tracing::info!(transaction = %id, %error, %reason, "cannot abort a load"),
                }
                id
            });
        }
    }

    fn purge(&mut self) {
        let keep_ms = self.loads.shared.config.label_keep_s.get() * 1_000;
        let before_ms = self.loads.shared.meta.view(|state| state.history.clock().cutoff_ms(now_ms(), keep_ms));
        let ended = |state: &TransactionState| match state {
            TransactionState::Visible { at_ms, .. } | TransactionState::Aborted { at_ms, .. } => *at_ms < before_ms,
            TransactionState::Prepared | TransactionState::Precommitted { .. } | TransactionState::Committed { .. } => {
                false
            }
        };
        let any = self.loads.shared.meta.view(|state| state.transactions.values().any(|found| ended(&found.state)));
        if any {
            let meta = self.loads.shared.meta.clone();
            self.proposals.spawn(async move {
                if let Err(error) = meta.propose(Command::PurgeTransactions { before_ms }).await {
                    tracing::info!(%error, "cannot expire old load labels yet");
                }
                TransactionId::default()
            });
        }
    }

    /// Retries the committed loads that no majority has published, on `only` or on all backends that lack them.
    fn retry_waiting(&mut self, only: Option<BackendId>) {
        let waiting = self.tracker.waiting();
        if let Some((first, lacking)) = waiting.first() {
            let loads = waiting.len();
            tracing::warn!(loads, transaction = %first.id, backends = ?lacking, "committed loads wait for backends");
        }
        for (publication, lacking) in waiting {
            let asked = lacking.iter().filter(|backend| only.is_none_or(|only| only == **backend));
            asked.for_each(|backend| self.enqueue(*backend, &publication));
        }
    }

    /// Publishes the loads that a live backend has missed according to its report.
    fn catch_up(&mut self, backend: BackendId) {
        let backends = &self.loads.shared.backends;
        if !backends.alive(backend) {
            return;
        }
        let reported = |tablet: TabletId| backends.tablet_stat(tablet, backend).map(|stat| stat.version);
        let missed = self.loads.shared.meta.view(|state| {
            let ids = lagging(state, backend, reported);
            self.publications(state, &ids)
        });
        missed.iter().for_each(|publication| self.enqueue(backend, publication));
        self.retry_waiting(Some(backend));
    }

    /// Handles a finished repair: schedules publishing of the loads newer than the copy, and starts the next repair.
    /// The delay lets repairs that end close together share one scan for those loads, which is slow in a large catalog.
    fn repaired(&mut self, repaired: &Repaired) {
        if repaired.result.is_ok() {
            let due = Instant::now() + CATCH_UP_AFTER;
            self.catch_up_due.entry(repaired.place.1).or_insert(due);
        }
        let backends = &self.loads.shared.backends;
        self.loads.shared.meta.view(|state| self.repairs.begin(state, backends));
    }

    /// Publishes missed loads on each backend whose time in `catch_up_due` has come.
    fn run_due_catch_ups(&mut self) {
        let now = Instant::now();
        let due: Vec<BackendId> =
            self.catch_up_due.extract_if(|_, due| *due <= now).map(|(backend, _)| backend).collect();
        due.into_iter().for_each(|backend| self.catch_up(backend));
    }

    fn expect_reports_of_all(&mut self) {
        for address in self.loads.shared.backends.addresses() {
            self.registered.insert(BackendId(address.backend_id), self.ticks + REPORT_TICKS);
        }
    }

    fn next_try(&self) -> Option<Instant> {
        let lanes = self.lanes.values().filter(|lane| !lane.running).filter_map(|lane| lane.retry_at);
        lanes.chain(self.catch_up_due.values().copied()).min()
    }
}

/// The lanes that may start their next task, within the global and per-backend limits.
fn due(lanes: &HashMap<LaneKey, Lane>, now: Instant) -> Vec<LaneKey> {
    let mut busy: HashMap<BackendId, usize> = HashMap::new();
    for ((_, backend), _) in lanes.iter().filter(|(_, lane)| lane.running) {
        *busy.entry(*backend).or_default() += 1;
    }
    let mut free = MAX_RUNNING.saturating_sub(busy.values().sum());
    let mut due = Vec::new();
    for (key, lane) in lanes {
        let running = busy.entry(key.1).or_default();
        let waits = lane.running || lane.queue.is_empty() || lane.retry_at.is_some_and(|after| after > now);
        if free > 0 && !waits && *running < MAX_RUNNING_PER_BACKEND {
            (free, *running) = (free - 1, *running + 1);
            due.push(*key);
        }
    }
    due
}

async fn sleep_until(when: Option<Instant>) {
    match when {
        Some(when) => tokio::time::sleep_until(when).await,
        None => std::future::pending().await,
    }
}

fn is_committed(state: &TransactionState) -> bool {
    matches!(state, TransactionState::Committed { .. })
}

/// Outcome of a publish task, which decides whether the task is retried.
#[derive(Debug, PartialEq)]
enum Verdict {
    /// Published, except for these tablets, which failed permanently.
    Done(HashSet<TabletId>),
    /// A possibly transient failure of these tablets, or of all if `None`.
    Faulty(Option<HashSet<TabletId>>, Error),
    /// The backend was unreachable.
    Unreachable(Error),
}

fn classify(result: Result<Option<Output>>) -> Verdict {
    let failures = match result {
        Ok(Some(Output::Tablets(done))) => done.failures,
        Ok(_) => Vec::new(),
        Err(error) if error.kind().is_transient() || error.kind() == ErrorKind::Cancelled => {
            return Verdict::Unreachable(error);
        }
        Err(error) => return Verdict::Faulty(None, error),
    };
    let failed = failures.iter().map(|failure| TabletId(failure.tablet_id)).collect();
    let error = |failure: &v1::TabletFailure| failure.error.as_ref().map(status::from_wire);
    let errors: Vec<Error> = failures.iter().filter_map(error).collect();
    let lasting = |error: &&Error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Conflict);
    match errors.iter().find(|error| !lasting(error)) {
        Some(error) => Verdict::Faulty(Some(failed), error.clone()),
        None => {
            if let Some(error) = errors.first() {
                tracing::warn!(tablets = failures.len(), %error, "replicas missed a load and need repair");
            }
            Verdict::Done(failed)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::tests::{begin, finish, loads, state_of};

    fn failures(errors: &[Error]) -> Result<Option<Output>> {
        let failure = |(tablet, error): (usize, &Error)| v1::TabletFailure {
            tablet_id: tablet as u64,
            error: Some(status::to_wire(error)),
        };
        let failures = errors.iter().enumerate().map(failure).collect();
        Ok(Some(Output::Tablets(v1::TabletsDone { failures, stats: Vec::new() })))
    }

    #[test]
    fn task_results_are_classified() {
        let (away, gap, disk) = (Error::unavailable("away"), Error::conflict("gap"), Error::no_space("full"));
        let first = HashSet::from([TabletId(0)]);
        assert_eq!(classify(Ok(None)), Verdict::Done(HashSet::new()));
        assert_eq!(classify(failures(&[])), Verdict::Done(HashSet::new()));
        assert_eq!(classify(failures(std::slice::from_ref(&gap))), Verdict::Done(first));
        let both = HashSet::from([TabletId(0), TabletId(1)]);
        assert_eq!(classify(failures(&[gap, disk.clone()])), Verdict::Faulty(Some(both), disk.clone()));
        assert_eq!(classify(Err(disk.clone())), Verdict::Faulty(None, disk));
        assert_eq!(classify(Err(away.clone())), Verdict::Unreachable(away));
    }

    #[test]
    fn a_backend_that_hangs_takes_only_its_share() {
        let state = crate::load::sample::state(crate::load::sample::table(&[(1, &[10])], &[1, 2]));
        let publication = Publication::new(&state, &crate::load::sample::committed(7, 8, &[(1, 2)])).map(Arc::new);
        let now = Instant::now();
        let (hung, well) = (BackendId(1), BackendId(2));
        let lane = || Lane { queue: publication.iter().cloned().collect(), ..Lane::default() };
        let tables = (0..1_000).map(TableId);
        let mut lanes: HashMap<LaneKey, Lane> = tables.map(|table| ((table, hung), lane())).collect();
        lanes.extend((0..20).map(|table| ((TableId(table), well), lane())));
        let count = |due: &[LaneKey], backend| due.iter().filter(|(_, at)| *at == backend).count();
        let first = due(&lanes, now);
        assert_eq!((count(&first, hung), count(&first, well)), (MAX_RUNNING_PER_BACKEND, 20));
        for key in &first {
            lanes.get_mut(key).unwrap().running = true;
        }
        assert!(due(&lanes, now).is_empty(), "its share is taken");
        for table in 0..20 {
            lanes.insert((TableId(table), well), lane());
        }
        assert_eq!(due(&lanes, now).len(), 20, "the others go on");
        lanes.insert((TableId(0), well), Lane { retry_at: Some(now + RETRY_AFTER), ..lane() });
        lanes.insert((TableId(1), well), Lane::default());
        assert_eq!(due(&lanes, now).len(), 18, "neither before its time nor with nothing to do");
        let many = (0..1_000).map(|table| ((TableId(table), BackendId(table)), lane())).collect();
        assert_eq!(due(&many, now).len(), MAX_RUNNING);
    }

    /// Runs the publisher until the transaction reaches the `wanted` state.
    async fn until(loads: &Loads, plan: &v1::LoadPlan, wanted: &str) {
        let shutdown = Shutdown::new();
        let mut applied = loads.shared.meta.applied();
        let task = shutdown.spawn(run(loads.clone(), loads.shared.backends.events(), shutdown.clone()));
        while state_of(&loads.shared.meta, plan) != wanted {
            applied.changed().await.unwrap();
        }
        shutdown.begin();
        task.await.unwrap();
    }

    #[tokio::test]
    async fn a_load_past_its_deadline_is_aborted() {
        let (loads, meta) = loads(1).await;
        let plan = loads.begin(&begin("known")).await.unwrap();
        let (db, table) = meta.view(|state| {
            let transaction = &state.transactions[&TransactionId(plan.transaction_id)];
            (transaction.db, transaction.table)
        });
        let late = Command::BeginTransaction { label: "late".to_owned(), db, table, now_ms: 0, deadline_ms: 1 };
        let coffer_fe_meta::command::Outcome::Created(id) = meta.propose(late).await.unwrap() else { panic!("no id") };
        until(&loads, &v1::LoadPlan { transaction_id: id, ..v1::LoadPlan::default() }, "ABORTED").await;
        assert_eq!(state_of(&meta, &plan), "PREPARE");
    }

    #[tokio::test]
    async fn a_committed_load_of_a_dropped_table_does_not_wait_for_ever() {
        let (loads, meta) = loads(1).await;
        let plan = loads.begin(&begin("l")).await.unwrap();
        assert_eq!(loads.finish(&finish(&plan, 3)).await, Ok(false));
        let db = meta.view(|state| state.transactions[&TransactionId(plan.transaction_id)].db);
        meta.propose(Command::DropTable { db, table: TableId(plan.table_id) }).await.unwrap();
        until(&loads, &plan, "VISIBLE").await;
    }
}
