//! Load transactions, from begin to visible.
//!
//! A coordinator (a backend for an HTTP client, or INSERT in this process) begins a transaction, writes rows to
//! backends and finishes. Finishing commits through Raft if a majority of the replicas of every touched tablet has the
//! rows ([`quorum`]); from then on the load becomes visible despite any failure. The leader publishes it to all
//! backends ([`publisher`], [`publication`]) and makes it visible once a majority of every tablet's replicas has the
//! new version.
//!
//! A crash before the commit leaves staged rows, which are discarded when the leader aborts the load ([`orphans`]). A
//! crash after it leaves a committed transaction, which the next leader publishes. When a backend registers after an
//! outage, its staged rows are published or discarded, and missed versions are published in order. A replica that never
//! received a load's rows does not advance past it, and serves no later versions until it is repaired
//! ([`coffer_fe_cluster::replica::repair`]).
//!
//! A two-phase load stays precommitted, with its rows durable on a majority, until the client commits or aborts it
//! ([`two_phase`]) or it times out.
//!
//! Modules, bottom to top: `quorum`, `label`, `leader_forwarding`, `ledger`, `orphans` | `publication` | this file |
//! `probe` | `delete`, `rewrite`, `automatic`, `two_phase`, `broker`, `publisher`, `service`, `connectors`, `http`.

pub mod automatic;
pub(crate) mod broker;
mod connectors;
mod delete;
pub mod http;
pub(crate) mod label;
mod leader_forwarding;
mod ledger;
mod leftovers;
mod orphans;
pub(crate) mod probe;
mod publication;
mod publisher;
mod quorum;
pub(crate) mod rewrite;
#[cfg(test)]
mod sample;
pub mod service;
mod two_phase;

use crate::audit::Audit;
pub use crate::compat::in_load::*;
use crate::login::Login;
use coffer_fe_cluster::backends::Backends;
use coffer_fe_cluster::config::Config;
use coffer_fe_cluster::replica::balance::Balancer;
use coffer_fe_cluster::replica::{Replicas, decommission};
use coffer_fe_meta::account::{Privilege, Who};
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::catalog::transaction::TransactionState;
use coffer_fe_meta::command::{Command, Outcome};
use coffer_fe_meta::error::table_denied;
use coffer_fe_meta::state::State;
use coffer_fe_raft::{Meta, Request};
use coffer_fe_sql::ast::ObjectName;
use coffer_proto::ids::{BackendId, DbId, TableId, TransactionId};
use coffer_proto::v1;
use coffer_stdx::active::{Active, ActiveGuard};
use coffer_stdx::error::Reason;
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use ledger::Ledger;
use orphans::Claims;
use quorum::Verdict;
use std::collections::BTreeSet;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

const MAX_TIMEOUT_S: u64 = 259_200;
const MAX_REQUEST_ID_BYTES: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Begin {
    pub database: String,
    pub table: String,
    pub label: String,
    /// Seconds within which the load must commit; 0 uses the configured default.
    pub timeout_s: u32,
}

/// Handle to the load transaction manager. Cheap to clone.
#[derive(Clone)]
pub struct Loads {
    shared: Arc<Shared>,
}

struct Shared {
    meta: Meta,
    backends: Backends,
    config: Arc<Config>,
    login: Login,
    audit: Audit,
    shutdown: Shutdown,
    /// Round-robin counter that picks the backend for redirects and INSERTs.
    turn: AtomicUsize,
    /// Tracks replica moves, which delay new loads and change the backends on which loads are published.
    replicas: Replicas,
    balancer: Balancer,
    /// Stream loads, for the audit log.
    ledger: Ledger,
    /// The transactions of the INSERT statements and Broker Load jobs that run here.
    inserts: Active,
    /// Open loads begun here without a request id. Their coordinators do not report them in heartbeats.
    unreported: Mutex<BTreeSet<TransactionId>>,
    /// Held while a load creates partitions, so that two loads do not propose the same one.
    adding_partitions: tokio::sync::Mutex<()>,
    /// Permits that limit concurrent Broker Load jobs.
    broker_slots: tokio::sync::Semaphore,
}

/// Starts the load publisher and the tasks that drain and balance backends. All stop at `shutdown`.
pub fn spawn(
    meta: Meta,
    backends: Backends,
    config: Arc<Config>,
    login: Login,
    audit: Audit,
    shutdown: Shutdown,
) -> Loads {
    let loads = Loads::new(meta, backends, config, login, audit, shutdown.clone());
    shutdown.spawn(publisher::run(loads.clone(), loads.shared.backends.events(), shutdown.clone()));
    shutdown.spawn(decommission::run(loads.shared.replicas.clone(), shutdown.clone()));
    shutdown.spawn(loads.balancer().clone().run(loads.shared.replicas.clone(), shutdown.clone()));
    loads
}

