//! Starts the frontend's components in order and stops them in reverse.
//!
//! Ports are bound first, so that a second process on this machine fails at once with a clear message. Then the
//! metadata is opened (a single frontend becomes leader here), then the components that use it, and last the services,
//! through which other frontends reach this one. Shutdown rejects new statements, gives running ones a grace period and
//! closes the log last. Acknowledged writes are durable in any case.

use crate::audit::Audit;
use crate::exec::Context;
use crate::exec::processes::Processes;
use crate::login::Login;
use crate::metrics::Metrics;
use crate::mysql::Server;
use crate::{forward, http, load};
use coffer_fe_cluster::config::Config;
use coffer_fe_cluster::handover::Handover;
use coffer_fe_cluster::timeouts::Timeouts;
use coffer_fe_cluster::{backends, key_management};
use coffer_fe_meta::error::{Context as _, Error, Result};
use coffer_fe_meta::limits;
use coffer_fe_query::Engine;
use coffer_fe_raft::{Meta, Opening};
use coffer_proto::secret::{self, Trust};
use coffer_proto::{channel, links, tls};
use coffer_stdx::net::Listener;
use coffer_stdx::notify;
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::time::now_ms;
use futures::future::BoxFuture;
use std::net::SocketAddr;
use std::sync::Arc;

/// Runs a frontend until `shutdown`. Fails to start if a port is taken or the metadata is in use or damaged.
pub async fn run(config: Config, shutdown: Shutdown) -> Result<()> {
    Node::bind(config).await?.serve(shutdown).await
}

/// A frontend that has bound its ports but is not serving yet.
#[derive(Debug)]
pub struct Node {
    config: Config,
    mysql: Listener,
    http: Listener,
    grpc: Listener,
    query_workers: bool,
}

struct Parts {
    context: Context,
    metrics: Metrics,
}

impl Node {
    /// Binds the ports. A configured port of 0 is replaced by the assigned one.
    pub async fn bind(mut config: Config) -> Result<Node> {
        config.check()?;
        Timeouts::check()?;
        tls::load(&config.tls)?;
        secret::establish(Trust {
            secret_file: &config.cluster_secret_file,
            network: config.trust_network,
            certificates: config.tls.between_processes(),
            listen: &config.grpc_listen.to_string(),
        })?;
        let mysql = listen("mysql_listen", &mut config.mysql_listen).await?;
        let http = listen("http_listen", &mut config.http_listen).await?;
        let grpc = listen("grpc_listen", &mut config.grpc_listen).await?;
        Ok(Node { config, mysql, http, grpc, query_workers: false })
    }

    /// Makes queries run in child processes of this executable, whose `main` must call [`coffer_fe_query::run_worker`]
    /// when the only argument is [`coffer_fe_query::WORKER_ARGUMENT`].
    pub fn with_query_workers(self) -> Node {
        Node { query_workers: true, ..self }
    }

    /// The configuration, with the bound ports.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Serves until `shutdown` begins, or until a listener or the metadata log fails.
    pub async fn serve(self, shutdown: Shutdown) -> Result<()> {
        self.boxed(shutdown).await
    }

    /// An unboxed future is compiled again, with all that it awaits, in each crate that awaits it.
    fn boxed(self, shutdown: Shutdown) -> BoxFuture<'static, Result<()>> {
        Box::pin(self.open_and_serve(shutdown))
    }

    async fn open_and_serve(self, shutdown: Shutdown) -> Result<()> {
        let Node { config, mysql, http, grpc, query_workers } = self;
        let config = Arc::new(config);
        // Joining a cluster may take a while, so let shutdown cancel it.
        let meta = match shutdown.token().run_until_cancelled(Meta::take_part(opening(&config))).await {
            Some(meta) => meta?,
            None => return Ok(()),
        };
        let parts = start(meta.clone(), Arc::clone(&config), query_workers, &shutdown)?;
        tracing::info!(
            mysql = %config.mysql_listen,
            http = %config.http_listen,
            grpc = %config.grpc_listen,
            meta_dir = %config.meta_dir.display(),
            "frontend is up"
        );
        let outcome = services(parts, mysql, http, grpc, &meta, &shutdown).await;
        if !shutdown.finish(limits::STOP_TIMEOUT).await {
            tracing::warn!(seconds = limits::STOP_TIMEOUT.as_secs(), "aborting the statements that are still running");
        }
        meta.stop().await;
        tracing::info!("frontend stopped");
        outcome
    }
}

fn opening(config: &Config) -> Opening {
    Opening {
        dir: config.meta_dir.clone(),
        address: config.grpc_address(),
        helper: Some(config.helper.clone()).filter(|helper| !helper.is_empty()),
        mysql_port: config.mysql_listen.port(),
        http_port: config.http_listen.port(),
        started_ms: now_ms(),
    }
}

