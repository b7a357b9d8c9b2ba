//! State shared by all requests, and the context of one authenticated request.

use crate::cluster::{Cluster, Identity, Outcome, Table};
use crate::fields::Fields;
use crate::reads::{Read, Reads};
use crate::sessions::{Notice, Sessions};
use coffer_stdx::{Error, Result};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The field of a request that may show the results of slow statements which an earlier request began.
pub(crate) const REUSE: &str = "reuse";
/// How long such a result is reused, also for paging.
const REUSE_FOR: Duration = Duration::from_secs(300);
/// How long a page that refreshes itself may show a result while the next one is being read.
const STAND_IN_FOR: Duration = Duration::from_secs(60);
/// How long a GET waits for slow statements.
const PATIENCE: Duration = Duration::from_millis(600);

/// How the frontend's HTTP listener is set up.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// The listener's port. It is part of the cookie's name, because browsers share cookies between a host's ports.
    pub port: u16,
    /// Whether cookies are restricted to HTTPS.
    pub https: bool,
}

pub(crate) struct Console {
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) options: Options,
    sessions: Mutex<Sessions>,
    reads: Reads,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Console {
    pub(crate) fn new(cluster: Arc<dyn Cluster>, options: Options) -> Console {
        Console { cluster, options, sessions: Mutex::default(), reads: Reads::default() }
    }

    pub(crate) fn sessions(&self) -> MutexGuard<'_, Sessions> {
        lock(&self.sessions)
    }
}

/// An authenticated request. If it is a POST, it has passed the CSRF checks.
pub(crate) struct Visit {
    pub(crate) console: Arc<Console>,
    pub(crate) token: String,
    pub(crate) who: Identity,
    pub(crate) csrf: String,
    /// The query of a GET, or the form of a POST.
    pub(crate) fields: Fields,
    pub(crate) notice: Option<Notice>,
    pub(crate) path: String,
    /// When a GET began. A POST has none, because it cannot be repeated later and so waits for every statement.
    pub(crate) began: Option<Instant>,
    /// When the oldest result that this request took from another one was read.
    pub(crate) oldest_read: Mutex<Option<Instant>>,
}

impl Visit {
    pub(crate) fn is_post(&self) -> bool {
        self.began.is_none()
    }

    pub(crate) async fn read(&self, sql: &str) -> Result<Table> {
        self.console.cluster.read(&self.who, sql).await
    }

    /// Runs a statement in its own task, so that it completes and is audited even if the browser disconnects.
    pub(crate) async fn execute(&self, sql: &str) -> Result<Outcome> {
        let (cluster, who, sql) = (Arc::clone(&self.console.cluster), self.who.clone(), sql.to_owned());
        let ended = tokio::spawn(async move { cluster.execute(&who, &sql).await }).await;
        ended.map_err(|error| Error::bug(format!("the statement ended early: {error}")))?
    }

    /// Like [`Visit::execute`] for several statements, until one fails. Returns their warnings.
    pub(crate) async fn execute_all(&self, statements: &[String]) -> Result<Vec<String>> {
        let (cluster, who, statements) = (Arc::clone(&self.console.cluster), self.who.clone(), statements.to_vec());
        let run = async move {
            let mut warnings = Vec::new();
            for (done, sql) in statements.iter().enumerate() {
                let explain = |error: Error| {
                    let (why, ran) = (error.message(), statements[..done].join(";\n"));
                    let text = format!(
                        "Only {done} of {} statements ran. The next one failed: {why} Details: These ran:\n{ran}",
                        statements.len()
                    );
                    if done == 0 { error } else { Error::new(error.kind(), text) }
                };
                warnings.extend(cluster.execute(&who, sql).await.map_err(explain)?.warnings);
            }
            Ok(warnings)
        };
        tokio::spawn(run).await.map_err(|error| Error::bug(format!("the statements ended early: {error}")))?
    }

    pub(crate) fn leave_notice(&self, notice: Notice) {
        if let Some(session) = self.console.sessions().find(&self.token, Instant::now()) {
            session.notice = Some(notice);
        }
    }

    /// Starts a statement that may be slow, or joins an earlier run. The caller has run a statement that needs the same
    /// privilege, so that a result is not shown after a REVOKE.
    pub(crate) fn start(&self, sql: &str) -> Result<Read> {
        let may_reuse = [REUSE, "page"].iter().any(|field| !self.fields.get(field).is_empty());
        let max_age = if may_reuse { REUSE_FOR } else { Duration::ZERO };
        self.console.reads.get(&self.console.cluster, &self.who, sql, max_age)
    }

    /// Like [`Visit::start`], for a page that refreshes itself.
    pub(crate) fn start_again(&self, sql: &str) -> Result<Read> {
        self.console.reads.get(&self.console.cluster, &self.who, sql, Duration::ZERO)
    }

    /// `None` if the page cannot wait any longer.
    pub(crate) async fn wait(&self, mut read: Read) -> Option<Result<Arc<Table>>> {
        let result = match self.began {
            Some(began) => tokio::time::timeout_at(began + PATIENCE, read.result()).await.ok()?,
            None => read.result().await,
        };
        self.note_age(read.started);
        Some(result)
    }

    /// Like [`Visit::wait`], but a recent result stands in for one that is not ready.
    pub(crate) async fn wait_or_recent(&self, read: Read) -> Option<Result<Arc<Table>>> {
        self.wait_or_younger(read, STAND_IN_FOR).await
    }

    /// Like [`Visit::wait_or_recent`], for a listing. It may be older than a verdict, because reading it can take a minute.
    pub(crate) async fn wait_or_last_listing(&self, read: Read) -> Option<Result<Arc<Table>>> {
        self.wait_or_younger(read, REUSE_FOR).await
    }

    async fn wait_or_younger(&self, read: Read, max_age: Duration) -> Option<Result<Arc<Table>>> {
        let earlier = read.earlier.clone().filter(|(started, _)| started.elapsed() < max_age);
        self.wait(read).await.or_else(|| {
            let (started, result) = earlier?;
            self.note_age(started);
            Some(result)
        })
    }

    fn note_age(&self, started: Instant) {
        let mut oldest = lock(&self.oldest_read);
        *oldest = Some(oldest.map_or(started, |oldest| oldest.min(started)));
    }

    pub(crate) fn has_result_before(&self, time: Instant) -> bool {
        lock(&self.oldest_read).is_some_and(|started| started < time)
    }

    /// The age of the oldest result on the page.
    pub(crate) fn age(&self) -> Duration {
        lock(&self.oldest_read).map(|started| started.elapsed()).unwrap_or_default()
    }
}
