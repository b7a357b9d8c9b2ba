//! Loads rows from files and statements into tablets.
//!
//! Layers, bottom to top: [`memory`], [`batches`], [`senders`] | [`receiver`] (writes local files) | [`targets`] (local
//! and remote replicas) | [`coordinator`] (one load across its backends) | [`service`] (gRPC access for frontends) |
//! [`stream`] (files over HTTP) | [`broker`] (files from a store).

mod automatic;
pub mod batches;
pub mod broker;
pub mod coordinator;
pub mod memory;
pub mod receiver;
pub mod rejects;
pub mod senders;
pub mod service;
pub mod stream;
pub mod targets;
#[cfg(test)]
pub(crate) mod testing;

use crate::cluster::Cluster;
use crate::config::Config;
use crate::load::memory::LoadMemory;
use crate::metrics::Metrics;
use crate::tablet::TabletStore;
use coffer_stdx::{Error, Result};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

#[derive(Debug, Clone)]
pub struct LoadDeps {
    pub store: Arc<TabletStore>,
    /// Connections to the leader and to other backends.
    pub cluster: Arc<Cluster>,
    pub memory: Arc<LoadMemory>,
    pub metrics: Arc<Metrics>,
    /// Permits for loads that this backend coordinates.
    permits: Arc<Semaphore>,
    max_loads: usize,
    writers: Arc<senders::Writers>,
}

impl LoadDeps {
    pub fn new(store: Arc<TabletStore>, cluster: Arc<Cluster>, metrics: Arc<Metrics>, config: &Config) -> LoadDeps {
        LoadDeps {
            store,
            cluster,
            memory: LoadMemory::new(config.load_memory_mib << 20, metrics.load_memory_bytes.clone()),
            metrics,
            permits: Arc::new(Semaphore::new(config.max_loads)),
            max_loads: config.max_loads,
            writers: Arc::default(),
        }
    }

    /// Acquire a permit for one more load; fails with `Limit` if none is free.
    pub fn place(&self) -> Result<OwnedSemaphorePermit> {
        self.permits.clone().try_acquire_owned().map_err(|_| {
            Error::limit(format!("{} loads run on this backend already (option max_loads); try again", self.max_loads))
        })
    }
}
