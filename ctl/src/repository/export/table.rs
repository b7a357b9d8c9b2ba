//! Exports one table or view. Its directory is built in the scratch directory and renamed, so it appears atomically.

use super::parts::{self, PART_LIMIT, Written};
use super::tablets::{self, Tablets};
use super::{download, names};
use coffer_repo::{Repository, TableMeta, ViewMeta};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use futures::{StreamExt, stream};
use indicatif::ProgressBar;
use std::path::{Path, PathBuf};
use tokio::sync::mpsc;

/// Maximum concurrent tablet downloads. Two more tablets use disk space: one queued and one being converted.
const CONCURRENT_TABLETS: usize = 3;
const STATEMENT_FILE: &str = "create.sql";

pub(super) struct Exporter<'a> {
    pub(super) repository: &'a Repository,
    /// `None` if the snapshot has no rows.
    pub(super) tablets: Option<&'a Tablets>,
    pub(super) to: &'a Path,
    /// A temporary directory inside `to`, in which exports are built before they are renamed.
    pub(super) scratch: &'a Path,
    pub(super) bar: &'a ProgressBar,
}

impl Exporter<'_> {
    pub(super) async fn table(&self, table: &TableMeta) -> Result<Written> {
        let dir = self.begin(&table.name)?;
        let written = match self.tablets {
            Some(tablets) => self.rows(table, tablets, &dir).await,
            None => Ok(Written::default()),
        };
        // On failure, remove `dir` now to free space for later tables. Any leftovers go with the scratch directory.
        let written = written.inspect_err(|_| drop(fsx::remove(&dir)))?;
        self.publish(&dir, &table.name, &statement(table))?;
        Ok(written)
    }

    pub(super) fn view(&self, view: &ViewMeta) -> Result<Written> {
        let statement = coffer_ddl::create_view(&view.name, &view.columns, &view.comment, &view.query);
        self.publish(&self.begin(&view.name)?, &view.name, &format!("{statement};"))?;
        Ok(Written::default())
    }

    fn begin(&self, name: &str) -> Result<PathBuf> {
        let dir = self.scratch.join(names::directory(name));
        std::fs::create_dir(&dir).context(|| format!("create {}", dir.display()))?;
        Ok(dir)
    }

    fn publish(&self, dir: &Path, name: &str, statement: &str) -> Result<()> {
        // `write_durably` also syncs `dir`, which makes the renames of the Parquet files durable.
        fsx::write_durably(&dir.join(STATEMENT_FILE), format!("{statement}\n").as_bytes())?;
        fsx::rename_durably(dir, &self.to.join(names::directory(name)))
    }

    /// Download the table's tablets while a thread converts the finished downloads to Parquet files in `dir`.
    async fn rows(&self, table: &TableMeta, tablets: &Tablets, dir: &Path) -> Result<Written> {
        let (sender, mut receiver) = mpsc::channel(1);
        let (dir, schema) = (dir.to_owned(), table.schema.clone());
        let converted = tokio::task::spawn_blocking(move || {
            parts::write(&dir, &schema, std::iter::from_fn(|| receiver.blocking_recv()), PART_LIMIT)
        });
        let queue = &sender;
        let downloads = stream::iter(tablets::of(table)).map(|(partition, id)| async move {
            let downloaded = match tablets.record(table, partition, id) {
                Ok(record) => download::tablet(self.repository, &record, self.scratch, self.bar).await,
                Err(error) => Err(error),
            };
            // Wait for the converter here rather than in the stream's consumer, so that the other downloads continue.
            queue.send(downloaded.context(|| format!("tablet {id} of partition '{}'", partition.name))).await.is_ok()
        });
        // The converter stops at the first error, its own or a download's, which closes the channel.
        downloads.buffer_unordered(CONCURRENT_TABLETS).all(std::future::ready).await;
        drop(sender);
        converted.await.map_err(|error| Error::bug(format!("convert the rows: {error}")))?
    }
}

fn statement(table: &TableMeta) -> String {
    let ranges = table.partitions.iter().filter_map(|part| Some((part.name.as_str(), part.range.as_ref()?)));
    let newest = table.partitions.last().and_then(|partition| u32::try_from(partition.tablets.len()).ok());
    coffer_ddl::create_table(&coffer_ddl::Table {
        name: &table.name,
        schema: &table.schema,
        comment: &table.comment,
        partition_columns: &table.partition_columns,
        list: table.list,
        partitions: ranges.collect(),
        bucket_columns: &table.bucket_columns,
        buckets: if table.buckets > 0 { Some(table.buckets) } else { newest },
        properties: &table.properties,
    })
}
