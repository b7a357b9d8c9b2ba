//! A simple MySQL client for tests: results are text, and expected errors can be returned as values.

use crate::leaks;
use anyhow::Context;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder, ServerError, Value};
use std::time::Duration;

pub const JOB_LIMIT: Duration = Duration::from_secs(120);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(90);

/// One result row, as (column, value) pairs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row(pub Vec<(String, Option<String>)>);

impl Row {
    /// The cell of a column, `""` for NULL or when there is no such column.
    pub fn get(&self, column: &str) -> &str {
        self.0
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(column))
            .and_then(|(_, value)| value.as_deref())
            .unwrap_or("")
    }

    /// All cells, NULL as `NULL`.
    pub fn texts(&self) -> Vec<&str> {
        self.0.iter().map(|(_, value)| value.as_deref().unwrap_or("NULL")).collect()
    }
}

/// A session; connects when first used, and again after the connection broke.
#[derive(Debug)]
pub struct Sql {
    address: String,
    user: String,
    password: String,
    database: Option<String>,
    conn: Option<Conn>,
}

impl Sql {
    /// A session as root without a password; several addresses are separated by commas.
    pub fn new(address: &str) -> Sql {
        let (address, user) = (address.to_owned(), "root".to_owned());
        Sql { address, user, password: String::new(), database: None, conn: None }
    }

    pub fn as_user(mut self, user: &str, password: &str) -> Sql {
        (self.user, self.password) = (user.to_owned(), password.to_owned());
        self
    }

    /// Select a database in the handshake.
    pub fn in_database(mut self, database: &str) -> Sql {
        self.database = Some(database.to_owned());
        self
    }

    async fn attempt(&mut self, statement: &str) -> Result<Vec<Row>, mysql_async::Error> {
        let mut conn = match self.conn.take() {
            Some(conn) => conn,
            None => self.connect().await?,
        };
        let rows = conn.query::<mysql_async::Row, _>(statement).await;
        if matches!(rows, Ok(_) | Err(mysql_async::Error::Server(_))) {
            self.conn = Some(conn);
        }
        let rows = rows.inspect_err(|error| leaks::assert_no_secrets(&error.to_string()))?;
        let rows: Vec<Row> = rows.into_iter().map(from_wire).collect();
        if statement.split_whitespace().take(2).any(|word| word.eq_ignore_ascii_case("SHOW")) {
            leaks::assert_no_secrets(&format!("{rows:?}"));
        }
        Ok(rows)
    }

    /// Connect to the first reachable address.
    async fn connect(&self) -> Result<Conn, mysql_async::Error> {
        let mut last = None;
        for address in self.address.split(',') {
            match tokio::time::timeout(CONNECT_TIMEOUT, self.connect_to(address)).await {
                Ok(Err(mysql_async::Error::Io(error))) => last = Some(mysql_async::Error::Io(error)),
                Ok(connected) => return connected,
                Err(late) => last = Some(mysql_async::Error::Other(Box::new(late))),
            }
        }
        Err(last.unwrap_or_else(|| mysql_async::Error::Other("no address".into())))
    }

    async fn connect_to(&self, address: &str) -> Result<Conn, mysql_async::Error> {
        let (host, port) = address.rsplit_once(':').unwrap_or((address, "9030"));
        let opts = OptsBuilder::default()
            .ip_or_hostname(host.to_owned())
            .tcp_port(port.parse().unwrap_or(9030))
            .user(Some(self.user.clone()))
            .pass(Some(self.password.clone()))
            .db_name(self.database.clone())
            .prefer_socket(false);
        Conn::new(opts).await
    }

    pub async fn query(&mut self, statement: &str) -> anyhow::Result<Vec<Row>> {
        self.query_within(STATEMENT_TIMEOUT, statement).await
    }

    pub async fn query_within(&mut self, timeout: Duration, statement: &str) -> anyhow::Result<Vec<Row>> {
        let running = tokio::time::timeout(timeout, self.attempt(statement));
        let ended = running.await.with_context(|| format!("no answer in time: {statement}"))?;
        ended.with_context(|| statement.to_owned())
    }

    pub async fn run(&mut self, statement: &str) -> anyhow::Result<()> {
        self.query(statement).await.map(|_| ())
    }

    pub async fn table(&mut self, statement: &str) -> anyhow::Result<Vec<Vec<String>>> {
        let rows = self.query(statement).await?;
        Ok(rows.iter().map(|row| row.texts().into_iter().map(str::to_owned).collect()).collect())
    }

    /// Run a statement and return the first cell of its first row.
    pub async fn scalar(&mut self, statement: &str) -> anyhow::Result<String> {
        let rows = self.table(statement).await?;
        rows.into_iter().next().and_then(|row| row.into_iter().next()).with_context(|| format!("no row: {statement}"))
    }

    /// Run a statement that must fail, and return the server's error.
    pub async fn error(&mut self, statement: &str) -> anyhow::Result<ServerError> {
        let running = tokio::time::timeout(STATEMENT_TIMEOUT, self.attempt(statement));
        match running.await.with_context(|| format!("no answer in time: {statement}"))? {
            Err(mysql_async::Error::Server(error)) => Ok(error),
            Err(error) => Err(error).with_context(|| statement.to_owned()),
            Ok(rows) => anyhow::bail!("{statement}: must fail, gave {rows:?}"),
        }
    }

    /// Wait until the last job of `SHOW BACKUP`/`SHOW RESTORE ...` is finished or cancelled, and return its row.
    pub async fn job_end(&mut self, show: &str) -> anyhow::Result<Row> {
        let started = std::time::Instant::now();
        loop {
            let last = self.query(show).await?.pop().with_context(|| format!("{show}: no job"))?;
            if matches!(last.get("State"), "FINISHED" | "CANCELLED") {
                return Ok(last);
            }
            anyhow::ensure!(started.elapsed() < JOB_LIMIT, "{show}: still runs: {last:?}");
            crate::wait::pause(started).await;
        }
    }

    /// Wait for the last job to end, and fail unless it is FINISHED.
    pub async fn job_finished(&mut self, show: &str) -> anyhow::Result<Row> {
        let row = self.job_end(show).await?;
        anyhow::ensure!(row.get("State") == "FINISHED", "{show}: {row:?}");
        Ok(row)
    }

    /// The newest timestamp of a snapshot in a repository.
    pub async fn timestamp(&mut self, repository: &str, label: &str) -> anyhow::Result<String> {
        let show = format!("SHOW SNAPSHOT ON {repository} WHERE SNAPSHOT = \"{label}\"");
        let row = self.query(&show).await?.pop().with_context(|| format!("{show}: no snapshot"))?;
        anyhow::ensure!(row.get("Status") == "OK", "{show}: {row:?}");
        row.get("Timestamp").lines().last().map(str::to_owned).context("no timestamp")
    }
}

fn from_wire(row: mysql_async::Row) -> Row {
    let names: Vec<String> = row.columns_ref().iter().map(|column| column.name_str().into_owned()).collect();
    let cells = row.unwrap().into_iter().map(|value| match value {
        Value::NULL => None,
        Value::Bytes(bytes) => Some(String::from_utf8_lossy(&bytes).into_owned()),
        other => Some(other.as_sql(true).trim_matches('\'').to_owned()),
    });
    Row(names.into_iter().zip(cells).collect())
}
