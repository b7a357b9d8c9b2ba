//! One MySQL connection: runs its statements and keeps the state for SHOW WARNINGS, SHOW PROCESSLIST and KILL.

use super::errors::to_server_error;
use super::reply;
use crate::audit::Record;
use crate::exec::privilege::need_to_see;
use crate::exec::rollback::{Effect, WriteTracker};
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
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;
use tokio::time::Instant;

/// Adapts a [`Session`] to the protocol's session trait.
pub(super) struct ClientSession {
    context: Context,
    metrics: Metrics,
    session: Session,
    interrupt: Arc<Notify>,
    /// Deadline of the current query.
    limit: Limit,
    /// The current statement's number in the connection registry.
    number: u64,
    /// The running statement and its start time, kept so that `Drop` can audit it if the client disconnects.
    unanswered: Option<(String, Instant)>,
    writes: WriteTracker,
}

/// The deadline for a query's last row: the earlier of the session's `query_timeout` and `max_execution_time`.
#[derive(Debug, Clone, Copy)]
struct Limit {
    /// Name of the variable that set the deadline.
    name: &'static str,
    after: Duration,
    end: Option<tokio::time::Instant>,
}

impl Limit {
    const NONE: Limit = Limit { name: "", after: Duration::ZERO, end: None };

    fn begin(session: &Session) -> Limit {
        let Some((name, after)) = exec::variables::time_limit(session) else { return Limit::NONE };
        Limit { name, after, end: tokio::time::Instant::now().checked_add(after) }
    }

