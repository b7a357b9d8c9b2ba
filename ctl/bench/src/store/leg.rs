//! One contender in the benchmark: Coffer's store (direct or through a broker), or an external tool.

use super::data::Workload;
use super::ours;
use super::peers::Peer;
use coffer_stdx::Result;
use coffer_stdx::error::Context;
use coffer_store::Store;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A client whose transfers are timed.
#[derive(Debug)]
pub(crate) enum Contender {
    Ours { name: &'static str, store: Arc<dyn Store> },
    Peer(Peer),
}

impl Contender {
    pub(crate) fn ours(name: &'static str, store: Arc<dyn Store>) -> Contender {
        Contender::Ours { name, store }
    }

    pub(crate) fn peer(peer: Peer) -> Contender {
        Contender::Peer(peer)
    }

    pub(crate) fn name(&self) -> &str {
        match self {
            Contender::Ours { name, .. } => name,
            Contender::Peer(peer) => &peer.name,
        }
    }

    /// Whether this is an external tool, which serves as a baseline for Coffer's store.
    pub(crate) fn is_peer(&self) -> bool {
        matches!(self, Contender::Peer(_))
    }

    pub(crate) async fn upload(&self, load: &Workload, folder: &str) -> Result<Duration> {
        if let Contender::Peer(peer) = self {
            peer.prepare(folder).await?;
        }
        let begun = Instant::now();
        match self {
            Contender::Ours { store, .. } => ours::upload(store, load, folder).await?,
            Contender::Peer(peer) => peer.upload(load, folder).await?,
        }
        Ok(begun.elapsed())
    }

    /// Download the files into the new directory `target` and return the elapsed time.
    pub(crate) async fn download(&self, load: &Workload, folder: &str, target: &Path) -> Result<Duration> {
        std::fs::create_dir_all(target).context(|| format!("create {}", target.display()))?;
        let begun = Instant::now();
        match self {
            Contender::Ours { store, .. } => ours::download(store, load, folder, target).await?,
            Contender::Peer(peer) => peer.download(load, folder, target).await?,
        }
        Ok(begun.elapsed())
    }
}
