//! The traits that a caller implements, and their reply types.

use crate::auth::Credentials;
use crate::column::Column;
use crate::error::ServerError;
use crate::params;
use crate::value::{Row, Value};
use async_trait::async_trait;
use futures::Stream;
use std::fmt;
use std::pin::Pin;
use std::time::Duration;

/// A stream of row batches. Only one batch is in memory at a time.
pub type Batches = Pin<Box<dyn Stream<Item = Result<Vec<Row>, ServerError>> + Send>>;

/// A result set.
pub struct Rows {
    /// The columns; at least one.
    pub columns: Vec<Column>,
    /// The rows; each with a value per column.
    pub batches: Batches,
}

impl fmt::Debug for Rows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rows").field("columns", &self.columns).finish_non_exhaustive()
    }
}

/// The result of a statement that returns no rows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Done {
    /// Rows written or removed.
    pub affected: u64,
    /// Number of warnings.
    pub warnings: u16,
    /// A human-readable line, shown below `Query OK`.
    pub info: String,
}

/// The reply to one statement.
#[derive(Debug)]
pub enum Reply {
    /// Success without rows.
    Done(Done),
    /// A result set.
    Rows(Rows),
}

impl Reply {
    /// `Query OK, 0 rows affected`.
    pub fn ok() -> Reply {
        Reply::Done(Done::default())
    }

    /// `Query OK, <affected> rows affected`.
    pub fn affected(affected: u64) -> Reply {
        Reply::Done(Done { affected, ..Done::default() })
    }

    /// A result set that is all in memory.
    pub fn rows(columns: Vec<Column>, rows: Vec<Row>) -> Reply {
        Reply::stream(columns, Box::pin(futures::stream::iter([Ok(rows)])))
    }

    /// A result set that comes in batches.
    pub fn stream(columns: Vec<Column>, batches: Batches) -> Reply {
        Reply::Rows(Rows { columns, batches })
    }
}

/// Metadata of a prepared statement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Prepared {
    /// The number of placeholders.
    pub params: u16,
    /// The result columns. Empty if not yet known, in which case clients use those sent on execution.
    pub columns: Vec<Column>,
}

/// An account as [`Service::account`] returns it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    /// The service's identifier for the account.
    pub key: String,
    /// The password digests.
    pub credentials: Credentials,
}

/// An authenticated client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Client {
    /// The connection id, as in `SHOW PROCESSLIST`.
    pub connection: u32,
    /// The user, as authenticated.
    pub user: String,
    /// The [`Account::key`] of the authenticated account.
    pub account: String,
    /// The client's address.
    pub host: String,
    /// Connection attributes sent by the client, such as program, version and operating system.
    pub attributes: Vec<(String, String)>,
    /// Protocol and cipher, such as `TLSv1.3` and `TLS_AES_256_GCM_SHA384`; `None` without TLS.
    pub tls: Option<(String, String)>,
}

/// Looks up accounts and opens sessions.
#[async_trait]
pub trait Service: Send + Sync {
    /// Called before a login, so that the service can bring its accounts up to date.
    async fn refresh(&self) -> Result<(), ServerError> {
        Ok(())
    }

    /// The account of `user` connecting from `host`, or `None`. Called twice per login: to choose the plugin, and again
    /// to verify the response, which may arrive much later.
    fn account(&self, user: &str, host: &str) -> Result<Option<Account>, ServerError>;

    /// Called when a login fails. The client gets its error only after this returns, so the service can count and
    /// throttle password guesses.
    async fn refused(&self, user: &str, host: &str) {
        let _ = (user, host);
    }

    /// Opens a session for an authenticated client.
    async fn open(&self, client: Client) -> Result<Box<dyn Session>, ServerError>;
}

/// One client's session, with its current database and variables. SQL arguments are single statements without the `;`.
#[async_trait]
pub trait Session: Send {
    /// Make `name` the current database.
    async fn use_database(&mut self, name: &str) -> Result<(), ServerError>;

    /// Run a statement.
    async fn query(&mut self, sql: &str) -> Result<Reply, ServerError>;

    /// Whether a statement may be cancelled if the client disconnects, because it has no side effects.
    fn may_abandon(&self, sql: &str) -> bool {
        let _ = sql;
        false
    }

    /// The session's idle timeout, if it overrides the server's.
    fn idle_timeout(&self) -> Option<Duration> {
        None
    }

    /// Resets the session, except for the user and the current database.
    async fn reset(&mut self) -> Result<(), ServerError>;

    /// Prepares a statement with placeholders.
    async fn prepare(&mut self, sql: &str) -> Result<Prepared, ServerError> {
        Ok(Prepared { params: params::count(sql)?, columns: Vec::new() })
    }

    /// Run a statement with a value for each placeholder.
    async fn execute(&mut self, sql: &str, values: Vec<Value>) -> Result<Reply, ServerError> {
        let sql = params::substitute(sql, &values)?;
        self.query(&sql).await
    }

    /// The columns of `table` whose names match the LIKE pattern, for clients with name completion.
    async fn fields(&mut self, table: &str, pattern: &str) -> Result<Vec<Column>, ServerError> {
        let _ = (table, pattern);
        Ok(Vec::new())
    }
}