fn start(meta: Meta, config: Arc<Config>, query_workers: bool, shutdown: &Shutdown) -> Result<Parts> {
    let backends = backends::start(meta.clone(), Arc::clone(&config), shutdown.clone());
    key_management::begin(&meta, backends.keyring())?;
    shutdown.spawn(key_management::follow(meta.clone(), backends.clone(), shutdown.clone()));
    let metrics = Metrics::new()?;
    let audit = match config.audit_log {
        true => Audit::start(&config.audit_path(), metrics.clone())?,
        false => Audit::off(),
    };
    let login = Login::new(meta.clone(), metrics.clone(), audit.clone());
    let loads = load::spawn(
        meta.clone(),
        backends.clone(),
        Arc::clone(&config),
        login.clone(),
        audit.clone(),
        shutdown.clone(),
    );
    let new_engine = if query_workers { Engine::with_workers } else { Engine::new };
    let engine = new_engine(meta.clone(), backends.clone(), &config)?;
    let jobs = coffer_fe_backup::start_duties(meta.clone(), backends.clone(), Arc::clone(&config), shutdown.clone());
    shutdown.spawn(coffer_fe_raft::membership::supervise(meta.clone(), shutdown.clone()));
    shutdown.spawn(coffer_fe_raft::upgrade::supervise(meta.clone(), shutdown.clone()));
    coffer_fe_raft::fetch::start(meta.clone(), shutdown);
    Handover::new(&meta, &backends).start(shutdown);
    let (processes, started_ms, dynamics) = (Processes::default(), now_ms(), crate::exec::dynamic::Dynamics::default());
    let context =
        Context { meta, backends, loads, engine, jobs, login, audit, config, dynamics, processes, started_ms };
    let engine = context.engine.clone().with_backup_state(Arc::new(forward::BackupTables(context.clone())));
    let context = Context { engine, ..context };
    shutdown.spawn(forward::follow(context.clone(), shutdown.clone()));
    shutdown.spawn(crate::exec::partition_scheduler::run(context.clone(), shutdown.clone()));
    shutdown.spawn(crate::exec::purge::run(context.clone(), shutdown.clone()));
    Ok(Parts { context, metrics })
}

/// Runs all listeners until shutdown, or until a listener or the Raft log fails.
async fn services(
    parts: Parts,
    mysql: Listener,
    http_listener: Listener,
    grpc: Listener,
    meta: &Meta,
    shutdown: &Shutdown,
) -> Result<()> {
    let Parts { context, metrics } = parts;
    let server = Server::new(context.clone(), metrics.clone(), shutdown.clone());
    shutdown.spawn(server.run(mysql));
    shutdown.spawn(notify_ready(meta.clone(), shutdown.clone()));
    let grpc_stop = shutdown.token();
    let (catalog, own) = (meta.clone(), context.config.grpc_address());
    let all_peers = move || catalog.view(|state| coffer_fe_cluster::links::addresses(state, &own));
    let internal = channel::server()
        .layer(secret::guard())
        .add_service(coffer_fe_raft::service::service(context.meta.clone()))
        .add_service(coffer_fe_raft::fetch::service(meta.clone()))
        .add_service(forward::service(context.clone()))
        .add_service(links::service(shutdown, all_peers))
        .add_service(coffer_fe_cluster::links::Relay::new(meta))
        .add_service(Handover::new(meta, &context.backends).service())
        .add_service(context.backends.queries().service(context.meta.clone()))
        .add_service(coffer_fe_backup::history::service(context.backup()))
        .add_service(load::service::service(context.loads.clone()))
        .add_service(load::automatic::service(context.loads.clone()))
        .serve_with_incoming_shutdown(channel::incoming(grpc), async move { grpc_stop.cancelled().await });
    let pages = coffer_proto::http::serve(http_listener, http::router(context, metrics), shutdown.clone());
    let mut internal = shutdown.spawn(internal);
    let mut pages = shutdown.spawn(pages);
    let ended = |what: &str| Error::bug(format!("the {what} service died"));
    tokio::select! {
        () = shutdown.begun() => Ok(()),
        error = meta.failed() => Err(error),
        served = &mut internal => match served {
            Ok(served) => served.map_err(|error| Error::unavailable(format!("gRPC service: {error}"))),
            Err(_) => Err(ended("gRPC")),
        },
        served = &mut pages => match served {
            Ok(()) if shutdown.is_begun() => Ok(()),
            Ok(()) => Err(ended("HTTP")),
            Err(_) => Err(ended("HTTP")),
        },
    }
}

/// Notifies systemd once statements that need the leader can be served, or after a timeout: the first frontend of a
/// cluster may start long before the others.
async fn notify_ready(meta: Meta, shutdown: Shutdown) {
    let answered = async {
        while meta.unready().is_some() {
            tokio::time::sleep(limits::LEADER_RETRY_INTERVAL).await;
        }
    };
    let _ = tokio::time::timeout(limits::READY_TIMEOUT, answered).await;
    notify::ready(&shutdown);
}

async fn listen(option: &str, address: &mut SocketAddr) -> Result<Listener> {
    let listener = Listener::bind(&address.to_string()).await.map_err(|error| {
        let advice = match error.kind() {
            std::io::ErrorKind::AddrInUse => "; another process has this port: stop it or choose another port",
            _ => "",
        };
        Error::unavailable(format!("cannot listen on {address} (option {option}): {error}{advice}"))
    })?;
    *address = listener.local_addr().context(|| "look at a listener")?;
    Ok(listener)
}
