//! Copies the chunks of a table in parallel, then reads the table back from the target and compares.

use super::checksum::Checksum;
use super::chunk::{self, Transfer};
use super::journal::{Journal, Progress, Record};
use super::plan::{Planned, Start};
use super::report::{Comparison, Meter};
use super::server::{self, Server};
use super::split::split;
use super::stream_load::Client;
use super::table::Table;
use coffer_stdx::error::Context;
use coffer_stdx::retry::Policy;
use coffer_stdx::{Error, Result};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet};

/// The retry policy; long enough to outlast a restart or an election.
const RETRIES: Policy = Policy { attempts: 6, first_ms: 1_000, max_ms: 16_000 };

pub(super) struct Copier {
    pub(super) source: Server,
    pub(super) target: Server,
    pub(super) client: Client,
    pub(super) journal: Journal,
    pub(super) meter: Meter,
    /// Limits the number of chunks being read concurrently, across all tables.
    pub(super) slots: Arc<Semaphore>,
    pub(super) parallel: u64,
    pub(super) chunk_rows: u64,
}

impl Copier {
    pub(super) async fn import(self: &Arc<Self>, planned: Planned) -> Result<Comparison> {
        let table = Arc::new(planned.table);
        let progress = Arc::new(self.begin(&table, planned.start).await?);
        let copies = (0..progress.chunks.len()).map(|number| {
            let (this, table, progress) = (Arc::clone(self), Arc::clone(&table), Arc::clone(&progress));
            async move { this.copy_chunk(&table, &progress, number).await }
        });
        let source = self.sum(&table, copies).await?;
        let count = async { server::count(&mut self.source.session(), &self.source.qualified(&table.name)).await };
        let (target, rows_now) = tokio::join!(self.read_back(&table), count);
        let (target, rows_now) = (target.context(|| "target")?, rows_now.context(|| "source")?);
        // Recount the source, because rows of a partition that was added after chunking belong to no chunk.
        let changed = (rows_now != source.rows)
            .then(|| format!("the source changed: {} rows were read, and it has {rows_now} now", source.rows));
        let difference = source.difference(&target, &table.columns).or(changed);
        Ok(Comparison { source, target, difference })
    }

    /// Creates the target table if needed and records its chunks in the journal, unless an earlier run did so.
    async fn begin(&self, table: &Table, start: Start) -> Result<Progress> {
        match start {
            Start::Resume(progress) => return Ok(progress),
            Start::Fill => {}
            Start::Create => {
                let create = table.create_statement(&self.target.database);
                self.target.session().query(&create).await.context(|| "target")?;
            }
        }
        let chunks = split(&self.source, table, self.chunk_rows).await.context(|| "source")?;
        let prefix =
            format!("import_{}_{:016x}", coffer_stdx::time::now_ms(), RandomState::new().hash_one(&table.name));
        let progress = Progress { prefix, chunks, ..Progress::default() };
        self.journal.append(&Record::Table { name: table.name.clone(), progress: progress.clone() })?;
        Ok(progress)
    }

    /// Loads a chunk, unless an earlier run loaded it, and returns the chunk's checksum at the source.
    async fn copy_chunk(&self, table: &Table, progress: &Progress, number: usize) -> Result<Checksum> {
        let (chunk, label) = (&progress.chunks[number], &progress.label(number));
        let (rows, checksum) = if let Some(rows) = progress.loaded.get(&number) {
            let columns = table.source_columns();
            (*rows, RETRIES.run(|| chunk::checksum(&self.source, table, &columns, chunk)).await.context(|| "source")?)
        } else {
            let transfer =
                Transfer { source: &self.source, target: &self.target, client: &self.client, table, chunk, label };
            let copied = RETRIES.run(|| transfer.run()).await?;
            (copied.rows, copied.checksum)
        };
        // Also record a load that was found only by its label at the target, because labels expire after some days.
        self.journal.append(&Record::Loaded { table: table.name.clone(), chunk: number, rows })?;
        self.meter.copied(checksum.rows);
        Ok(checksum)
    }

    /// Checksums the target table. It is split into chunks again, because its partition names and collation may differ
    /// from the source's.
    async fn read_back(self: &Arc<Self>, table: &Arc<Table>) -> Result<Checksum> {
        let chunk_rows = self.chunk_rows.max(table.rows.div_ceil(self.parallel));
        let chunks = RETRIES.run(|| split(&self.target, table, chunk_rows)).await?;
        let reads = chunks.into_iter().map(|chunk| {
            let (this, table) = (Arc::clone(self), Arc::clone(table));
            async move {
                let columns = table.target_columns();
                let checksum = RETRIES.run(|| chunk::checksum(&this.target, &table, &columns, &chunk)).await?;
                this.meter.compared(checksum.rows);
                Ok(checksum)
            }
        });
        self.sum(table, reads).await
    }

    /// Runs each job in a task that holds one of `slots`, and sums the checksums. The first failure cancels the rest.
    async fn sum<F>(&self, table: &Table, jobs: impl Iterator<Item = F>) -> Result<Checksum>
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
