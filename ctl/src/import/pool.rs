//! Runs the jobs of chunks in parallel, and sums their checksums.

use super::checksum::Checksum;
use super::table::Table;
use coffer_stdx::retry::Policy;
use coffer_stdx::{Error, Result};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet};

/// The retry policy of a chunk; long enough to outlast a restart or an election.
pub(super) const RETRIES: Policy = Policy { attempts: 6, first_ms: 1_000, max_ms: 16_000 };

pub(super) struct Pool {
    /// Limits the number of chunks being read concurrently, across all tables.
    slots: Arc<Semaphore>,
}

impl Pool {
    pub(super) fn new(parallel: u16) -> Pool {
        Pool { slots: Arc::new(Semaphore::new(parallel.into())) }
    }

    /// Runs each job in a task that holds one of `slots`, and sums the checksums. The first failure cancels the rest.
    pub(super) async fn sum<F>(&self, table: &Table, jobs: impl Iterator<Item = F>) -> Result<Checksum>
    where
        F: Future<Output = Result<Checksum>> + Send + 'static,
    {
        let (mut running, mut total) = (JoinSet::new(), Checksum::empty(table.columns.len()));
        let joined = |ended: Result<Result<Checksum>, JoinError>| {
            ended.map_err(|error| Error::bug(format!("the task of a chunk failed: {error}")))?
        };
        for job in jobs {
            let slot = Arc::clone(&self.slots).acquire_owned().await;
            while let Some(ended) = running.try_join_next() {
                total.add(&joined(ended)?);
            }
            running.spawn(async move {
                let _slot = slot;
                job.await
            });
        }
        while let Some(ended) = running.join_next().await {
            total.add(&joined(ended)?);
        }
        Ok(total)
    }
}
