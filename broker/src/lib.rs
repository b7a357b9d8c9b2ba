//! The broker: the object store trait, served over gRPC.
//!
//! A broker is stateless. It turns the calls of broker.proto into calls on a [`coffer_store::Store`], limits their
//! memory use and records metrics. Killing it loses only the streams in progress: an incomplete object is never
//! visible, and its sender retries on this or another broker.
//!
//! Modules, bottom to top: `allocator`, `config`, `limits`, `metrics`, `fence`, `callers` | `stores`, `admission`,
//! `rate_limits` | `receive` | `service`, `http`.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod admission;
mod allocator;
pub mod callers;
mod compat;
pub mod config;
pub mod fence;
pub mod http;
pub mod limits;
pub mod metrics;
pub mod rate_limits;
pub mod receive;
pub mod service;
pub mod stores;

use coffer_stdx::net::Listener;
pub use compat::*;

use admission::Admission;
use coffer_proto::channel::{MAX_MESSAGE_BYTES, incoming, server};
use coffer_proto::listener::Io;
use coffer_proto::secret::{self, Trust};
use coffer_proto::v1::batches_server::BatchesServer;
use coffer_proto::v1::broker_server::BrokerServer;
use coffer_proto::v1::uploads_server::UploadsServer;
use coffer_proto::{options, tls};
use coffer_stdx::error::Context;
use coffer_stdx::options::Changes;
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::{Error, Result, fsx, notify};
use coffer_store::{Budget, LocalAccess};
use config::Config;
use futures::{Stream, StreamExt, stream};
use limits::{CONNECTION_WINDOW_BYTES, Shares, WRITE_WINDOW_BYTES};
use metrics::Metrics;
use rate_limits::BrokerLimits;
use service::{Memory, Objects, Service};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use stores::Stores;
use tokio::time::Instant;

/// Listen and serve until `shutdown` begins, then let running requests finish.
pub async fn run(config: Config, shutdown: Shutdown) -> Result<()> {
    allocator::tune();
    Bound::bind(config).await?.serve(shutdown).await
}

/// A broker that has bound its ports but is not serving yet.
#[derive(Debug)]
pub struct Bound {
    config: Arc<Config>,
    grpc: Listener,
    http: Listener,
}

impl Bound {
    /// Validates the configuration, loads the certificates and secret, and binds the ports.
    pub async fn bind(config: Config) -> Result<Bound> {
        config.check()?;
        tls::load(&config.tls)?;
        secret::establish(Trust {
            secret_file: &config.cluster_secret_file,
            network: config.trust_network,
            certificates: config.tls.between_processes(),
            listen: &config.listen,
        })?;
        let grpc = listen("listen", &config.listen).await?;
        let http = listen("http_listen", &config.http_listen).await?;
        Ok(Bound { config: Arc::new(config), grpc, http })
    }

    /// The bound gRPC address, with the actual port if 0 was configured.
    pub fn grpc_address(&self) -> Result<SocketAddr> {
        self.grpc.local_addr().context(|| "look at the gRPC port")
    }

    pub fn http_address(&self) -> Result<SocketAddr> {
        self.http.local_addr().context(|| "look at the HTTP port")
    }

