//! Statements that may take longer than a page should. They run in the background, and a later request takes the result.

use crate::cluster::{Cluster, Identity, Table};
use coffer_stdx::{Error, Result};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const MAX_READS: usize = 64;
/// Maximum size of the results that are kept beside the one in use. A listing of 10,000 snapshots takes about 5 MiB.
const MAX_BYTES: usize = 48 << 20;

/// One run of a statement.
#[derive(Debug, Clone)]
pub(crate) struct Read {
    pub(crate) started: Instant,
    result: watch::Receiver<Option<Result<Arc<Table>>>>,
    /// The last result of an earlier run, and when that run started.
    pub(crate) earlier: Option<(Instant, Result<Arc<Table>>)>,
}

impl Read {
    pub(crate) fn start(cluster: &Arc<dyn Cluster>, who: &Identity, sql: &str) -> Read {
        let (sender, result) = watch::channel(None);
        let (cluster, who, sql) = (Arc::clone(cluster), who.clone(), sql.to_owned());
        tokio::spawn(async move { sender.send_replace(Some(cluster.read(&who, &sql).await.map(Arc::new))) });
        Read { started: Instant::now(), result, earlier: None }
    }

    pub(crate) async fn result(&mut self) -> Result<Arc<Table>> {
        let result = self.result.wait_for(Option::is_some).await.ok().and_then(|result| result.clone());
        result.unwrap_or_else(|| Err(Error::bug("the statement ended early")))
    }

    fn is_running(&self) -> bool {
        self.result.has_changed().is_ok() && self.result.borrow().is_none()
    }

    fn bytes(&self) -> usize {
        let result = self.result.borrow();
        result.iter().chain(self.earlier.iter().map(|(_, result)| result)).flatten().map(|table| table.bytes()).sum()
    }
}

/// The latest run of each statement by each account, the most recently used first.
#[derive(Debug, Default)]
pub(crate) struct Reads(Mutex<VecDeque<(Identity, String, Read)>>);

impl Reads {
    /// The latest run, if it is still going on or began within `max_age`. Otherwise a new one.
    pub(crate) fn get(&self, cluster: &Arc<dyn Cluster>, who: &Identity, sql: &str, max_age: Duration) -> Result<Read> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let at = all.iter().position(|(owner, statement, _)| owner == who && statement == sql);
        let read = match at.and_then(|at| all.remove(at)).map(|(.., read)| read) {
            Some(read) if read.is_running() || read.started.elapsed() < max_age => read,
            _ if all.iter().filter(|(.., read)| read.is_running()).count() >= MAX_READS => {
                return Err(Error::unavailable(format!(
                    "Cannot show the page: the console is waiting for {MAX_READS} statements. Try again in a minute"
                )));
            }
            last => {
                let earlier = last.and_then(|last| Some((last.started, last.result.borrow().clone()?)));
                Read { earlier, ..Read::start(cluster, who, sql) }
            }
        };
        let (mut count, mut bytes) = (1, 0);
        all.retain(|(.., other)| {
            (count, bytes) = (count + 1, bytes + other.bytes());
            other.is_running() || (count <= MAX_READS && bytes <= MAX_BYTES)
        });
        all.push_front((who.clone(), sql.to_owned(), read.clone()));
        Ok(read)
    }
}
