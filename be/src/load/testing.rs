//! Test helpers: a backend with one data directory, and servers to send loads to.

use super::LoadDeps;
use crate::cluster::Cluster;
use crate::config::Config;
use crate::load::memory::LoadMemory;
use crate::metrics::Metrics;
use crate::tablet::TabletStore;
use coffer_proto::channel;
use coffer_proto::v1::tablets_server::{Tablets, TabletsServer};
use std::path::Path;
use std::sync::Arc;

pub(crate) fn deps(dir: &Path, memory: u64) -> LoadDeps {
    let store = TabletStore::open(&[dir.to_owned()]).unwrap();
    let cluster = Cluster::new(store.clone()).unwrap();
    let metrics = Arc::new(Metrics::new());
    let mut deps = LoadDeps::new(store, cluster, metrics.clone(), &Config::default());
    deps.memory = LoadMemory::new(memory, metrics.load_memory_bytes.clone());
    deps
}

/// Serve `tablets` on loopback with small flow control windows. Returns the address.
pub(crate) async fn serve(tablets: impl Tablets) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = channel::server().initial_stream_window_size(65_535).add_service(TabletsServer::new(tablets));
    tokio::spawn(server.serve_with_incoming(channel::incoming(listener)));
    address
}
