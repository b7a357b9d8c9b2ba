//! Routes statements, so that any frontend can accept any statement.
//!
//! Catalog reads run locally after a read barrier ([`coffer_fe_raft::Meta::barrier`]), or at once if the session allows
//! stale reads. Writes, and statements that need leader-only state, run on the leader with the client's session
//! ([`remote`]; the leader's side is [`service`]). If the leader is lost, the statement is resent to the next one under
//! the same request id, so it takes effect once ([`coffer_fe_raft::Request`]). The total wait for a leader is bounded
//! across all retries (`deadline`).
//!
//! Nothing here is durable. If this frontend crashes, the leader applies a forwarded statement fully or not at all.
//!
//! Modules, bottom to top: `deadline`, `route`, `wait` | `here`, `remote` | `connections` | this file, `service`, `hints`,
//! `backup_tables`.

mod backup_tables;
mod connections;
mod deadline;
mod here;
mod hints;
mod remote;
mod route;
mod service;
mod wait;

pub(crate) use backup_tables::BackupTables;
pub use hints::follow;
pub(crate) use service::collect;
pub use service::service;

use crate::exec::{self, Answer, Context, Session, Unclear, privilege};
use coffer_fe_meta::error::{Error, Reason, Result};
use coffer_fe_meta::limits;
use coffer_fe_raft::Leader;
use coffer_fe_sql::ast::{AnyStatement, BackupStatement, SessionStatement, Statement, TableStatement};
use coffer_mysql::Column;
use coffer_proto::messages::{CATALOG_NOT_READY, LEADER_LOST};
use deadline::WaitBudget;
use futures::future::BoxFuture;
use route::Place;
use tokio::time::Instant;

enum Attempt {
    /// The leader returned a result.
    Answered(Result<Answer>),
    /// The statement did not start.
    NotBegun(Error),
    /// The leader was lost, so the statement may have taken effect.
    Lost(Error),
}

/// Routes and runs a statement; `text` is its source.
pub async fn run(context: &Context, session: &mut Session, text: &str, statement: Statement) -> Result<Answer> {
    let layout = exec::show_dialect::Layout::of(session, &statement);
    Ok(match (run_routed(context, session, text, statement).await?, layout) {
        (Answer::Rows(rows), Some(layout)) => Answer::Rows(layout.apply(rows)),
        (answer, _) => answer,
    })
}

/// Like [`run`], for every statement. Most of those that [`Statement`] lacks run on the leader.
pub(crate) fn run_any<'a>(
    context: &'a Context,
    session: &'a mut Session,
    text: &'a str,
    statement: AnyStatement,
) -> BoxFuture<'a, Result<Answer>> {
    Box::pin(async move {
        match statement {
            AnyStatement::Base(statement) => run(context, session, text, statement).await,
            AnyStatement::Wait(inner) => {
                let begun = Instant::now();
                context.meta.barrier().await?;
                let work = context.meta.view(|state| wait::Work::before(state, &inner));
                let (answer, request) = request_at_leader(context, session, text, AnyStatement::Wait(inner)).await?;
                work.wait(&context.meta, &request, begun, answer, &mut session.warnings).await.map(Answer::Rows)
            }
            // A forwarded transfer would be repeated on the new leader, an export is too large to forward, and checksums
            // outlast a fail-over.
            AnyStatement::TransferLeader { .. } | AnyStatement::ExportMetadata | AnyStatement::Checksum(_) => {
                context.meta.barrier().await?;
                exec::execute_any(context, session, statement).await
            }
            statement => at_leader(context, session, text, statement).await,
        }
    })
}

fn run_routed<'a>(
    context: &'a Context,
    session: &'a mut Session,
    text: &'a str,
    statement: Statement,
) -> BoxFuture<'a, Result<Answer>> {
    Box::pin(async move {
        match route::of(&statement) {
            Place::Here => exec::execute(context, session, statement).await,
            Place::Connections => connections::run(context, session, text, statement).await,
            Place::HereAndLeader => {
                let own = exec::execute(context, session, statement.clone()).await?;
                if !matches!(context.meta.leader(), Leader::At(..)) {
                    return Ok(own);
                }
                match (own, at_leader(context, session, text, AnyStatement::Base(statement)).await?) {
                    (Answer::Rows(own), Answer::Rows(leader)) => {
                        Ok(Answer::Rows(exec::settings::with_those_of_the_leader(own, &leader)))
                    }
                    (own, _) => Ok(own),
                }
            }
            Place::Reader => {
                catch_up(context, session).await?;
                exec::execute(context, session, statement).await
            }
            Place::Leader => {
                // Global variables are read without a barrier.
                let sets_variable = matches!(statement, Statement::Session(_));
                let answer = at_leader(context, session, text, AnyStatement::Base(statement)).await?;
                // Wait until this frontend has applied the write, so that a session with stale reads sees its own writes.
                if (sets_variable || !route::wants_consistent_reads(session))
                    && let Err(error) = context.meta.barrier().await
                {
                    tracing::debug!(%error, "a statement is done; this frontend has not heard of it yet");
                }
                Ok(answer)
            }
        }
    })
}

async fn catch_up(context: &Context, session: &Session) -> Result<()> {
    if route::wants_consistent_reads(session) { context.meta.barrier().await } else { Ok(()) }
}

