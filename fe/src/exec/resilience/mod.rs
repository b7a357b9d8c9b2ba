//! COPY and RESTORE ALL DATABASES, and the queries of restore drills.

mod copy;

use crate::exec::answer::Answer;
use crate::exec::context::Context;
use crate::exec::session::Session;
use crate::exec::{global, restore};
use coffer_fe_backup::{drill, recover};
use coffer_fe_meta::account::{ROOT, Who};
use coffer_fe_meta::catalog::history::Author;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_query::Caller;
use coffer_fe_raft::authored_by;
use coffer_fe_sql::ast::{ResilienceStatement, RestoreAll};
use coffer_mysql::Value;
use coffer_stdx::shutdown::Shutdown;
use futures::{FutureExt, TryStreamExt};
use std::sync::Arc;
use tokio_util::task::AbortOnDropHandle;

pub(super) async fn execute(context: &Context, session: &Session, statement: ResilienceStatement) -> Result<Answer> {
    match statement {
        ResilienceStatement::Copy(statement) if statement.explain => copy::explain(context, &statement).await,
        ResilienceStatement::Copy(statement) => copy::submit(context, &statement).await,
        ResilienceStatement::ShowCopy { repository, filter } => copy::show(context, repository.as_deref(), &filter),
        ResilienceStatement::CancelCopy { repository, job } => copy::cancel(context, repository.as_deref(), job).await,
        ResilienceStatement::RestoreAll(statement) => restore_all(context, session, statement).await,
    }
}

async fn restore_all(context: &Context, session: &Session, statement: RestoreAll) -> Result<Answer> {
    let (context, who, zone) = (context.backup(), session.who(), restore::zone(session).to_owned());
    let author = Author { user: session.user.clone(), ..Author::default() };
    // A task of its own is outside the request's deduplication. After a failover the statement plans different steps,
    // which must not get the recorded answers of the earlier ones.
    let work = async move { recover::restore_all(&context, &who, &zone, &statement).await }.boxed();
    let changes = AbortOnDropHandle::new(tokio::spawn(authored_by(author, work))).await;
    changes.map_err(|error| Error::bug(format!("RESTORE ALL DATABASES ended early: {error}")))?.map(global::rows)
}

/// Runs restore drills with this frontend's query engine.
pub(crate) async fn run_drills(context: Context, shutdown: Shutdown) {
    let backup = context.backup();
    drill::run(backup, Arc::new(move |sql| numbers(context.clone(), sql).boxed()), shutdown).await;
}

async fn numbers(context: Context, sql: String) -> Result<Vec<u64>> {
    let account = context.meta.view(|state| state.users.get(ROOT).map(|root| root.ticket(ROOT)));
    let caller = Caller { who: Who { user: ROOT.to_owned(), host: String::new(), account }, ..Caller::default() };
    let rows = context.engine.query(&caller, &sql).await?.into_rows().try_concat().await?;
    let number = |value| match value {
        Value::UInt(number) => Ok(number),
        Value::Int(number) => Ok(number.cast_unsigned()),
        other => Err(Error::bug(format!("a drill's query returned {other:?}"))),
    };
    rows.into_iter().flatten().map(number).collect()
}
