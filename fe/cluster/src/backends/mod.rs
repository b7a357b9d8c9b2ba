//! Backend and broker status on the leader, and task dispatch to backends.
//!
//! The leader holds one `Agent.Control` stream to each backend ([`control`]). It sends tasks ([`tasks`]) and receives
//! heartbeats, tablet reports, progress and results ([`registry`]). Every frontend pings the brokers ([`ping`]). None
//! of this is replicated: a new leader starts empty and relearns it within a second. Unclaimed tablets are removed
//! after each report ([`reconcile`]).
//!
//! A backend answers a repeated task id with its earlier result, so reuse an id only for identical work, and otherwise
//! use [`Backends::unique`]. [`Backends::run`] sends a task, resends it after a reconnect and returns its result;
//! dropping the future cancels it. Concurrent runs of one id share a single task. Work that has a gRPC service
//! of its own goes through [`Backends::call`].
//!
//! If this process crashes, backends finish their work and keep the results only as files. The next leader runs the
//! same ids again and gets the same results.
//!
//! Modules: `registry`, `tasks`, `rates`, `hosts`, `replica_locks` and `claims` stand alone; `hub` holds the state that
//! the others share.

pub mod brokers;
pub mod claims;
mod control;
mod health;
mod hosts;
mod hub;
mod ping;
mod rates;
mod reach;
pub mod reconcile;
mod recovery;
mod redundant_replicas;
pub mod registry;
mod replica_locks;
mod storage;
pub mod tasks;

pub use crate::compat::in_replica_locks::*;
pub use brokers::BrokerStatus;
pub use health::Fault;
pub use hub::Event;
pub use recovery::{SetAsideTablet, set_aside, set_aside_tablets};
pub use registry::{BackendStatus, Coordinated, Presence, Replica, TabletSums};
pub use replica_locks::CopyGuard;

use crate::config::Config;
use crate::keyring::Keyring;
use crate::running_queries::RunningQueries;
use coffer_fe_meta::catalog::cluster::{Backend, Repository};
use coffer_fe_meta::catalog::table::Tablet;
use coffer_fe_meta::state::State;
use coffer_fe_raft::Meta;
use coffer_proto::ids::{BackendId, RepositoryId, TabletId};
use coffer_proto::{links, status, v1};
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::{Error, Result};
use hub::Hub;
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio::sync::{broadcast, watch};
use tonic::transport::Channel;

/// How long a task waits for a disconnected backend before it fails.
pub const DEAD_AFTER: Duration = Duration::from_secs(15);

/// How long to wait for cancelled tasks to end.
pub const SETTLE_WITHIN: Duration = Duration::from_secs(10);

/// A cheaply cloned handle to the cluster's backends and brokers.
#[derive(Clone, Debug)]
pub struct Backends {
    hub: Arc<Hub>,
    /// Whether the background tasks run; false for [`Backends::disconnected`].
    connected: bool,
}

/// Connects to the catalog's backends and brokers, until `shutdown`.
pub fn start(meta: Meta, config: Arc<Config>, shutdown: Shutdown) -> Backends {
    let hub = Arc::new(Hub::new(config));
    shutdown.spawn(control::supervise(meta.clone(), Arc::clone(&hub), shutdown.clone()));
    shutdown.spawn(reconcile::follow(meta.clone(), Arc::clone(&hub), shutdown.clone()));
    shutdown.spawn(ping::supervise(meta.clone(), Arc::clone(&hub), shutdown.clone()));
    shutdown.spawn(shutdown.token().run_until_cancelled_owned(hosts::follow(meta.clone())));
    let (shared, own) = (Arc::clone(&hub), hub.config.grpc_address());
    shutdown.spawn(shutdown.token().run_until_cancelled_owned(async move { shared.links.follow_own(&own).await }));
    let backends = Backends { hub, connected: true };
    shutdown.spawn(health::follow(meta, backends.clone(), shutdown.clone()));
    backends
}

impl Backends {
    /// A handle that never connects to any backend, for tests of higher layers.
    pub fn disconnected(config: Arc<Config>) -> Backends {
        Backends { hub: Arc::new(Hub::new(config)), connected: false }
    }

    /// A backend's last reported status; `None` if this frontend does not track it.
    pub fn status(&self, backend: BackendId) -> Option<BackendStatus> {
        self.hub.registry.status(backend)
    }

    /// Whether the backend's stream is up and its last heartbeat is recent.
    pub fn alive(&self, backend: BackendId) -> bool {
        match self.hub.registry.presence(backend) {
            Presence::Up => true,
            Presence::Down { .. } => false,
            Presence::Unknown => self.hub.remote().iter().any(|alive| alive.backend_id == backend.0),
        }
    }

