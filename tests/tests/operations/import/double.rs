//! A MySQL server that answers some statements itself and relays the others to a real server.

use anyhow::Result;
use async_trait::async_trait;
use coffer_mysql::{
    Account, Client, Column, Credentials, Peer, Reply, ServerError, ServerOptions, Service, Session, Value,
};
use coffer_tests::Sql;
use coffer_tests::mysql::Row;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

pub(super) enum Answer {
    Relay,
    /// Relay another statement instead.
    RelayAs(String),
    Rows(Vec<Row>),
    Error(&'static str),
}

/// A result set. Column names are separated by spaces, and the cell `NULL` is NULL.
pub(super) fn rows(columns: &str, rows: &[&[&str]]) -> Answer {
    let cell = |(name, text): (&str, &&str)| (name.to_owned(), (*text != "NULL").then(|| (*text).to_owned()));
    Answer::Rows(rows.iter().map(|row| Row(columns.split(' ').zip(*row).map(cell).collect())).collect())
}

/// A statement that has not been answered. If this is dropped, it fails without running.
pub(super) struct Paused(oneshot::Sender<()>);

impl Paused {
    pub(super) fn resume(self) {
        assert!(self.0.send(()).is_ok(), "the connection has closed");
    }
}

struct Breakpoint {
    text: String,
    skip: usize,
    reached: oneshot::Sender<Paused>,
}

#[derive(Default)]
struct Trace {
    breakpoint: Option<Breakpoint>,
    rows_selected: usize,
}

#[derive(Clone)]
struct Script {
    upstream: String,
    answer: Arc<dyn Fn(&str) -> Answer + Send + Sync>,
    trace: Arc<Mutex<Trace>>,
}

pub(super) struct Double {
    pub(super) address: String,
    script: Script,
    _listener: JoinSet<()>,
}

impl Double {
    pub(super) async fn start(
        upstream: &str,
        answer: impl Fn(&str) -> Answer + Send + Sync + 'static,
    ) -> Result<Double> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let script = Script { upstream: upstream.to_owned(), answer: Arc::new(answer), trace: Arc::default() };
        let (shared, mut task) = (script.clone(), JoinSet::new());
        task.spawn(async move {
            while let Ok((stream, peer)) = listener.accept().await {
                let (script, peer) = (shared.clone(), Peer { connection: 1, host: peer.ip().to_string() });
                tokio::spawn(async move {
                    stream.set_nodelay(true)?;
                    coffer_mysql::serve(stream, peer, &ServerOptions::default(), &script, std::future::pending()).await
                });
            }
        });
        Ok(Double { address, script, _listener: task })
    }

    /// Pauses the next statement that contains `text`, after letting `skip` of them through.
    pub(super) fn pause_at(&self, text: &str, skip: usize) -> impl Future<Output = Result<Paused>> + use<> {
        let (reached, paused) = oneshot::channel();
        self.script.trace().breakpoint = Some(Breakpoint { text: text.to_owned(), skip, reached });
        async { Ok(tokio::time::timeout(Duration::from_secs(60), paused).await??) }
    }

    /// The rows that queries of tables have returned since the last call, including counts and samples.
    pub(super) fn take_rows_selected(&self) -> usize {
        std::mem::take(&mut self.script.trace().rows_selected)
    }
}

impl Script {
    fn trace(&self) -> MutexGuard<'_, Trace> {
        self.trace.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn hit(&self, sql: &str) -> Option<Breakpoint> {
        let mut trace = self.trace();
        let breakpoint = trace.breakpoint.as_mut().filter(|breakpoint| sql.contains(&breakpoint.text))?;
        if breakpoint.skip == 0 {
            return trace.breakpoint.take();
        }
        breakpoint.skip -= 1;
        None
    }
}

#[async_trait]
impl Service for Script {
    fn account(&self, user: &str, _host: &str) -> Result<Option<Account>, ServerError> {
        Ok(Some(Account { key: user.to_owned(), credentials: Credentials::EMPTY }))
    }

    async fn open(&self, _client: Client) -> Result<Box<dyn Session>, ServerError> {
        Ok(Box::new(Connection { script: self.clone(), upstream: Sql::new(&self.upstream) }))
    }
}

struct Connection {
    script: Script,
    upstream: Sql,
}

fn error(cause: impl std::fmt::Display) -> ServerError {
    ServerError::new(1105, *b"HY000", format!("{cause:#}"))
}

#[async_trait]
impl Session for Connection {
    async fn use_database(&mut self, _name: &str) -> Result<(), ServerError> {
        Err(error("unexpected USE"))
    }

    async fn reset(&mut self) -> Result<(), ServerError> {
        Err(error("unexpected reset"))
    }

    async fn query(&mut self, sql: &str) -> Result<Reply, ServerError> {
        if let Some(breakpoint) = self.script.hit(sql) {
            let (resume, resumed) = oneshot::channel();
            drop(breakpoint.reached.send(Paused(resume)));
            resumed.await.map_err(error)?;
        }
        let rows = match (self.script.answer)(sql) {
            Answer::Relay => self.upstream.query(sql).await.map_err(error)?,
            Answer::RelayAs(other) => self.upstream.query(&other).await.map_err(error)?,
            Answer::Rows(rows) => rows,
            Answer::Error(message) => return Err(error(message)),
        };
        if sql.starts_with("SELECT") && sql.contains(" FROM ") && !sql.contains("information_schema") {
            self.script.trace().rows_selected += rows.len();
        }
        let Some(first) = rows.first() else { return Ok(Reply::ok()) };
        let columns = first.0.iter().map(|(name, _)| Column::text(name)).collect();
        let values = |row: Row| row.0.into_iter().map(|(_, cell)| cell.map_or(Value::Null, Value::Text)).collect();
        Ok(Reply::rows(columns, rows.into_iter().map(values).collect()))
    }
}
