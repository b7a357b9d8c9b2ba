//! One client's conversation: text in, answers out, with what SHOW WARNINGS, SHOW PROCESSLIST and KILL need.

use super::errors::to_server_error;
use super::reply;
use crate::audit::Record;
use crate::exec::privilege::need_to_see;
use crate::exec::{self, Answer, Context, Session, filter};
use crate::forward;
use crate::metrics::Metrics;
use async_trait::async_trait;
use coffer_fe_meta::error::{Error, ErrorKind, Result, number, pattern_too_long};
use coffer_fe_meta::limits;
use coffer_fe_query::QueryStream;
use coffer_fe_sql::ast::{ObjectName, SessionStatement, Statement};
use coffer_mysql::{Column, ColumnType, Prepared, Reply, Row, ServerError, Value, params};
use futures::StreamExt;
use futures::stream::BoxStream;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;

/// A session of the protocol around one of ours.
pub(super) struct Conversation {
    context: Context,
    metrics: Metrics,
    session: Session,
    interrupt: Arc<Notify>,
    /// Of the query at hand.
    limit: Limit,
    /// Its number in the list of processes.
    number: u64,
    /// A statement without an answer yet, and when it began: its client may leave meanwhile.
    unanswered: Option<(String, Instant)>,
}

/// When a query must have sent its last row: the session's `query_timeout` or `max_execution_time`, whichever ends first.
#[derive(Debug, Clone, Copy)]
struct Limit {
    /// Which it was.
    name: &'static str,
    after: Duration,
    end: Option<tokio::time::Instant>,
}

impl Limit {
    const NONE: Limit = Limit { name: "", after: Duration::ZERO, end: None };

    /// From now on.
    fn begin(session: &Session) -> Limit {
        let Some((name, after)) = exec::variables::time_limit(session) else { return Limit::NONE };
        Limit { name, after, end: tokio::time::Instant::now().checked_add(after) }
    }

    /// Wait for it.
    async fn over(self) {
        match self.end {
            Some(end) => tokio::time::sleep_until(end).await,
            None => std::future::pending().await,
        }
    }

    fn error(self) -> Error {
        let text = "Query execution was interrupted, maximum statement execution time exceeded";
        let value = match self.name {
            exec::variables::QUERY_TIMEOUT => format!("{} s", self.after.as_secs()),
            _ => format!("{} ms", self.after.as_millis()),
        };
        Error::timeout(format!("{text} ({} = {value})", self.name)).numbered(number::QUERY_TIMEOUT)
    }
}

impl Conversation {
    pub(super) fn new(context: Context, metrics: Metrics, session: Session, interrupt: Arc<Notify>) -> Conversation {
        let conversation = {
            let (limit, number, unanswered) = (Limit::NONE, 0, None);
            Conversation { context, metrics, session, interrupt, limit, number, unanswered }
        };
        conversation.idle();
        conversation
    }

    fn idle(&self) {
        let session = &self.session;
        self.context.processes.update(session.connection, &session.user, session.database.as_deref(), None);
    }

    /// SHOW PROCESSLIST has this one now, and KILL finds it.
    fn begin(&mut self, text: &str) {
        let session = &self.session;
        let (connection, user, database) = (session.connection, &session.user, session.database.as_deref());
        self.number = self.context.processes.update(connection, user, database, Some(text));
    }

    async fn run(&mut self, text: &str) -> Result<Answer> {
        // Before KILL can find it.
        let interrupted = Arc::clone(&self.interrupt).notified_owned();
        self.begin(text);
        let statement = match exec::query::parse(text).await {
            Ok(statement) => statement,
            Err(error) => {
                self.session.warnings.clear();
                return Err(error);
            }
        };
        if !matches!(statement, Statement::Session(SessionStatement::ShowWarnings | SessionStatement::ShowErrors)) {
            self.session.warnings.clear();
            self.session.error = None;
        }
        self.limit = if matches!(statement, Statement::Query(_)) { Limit::begin(&self.session) } else { Limit::NONE };
        let limit = self.limit;
        tokio::select! {
            answer = forward::run(&self.context, &mut self.session, text, statement) => answer,
            () = interrupted => Err(interrupted_error()),
            () = limit.over() => Err(limit.error()),
        }
    }

