//! State shared by the backend control streams, the garbage collector (`reconcile`) and the broker ping tasks.

use super::brokers::Brokers;
use super::health::Health;
use super::rates::{Activity, Rates};
use super::registry::{Presence, Registry};
use super::replica_locks::ReplicaLocks;
use super::tasks::Tasks;
use crate::config::Config;
use crate::keyring::Keyring;
use crate::links::Reports;
use crate::rate_hours::limits_at;
use crate::running_queries::RunningQueries;
use coffer_fe_meta::catalog::cluster::{Access, Repository};
use coffer_fe_meta::catalog::rate::RateLimits;
use coffer_fe_meta::state::State;
use coffer_proto::channel::{self, Channels};
use coffer_proto::ids::{BackendId, TransactionId};
use coffer_proto::v1;
use coffer_stdx::active::Active;
use coffer_stdx::time::now_ms;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use tokio::sync::{broadcast, watch};

/// Capacity of the event buffer for slow receivers.
const EVENTS_KEPT: usize = 1_024;
const MAX_CHANNELS: usize = 1_024;

/// A change in a backend's connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The backend registered.
    Up {
        backend: BackendId,
        /// Loads written on the backend but neither published nor discarded.
        staged: Vec<TransactionId>,
    },
    /// The backend's control stream broke.
    Down { backend: BackendId },
}

#[derive(Debug)]
pub(super) struct Hub {
    pub(super) config: Arc<Config>,
    pub(super) registry: Registry,
    pub(super) tasks: Tasks,
    /// For calls beside the control stream.
    pub(super) channels: Channels,
    pub(super) brokers: Brokers,
    pub(super) rates: Rates,
    pub(super) queries: RunningQueries,
    pub(super) health: Health,
    pub(super) links: Reports,
    /// On a follower: the backends that the leader does not pick as coordinators.
    pub(super) poor_coordinators: watch::Sender<BTreeSet<BackendId>>,
    /// On a follower: the leader, if it can relay scans.
    pub(super) relay: watch::Sender<Option<String>>,
    pub(super) unrepeatable: Active,
    /// Replicas that are being copied or dropped.
    pub(super) replica_locks: Arc<ReplicaLocks>,
    /// Decrypts repository secrets.
    pub(super) keyring: Keyring,
    pub(super) events: broadcast::Sender<Event>,
    /// On a follower: the live backends, as reported by the leader.
    pub(super) remote: RwLock<Vec<v1::BackendAddress>>,
    /// The process start time and a counter, from which unique ids are built.
    serial: (u64, AtomicU64),
}

impl Hub {
    pub(super) fn new(config: Arc<Config>) -> Hub {
        let (key, inner) = config.metadata_key_paths();
        let keyring = Keyring::at(key).or_at(inner);
        // Load the key before any repository is opened. Errors are ignored here because `key_management` reports them.
        let _ = keyring.load();
        Hub {
            config,
            keyring,
            registry: Registry::default(),
            tasks: Tasks::default(),
            channels: Channels::new(channel::connect_bulk, MAX_CHANNELS),
            brokers: Brokers::default(),
            rates: Rates::default(),
            queries: RunningQueries::default(),
            health: Health::default(),
            links: Reports::default(),
            poor_coordinators: watch::Sender::default(),
            relay: watch::Sender::default(),
            unrepeatable: Active::default(),
            replica_locks: Arc::default(),
            events: broadcast::Sender::new(EVENTS_KEPT),
            remote: RwLock::default(),
            serial: (now_ms(), AtomicU64::new(0)),
        }
    }

    /// A task id suffix that is unique in the cluster.
    pub(super) fn unique(&self) -> String {
        format!("{}-{}", self.serial.0, self.serial.1.fetch_add(1, Ordering::Relaxed))
    }

    /// A repository's rate limit, divided evenly among its live brokers or backends; `None` if no limit was ever set.
    pub(super) fn limit(&self, state: &State, repository: &Repository) -> Option<v1::RateLimit> {
        let limits = limits_at(repository, now_ms())?;
        let carriers = match &repository.access {
            Access::Broker(name) => self.brokers.alive(name),
            Access::S3 | Access::Hdfs | Access::Local => self.registry.alive(),
        };
        Some(self.rates.announce(&format!("{}/{}", state.cluster_id, repository.id), limits.share(carriers)))
    }

    /// One broker's share of a repository's rate limit, based on which brokers in its group are active.
    pub(super) fn limit_at(
        &self,
        state: &State,
        repository: &Repository,
        name: &str,
        address: &str,
    ) -> Option<v1::RateLimit> {
        let (general, limits) = (self.limit(state, repository)?, limits_at(repository, now_ms())?);
        let (up, down) = self.brokers.activity(name, address, &general.key);
        let share = RateLimits { upload: up.share(limits.upload), download: down.share(limits.download) };
        Some(self.rates.announce_to(address, &general, share))
    }

    /// Each live backend's share of the rate limit of a repository without a broker, based on which backends have
    /// transfers.
    pub(super) fn limits_at_backends(
        &self,
        state: &State,
        repository: &Repository,
    ) -> Option<Vec<(BackendId, v1::RateLimit)>> {
        let (general, limits) = (self.limit(state, repository)?, limits_at(repository, now_ms())?);
        let carriers = self.tasks.carriers(&general.key);
        let carries = |backend: &BackendId| carriers.get(backend).copied().unwrap_or_default();
        let alive: Vec<BackendId> =
            self.registry.ids().into_iter().filter(|id| self.registry.presence(*id) == Presence::Up).collect();
        let (mut up, mut down) = (Activity::default(), Activity::default());
        for (uploads, downloads) in alive.iter().map(carries) {
            up.count(uploads);
            down.count(downloads);
        }
        let share = |backend: BackendId| {
            let (uploads, downloads) = carries(&backend);
            let upload = Activity { asker: uploads, ..up }.share(limits.upload);
            let download = Activity { asker: downloads, ..down }.share(limits.download);
            (backend, self.rates.announce_to(&format!("backend {backend}"), &general, RateLimits { upload, download }))
        };
        Some(alive.into_iter().map(share).collect())
    }

    /// The live backends reported by the leader; empty if this frontend is the leader.
    pub(super) fn remote(&self) -> Vec<v1::BackendAddress> {
        if self.rates.leads() {
            return Vec::new();
        }
        self.remote.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The addresses of the backends that registered with this leader or, on a follower, that the leader reports live.
    pub(super) fn addresses(&self) -> Vec<v1::BackendAddress> {
        let remote = self.remote();
        if !remote.is_empty() {
            return remote;
        }
        let known = self.registry.ids().into_iter().filter_map(|id| Some((id, self.registry.status(id)?)));
        known
            .filter(|(_, status)| status.http_port != 0)
            .map(|(id, status)| {
                let host = status.address.rsplit_once(':').map_or("", |(host, _)| host);
                v1::BackendAddress {
                    backend_id: id.0,
                    http: format!("{host}:{}", status.http_port),
                    grpc: status.address,
                }
            })
            .collect()
    }
}
