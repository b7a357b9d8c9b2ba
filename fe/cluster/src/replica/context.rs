//! The state that replica moves share with loads.

use super::holds::Holds;
use crate::backends::Backends;
use crate::config::Config;
use coffer_fe_raft::Meta;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Coordinates replica moves with loads. Clones share their state.
#[derive(Clone)]
pub struct Replicas {
    pub(super) meta: Meta,
    pub(super) backends: Backends,
    pub(super) config: Arc<Config>,
    holds: Holds,
    moved: Arc<AtomicU64>,
    /// Whether replicas are being moved off decommissioned or lost backends, or added to tablets that lack some.
    pub(super) draining: Arc<AtomicBool>,
}

impl Replicas {
    pub fn new(meta: Meta, backends: Backends, config: Arc<Config>) -> Replicas {
        Replicas { meta, backends, config, holds: Holds::default(), moved: Arc::default(), draining: Arc::default() }
    }

    /// The tables whose new loads must wait for a move.
    pub fn holds(&self) -> &Holds {
        &self.holds
    }

    /// A counter that rises when a lost replica may have been replaced, so committed loads must be published again.
    pub fn moved(&self) -> u64 {
        self.moved.load(Ordering::Relaxed)
    }

    pub(super) fn record_move(&self) {
        self.moved.fetch_add(1, Ordering::Relaxed);
    }
}

/// A test fixture with one table whose backends are unreachable.
#[cfg(test)]
pub(super) async fn disconnected() -> coffer_stdx::Result<(Replicas, Meta)> {
    let (meta, config) = (super::fixtures::meta_with_table().await?, Arc::new(Config::default()));
    Ok((Replicas::new(meta.clone(), Backends::disconnected(Arc::clone(&config)), config), meta))
}