    /// Serve until `shutdown` begins, then let running requests finish for the configured time.
    pub async fn serve(self, shutdown: Shutdown) -> Result<()> {
        let config = &self.config;
        let metrics = Metrics::new()?;
        let shares = Shares::of(config.memory_budget_mib);
        let [reads, writes, parts] = [shares.reads, shares.writes, shares.parts].map(Budget::new);
        let memory = Memory {
            reads: Admission::new(reads.clone()),
            writes: Admission::new(writes.clone()),
            parts: parts.clone(),
        };
        let pace =
            BrokerLimits::new(config.max_upload_bytes_per_second.get(), config.max_download_bytes_per_second.get());
        let pace = Arc::new(pace);
        let access = LocalAccess { roots: config.local_roots.clone(), conf_dir: config.conf_dir.clone() };
        let stores = Arc::new(Stores::new(access, config.allow_null, parts.clone(), metrics.clone()));
        let pages = http::Pages {
            metrics: metrics.clone(),
            budgets: vec![("reads", reads), ("writes", writes), ("parts", parts)],
            metrics_public: config.metrics_public,
            shutdown: shutdown.clone(),
        };
        tracing::info!(grpc = %self.grpc_address()?, http = %self.http_address()?, roots = ?config.local_roots, "broker serves");
        warn_about_read_only_roots(&config.local_roots);
        notify::ready(&shutdown);

        let sweep = sweep(Arc::clone(&stores), Arc::clone(config), shutdown.clone());
        let sweep = tokio::spawn(sweep);
        let changing = Arc::clone(&pace);
        let options =
            options::service(Arc::clone(config), move |config, changed| apply_changes(config, changed, &changing));
        let service = Service::new(stores, metrics, pace, memory);
        let batches = BatchesServer::new(service.clone());
        let uploads = UploadsServer::new(service.clone());
        let objects = Objects(service.clone());
        let service = BrokerServer::new(service)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let token = shutdown.token();
        let grpc = server()
            .initial_stream_window_size(WRITE_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .layer(secret::guard())
            .add_service(service)
            .add_service(objects)
            .add_service(uploads)
            .add_service(batches)
            .add_service(options)
            .add_service(coffer_proto::links::service(&shutdown, Vec::new))
            .serve_with_incoming_shutdown(until_shutdown(self.grpc, &shutdown), async move { token.cancelled().await });
        let http = coffer_proto::http::serve(self.http, http::router(pages), shutdown.clone());
        let both = async {
            let (grpc, ()) = tokio::join!(grpc, http);
            grpc.map_err(|error| Error::unavailable(format!("gRPC server: {error}")))
        };
        let outcome = tokio::select! {
            outcome = both => outcome,
            () = drain_deadline(&shutdown, config) => {
                tracing::warn!(seconds = config.drain_seconds.get(), "aborting the requests that are still running");
                Ok(())
            }
        };
        sweep.abort();
        tracing::info!("broker stopped");
        outcome
    }
}

/// Warns about read-only `local_roots`. They are not an error, because they may hold read-only repositories.
fn warn_about_read_only_roots(roots: &[PathBuf]) {
    for root in roots {
        let shown = root.display();
        match fsx::is_read_only(root) {
            Ok(false) => {}
            Ok(true) => tracing::warn!(
                "local_roots: {shown} is read-only here, so no backup can go there; under systemd the unit needs ReadWritePaths={shown}"
            ),
            Err(error) => tracing::warn!("local_roots: {error}"),
        }
    }
}

/// Yields new connections until shutdown, then closes the port. Otherwise the kernel would keep accepting connections,
/// and clients would wait instead of failing over.
fn until_shutdown(listener: Listener, shutdown: &Shutdown) -> impl Stream<Item = std::io::Result<Io>> + use<> {
    stream::unfold((incoming(listener), shutdown.token()), |(mut connections, token)| async move {
        tokio::select! {
            connection = connections.next() => Some((connection?, (connections, token))),
            () = token.cancelled() => None,
        }
    })
}

/// Completes `drain_seconds` after the shutdown begins.
async fn drain_deadline(shutdown: &Shutdown, config: &Config) {
    shutdown.begun().await;
    tokio::time::sleep(Duration::from_secs(config.drain_seconds.get())).await;
}

/// Applies changes to the rate limits and the log level. The other runtime options are re-read on each use.
fn apply_changes(config: &Config, changed: &Changes, pace: &BrokerLimits) -> Result<()> {
    pace.configure(config.max_upload_bytes_per_second.get(), config.max_download_bytes_per_second.get());
    if changed.contains_key("log.level") { config.log.apply() } else { Ok(()) }
}

async fn sweep(stores: Arc<Stores>, config: Arc<Config>, shutdown: Shutdown) {
    let mut ticks = tokio::time::interval(limits::SWEEP_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while !shutdown.is_begun() {
        ticks.tick().await;
        stores.sweep(Instant::now().into_std(), Duration::from_secs(config.store_idle_seconds.get()));
    }
}

async fn listen(option: &str, address: &str) -> Result<Listener> {
    Listener::bind(address).await.map_err(|error| {
        let advice = match error.kind() {
            std::io::ErrorKind::AddrInUse => "; another process has this port: stop it or choose another port",
            _ => "",
        };
        Error::unavailable(format!("cannot listen on {address} (option {option}): {error}{advice}"))
    })
}
