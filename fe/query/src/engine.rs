//! The entry point for queries: takes a snapshot of the catalog and runs the statement in a worker process or in this one.

use crate::backup_state::BackupState;
use crate::lookup::Snapshot;
use crate::scan::pin::Clock;
use crate::scan::source::{Flight, Source};
use crate::worker::Workers;
use crate::{Caller, Described, Executor, QueryStream, Request};
use coffer_fe_cluster::backends::Backends;
use coffer_fe_cluster::config::Config;
use coffer_fe_cluster::running_queries::RunningQueries;
use coffer_fe_meta::state::State;
use coffer_fe_raft::Meta;
use coffer_mysql::Column;
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;
use futures::{FutureExt, StreamExt};
use std::sync::Arc;

/// Plans and runs queries. Cheap to clone.
#[derive(Clone)]
pub struct Engine {
    meta: Meta,
    queries: RunningQueries,
    backups: Option<Arc<dyn BackupState>>,
    pub(super) runner: Runner,
}

#[derive(Clone)]
pub(super) enum Runner {
    InProcess(Executor),
    Workers(Workers),
}

impl Engine {
    /// An engine that runs queries in this process. `query_memory_mb` then bounds only sorts, joins and aggregates.
    pub fn new(meta: Meta, backends: Backends, config: &Config) -> Result<Engine> {
        let queries = backends.queries().clone();
        Ok(Engine { queries, ..Engine::over(meta, Arc::new(Flight::new(Arc::new(backends))), config)? })
    }

    pub fn with_workers(meta: Meta, backends: Backends, config: &Config) -> Result<Engine> {
        Ok(Engine {
            meta,
            queries: backends.queries().clone(),
            backups: None,
            runner: Runner::Workers(Workers::new(Arc::new(backends), config)?),
        })
    }

    pub(super) fn over(meta: Meta, source: Arc<dyn Source>, config: &Config) -> Result<Engine> {
        Ok(Engine {
            meta,
            queries: RunningQueries::default(),
            backups: None,
            runner: Runner::InProcess(Executor::new(source, config.query_memory_mb << 20)?),
        })
    }

    /// Sets the source of the `information_schema` tables about backups.
    #[must_use]
    pub fn with_backup_state(self, backups: Arc<dyn BackupState>) -> Engine {
        Engine { backups: Some(backups), ..self }
    }

    /// Plans a statement and starts it. The returned stream yields its rows.
    pub async fn query(&self, caller: &Caller, sql: &str) -> Result<QueryStream> {
        self.run(Request::new(caller, sql, now_ms())).await
    }

    /// Like [`Engine::query`], for the source query of a statement that writes: `now()` returns `now_ms`, and a cast of
    /// an invalid value fails instead of giving NULL.
    pub async fn query_at(&self, caller: &Caller, sql: &str, now_ms: u64) -> Result<QueryStream> {
        self.run(Request { strict: true, ..Request::new(caller, sql, now_ms) }).await
    }

    /// Like [`Engine::query_at`], for the SELECT that finds the rows of an UPDATE or DELETE. Its WHERE condition is
    /// evaluated again, as written, on each row that it selects. The stream fails if the two results differ.
    pub async fn query_to_change(&self, caller: &Caller, sql: &str, now_ms: u64) -> Result<QueryStream> {
        self.run(Request { strict: true, recheck: true, ..Request::new(caller, sql, now_ms) }).await
    }

    pub(crate) async fn run(&self, request: Request) -> Result<QueryStream> {
        let snapshot = self.snapshot(&request.caller);
        let running = self.queries.begin(&snapshot.state);
        let mut stream = match &self.runner {
            Runner::InProcess(executor) => executor.query(request, snapshot).boxed().await?,
            Runner::Workers(workers) => workers.query(request, snapshot).await?,
        };
        stream.batches = stream
            .batches
            .inspect(move |_| {
                let _until_dropped = &running;
            })
            .boxed();
        Ok(stream)
    }

    /// The result columns of a query, without running it.
    pub async fn columns(&self, caller: &Caller, sql: &str) -> Result<Vec<Column>> {
        let (request, snapshot) = (Request::new(caller, sql, now_ms()), self.snapshot(caller));
        let empty = match &self.runner {
            Runner::InProcess(executor) => executor.prepare(request, snapshot).boxed().await,
            Runner::Workers(workers) => workers.prepare(request, snapshot).await,
        };
        Ok(empty?.columns)
    }

    /// Analyzes a query for storage by CREATE VIEW. Fails if the caller may not read one of its tables.
    pub async fn describe(&self, caller: &Caller, sql: &str) -> Result<Described> {
        let (request, snapshot) = (Request::new(caller, sql, now_ms()), self.snapshot(caller));
        match &self.runner {
            Runner::InProcess(executor) => executor.describe(request, snapshot).boxed().await,
            Runner::Workers(workers) => workers.describe(request, snapshot).await,
        }
    }

    pub(super) fn snapshot(&self, caller: &Caller) -> Arc<Snapshot> {
        let clock = Clock {
            now_ms: now_ms(),
            zone: caller.variables.get("time_zone").map_or("UTC", String::as_str).to_owned(),
        };
        Arc::new(Snapshot {
            state: self.meta.view(State::without_ended_transactions),
            who: caller.who.clone(),
            clock,
            backups: self.backups.clone(),
        })
    }
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Engine")
    }
}
