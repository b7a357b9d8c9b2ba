//! Starts the backend's components in order and stops them in reverse.

use crate::agent::AgentService;
use crate::agent::queue::Deps;
use crate::agent::report::Process;
use crate::cluster::Cluster;
use crate::compact::{Compaction, expiry};
use crate::config::Config;
use crate::http;
use crate::limits::{DISK_CHECK_INTERVAL, SWEEP_INTERVAL};
use crate::load::rejects::ErrorLogs;
use crate::load::service::TabletsService;
use crate::load::stream::StreamDeps;
use crate::load::{LoadDeps, broker};
use crate::metrics::Metrics;
use crate::repair::{ReplicasService, scrub};
use crate::scan::ScanService;
use crate::scan::set_aside::SetAsideService;
use crate::tablet::TabletStore;
use crate::task::blocking;
use crate::throttle::PaceService;
use crate::transfer::archive::VersionsService;
use crate::transfer::attached::Attached;
use crate::transfer::cache::Cache;
use crate::transfer::copy::CopiesService;
use crate::transfer::origins::OriginsService;
use crate::upkeep::UpkeepService;
use arrow_flight::flight_service_server::FlightServiceServer;
use coffer_proto::channel::{self, MAX_MESSAGE_BYTES};
use coffer_proto::secret::{self, Trust};
use coffer_proto::v1::agent_server::AgentServer;
use coffer_proto::v1::checksums_server::ChecksumsServer;
use coffer_proto::v1::continuations_server::ContinuationsServer;
use coffer_proto::v1::copies_server::CopiesServer;
use coffer_proto::v1::options_server::OptionsServer;
use coffer_proto::v1::origins_server::OriginsServer;
use coffer_proto::v1::pace_server::PaceServer;
use coffer_proto::v1::recovery_server::RecoveryServer;
use coffer_proto::v1::replicas_server::ReplicasServer;
use coffer_proto::v1::resume_server::ResumeServer;
use coffer_proto::v1::row_counts_server::RowCountsServer;
use coffer_proto::v1::set_aside_rows_server::SetAsideRowsServer;
use coffer_proto::v1::tablets_server::TabletsServer;
use coffer_proto::v1::upkeep_server::UpkeepServer;
use coffer_proto::v1::versions_server::VersionsServer;
use coffer_proto::{options, tls};
use coffer_stdx::error::Context;
use coffer_stdx::net::Listener;
use coffer_stdx::options::Changes;
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::{Error, Result, notify, time};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::MissedTickBehavior;

/// Run a backend until `shutdown` begins. Fails when it cannot start: a port is taken, a directory is in use or broken.
pub async fn run(config: Config, shutdown: Shutdown) -> Result<()> {
    Node::bind(config).await?.serve(shutdown).await
}

/// A backend whose ports are bound.
#[derive(Debug)]
pub struct Node {
    config: Config,
    grpc: Listener,
    http: Listener,
    start_time_ms: u64,
}

impl Node {
    pub async fn bind(config: Config) -> Result<Node> {
        tls::load(&config.tls)?;
        secret::establish(Trust {
            secret_file: &config.cluster_secret_file,
            network: config.trust_network,
            certificates: config.tls.between_processes(),
            listen: &config.grpc_listen,
        })?;
        let grpc = listen("grpc_listen", &config.grpc_listen).await?;
        let http = listen("http_listen", &config.http_listen).await?;
        Ok(Node { config, grpc, http, start_time_ms: time::now_ms() })
    }

    /// The gRPC and the HTTP address.
    pub fn addresses(&self) -> Result<(SocketAddr, SocketAddr)> {
        let address = |listener: &Listener| listener.local_addr().context(|| "address of a listener");
        Ok((address(&self.grpc)?, address(&self.http)?))
    }