impl Loads {
    pub(crate) fn balancer(&self) -> &Balancer {
        &self.shared.balancer
    }

    fn new(
        meta: Meta,
        backends: Backends,
        config: Arc<Config>,
        login: Login,
        audit: Audit,
        shutdown: Shutdown,
    ) -> Loads {
        let turn = AtomicUsize::new(0);
        let replicas = Replicas::new(meta.clone(), backends.clone(), Arc::clone(&config));
        let ledger = Ledger::default();
        let shared = Shared {
            meta,
            backends,
            config,
            login,
            audit,
            shutdown,
            turn,
            replicas,
            balancer: Balancer::default(),
            ledger,
            inserts: Active::default(),
            unreported: Mutex::default(),
            adding_partitions: tokio::sync::Mutex::default(),
            broker_slots: tokio::sync::Semaphore::new(broker::RUNNING_JOBS),
        };
        Loads { shared: Arc::new(shared) }
    }

    fn meta(&self) -> &Meta {
        &self.shared.meta
    }

    /// Waits for a read barrier, so that users and tables are up to date.
    pub async fn newest(&self) -> Result<()> {
        self.shared.meta.barrier().await
    }

    /// Authenticates a user and checks the LOAD privilege on the table.
    pub async fn authorize(&self, user: &str, password: &str, host: &str, database: &str, table: &str) -> Result<Who> {
        let who = self.shared.login.check(user, password, host).await?;
        self.shared.meta.view(|state| {
            let may = state.rights(&who)?.holds_on_table(Privilege::Load, database, table);
            if may { Ok(()) } else { Err(table_denied("LOAD", &who.name(), table)) }
        })?;
        Ok(who)
    }

