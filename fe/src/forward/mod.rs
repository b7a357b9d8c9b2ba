//! Any frontend takes any statement: here it is decided where one runs, and it is brought there and back.
//!
//! What only looks at the catalog runs here after a barrier ([`coffer_fe_raft::Meta::barrier`]), or at once when the session
//! is content with what this frontend has. What changes something, or needs what only the leader knows, runs at the leader,
//! with the session of the client ([`remote`]; the leader's side is [`service`]). When the leader is lost meanwhile, the
//! statement is sent again to the next one under the same request id, so that it takes effect once ([`coffer_fe_raft::Request`]).
//! Without a leader a statement waits a bounded time, the same for all its tries together (`deadline`).
//!
//! Nothing is durable here. A crash of this frontend in the middle leaves the statement done or not done at the leader.
//!
//! Modules, bottom to top: `deadline`, `route` | `here`, `remote` | `connections` | this file, `service`, `hints`.

mod connections;
mod deadline;
mod here;
mod hints;
mod remote;
mod route;
mod service;

pub use hints::follow;
pub use service::service;

use crate::exec::{self, Answer, Context, Session, Unclear, privilege};
use coffer_fe_meta::error::{Error, Reason, Result};
use coffer_fe_meta::limits;
use coffer_fe_raft::Leader;
use coffer_fe_sql::ast::{BackupStatement, SessionStatement, Statement, TableStatement};
use coffer_mysql::Column;
use deadline::Patience;
use route::Place;
use tokio::time::Instant;

/// What operators know, and look for.
const NOT_READY: &str = "Node catalog is not ready, please wait for a while.";

/// How one try to run a statement at the leader ended.
enum Tried {
    /// With an answer.
    Answered(Result<Answer>),
    /// Before it was begun.
    NotBegun(Error),
    /// With the loss of the leader; it may have taken effect.
    Lost(Error),
}

