//! Runs a statement in a worker: answers its catalog lookups, limits its planning time and receives its rows.
//!
//! Dropping a future or stream from this module ends the worker process. That is how KILL, timeouts and disconnects
//! stop a query.

use super::batches;
use super::credentials::Credentials;
use super::pool::{Lease, Pool};
use super::process::{Process, Worker, unexpected};
use super::protocol::{self, Action, Command, Failure, Reply, Setup};
use crate::lookup::{Metadata, Snapshot};
use crate::scan::pin::Pinned;
use crate::scan::source::{Batches, Health, Reports};
use crate::{Described, QueryStream, Request};
use arrow::array::RecordBatch;
use coffer_fe_cluster::config::Config;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::limits::MAX_PLANNING_CPU;
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

const CPU_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const COLUMNS_PER_PLANNING_SECOND: usize = 40;

#[derive(Clone)]
pub(crate) struct Workers {
    pool: Arc<Pool>,
    health: Arc<dyn Health>,
}

impl Workers {
    pub(crate) fn new(health: Arc<dyn Health>, config: &Config) -> Result<Workers> {
        let setup = Setup {
            memory_bytes: config.query_memory_mb.saturating_mul(1 << 20),
            credentials: Credentials::read(config)?,
            log: config.log.clone(),
            spill_dir: std::env::temp_dir(),
        };
        Ok(Workers { pool: Pool::start(setup), health })
    }

    pub(crate) async fn query(&self, request: Request, snapshot: Arc<Snapshot>) -> Result<QueryStream> {
        self.stream(Action::Query, request, snapshot).await
    }

    pub(crate) async fn prepare(&self, request: Request, snapshot: Arc<Snapshot>) -> Result<QueryStream> {
        let mut stream = self.stream(Action::Prepare, request, snapshot).await?;
        // Read the result to its end, so that the worker can be reused.
        stream.batches.try_next().await?;
        Ok(stream)
    }

    pub(crate) async fn describe(&self, request: Request, snapshot: Arc<Snapshot>) -> Result<Described> {
        let (lease, reply) = self.plan(Action::Describe, request, snapshot).await?;
        let Reply::Described(described) = reply else { return Err(unexpected()) };
        lease.release();
        Ok(described)
    }

    async fn stream(&self, action: Action, request: Request, snapshot: Arc<Snapshot>) -> Result<QueryStream> {
        let (mut lease, reply) = self.plan(action, request, snapshot).await?;
        let Reply::Planned(names) = reply else { return Err(unexpected()) };
        let schema = batches::decode(&lease.worker.frame().await?)?.schema();
        Ok(QueryStream::new(schema, Some(names), rows(lease)))
    }

    /// Sends a statement to a worker and waits for the outcome of planning.
    async fn plan(&self, action: Action, request: Request, snapshot: Arc<Snapshot>) -> Result<(Lease, Reply)> {
        let mut lease = self.pool.lease().await?;
        lease.worker.send(&protocol::encode(&Command::Run(action, request))?).await?;
        let process = Arc::clone(&lease.worker.process);
        let most_columns = AtomicUsize::new(0);
        let reply = tokio::select! {
            reply = self.answer_lookups(&mut lease.worker, snapshot, &most_columns) => reply?,
            error = planning_limit(&process, &most_columns) => return Err(error),
        };
        if let Reply::Failed(failure) = reply {
            lease.release();
            return Err(failure.into());
        }
        Ok((lease, reply))
    }

    /// Answers the worker's catalog lookups, and returns its first reply that is not a lookup. Raises
    /// `most_columns` to the width of each table that the statement reads.
    async fn answer_lookups(
        &self,
        worker: &mut Worker,
        snapshot: Arc<Snapshot>,
        most_columns: &AtomicUsize,
    ) -> Result<Reply> {
        loop {
            let lookup = match worker.reply().await? {
                Reply::Lookup(lookup) => lookup,
                Reply::BackupState(request) => {
                    let shown = snapshot.backup_state(request).await.map_err(Failure::from);
                    worker.send(&protocol::encode(&Command::Shown(shown))?).await?;
                    continue;
                }
                other => return Ok(other),
            };
            let (snapshot, health) = (Arc::clone(&snapshot), Arc::clone(&self.health));
            // Use a blocking thread, because a table may have hundreds of thousands of tablets.
            let answer = tokio::task::spawn_blocking(move || {
                let resolved = snapshot.resolve(lookup);
                let columns = resolved.as_ref().map_or(0, widest_table);
                let resolved = resolved.map(|pinned| {
                    let reports = Reports::about(&pinned, health.as_ref());
                    (pinned, reports)
                });
                (protocol::encode(&Command::Resolved(resolved.map_err(Failure::from))), columns)
            });
            let (answer, columns) = answer.await.map_err(|error| Error::bug(format!("catalog lookup: {error}")))?;
            most_columns.fetch_max(columns, Ordering::Relaxed);
            worker.send(&answer?).await?;
        }
    }
}

fn widest_table(pinned: &Pinned) -> usize {
    let read = pinned.databases.values().flat_map(BTreeMap::values).filter(|table| table.readable);
    read.map(|pinned| pinned.table.schema.columns.len()).max().unwrap_or(0)
}

/// DataFusion finds a column by going through the whole schema, so planning takes time in the square of a table's
/// width. Rewriting the statement cannot avoid that, and the limit allows for it.
fn allowed_planning_cpu(columns: usize) -> Duration {
    MAX_PLANNING_CPU + Duration::from_secs((columns / COLUMNS_PER_PLANNING_SECOND) as u64)
}

/// Returns an error once planning has taken too long. Uses CPU time, so that machine load fails no query.
async fn planning_limit(process: &Process, most_columns: &AtomicUsize) -> Error {
    let started = process.cpu_time();
    loop {
        tokio::time::sleep(CPU_CHECK_INTERVAL).await;
        let allowed = allowed_planning_cpu(most_columns.load(Ordering::Relaxed));
        if process.cpu_time() > started + allowed {
            return Error::limit(format!(
                "the query exceeds the planning time limit of {} s; simplify its expressions or split it into several statements",
                allowed.as_secs()
            ));
        }
    }
}

/// Streams a planned statement's rows. Reads one batch ahead, so that a short result frees its worker even if the
/// client leaves it in a cursor.
fn rows(lease: Lease) -> Batches {
    let (sender, receiver) = mpsc::channel(1);
    let task = AbortOnDropHandle::new(tokio::spawn(receive(lease, sender)));
    let batches = futures::stream::try_unfold((receiver, task), |(mut receiver, task)| async {
        match receiver.recv().await {
            Some(batch) => Ok(Some((batch, (receiver, task)))),
            None => task.await.map_err(|error| Error::bug(format!("receive query results: {error}")))?.map(|()| None),
        }
    });
    batches.boxed()
}

async fn receive(mut lease: Lease, sender: mpsc::Sender<RecordBatch>) -> Result<()> {
    let outcome = loop {
        match lease.worker.reply().await? {
            Reply::Rows => {
                let Ok(room) = sender.reserve().await else { return Ok(()) };
                room.send(batches::decode(&lease.worker.frame().await?)?);
            }
            Reply::End => break Ok(()),
            Reply::Failed(failure) => break Err(failure.into()),
            _ => return Err(unexpected()),
        }
    };
    lease.release();
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wide_tables_get_more_time_for_planning() {
        assert_eq!([0, 39, 400, 4_096].map(|columns| allowed_planning_cpu(columns).as_secs()), [10, 10, 20, 112]);
    }
}
