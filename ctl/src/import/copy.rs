//! Copies the chunks of a table in parallel, then reads the table back from the target and compares.

use super::checksum::Checksum;
use super::chunk::{self, Transfer};
use super::journal::{Journal, Progress, Record, unique_name};
use super::plan::{Planned, Start};
use super::pool::{Pool, RETRIES};
use super::report::{Comparison, Meter};
use super::server::{self, Server};
use super::split::split;
use super::stream_load::Client;
use super::table::{Direction, Table};
use coffer_stdx::Result;
use coffer_stdx::error::Context;
use std::sync::Arc;

pub(super) struct Copier {
    pub(super) source: Server,
    pub(super) target: Server,
    pub(super) client: Client,
    pub(super) journal: Journal,
    pub(super) meter: Meter,
    pub(super) pool: Pool,
    pub(super) direction: Direction,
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
        let source = self.pool.sum(&table, copies).await?;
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
        let prefix = unique_name(self.direction.verb());
        let progress = Progress { prefix, chunks, ..Progress::default() };
        self.journal.append(&Record::Table { name: table.name.clone(), progress: progress.clone() })?;
        Ok(progress)
    }

    /// Loads a chunk, unless an earlier run loaded it, and returns the chunk's checksum at the source.
    async fn copy_chunk(&self, table: &Table, progress: &Progress, number: usize) -> Result<Checksum> {
        let (chunk, label) = (&progress.chunks[number], &progress.label(number));
        let (rows, checksum) = if let Some(rows) = progress.loaded.get(&number) {
            (*rows, RETRIES.run(|| chunk::checksum(&self.source, table, chunk)).await.context(|| "source")?)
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
    async fn read_back(self: &Arc<Self>, table: &Table) -> Result<Checksum> {
        let table = &Arc::new(table.at_target());
        let chunk_rows = self.chunk_rows.max(table.rows.div_ceil(self.parallel));
        let chunks = RETRIES.run(|| split(&self.target, table, chunk_rows)).await?;
        let reads = chunks.into_iter().map(|chunk| {
            let (this, table) = (Arc::clone(self), Arc::clone(table));
            async move {
                let checksum = RETRIES.run(|| chunk::checksum(&this.target, &table, &chunk)).await?;
                this.meter.compared(checksum.rows);
                Ok(checksum)
            }
        });
        self.pool.sum(table, reads).await
    }
}