    async fn expired(self) {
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

impl ClientSession {
    pub(super) fn new(
        context: Context,
        metrics: Metrics,
        mut session: Session,
        interrupt: Arc<Notify>,
    ) -> ClientSession {
        context.meta.view(|state| exec::variables::reset(&mut session, state));
        let conversation = {
            let (limit, number, unanswered) = (Limit::NONE, 0, None);
            ClientSession {
                context,
                metrics,
                session,
                interrupt,
                limit,
                number,
                unanswered,
                writes: WriteTracker::default(),
            }
        };
        conversation.idle();
        conversation
    }

    fn idle(&self) {
        let session = &self.session;
        self.context.processes.update(session.connection, &session.user, session.database.as_deref(), None);
    }

    /// Refreshes the global variables, and registers the statement for SHOW PROCESSLIST and KILL.
    fn begin(&mut self, text: &str) {
        self.context
            .meta
            .view(|state| exec::variables::adopt_globals(&mut self.session, &state.extensions().global_variables));
        let session = &self.session;
        let (connection, user, database) = (session.connection, &session.user, session.database.as_deref());
        self.number = self.context.processes.update(connection, user, database, Some(text));
    }

    async fn run(&mut self, text: &str) -> Result<Answer> {
        // Subscribe before registering the statement, so that no KILL is missed.
        let interrupted = Arc::clone(&self.interrupt).notified_owned();
        self.begin(text);
        let statement = match exec::query::parse(text).await {
            Ok(statement) => statement,
            Err(error) => {
                self.session.warnings.clear();
                return Err(error);
            }
        };
        let base = statement.as_base();
        if !matches!(base, Some(Statement::Session(SessionStatement::ShowWarnings | SessionStatement::ShowErrors))) {
            self.session.warnings.clear();
            self.session.error = None;
        }
        let is_query = match base {
            Some(Statement::Session(SessionStatement::Set(assignments))) => {
                assignments.iter().any(exec::set::needs_query)
            }
            other => matches!(other, Some(Statement::Query(_))),
        };
        self.limit = if is_query { Limit::begin(&self.session) } else { Limit::NONE };
        let (limit, effect) = (self.limit, base.map_or(Effect::Nothing, |base| Effect::of(base, text)));
        let mut answer = tokio::select! {
            answer = forward::run_any(&self.context, &mut self.session, text, statement) => answer,
            () = interrupted => Err(interrupted_error()),
            () = limit.expired() => Err(limit.error()),
        };
        self.writes.record(effect, &mut answer);
        answer
    }

    /// The result columns of a statement with `params` parameters, as far as they are known before it runs.
    async fn columns(&mut self, sql: &str, params: u16) -> std::result::Result<Vec<Column>, ServerError> {
        // Try dummy parameter values in turn. NULL fits almost everywhere, but LIMIT needs a number and LIKE a string.
        for guess in [Value::Null, Value::Int(1), Value::text("1")] {
            let text = params::substitute(sql, &vec![guess; usize::from(params)])?;
            match forward::columns(&self.context, &mut self.session, &text).await {
                Err(error) if params > 0 && !is_independent_of_parameters(error.kind()) => {}
                // Ignore errors here; they are reported when the statement runs.
                told => return Ok(told.unwrap_or_default()),
            }
        }
        Ok(Vec::new())
    }

    fn note(&self, sql: &str, took: Duration, error: Option<&Error>, rows: u64) {
        note(&self.context, &self.session, sql, took, error, rows);
    }

    /// Streams a query's rows. KILL can interrupt it, and SHOW PROCESSLIST lists it until the last row.
    fn stream_rows(&self, query: QueryStream, sql: &str, begun: Instant) -> Reply {
        let columns = query.columns.clone();
        let busy = QueryGuard {
            context: self.context.clone(),
            session: self.session.clone(),
            sql: sql.to_owned(),
            number: self.number,
            begun,
            rows: 0,
            // Audit the query as interrupted unless its last row is sent, because the client may disconnect.
            error: Some(interrupted_error()),
        };
        let interrupted = Box::pin(Arc::clone(&self.interrupt).notified_owned());
        let watched = StreamingQuery { batches: query.into_rows(), interrupted, limit: self.limit, busy };
        Reply::stream(
            columns,
            Box::pin(futures::stream::unfold(Some(watched), |watched| async { next(watched?).await })),
        )
    }
}

/// Audits a statement whose client disconnected before the first row.
impl Drop for ClientSession {
    fn drop(&mut self) {
        if let Some((sql, begun)) = self.unanswered.take() {
            self.note(&sql, begun.elapsed(), Some(&interrupted_error()), 0);
        }
    }
}

struct StreamingQuery {
    batches: BoxStream<'static, Result<Vec<Row>>>,
    interrupted: Pin<Box<OwnedNotified>>,
    limit: Limit,
    busy: QueryGuard,
}

type Batch = std::result::Result<Vec<Row>, ServerError>;

async fn next(mut watched: StreamingQuery) -> Option<(Batch, Option<StreamingQuery>)> {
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
        () = watched.limit.expired() => Some((Err(to_server_error(&watched.limit.error())), None)),
    }
}

/// Audits a streaming query and marks it ended when dropped: after the last row, or when the client stops reading.
struct QueryGuard {
    context: Context,
    session: Session,
    sql: String,
    number: u64,
    begun: Instant,
    rows: u64,
    error: Option<Error>,
}

impl Drop for QueryGuard {
    fn drop(&mut self) {
        let session = &self.session;
        self.context.processes.ended(session.connection, self.number);
        note(&self.context, session, &self.sql, self.begun.elapsed(), self.error.as_ref(), self.rows);
    }
}

fn note(context: &Context, session: &Session, sql: &str, took: Duration, error: Option<&Error>, rows: u64) {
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

fn is_independent_of_parameters(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::Unavailable | ErrorKind::NotFound | ErrorKind::Denied | ErrorKind::Limit)
}

fn interrupted_error() -> Error {
    Error::cancelled("Query execution was interrupted").numbered(number::INTERRUPTED)
}

#[async_trait]
impl coffer_mysql::Session for ClientSession {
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
            Ok(Answer::Stream(query)) => Ok(self.stream_rows(query, sql, begun)),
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

    /// Prepares a statement and reports its result columns. Drivers request a cursor only if there are columns, and
    /// some drivers misread a result that comes without a cursor.
    async fn prepare(&mut self, sql: &str) -> std::result::Result<Prepared, ServerError> {
        let params = params::count(sql)?;
        let (limit, interrupted) = (Limit::begin(&self.session), Arc::clone(&self.interrupt).notified_owned());
        self.begin(sql);
        let columns = tokio::select! {
            columns = self.columns(sql, params) => columns,
            () = interrupted => Err(to_server_error(&interrupted_error())),
            () = limit.expired() => Err(to_server_error(&limit.error())),
        };
        self.idle();
        Ok(Prepared { params, columns: columns? })
    }

    async fn reset(&mut self) -> std::result::Result<(), ServerError> {
        self.context.meta.view(|state| exec::variables::reset(&mut self.session, state));
        self.session.unclear = None;
        self.writes = WriteTracker::default();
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