    /// Opens a transaction and returns the plan that says where to send its rows.
    pub async fn begin(&self, begin: &Begin) -> Result<v1::LoadPlan> {
        label::check(&begin.label)?;
        let name = ObjectName { database: Some(begin.database.clone()), name: begin.table.clone() };
        let meta = &self.shared.meta;
        let (db, table) = meta.view(|state| {
            let (database, table) = state.table(&name, None)?;
            Ok::<_, Error>((database.id, table.id))
        })?;
        self.shared.replicas.holds().wait(table).await;
        let timeout_s = self.timeout_s(begin.timeout_s);
        let now_ms = now_ms();
        let deadline_ms = now_ms + timeout_s * 1_000;
        let command = Command::BeginTransaction { label: begin.label.clone(), db, table, now_ms, deadline_ms };
        // Errors from the state machine carry no `Reason`, so add the reason for a duplicate label here.
        let begun = meta.propose(command).await.map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists => error.with_reason(meta.view(|state| label_reason(state, db, &begin.label))),
            _ => error,
        });
        let id = match begun? {
            Outcome::Created(id) => TransactionId(id),
            other => return Err(Error::bug(format!("begin of a load answered {other:?}"))),
        };
        Ok(v1::LoadPlan { timeout_s: timeout_s as u32, ..self.plan_of(id)? })
    }

    fn timeout_s(&self, asked: u32) -> u64 {
        match u64::from(asked) {
            0 => self.shared.config.load_timeout_s.get(),
            given => given.min(MAX_TIMEOUT_S),
        }
    }

    fn plan_of(&self, id: TransactionId) -> Result<v1::LoadPlan> {
        let addresses = self.shared.backends.addresses();
        let mut plan = self.shared.meta.view(|state| {
            let transaction = state.transactions.get(&id).ok_or_else(|| unknown(id))?;
            plan(state, transaction.db, transaction.table, addresses).ok_or_else(|| table_dropped(id))
        })?;
        omit_dead_backends(&mut plan, |backend| self.shared.backends.alive(BackendId(backend)));
        Ok(v1::LoadPlan { transaction_id: id.0, ..plan })
    }

    /// As [`Loads::begin`]; a retry with the same request id gets the same transaction. Earlier releases send no id.
    async fn begin_once(&self, request_id: &str, begin: &Begin) -> Result<v1::LoadPlan> {
        match request_id.len() {
            0 => self.begin(begin).await.inspect(|plan| {
                let mut unreported = self.shared.unreported.lock().unwrap_or_else(PoisonError::into_inner);
                unreported.insert(TransactionId(plan.transaction_id));
            }),
            1..=MAX_REQUEST_ID_BYTES => Request::new(format!("load/{request_id}")).scope(self.begin(begin)).await,
            _ => Err(Error::invalid(format!("the request id of a load may have at most {MAX_REQUEST_ID_BYTES} bytes"))),
        }
    }

    /// The loads in PREPARE that a coordinator is expected to report, and the coordinators' current reports.
    fn claims(&self) -> (Vec<TransactionId>, Claims) {
        let shared = &self.shared;
        // Lock before reading the state, so that `retain` below cannot remove a load that begins in between.
        let mut unreported = shared.unreported.lock().unwrap_or_else(PoisonError::into_inner);
        let prepared: BTreeSet<TransactionId> = shared.meta.view(|state| {
            let prepared = state.running_transactions().filter(|found| found.state == TransactionState::Prepared);
            prepared.map(|found| found.id).collect()
        });
        unreported.retain(|id| prepared.contains(id));
        let claims = Claims {
            local: shared.inserts.ids(),
            backends: shared.backends.coordinated(),
            heartbeat_timeout: shared.config.heartbeat_timeout(),
        };
        (prepared.difference(&unreported).copied().collect(), claims)
    }

    /// Marks a load as coordinated by this process, so that it is not aborted as an orphan.
    pub(crate) fn coordinate(&self, id: TransactionId) -> ActiveGuard {
        self.shared.inserts.enter(id.0)
    }

    /// Commits if a majority of every touched tablet's replicas has the rows, then waits briefly for visibility.
    /// Returns false if the load is committed but not yet visible, or only precommitted. A non-transient error aborts
    /// the transaction.
    pub async fn finish(&self, request: &v1::FinishLoadRequest) -> Result<bool> {
        let id = TransactionId(request.transaction_id);
        let committed = match request.two_phase {
            true => self.precommit(id, request).await,
            false => self.commit(id, request).await,
        };
        match committed {
            Ok(()) if request.two_phase => Ok(false),
            Ok(()) => self.visible(id).await,
            Err(error) if error.kind() == ErrorKind::Timeout || error.kind() == ErrorKind::NotLeader => Err(error),
            Err(error) => {
                // Report the original error. Abort is harmless if the transaction has already committed or aborted.
                let _ = self.abort(id, error.message()).await;
                Err(error)
            }
        }
    }

    async fn commit(&self, id: TransactionId, request: &v1::FinishLoadRequest) -> Result<()> {
        let verdict = self.decide(id, request)?;
        let command = Command::CommitTransaction {
            transaction: id,
            partitions: verdict.partitions,
            rows: request.rows,
            tablets: verdict.tablets.into_iter().collect(),
            missed: verdict.missed.into_iter().collect(),
            now_ms: now_ms(),
        };
        self.shared.meta.propose(command).await.map(|_| ())
    }

    /// Checks the write quorum and computes the contents of the commit.
    fn decide(&self, id: TransactionId, request: &v1::FinishLoadRequest) -> Result<Verdict> {
        self.shared.meta.view(|state| {
            let transaction = state.transactions.get(&id).ok_or_else(|| unknown(id))?;
            if transaction.state != TransactionState::Prepared {
                // This is a retry after a lost reply. The state machine ignores the verdict and decides the result.
                return Ok(Verdict::default());
            }
            let (_, table) = state.table_by_id(transaction.db, transaction.table).ok_or_else(|| table_dropped(id))?;
            let verdict = quorum::decide(table, &request.tablets)?;
            let backends = &self.shared.backends;
            let started_ms = |backend| backends.status(backend).map_or(0, |status| status.start_ms);
            quorum::check_publishable(
                table,
                &verdict,
                &|tablet, backend| backends.replica(tablet, backend),
                &started_ms,
            )?;
            Ok(verdict)
        })
    }

    async fn visible(&self, id: TransactionId) -> Result<bool> {
        let mut applied = self.shared.meta.applied();
        let wait = async {
            loop {
                applied.borrow_and_update();
                let state = self.shared.meta.view(|state| state.transactions.get(&id).map(|found| found.state.clone()));
                match state {
                    Some(TransactionState::Visible { .. }) => return Ok(true),
                    Some(TransactionState::Committed { .. }) => (),
                    Some(TransactionState::Aborted { reason, .. }) => {
                        return Err(Error::conflict(format!("transaction {id} was aborted: {reason}")));
                    }
                    Some(TransactionState::Prepared | TransactionState::Precommitted { .. }) => {
                        return Err(Error::bug(format!("transaction {id} is not committed")));
                    }
                    None => return Err(unknown(id)),
                }
                if applied.changed().await.is_err() {
                    return Ok(false);
                }
            }
        };
        let limit = Duration::from_millis(self.shared.config.publish_timeout_ms.get());
        let is_visible = tokio::time::timeout(limit, wait).await.unwrap_or(Ok(false))?;
        self.shared.meta.wait_for_clock().await;
        Ok(is_visible)
    }

    /// Aborts a transaction and discards its staged rows.
    pub async fn abort(&self, id: TransactionId, reason: &str) -> Result<()> {
        let command = Command::AbortTransaction { transaction: id, reason: reason.to_owned(), now_ms: now_ms() };
        self.shared.meta.propose(command).await?;
        let holders = self.shared.meta.view(|state| {
            let table = state.transactions.get(&id).and_then(|load| state.table_by_id(load.db, load.table));
            table.map_or_else(|| state.backends.keys().copied().collect(), |(_, table)| holders(table))
        });
        for backend in holders {
            if self.shared.backends.alive(backend) {
                self.discard(backend, vec![id]);
            }
        }
        Ok(())
    }

    /// As [`Loads::abort`], without waiting for it; if it fails, the load is aborted as an orphan.
    pub fn abort_later(&self, id: TransactionId, reason: &'static str) {
        let loads = self.clone();
        self.shared.shutdown.spawn(async move {
            if let Err(error) = loads.abort(id, reason).await {
                tracing::info!(transaction = %id, %error, "abort of an abandoned load");
            }
        });
    }

    /// Tells a backend, in the background, to discard staged rows. An offline backend is told when it re-registers.
    fn discard(&self, backend: BackendId, ids: Vec<TransactionId>) {
        let Some(first) = ids.first() else { return };
        // Use a new task id each time, because rows may arrive after an earlier discard of the same load.
        let task = format!("discard/{first}/{}", self.shared.backends.unique());
        let backends = self.shared.backends.clone();
        let work = v1::DiscardLoads { transaction_ids: ids.iter().map(|id| id.0).collect() };
        self.shared.shutdown.spawn(async move {
            if let Err(error) = backends.run(backend, task, v1::task::Work::Discard(work)).await {
                tracing::info!(%backend, %error, "staged rows stay until the backend registers again");
            }
        });
    }
}