    /// The total and the available bytes of a backend's disks; `None` unless it is alive.
    pub fn disk_space(&self, backend: BackendId) -> Option<(u64, u64)> {
        let disks = self.alive(backend).then(|| self.status(backend).unwrap_or_default().disks)?;
        Some(disks.iter().fold((0, 0), |sum, disk| (sum.0 + disk.total_bytes, sum.1 + disk.available_bytes)))
    }

    /// Stores the leader's list of live backends, which is used only while this frontend is a follower.
    pub fn heard(&self, alive: Vec<v1::BackendAddress>) {
        *self.hub.remote.write().unwrap_or_else(PoisonError::into_inner) = alive;
    }

    /// Whether a backend is up and, if not, for how long it has been down.
    pub fn presence(&self, backend: BackendId) -> Presence {
        self.hub.registry.presence(backend)
    }

    /// The stream loads that each backend reports it is coordinating.
    pub fn coordinated(&self) -> Vec<Coordinated> {
        self.hub.registry.coordinated()
    }

    /// The addresses of the backends that registered with this leader or, on a follower, that the leader reports live.
    pub fn addresses(&self) -> Vec<v1::BackendAddress> {
        self.hub.addresses()
    }

    /// What one backend reported about one tablet.
    pub fn tablet_stat(&self, tablet: TabletId, backend: BackendId) -> Option<v1::TabletStat> {
        self.hub.registry.tablet_stat(tablet, backend)
    }

    pub fn replica(&self, tablet: TabletId, backend: BackendId) -> Replica {
        self.hub.registry.replica(tablet, backend)
    }

    /// Calls `with` with a lookup function over a consistent view of all replica states.
    pub fn look<T>(&self, with: impl FnOnce(&dyn Fn(TabletId, BackendId) -> Replica) -> T) -> T {
        self.hub.registry.look(with)
    }

    /// Keeps `reconcile` from dropping a replica that the catalog does not list yet. `None` if a drop is in progress.
    pub fn keep(&self, tablet: TabletId, backend: BackendId) -> Option<CopyGuard> {
        self.hub.replica_locks.keep((tablet, backend))
    }

