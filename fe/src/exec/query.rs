//! SELECT, EXPLAIN and similar statements, passed to the query engine with the session's settings.

use crate::exec::answer::Answer;
use crate::exec::context::Context;
use crate::exec::session::Session;
use crate::exec::{privilege, suggestions, variables};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_query::{Caller, QueryStream};
use coffer_fe_raft::Leader;
use coffer_fe_sql::ast::AnyStatement;
use coffer_mysql::Column;
use coffer_stdx::per_process::PerProcess;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The system table whose rows come from the connection registry.
const PROCESSLIST: &str = "processlist";

/// How long a query waits for the leader to reconcile its backends after a metadata recovery.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(15);

/// Longer statements need a `LONG_PARSES` permit, because a syntax tree is several hundred times the size of its text.
const SHORT_TEXT_BYTES: usize = 4 << 10;
static LONG_PARSES: PerProcess<Semaphore> = PerProcess::new(|| Semaphore::new(4));

/// Parses a statement without blocking the threads that run Raft and other connections.
pub(crate) async fn parse(text: &str) -> Result<AnyStatement> {
    let text = text.to_owned();
    parsing(text.len(), move || coffer_fe_sql::parse_to_run(&text).map_err(|error| suggestions::add(error, &text)))
        .await
}

/// Runs `work`, which parses `bytes` bytes of SQL, on a blocking thread.
pub(super) async fn parsing<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let turn = if bytes > SHORT_TEXT_BYTES { LONG_PARSES.acquire().await.ok() } else { None };
    let task = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        work()
    });
    task.await.map_err(|error| Error::bug(format!("parse a statement: {error}")))?
}

pub async fn query(context: &Context, session: &Session, sql: &str) -> Result<Answer> {
    start(context, session, sql).await.map(Answer::Stream)
}

pub(super) async fn start(context: &Context, session: &Session, sql: &str) -> Result<QueryStream> {
    let mut caller = caller(session);
    if sql.to_ascii_lowercase().contains(PROCESSLIST) {
        let any = privilege::may_kill(context, session)?;
        caller.processes = context.processes.shown(session.account.as_deref(), any, true).rows;
    }
    let recovered = context
        .meta
        .view(|state| (state.recovery.epoch() > 0).then(|| state.backends.keys().copied().collect::<Vec<_>>()));
    if let Some(backends) = recovered.filter(|_| context.meta.leader() == Leader::Here) {
        context.backends.acquainted(&backends, RECONCILE_TIMEOUT).await;
    }
    context.engine.query(&caller, sql).await
}

pub async fn columns(context: &Context, session: &Session, sql: &str) -> Result<Vec<Column>> {
    context.engine.columns(&caller(session), sql).await
}

/// The session settings that the query engine needs.
pub(super) fn caller(session: &Session) -> Caller {
    Caller {
        who: session.who(),
        database: session.database.clone(),
        connection: session.connection,
        version: variables::SERVER_VERSION,
        variables: variables::effective(session),
        processes: Vec::new(),
    }
}