    /// The columns that a statement with so many parameters will answer with, as far as that can be told before it runs.
    async fn columns(&mut self, sql: &str, params: u16) -> std::result::Result<Vec<Column>, ServerError> {
        // Nobody knows the values yet. NULL fits almost everywhere; LIMIT wants a number, and LIKE a text.
        for guess in [Value::Null, Value::Int(1), Value::text("1")] {
            let text = params::substitute(sql, &vec![guess; usize::from(params)])?;
            match forward::columns(&self.context, &mut self.session, &text).await {
                Err(error) if params > 0 && !is_sure(error.kind()) => {}
                // What is wrong is told when it runs.
                told => return Ok(told.unwrap_or_default()),
            }
        }
        Ok(Vec::new())
    }

    /// Note in the audit log how a statement ended.
    fn note(&self, sql: &str, took: Duration, error: Option<&Error>, rows: u64) {
        note(&self.context, &self.session, (sql, took), (error, rows));
    }

    /// The rows of a query, which KILL may end, and SHOW PROCESSLIST shows until the last.
    fn watched(&self, query: QueryStream, sql: &str, begun: Instant) -> Reply {
        let columns = query.columns.clone();
        let busy = Busy {
            context: self.context.clone(),
            session: self.session.clone(),
            sql: sql.to_owned(),
            number: self.number,
            begun,
            rows: 0,
            // Until the last row is out, the client may go.
            error: Some(interrupted_error()),
        };
        let interrupted = Box::pin(Arc::clone(&self.interrupt).notified_owned());
        let watched = Watched { batches: query.into_rows(), interrupted, limit: self.limit, busy };
        Reply::stream(
            columns,
            Box::pin(futures::stream::unfold(Some(watched), |watched| async { next(watched?).await })),
        )
    }
}

/// Whoever leaves before a query has its first row is in the audit log all the same.
impl Drop for Conversation {
    fn drop(&mut self) {
        if let Some((sql, begun)) = self.unanswered.take() {
            self.note(&sql, begun.elapsed(), Some(&interrupted_error()), 0);
        }
    }
}

struct Watched {
    batches: BoxStream<'static, Result<Vec<Row>>>,
    interrupted: Pin<Box<OwnedNotified>>,
    limit: Limit,
    busy: Busy,
}

type Batch = std::result::Result<Vec<Row>, ServerError>;

async fn next(mut watched: Watched) -> Option<(Batch, Option<Watched>)> {
    tokio::select! {
        batch = watched.batches.next() => match batch {
            Some(Ok(rows)) => {
                watched.busy.rows += rows.len() as u64;
                Some((Ok(rows), Some(watched)))
            }
            Some(Err(error)) => {
                let told = to_server_error(&error);
                watched.busy.error = Some(error);
                Some((Err(told), None))
            }
            None => {
                watched.busy.error = None;
                None
            }
        },
        () = &mut watched.interrupted => Some((Err(to_server_error(&interrupted_error())), None)),
        () = watched.limit.over() => Some((Err(to_server_error(&watched.limit.error())), None)),
    }
}

/// Dropped when the last row is out, or nobody wants more.
struct Busy {
    context: Context,
    session: Session,
    sql: String,
    number: u64,
    begun: Instant,
    rows: u64,
    error: Option<Error>,
}

impl Drop for Busy {
    fn drop(&mut self) {
        let session = &self.session;
        self.context.processes.ended(session.connection, self.number);
        note(&self.context, session, (&self.sql, self.begun.elapsed()), (self.error.as_ref(), self.rows));
    }
}

fn note(context: &Context, session: &Session, (sql, took): (&str, Duration), (error, rows): (Option<&Error>, u64)) {
    context.audit.write(&Record {
        kind: "statement",
        user: &session.user,
        host: &session.host,
        connection: session.connection,
        database: session.database.as_deref(),
        statement: sql,
        took,
        error,
        rows,
    });
}