    /// Row and byte totals over tablets, for SHOW.
    pub fn tablet_sums<'a>(&self, tablets: impl IntoIterator<Item = &'a Tablet>) -> TabletSums {
        self.hub.registry.sums(tablets)
    }

    /// Waits up to `limit` until a connection attempt to each backend has ended; a new leader has not made any yet.
    pub async fn acquainted(&self, backends: &[BackendId], limit: Duration) {
        if !self.connected {
            return;
        }
        let mut changes = self.hub.registry.changes();
        let wait = async {
            while self.hub.registry.has_untried(backends) {
                if changes.changed().await.is_err() {
                    return;
                }
            }
        };
        // A timeout is not an error: backends that were not reached count as dead.
        let _ = tokio::time::timeout(limit, wait).await;
    }

    /// A counter that changes when a backend or broker goes up or down.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.hub.registry.changes()
    }

    /// Subscribes to backend events. A receiver that lags by more than about a thousand loses the oldest.
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.hub.events.subscribe()
    }

    /// A broker's status; `None` before its first ping.
    pub fn broker_status(&self, name: &str, address: &str) -> Option<BrokerStatus> {
        self.hub.brokers.status(name, address)
    }

    /// The storage spec of a repository, to open with [`crate::protection::connect`]. Live brokers come first,
    /// preferring those on the host `near`; `turn` rotates equally preferred brokers to spread the load.
    pub fn storage_spec(
        &self,
        state: &State,
        repository: &Repository,
        near: &str,
        turn: u64,
    ) -> Result<v1::StorageSpec> {
        let mut spec = storage::spec(&self.hub.brokers, &state.brokers, repository, near, turn)?;
        let fails = |broker: &String| {
            self.hub.links.faults.borrow().get(broker).is_some_and(|faults| faults.contains_key(&repository.location))
        };
        spec.brokers.sort_by_cached_key(fails);
        spec.limit = self.hub.limit(state, repository);
        crate::protection::with_properties(spec, self.hub.keyring.open(&repository.properties)?)
    }

    /// The addresses of the broker group `name`, ordered as in [`Backends::storage_spec`].
    pub fn broker_addresses(&self, state: &State, name: &str, near: &str, turn: u64) -> Result<Vec<String>> {
        storage::addresses(&self.hub.brokers, &state.brokers, name, near, turn)
    }

    /// The queries of this frontend that may still read from backends.
    pub fn queries(&self) -> &RunningQueries {
        &self.hub.queries
    }

    pub fn keyring(&self) -> &Keyring {
        &self.hub.keyring
    }

    /// The failure of a repository's last health check, if any.
    pub fn repository_fault(&self, repository: RepositoryId) -> Option<Fault> {
        self.hub.health.fault(repository)
    }

    /// A task id suffix that has never been used.
    pub fn unique(&self) -> String {
        self.hub.unique()
    }

    /// Waits up to [`SETTLE_WITHIN`] for a backend's cancelled tasks with these id prefixes to end.
    pub async fn settled(&self, backend: BackendId, prefixes: &[String]) {
        let wait = async {
            let mut ended = self.hub.tasks.ended();
            while self.hub.tasks.stopping(backend, prefixes) {
                if ended.changed().await.is_err() {
                    return;
                }
            }
        };
        if tokio::time::timeout(SETTLE_WITHIN, wait).await.is_err() {
            tracing::warn!(%backend, "cancelled tasks did not end in time");
        }
    }

    /// Runs a task on a backend and returns its result. Fails with `Unavailable` if the backend stays down for
    /// [`DEAD_AFTER`], and with `NotLeader` if this frontend loses leadership.
    pub async fn run(
        &self,
        backend: BackendId,
        task_id: String,
        work: v1::task::Work,
    ) -> Result<Option<v1::task_result::Output>> {
        self.run_with_progress(backend, task_id, work, |_| ()).await
    }

    pub async fn run_with_progress(
        &self,
        backend: BackendId,
        task_id: String,
        work: v1::task::Work,
        on_progress: impl Fn(&v1::Progress) + Send,
    ) -> Result<Option<v1::task_result::Output>> {
        let mut changes = self.hub.registry.changes();
        let mut handle = self.hub.tasks.submit(backend, task_id, work)?;
        let address = self.status(backend).unwrap_or_default().address;
        let mut observed = Box::pin(links::observe(&address));
        loop {
            let seen = handle.state();
            if let Some(result) = seen.result {
                return result;
            }
            if let Some(progress) = &seen.progress {
                on_progress(progress);
            }
            let timeout = match self.hub.registry.presence(backend) {
                Presence::Up => Duration::MAX,
                Presence::Down { since } => DEAD_AFTER.saturating_sub(since),
                Presence::Unknown => return Err(self.not_alive_error(backend)),
            };
            tokio::select! {
                () = handle.changed() => (),
                never = &mut observed, if self.connected => match never {},
                _ = changes.changed() => (),
                () = sleep(timeout) => return Err(self.not_alive_error(backend)),
            }
        }
    }

    /// Calls one of a backend's gRPC services. Like a task, the call stops when the future is dropped. It fails with
    /// `Unavailable` as soon as the backend's heartbeats stop, long before the connection would time out.
    pub async fn call<T, F>(&self, backend: &Backend, request: impl FnOnce(Channel) -> F) -> Result<T>
    where
        F: Future<Output = Result<T, tonic::Status>>,
    {
        let (address, channels) = (backend.address(), &self.hub.channels);
        let name = format!("backend {address}");
        let reply = tokio::select! {
            reply = request(channels.to(&address)?) => reply,
            never = links::observe(&address) => match never {},
            () = self.until(|| !self.alive(backend.id)) => {
                channels.renew(&address);
                return Err(Error::unavailable(format!("{name} stopped answering; see SHOW BACKENDS")));
            }
        };
        reply.map_err(|error| {
            if status::is_transport(&error) {
                channels.renew(&address);
            }
            status::from_status(&error, &name)
        })
    }

    /// Waits until `has_happened`, which is asked again whenever a backend or broker goes up or down.
    pub async fn until(&self, has_happened: impl Fn() -> bool) {
        let mut changes = self.changes();
        while !has_happened() {
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    fn not_alive_error(&self, backend: BackendId) -> Error {
        match self.hub.registry.status(backend) {
            Some(status) => {
                let why = if status.alive { status.disk_faults() } else { status.error };
                Error::unavailable(format!("backend {} is not alive: {why}", status.address))
            }
            None => Error::unavailable(format!("backend {backend} is not part of the cluster")),
        }
    }
}

/// Sleeps for `duration`; [`Duration::MAX`] means forever. Tokio caps it at about 30 years, which is long enough.
async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}

#[cfg(test)]
mod tests;