/// Run a statement; `text` is what it was parsed from.
pub async fn run(context: &Context, session: &mut Session, text: &str, statement: Statement) -> Result<Answer> {
    match route::of(&statement) {
        Place::Here => exec::execute(context, session, statement).await,
        Place::Connections => connections::run(context, session, text, statement).await,
        Place::HereAndLeader => {
            let own = exec::execute(context, session, statement.clone()).await?;
            if !matches!(context.meta.leader(), Leader::At(..)) {
                return Ok(own);
            }
            match (own, at_leader(context, session, text, statement).await?) {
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
            let answer = at_leader(context, session, text, statement).await?;
            // A session that reads without a barrier sees at least what it did itself.
            if !route::wants_newest(session)
                && let Err(error) = context.meta.barrier().await
            {
                tracing::debug!(%error, "a statement is done; this frontend has not heard of it yet");
            }
            Ok(answer)
        }
    }
}

async fn catch_up(context: &Context, session: &Session) -> Result<()> {
    if route::wants_newest(session) { context.meta.barrier().await } else { Ok(()) }
}

/// The columns that the answer to a statement will have; none when it has no rows. What is not a query tells its columns only
/// when it runs; so it does, unless it changes something.
pub async fn columns(context: &Context, session: &mut Session, text: &str) -> Result<Vec<Column>> {
    let statement = exec::query::parse(text).await?;
    if let Statement::Query(query) = &statement {
        if route::of(&statement) == Place::Reader {
            catch_up(context, session).await?;
        }
        return exec::columns(context, session, query).await;
    }
    if matches!(statement, Statement::Backup(BackupStatement::Prune { .. })) {
        return Ok(exec::backup::PRUNE_COLUMNS.into_iter().map(str::to_owned).map(Column::text).collect());
    }
    let has_rows = statement.is_show()
        || matches!(
            statement,
            Statement::Table(TableStatement::Describe(_)) | Statement::Session(SessionStatement::Help(_))
        );
    if !has_rows {
        return Ok(Vec::new());
    }
    match run(context, session, text, statement).await? {
        Answer::Rows(set) => Ok(set.columns.into_iter().map(Column::text).collect()),
        Answer::Stream(query) => Ok(query.columns),
        Answer::Done(_) => Ok(Vec::new()),
    }
}

/// USE as a command of the protocol.
pub async fn use_database(context: &Context, session: &mut Session, name: &str) -> Result<()> {
    run(context, session, "", Statement::Session(SessionStatement::Use(name.to_owned()))).await.map(drop)
}

/// A statement is checked where it was taken. The right that is missing may be one that this frontend has not heard of yet.
async fn allowed(context: &Context, session: &Session, statement: &Statement, patience: &mut Patience) -> Result<()> {
    if privilege::check(context, session, statement).is_ok() {
        return Ok(());
    }
    let begun = Instant::now();
    context.meta.barrier_within(patience.left()).await?;
    patience.waited(begun.elapsed());
    privilege::check(context, session, statement)
}

async fn at_leader(context: &Context, session: &mut Session, text: &str, statement: Statement) -> Result<Answer> {
    let mut patience = Patience::new();
    allowed(context, session, &statement, &mut patience).await?;
    let repeatable = route::is_repeatable(&statement);
    // The same statement again after an unclear end is the same request, whatever was looked at in between.
    let changes = route::changes(&statement);
    let earlier = if changes { session.given_again(text) } else { None };
    let is_unclear = earlier.is_some();
    let request = earlier.unwrap_or_else(|| uuid::Uuid::new_v4().simple().to_string());
    let remember = |session: &mut Session| {
        let (text, database) = (text.to_owned(), session.database.clone());
        session.unclear = Some(Unclear { text, database, request: request.clone() });
    };
    // It stays so until there is an answer: KILL may end this run at any moment. One that KILL ends in its first run is done
    // anew when it is given again: nobody was told otherwise, and a second DELETE has to find what came since.
    if is_unclear {
        remember(session);
    }
    let mut statement = Some(statement);
    let mut lost = None;
    loop {
        let (begun, wait) = (Instant::now(), patience.left());
        let tried = match context.meta.leader() {
            Leader::Unknown => Tried::NotBegun(Error::not_leader("no frontend leads")),
            Leader::At(id, address) => remote::run(context, session, text, (&request, wait), (id, &address)).await,
            Leader::Here => match if repeatable { statement.clone() } else { statement.take() } {
                Some(statement) => here::run(context, session, (&request, wait), statement).await,
                None => Tried::Lost(Error::not_leader("this frontend stopped leading")),
            },
        };
        let error = match tried {
            Tried::Answered(answer) => {
                if changes {
                    session.unclear = None;
                }
                return answer;
            }
            Tried::NotBegun(error) => {
                patience.waited(begun.elapsed());
                error
            }
            Tried::Lost(error) if repeatable => {
                patience.lost(begun.elapsed());
                lost = Some(error.clone());
                error
            }
            Tried::Lost(error) => return Err(unclear(&error, false)),
        };
        if patience.left().is_zero() {
            if changes && lost.is_some() {
                remember(session);
            }
            return Err(match lost {
                Some(error) => unclear(&error, true),
                // It may have been done when it was given the first time.
                None if is_unclear => unclear(&error, true),
                None => nobody(&error),
            });
        }
        tokio::time::sleep(limits::LEADER_AGAIN).await;
        patience.waited(limits::LEADER_AGAIN);
    }
}

fn nobody(error: &Error) -> Error {
    // Who waited for a read barrier says the same already.
    if error.reason() == Some(Reason::NoLeader) {
        return Error::unavailable(format!("{}; the statement was not begun", error.message()));
    }
    Error::unavailable(format!(
        "{NOT_READY} No frontend led the cluster within {} s ({error}); the statement was not begun",
        limits::LEADER_WAIT.as_secs()
    ))
}

fn unclear(error: &Error, repeatable: bool) -> Error {
    let advice = if repeatable {
        "repeat the statement in this session: it will not be applied twice"
    } else {
        "check its result before repeating it"
    };
    Error::unavailable(format!(
        "the leader was lost while it ran the statement ({error}); it may or may not have taken effect, {advice}"
    ))
}