    pub async fn serve(self, shutdown: Shutdown) -> Result<()> {
        let http_port = self.addresses()?.1.port();
        let Node { config, grpc, http, start_time_ms } = self;
        let (config, metrics) = (Arc::new(config), Arc::new(Metrics::new()));
        let (store, cluster, cache) = open_disks(config.clone()).await?;
        let load = LoadDeps::new(store.clone(), cluster.clone(), metrics.clone(), &config);
        let deps = Deps {
            store: store.clone(),
            cluster: cluster.clone(),
            config: config.clone(),
            metrics: metrics.clone(),
            shutdown: shutdown.clone(),
        };
        let agent = AgentService::new(deps, Process { start_time_ms, http_port });
        let attached = Attached { cluster: cluster.clone(), config: config.clone(), cache: cache.clone() };
        let scans = ScanService::new(store.clone(), metrics.clone()).with_attached(Arc::new(attached));
        let compaction = Compaction {
            store: store.clone(),
            config: config.clone(),
            metrics,
            shutdown: shutdown.clone(),
            merging: Arc::default(),
        };
        let streams = StreamDeps {
            load: load.clone(),
            error_logs: ErrorLogs::default(),
            config: config.clone(),
            shutdown: shutdown.clone(),
        };
        tracing::info!(
            tablets = store.count(),
            bad = store.bad_tablets().len(),
            grpc = config.grpc_listen,
            http = config.http_listen,
            "backend is up"
        );
        notify::ready(&shutdown);
        let replicas = ReplicasService::new(store.clone());
        let origins = OriginsService(store.clone());
        let versions = VersionsService::new(store.clone(), config.clone());
        let (copies, tablets) = (CopiesService::new(store.clone(), config.clone()), TabletsService::new(load));
        let options = options::service(config.clone(), apply_changed_options);
        let routes = http::routes(streams.clone(), config.metrics_public);
        let scrubber = shutdown.spawn(scrub::run(store.clone(), config.clone(), shutdown.clone()));
        shutdown.spawn(expiry::run(compaction.clone(), cluster));
        let upkeep = UpkeepService::new(compaction.clone());
        let compactor = shutdown.spawn(compaction.run());
        let sweeper = shutdown.spawn(sweep(store, cache, config.clone(), shutdown.clone()));
        let grpc_services =
            GrpcServices { agent, tablets, replicas, versions, origins, copies, upkeep, options, scans, streams };
        // Shutdown also waits for the servers: their open connections keep the store alive, and with it the data
        // directory locks, which must be released before a backend can restart in this process.
        let services = [
            shutdown.spawn(serve_grpc(grpc, grpc_services, shutdown.clone())),
            shutdown.spawn(serve_http(http, routes, shutdown.clone())),
        ];
        let ended = until_end(services, &shutdown).await;
        if !shutdown.finish(Duration::from_secs(config.stop_wait_s.get())).await {
            tracing::warn!("loads or tasks still run; they end with the process and are repeated or discarded later");
        }
        compactor.abort();
        sweeper.abort();
        scrubber.abort();
        tracing::info!("backend stopped");
        ended
    }
}

async fn open_disks(config: Arc<Config>) -> Result<(Arc<TabletStore>, Arc<Cluster>, Arc<Cache>)> {
    blocking(move || {
        let store = TabletStore::open_dirs(&config.directories()?)?;
        for disk in store.disks().iter().filter(|disk| !disk.usable()) {
            let (path, fault) = (disk.root().display(), disk.fault().unwrap_or_default());
            tracing::error!(%path, fault, "data directory is unusable; continuing without it and its replicas");
        }
        Ok((store.clone(), Cluster::new(store.clone())?, Arc::new(Cache::new(store, config))))
    })
    .await
}

type Service = tokio::task::JoinHandle<Result<()>>;

/// Wait for the shutdown or for a service that fails.
async fn until_end(services: [Service; 2], shutdown: &Shutdown) -> Result<()> {
    let [grpc, http] = services;
    let gone = |_| Error::bug("a service panicked; see the log");
    tokio::select! {
        () = shutdown.begun() => Ok(()),
        ended = grpc => ended.map_err(gone)?,
        ended = http => ended.map_err(gone)?,
    }
}

async fn listen(option: &str, address: &str) -> Result<Listener> {
    Listener::bind(address).await.map_err(|error| {
        let hint = if error.kind() == std::io::ErrorKind::AddrInUse { "; another process has this port" } else { "" };
        Error::unavailable(format!("cannot listen on {address} (option {option}): {error}{hint}"))
    })
}

