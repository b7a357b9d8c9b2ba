//! Reads one chunk (a partition or key range) of a table, batch by batch, to checksum it or send it as a stream load.

use super::checksum::Checksum;
use super::server::Server;
use super::stream_load::{Client, Load, Outcome};
use super::table::{Kind, Table};
use super::{csv, target};
use crate::sql::{RawRow, RowStream};
use bytes::Bytes;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use futures::StreamExt;
use tokio::sync::oneshot;

const BATCH_BYTES: usize = 256 << 10;

struct Reader {
    rows: RowStream,
    kinds: Vec<Kind>,
    checksum: Checksum,
}

impl Reader {
    async fn open(server: &Server, table: &Table, columns: &str, chunk: &str) -> Result<Reader> {
        let select = format!("SELECT {columns} FROM {} {chunk}", server.qualified(&table.name));
        let rows = server.session().stream(&select).await?;
        Ok(Reader { rows, kinds: table.kinds(), checksum: Checksum::empty(table.columns.len()) })
    }

    async fn next(&mut self) -> Result<Option<RawRow>> {
        let row = self.rows.next().await?;
        if let Some(row) = &row {
            self.checksum.add_row(&self.kinds, row.values());
        }
        Ok(row)
    }

    /// The next rows as CSV; `None` after the last.
    async fn next_batch(&mut self) -> Result<Option<Bytes>> {
        let mut batch = Vec::with_capacity(BATCH_BYTES + BATCH_BYTES / 8);
        while batch.len() < BATCH_BYTES
            && let Some(row) = self.next().await.context(|| "source")?
        {
            csv::write_row(&mut batch, row.values());
        }
        Ok((!batch.is_empty()).then(|| batch.into()))
    }
}

pub(super) async fn checksum(server: &Server, table: &Table, columns: &str, chunk: &str) -> Result<Checksum> {
    let mut reader = Reader::open(server, table, columns, chunk).await?;
    while reader.next().await?.is_some() {}
    Ok(reader.checksum)
}

/// Copies one chunk. Safe to retry after any failure, because the target loads each label only once.
pub(super) struct Transfer<'a> {
    pub(super) source: &'a Server,
    pub(super) target: &'a Server,
    pub(super) client: &'a Client,
    pub(super) table: &'a Table,
    pub(super) chunk: &'a str,
    pub(super) label: &'a str,
}

pub(super) struct Copied {
    /// Rows that the target accepted.
    pub(super) rows: u64,
    /// Checksum of the rows at the source.
    pub(super) checksum: Checksum,
}

impl Transfer<'_> {
    pub(super) async fn run(&self) -> Result<Copied> {
        let Transfer { source, target, table, chunk, label, .. } = *self;
        let select = table.source_columns();
        let mut reader = Reader::open(source, table, &select, chunk).await.context(|| "source")?;
        let Some(first) = reader.next_batch().await? else {
            return Ok(Copied { rows: 0, checksum: reader.checksum });
        };
        let (finished, mut sent) = oneshot::channel();
        let rest = futures::stream::try_unfold((reader, finished), |(mut reader, finished)| async move {
            let Some(batch) = reader.next_batch().await? else {
                // The receiver is dropped only if the load has failed.
                let _ = finished.send(reader.checksum);
                return Ok(None);
            };
            Ok(Some((batch, (reader, finished))))
        });
        let body = futures::stream::iter([Ok(Bytes::from(csv::preamble())), Ok(first)]).chain(rest);
        let load = Load { database: &target.database, table: &table.name, columns: &table.target_columns(), label };
        let outcome = self.client.load(load, body).await.context(|| format!("load {label}"))?;
        let rows = match outcome {
            Outcome::Visible(rows) => Some(rows),
            Outcome::Committed | Outcome::LabelTaken => {
                target::loaded_rows(&mut target.session(), &target.database, label).await.context(|| "target")?
            }
        };
        let rows = rows.ok_or_else(|| Error::unavailable(format!("load {label} was aborted")))?;
        // A backend may reject a duplicate label before it reads the body; then read the chunk again for its checksum.
        let checksum = match sent.try_recv() {
            Ok(checksum) => checksum,
            Err(_) => checksum(source, table, &select, chunk).await.context(|| "source")?,
        };
        Ok(Copied { rows, checksum })
    }
}
