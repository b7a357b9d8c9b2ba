//! One contender in the benchmark: Coffer's store (direct or through a broker), or an external tool.

use super::data::Workload;
use super::ours;
use super::peers::Peer;
use super::transfers::{Streams, Transfers};
use crate::timing::Timing;
use coffer_stdx::{Result, fsx};
use coffer_store::Store;
use std::sync::Arc;

/// An external tool's warm-up tries these multiples of Coffer's number of parallel transfers.
const PEER_STREAM_FACTORS: [usize; 3] = [1, 2, 4];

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

    pub(crate) async fn choose_streams(&self, transfers: &Transfers<'_>, load: &Workload) -> Result<Streams> {
        match self {
            Contender::Ours { .. } => Ok(Streams::fixed(load.streams)),
            Contender::Peer(peer) => {
                let offered = PEER_STREAM_FACTORS.map(|factor| factor * load.streams);
                transfers.warm_up(peer, &load.run, &offered).await
            }
        }
    }

    pub(crate) async fn upload(
        &self,
        transfers: &Transfers<'_>,
        load: &Workload,
        folder: &str,
        streams: &Streams,
    ) -> Result<Timing> {
        match self {
            Contender::Ours { store, .. } => {
                transfers.cache_source()?;
                Ok(Timing::of(&[], None, ours::upload(store, load, folder)).await?.1)
            }
            Contender::Peer(peer) => transfers.upload(peer, folder, streams.up.count).await,
        }
    }

    pub(crate) async fn download(
        &self,
        transfers: &Transfers<'_>,
        load: &Workload,
        folder: &str,
        streams: &Streams,
    ) -> Result<Timing> {
        match self {
            Contender::Ours { store, .. } => {
                let target = transfers.target.as_path();
                fsx::create_dir(target)?;
                transfers.evict_stored().await?;
                Ok(Timing::of(&[], Some(target), ours::download(store, load, folder, target)).await?.1)
            }
            Contender::Peer(peer) => transfers.download(peer, folder, streams.down.count).await,
        }
    }
}