/// The result columns of a statement; empty if it returns no rows. SHOW, DESC and HELP are run to learn their columns;
/// queries and writes are not run.
pub async fn columns(context: &Context, session: &mut Session, text: &str) -> Result<Vec<Column>> {
    let statement = exec::query::parse(text).await?;
    let base = statement.as_base();
    if let Some(base @ Statement::Query(query)) = base {
        if route::of(base) == Place::Reader {
            catch_up(context, session).await?;
        }
        return exec::columns(context, session, query).await;
    }
    if matches!(base, Some(Statement::Backup(BackupStatement::Prune { .. }))) {
        return Ok(exec::backup::PRUNE_COLUMNS.into_iter().map(str::to_owned).map(Column::text).collect());
    }
    if matches!(statement, AnyStatement::Checksum(_)) {
        return Ok(exec::checksum::COLUMNS.into_iter().map(str::to_owned).map(Column::text).collect());
    }
    let has_rows = statement.is_show()
        || matches!(
            base,
            Some(Statement::Table(TableStatement::Describe(_)) | Statement::Session(SessionStatement::Help(_)))
        );
    if !has_rows {
        return Ok(Vec::new());
    }
    match run_any(context, session, text, statement).await? {
        Answer::Rows(set) => Ok(set.columns.into_iter().map(Column::text).collect()),
        Answer::Stream(query) => Ok(query.columns),
        Answer::Done(_) => Ok(Vec::new()),
    }
}

/// USE, sent as a protocol command.
pub async fn use_database(context: &Context, session: &mut Session, name: &str) -> Result<()> {
    run(context, session, "", Statement::Session(SessionStatement::Use(name.to_owned()))).await.map(drop)
}

/// Checks privileges on the receiving frontend. A denial is rechecked after a barrier, in case a grant has not
/// replicated yet.
async fn check_privileges(
    context: &Context,
    session: &Session,
    statement: &AnyStatement,
    budget: &mut WaitBudget,
) -> Result<()> {
    if privilege::check_any(context, session, statement).is_ok() {
        return Ok(());
    }
    let begun = Instant::now();
    context.meta.barrier_within(budget.left()).await?;
    budget.waited(begun.elapsed());
    privilege::check_any(context, session, statement)
}

async fn at_leader(context: &Context, session: &mut Session, text: &str, statement: AnyStatement) -> Result<Answer> {
    request_at_leader(context, session, text, statement).await.map(|(answer, _)| answer)
}

/// Also returns the request id under which the statement ran.
async fn request_at_leader(
    context: &Context,
    session: &mut Session,
    text: &str,
    statement: AnyStatement,
) -> Result<(Answer, String)> {
    let mut budget = WaitBudget::new();
    check_privileges(context, session, &statement, &mut budget).await?;
    let repeatable = statement.as_base().is_none_or(route::is_repeatable);
    // Repeating a statement whose outcome is unknown reuses its request id, even after intervening reads.
    let changes = route::may_write(&statement);
    let earlier = if changes { session.given_again(text) } else { None };
    let is_unclear = earlier.is_some();
    let request = earlier.unwrap_or_else(|| uuid::Uuid::new_v4().simple().to_string());
    let remember = |session: &mut Session| {
        let (text, database) = (text.to_owned(), session.database.clone());
        session.unclear = Some(Unclear { text, database, request: request.clone() });
    };
    // Keep the request id until there is a result, because KILL may end this attempt at any time. A statement killed on
    // its first attempt gets a new id when repeated: the client was not told that a retry is deduplicated, and a second
    // DELETE must see newer rows.
    if is_unclear {
        remember(session);
    }
    let mut statement = Some(statement);
    let mut lost = None;
    loop {
        let (begun, wait) = (Instant::now(), budget.left());
        let tried = match context.meta.leader() {
            Leader::Unknown => Attempt::NotBegun(Error::not_leader("no frontend leads")),
            Leader::At(id, address) => {
                remote::run(context, session, text, &request, wait, remote::Target { id, address: &address }).await
            }
            Leader::Here => here::run(context, session, &request, wait, &mut statement).await,
        };
        let error = match tried {
            Attempt::Answered(answer) => {
                if changes {
                    session.unclear = None;
                }
                return answer.map(|answer| (answer, request.clone()));
            }
            Attempt::NotBegun(error) => {
                budget.waited(begun.elapsed());
                error
            }
            Attempt::Lost(error) if repeatable => {
                budget.leader_lost(begun.elapsed());
                lost = Some(error.clone());
                error
            }
            Attempt::Lost(error) => return Err(unknown_outcome_error(&error, false)),
        };
        if budget.left().is_zero() {
            if changes && lost.is_some() {
                remember(session);
            }
            return Err(match lost {
                Some(error) => unknown_outcome_error(&error, true),
                // This retry did not start, but the client's earlier submission of the statement may have taken effect.
                None if is_unclear => unknown_outcome_error(&error, true),
                None => no_leader_error(&error),
            });
        }
        tokio::time::sleep(limits::LEADER_RETRY_INTERVAL).await;
        budget.waited(limits::LEADER_RETRY_INTERVAL);
    }
}

fn no_leader_error(error: &Error) -> Error {
    // A read barrier's error already says that there is no leader.
    if error.reason() == Some(Reason::NoLeader) {
        return Error::unavailable(format!("{}; the statement was not begun", error.message()));
    }
    Error::unavailable(format!(
        "{CATALOG_NOT_READY} No frontend led the cluster within {} s ({error}); the statement was not begun",
        limits::LEADER_WAIT.as_secs()
    ))
}

fn unknown_outcome_error(error: &Error, repeatable: bool) -> Error {
    let advice = if repeatable {
        "repeat the statement in this session: it will not be applied twice"
    } else {
        "check its result before repeating it"
    };
    Error::unavailable(format!("{LEADER_LOST} ({error}); it may or may not have taken effect, {advice}"))
}
