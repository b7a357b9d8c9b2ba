//! Reads one file into a load, whether it comes over HTTP or from a store.
//!
//! The body reader, parser and router run concurrently with small queues between them, so memory use is low for any
//! file size and the slowest stage sets the pace.

use super::json::rows::JsonParser;
use super::options::{Compression, Extras, Format, Options};
use super::row_filter::RowFilter;
use super::row_group::{Resources, temporary_file};
use super::text::TextParser;
use super::unpack::unpack;
use super::{columnar, pages};
use crate::load::LoadDeps;
use crate::load::coordinator::Coordinator;
use crate::load::rejects::{Rejects, describe_key};
use crate::tablet::Disk;
use crate::task::blocking;
use arrow::array::RecordBatch;
use bytes::Bytes;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use coffer_table::Schema;
use std::fs::File;
use std::io::{Seek, Write};
use std::sync::Arc;
use tokio::sync::mpsc;

/// Capacity of the queue of body chunks for the parser.
const CHUNKS: usize = 4;
/// Capacity of the queue of batches for the router.
const BATCHES: usize = 2;

pub(crate) trait Body: Send {
    /// The next chunk; `None` at the end.
    fn next_chunk(&mut self) -> impl Future<Output = Result<Option<Bytes>>> + Send;
}

#[derive(Debug)]
pub(crate) struct Counts {
    pub(crate) total: u64,
    /// Rows that `where` excluded.
    pub(crate) unselected: u64,
    pub(crate) rejects: Rejects,
}

/// Parse a file and hand its rows to the coordinator.
pub(crate) async fn read_file(
    deps: &LoadDeps,
    coordinator: &mut Coordinator,
    options: &Options,
    extras: Extras,
    body: &mut impl Body,
) -> Result<Counts> {
    let schema = coordinator.schema().clone();
    let chosen = RowFilter::new(options, &schema)?;
    let (batches, receiver) = mpsc::channel(BATCHES);
    let parsing = async {
        match options.format {
            Format::Csv => {
                let parser = TextParser::new(schema.clone(), options)?.with_extras(extras);
                parse(parser, options.compression, body, batches).await
            }
            Format::Json(_) => {
                let parser = JsonParser::new(schema.clone(), options)?;
                parse(parser, options.compression, body, batches).await
            }
            Format::Parquet => parse_parquet(deps, schema.clone(), options, body, batches).await,
        }
    };
    let (parsed, routed) = tokio::join!(parsing, route(coordinator, chosen.as_ref(), receiver));
    // A router failure also stops the parser, so report the router's error first.
    let (unroutable, unselected) = routed?;
    let mut counts = Counts { unselected, ..parsed? };
    counts.rejects.merge(unroutable);
    Ok(counts)
}

/// Pass the rows that match `where` to the coordinator. Returns (rows without a partition, excluded row count).
async fn route(
    coordinator: &mut Coordinator,
    chosen: Option<&RowFilter>,
    mut batches: mpsc::Receiver<RecordBatch>,
) -> Result<(Rejects, u64)> {
    let (mut rejects, mut unselected) = (Rejects::default(), 0);
    while let Some(all) = batches.recv().await {
        let batch = chosen.map_or_else(|| Ok(all.clone()), |chosen| chosen.choose(&all))?;
        unselected += (all.num_rows() - batch.num_rows()) as u64;
        if batch.num_rows() == 0 {
            continue;
        }
        let unroutable = coordinator.push(batch.clone()).await?;
        for row in unroutable {
            rejects.add(|| {
                let key = describe_key(&batch, coordinator.schema(), coordinator.partition_columns(), row as usize);
                format!("Reason: no partition for this row: {key};")
            });
        }
    }
    Ok((rejects, unselected))
}

/// Hand a batch to the router, from a thread that may block.
fn emit_to(batches: mpsc::Sender<RecordBatch>) -> impl FnMut(RecordBatch) -> Result<()> {
    move |batch| coffer_stdx::blocking::send(&batches, batch).map_err(|_| Error::cancelled("the load failed"))
}

/// An incremental parser that consumes a file from start to end.
trait Parser: Send + 'static {
    fn feed(&mut self, chunk: &[u8], emit: &mut dyn FnMut(RecordBatch) -> Result<()>) -> Result<()>;
    fn finish(self, emit: &mut dyn FnMut(RecordBatch) -> Result<()>) -> Result<(u64, Rejects)>;
}

impl Parser for TextParser {
    fn feed(&mut self, chunk: &[u8], emit: &mut dyn FnMut(RecordBatch) -> Result<()>) -> Result<()> {
        TextParser::feed(self, chunk, emit)
    }

    fn finish(self, emit: &mut dyn FnMut(RecordBatch) -> Result<()>) -> Result<(u64, Rejects)> {
        TextParser::finish(self, emit)
    }
}

impl Parser for JsonParser {
    fn feed(&mut self, chunk: &[u8], emit: &mut dyn FnMut(RecordBatch) -> Result<()>) -> Result<()> {
        JsonParser::feed(self, chunk, emit)
    }

    fn finish(self, emit: &mut dyn FnMut(RecordBatch) -> Result<()>) -> Result<(u64, Rejects)> {
        JsonParser::finish(self, emit)
    }
}

async fn parse(
    mut parser: impl Parser,
    compression: Compression,
    body: &mut impl Body,
    batches: mpsc::Sender<RecordBatch>,
) -> Result<Counts> {
    let (chunks, mut receiver) = mpsc::channel(CHUNKS);
    let reading = async move {
        while let Some(chunk) = body.next_chunk().await? {
            if chunks.send(chunk).await.is_err() {
                break;
            }
        }
        Ok::<(), Error>(())
    };
    let parsing = blocking(move || {
        let mut emit = emit_to(batches);
        unpack(compression, || coffer_stdx::blocking::recv(&mut receiver), |plain| parser.feed(plain, &mut emit))?;
        let (total, rejects) = parser.finish(&mut emit)?;
        Ok(Counts { total, unselected: 0, rejects })
    });
    let (read, parsed) = tokio::join!(reading, parsing);
    read.and(parsed)
}

async fn parse_parquet(
    deps: &LoadDeps,
    schema: Arc<Schema>,
    options: &Options,
    body: &mut impl Body,
    batches: mpsc::Sender<RecordBatch>,
) -> Result<Counts> {
    let (mut file, disk) = spool_file(deps).await?;
    while let Some(chunk) = body.next_chunk().await? {
        let disk = disk.clone();
        let write = move || {
            disk.check_room()?;
            file.write_all(&chunk).map(|()| file).context(|| "keep the Parquet file of a load")
        };
        file = blocking(write).await?;
    }
    let options = options.clone();
    let resources = Resources { memory: deps.memory.limit().max(pages::MEMORY_BYTES), disk: Some(disk) };
    blocking(move || {
        file.rewind().context(|| "read the Parquet file of a load")?;
        let (total, rejects) = columnar::read_within(file, &schema, &options, &resources, emit_to(batches))?;
        Ok(Counts { total, unselected: 0, rejects })
    })
    .await
}

/// Create an unlinked spool file. Parquet is read from its footer, so the whole body must be stored first.
async fn spool_file(deps: &LoadDeps) -> Result<(File, Arc<Disk>)> {
    let store = deps.store.clone();
    blocking(move || {
        let disk = store.disk_with_most_free_space()?;
        Ok((temporary_file(&disk)?, disk))
    })
    .await
}