struct GrpcServices {
    agent: AgentService,
    tablets: TabletsService,
    replicas: ReplicasService,
    versions: VersionsService,
    origins: OriginsService,
    copies: CopiesService,
    upkeep: UpkeepService,
    options: OptionsServer<options::Service<Config>>,
    scans: ScanService,
    streams: StreamDeps,
}

async fn serve_grpc(listener: Listener, services: GrpcServices, shutdown: Shutdown) -> Result<()> {
    let GrpcServices { agent, tablets, replicas, versions, origins, copies, upkeep, options, scans, streams } =
        services;
    let (limit, versions) = (MAX_MESSAGE_BYTES, Arc::new(versions));
    channel::server()
        .layer(secret::guard())
        .add_service(RecoveryServer::new(agent.recovery()).max_decoding_message_size(limit))
        .add_service(ResumeServer::new(agent.resume()).max_decoding_message_size(channel::MAX_FILE_LIST_BYTES))
        .add_service(AgentServer::new(agent).max_decoding_message_size(limit).max_encoding_message_size(limit))
        .add_service(TabletsServer::new(tablets).max_decoding_message_size(limit).max_encoding_message_size(limit))
        .add_service(ReplicasServer::new(replicas).max_encoding_message_size(limit))
        .add_service(CopiesServer::new(copies).max_decoding_message_size(channel::MAX_FILE_LIST_BYTES))
        .add_service(
            ContinuationsServer::from_arc(Arc::clone(&versions))
                .max_decoding_message_size(channel::MAX_FILE_LIST_BYTES),
        )
        .add_service(VersionsServer::from_arc(versions).max_decoding_message_size(channel::MAX_FILE_LIST_BYTES))
        .add_service(OriginsServer::new(origins).max_decoding_message_size(limit))
        .add_service(SetAsideRowsServer::new(SetAsideService(upkeep.store())).max_decoding_message_size(limit))
        .add_service(UpkeepServer::new(upkeep).max_decoding_message_size(limit))
        .add_service(PaceServer::new(PaceService))
        .add_service(options)
        .add_service(coffer_proto::links::service(&shutdown, Vec::new))
        .add_service(broker::service(streams))
        .add_service(ChecksumsServer::new(scans.checksums()).max_decoding_message_size(limit))
        .add_service(RowCountsServer::new(scans.clone()).max_decoding_message_size(limit))
        .add_service(FlightServiceServer::new(scans).max_decoding_message_size(limit).max_encoding_message_size(limit))
        .serve_with_incoming_shutdown(channel::incoming(listener), async move { shutdown.begun().await })
        .await
        .map_err(|error| Error::unavailable(format!("gRPC service: {error}")))
}

async fn serve_http(listener: Listener, routes: axum::Router, shutdown: Shutdown) -> Result<()> {
    coffer_proto::http::serve(listener, routes, shutdown).await;
    Ok(())
}

/// Applies a changed log level. The other runtime options are re-read on each use.
fn apply_changed_options(config: &Config, changed: &Changes) -> Result<()> {
    if changed.contains_key("log.level") { config.log.apply() } else { Ok(()) }
}

/// Probe the disks and sweep the trash and the cache periodically until shutdown.
async fn sweep(store: Arc<TabletStore>, cache: Arc<Cache>, config: Arc<Config>, shutdown: Shutdown) {
    let (mut looks, mut ticks) = (tokio::time::interval(DISK_CHECK_INTERVAL), tokio::time::interval(SWEEP_INTERVAL));
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let work: fn(&TabletStore, Duration) = tokio::select! {
            _ = looks.tick() => |store, _| store.look_after_disks(),
            _ = ticks.tick() => |store, keep| store.sweep(keep),
            () = shutdown.begun() => return,
        };
        let (store, keep) = (store.clone(), Duration::from_secs(config.trash_keep_s.get()));
        let cache = cache.clone();
        let done = blocking(move || {
            work(&store, keep);
            cache.evict(0);
            Ok(())
        });
        if let Err(error) = done.await {
            tracing::warn!(%error, "disks and trash");
        }
    }
}