fn unknown(id: TransactionId) -> Error {
    Error::not_found(format!("transaction {id} does not exist"))
}

fn table_dropped(id: TransactionId) -> Error {
    Error::conflict(format!("the table of transaction {id} was dropped during the load"))
}

fn holders(table: &Table) -> BTreeSet<BackendId> {
    table.tablets().flat_map(|(_, tablet)| tablet.replicas.iter().copied()).collect()
}

/// Builds the load plan of a table. The caller fills in the transaction and timeout.
fn plan(state: &State, db: DbId, table: TableId, addresses: Vec<v1::BackendAddress>) -> Option<v1::LoadPlan> {
    let (_, table) = state.table_by_id(db, table)?;
    let holders = holders(table);
    let tablets = table.tablets().map(|(_, tablet)| v1::TabletReplicas {
        tablet_id: tablet.id.0,
        backend_ids: tablet.replicas.iter().map(|backend| backend.0).collect(),
    });
    Some(v1::LoadPlan {
        transaction_id: 0,
        table_id: table.id.0,
        schema: serde_json::to_string(&table.schema).ok()?,
        layout: serde_json::to_string(&table.layout()).ok()?,
        tablets: tablets.collect(),
        backends: addresses.into_iter().filter(|known| holders.contains(&BackendId(known.backend_id))).collect(),
        timeout_s: 0,
        auto_partition: table.properties.contains_key(coffer_ddl::properties::AUTO_PARTITION),
    })
}

/// Omits dead backends from the plan if every tablet keeps a majority, so that the load does not wait for them.
fn omit_dead_backends(plan: &mut v1::LoadPlan, alive: impl Fn(u64) -> bool) {
    let lives = |tablet: &v1::TabletReplicas| tablet.backend_ids.iter().filter(|backend| alive(**backend)).count();
    if plan.tablets.iter().all(|tablet| lives(tablet) >= quorum::majority(tablet.backend_ids.len())) {
        plan.backends.retain(|backend| alive(backend.backend_id));
    }
}

/// Why a label cannot be used again.
fn label_reason(state: &State, db: DbId, label: &str) -> Option<Reason> {
    match state.transaction_by_label(db, label)?.state {
        TransactionState::Prepared => Some(Reason::LabelRunning),
        TransactionState::Precommitted { .. } => Some(Reason::LabelPrecommitted),
        TransactionState::Committed { .. } | TransactionState::Visible { .. } => Some(Reason::LabelFinished),
        TransactionState::Aborted { .. } => None,
    }
}

#[cfg(test)]
mod tests;