/// Whether an error comes back whatever the values are.
fn is_sure(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::Unavailable | ErrorKind::NotFound | ErrorKind::Denied | ErrorKind::Limit)
}

fn interrupted_error() -> Error {
    Error::cancelled("Query execution was interrupted").numbered(number::INTERRUPTED)
}

#[async_trait]
impl coffer_mysql::Session for Conversation {
    async fn use_database(&mut self, name: &str) -> std::result::Result<(), ServerError> {
        let used = forward::use_database(&self.context, &mut self.session, name).await;
        self.idle();
        used.map_err(|error| to_server_error(&error))
    }

    async fn query(&mut self, sql: &str) -> std::result::Result<Reply, ServerError> {
        let begun = Instant::now();
        self.unanswered = self.may_abandon(sql).then(|| (sql.to_owned(), begun));
        let answer = self.run(sql).await;
        self.unanswered = None;
        self.metrics.statement(answer.as_ref().err(), begun.elapsed());
        match answer {
            Ok(Answer::Stream(query)) => Ok(self.watched(query, sql, begun)),
            Ok(Answer::Rows(set)) => {
                self.idle();
                self.note(sql, begun.elapsed(), None, set.rows.len() as u64);
                Ok(reply::rows(set))
            }
            Ok(Answer::Done(done)) => {
                self.idle();
                self.note(sql, begun.elapsed(), None, done.affected);
                self.session.warnings.extend(done.warnings.iter().take(limits::MAX_WARNINGS).cloned());
                Ok(reply::done(done))
            }
            Err(error) => {
                self.idle();
                self.note(sql, begun.elapsed(), Some(&error), 0);
                let told = to_server_error(&error);
                tracing::debug!(connection = self.session.connection, code = told.code, %error, "statement failed");
                self.session.error = Some(error);
                Err(told)
            }
        }
    }

    fn may_abandon(&self, sql: &str) -> bool {
        coffer_fe_sql::stops_with_client(sql)
    }

    fn idle_timeout(&self) -> Option<Duration> {
        exec::variables::idle_limit(&self.session)
    }

    /// Drivers ask for a cursor only where there are columns, and some then misread an answer without one.
    async fn prepare(&mut self, sql: &str) -> std::result::Result<Prepared, ServerError> {
        let params = params::count(sql)?;
        let (limit, interrupted) = (Limit::begin(&self.session), Arc::clone(&self.interrupt).notified_owned());
        self.begin(sql);
        let columns = tokio::select! {
            columns = self.columns(sql, params) => columns,
            () = interrupted => Err(to_server_error(&interrupted_error())),
            () = limit.over() => Err(to_server_error(&limit.error())),
        };
        self.idle();
        Ok(Prepared { params, columns: columns? })
    }

    async fn reset(&mut self) -> std::result::Result<(), ServerError> {
        self.session.variables.clear();
        self.session.unclear = None;
        self.session.warnings.clear();
        self.session.error = None;
        Ok(())
    }

    async fn fields(&mut self, table: &str, pattern: &str) -> std::result::Result<Vec<Column>, ServerError> {
        if pattern.len() > limits::MAX_PATTERN_BYTES {
            return Err(to_server_error(&pattern_too_long()));
        }
        let is_wanted = filter::chooser((!pattern.is_empty()).then_some(pattern));
        let name = ObjectName { database: None, name: table.to_owned() };
        self.context.meta.view(|state| {
            let (database, table) =
                state.table(&name, self.session.database.as_deref()).map_err(|error| to_server_error(&error))?;
            need_to_see(state, &self.session, &database.name, &table.name).map_err(|error| to_server_error(&error))?;
            let columns = table.schema.columns.iter().filter(|column| is_wanted(&column.name));
            Ok(columns
                .map(|column| Column {
                    table: table.name.clone(),
                    database: database.name.clone(),
                    nullable: column.nullable,
                    key: column.key,
                    ..Column::new(&column.name, ColumnType::VarString)
                })
                .collect())
        })
    }
}
