//! Checksums one chunk (a partition or key range) of a table, or copies it with a stream load.

use super::checksum::Checksum;
use super::reader::Reader;
use super::server::{self, Server};
use super::stream_load::{Client, Load, Outcome};
use super::table::{Product, Table};
use super::{csv, target};
use crate::sql::Session;
use bytes::Bytes;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use futures::StreamExt;
use tokio::sync::oneshot;

pub(super) async fn checksum(server: &Server, table: &Table, chunk: &str) -> Result<Checksum> {
    Reader::open(server, table, chunk).await?.finish().await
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
    /// Waits for the end of the load with this label. Returns its row count, or `None` if nothing was loaded.
    pub(super) async fn loaded_rows(&self, at_target: &mut Session) -> Result<Option<u64>> {
        if self.target.product == Product::Coffer {
            return target::loaded_rows(at_target, &self.target.database, self.label).await;
        }
        if !target::is_loaded(self.client, &self.target.database, self.label).await? {
            return Ok(None);
        }
        // Doris and StarRocks report only the state. Loads filter no rows, so the source has the count.
        let from = format!("{} {}", self.source.qualified(&self.table.name), self.chunk);
        server::count(&mut self.source.session(), &from).await.map(Some)
    }

    pub(super) async fn run(&self) -> Result<Copied> {
        let Transfer { source, target, table, chunk, label, .. } = *self;
        let product = target.product;
        let mut reader = Reader::open(source, table, chunk).await.context(|| "source")?;
        let Some(first) = reader.next_batch(product).await.context(|| "source")? else {
            return Ok(Copied { rows: 0, checksum: reader.checksum });
        };
        let (finished, mut sent) = oneshot::channel();
        let rest = futures::stream::try_unfold((reader, finished), move |(mut reader, finished)| async move {
            let Some(batch) = reader.next_batch(product).await.context(|| "source")? else {
                // The receiver is dropped only if the load has failed.
                let _ = finished.send(reader.checksum);
                return Ok(None);
            };
            Ok(Some((batch, (reader, finished))))
        });
        let preamble = (product == Product::Coffer).then(|| Bytes::from(csv::preamble()));
        let body = futures::stream::iter(preamble.into_iter().chain([first]).map(Ok)).chain(rest);
        let load =
            Load { database: &target.database, table: &table.target_name, columns: &table.target_columns(), label };
        let outcome = self.client.load(load, body).await.context(|| format!("load {label}"))?;
        let rows = match outcome {
            Outcome::Visible(rows) => Some(rows),
            Outcome::Committed | Outcome::LabelTaken => {
                self.loaded_rows(&mut target.session()).await.context(|| "target")?
            }
        };
        let rows = rows.ok_or_else(|| Error::unavailable(format!("load {label} was aborted")))?;
        // A backend may reject a duplicate label before it reads the body; then read the chunk again for its checksum.
        let checksum = match sent.try_recv() {
            Ok(checksum) => checksum,
            Err(_) => checksum(source, table, chunk).await.context(|| "source")?,
        };
        Ok(Copied { rows, checksum })
    }
}
