//! Result batches as Arrow IPC messages of bounded size, so that a result costs the frontend little memory.
//!
//! Small batches are merged: a cross join can emit one per row, and each would cost a message and, in an INSERT, a write.

use crate::BATCH_ROWS;
use crate::scan::source::Batches;
use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow::compute::{cast, concat_batches};
use arrow::datatypes::{DataType, FieldRef, Fields, Schema};
use arrow::error::ArrowError;
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use coffer_fe_meta::limits::MAX_RESULT_ROW_BYTES;
use coffer_stdx::{Error, Result};
use futures::stream::Fuse;
use futures::{StreamExt, TryStreamExt};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The target message size. A message exceeds twice this size only if it holds a single row.
const TARGET_BYTES: usize = 1 << 20;
/// How long to wait for more rows before sending a small batch.
const LINGER: Duration = Duration::from_millis(50);

pub(super) struct Encoder {
    input: Fuse<Batches>,
    /// Batches waiting to be encoded; the next one is last.
    pending: Vec<RecordBatch>,
}

impl Encoder {
    pub(super) fn new(input: Batches) -> Encoder {
        Encoder { input: input.fuse(), pending: Vec::new() }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Vec<u8>>> {
        if self.pending.is_empty() {
            self.gather().await?;
        }
        while let Some(batch) = self.pending.pop() {
            let message = encode(&batch)?;
            if message.len() > 2 * TARGET_BYTES && batch.num_rows() > 1 {
                self.split(&batch, message.len());
            } else if message.len() > MAX_RESULT_ROW_BYTES {
                return Err(Error::limit(format!(
                    "a result row of {} bytes exceeds the row size limit of {} MiB; select fewer or shorter values",
                    message.len(),
                    MAX_RESULT_ROW_BYTES >> 20
                )));
            } else {
                return Ok(Some(message));
            }
        }
        Ok(None)
    }

    /// Read enough batches for at least one message, unless the input ends.
    async fn gather(&mut self) -> Result<()> {
        let mut next = self.input.try_next().await?;
        let deadline = Instant::now() + LINGER;
        let (mut small, mut rows, mut bytes) = (Vec::new(), 0, 0);
        while let Some(batch) = next.take() {
            let batch = expanded(&batch).map_err(failed)?;
            let size = estimated_bytes(&batch);
            if size > TARGET_BYTES && batch.num_rows() > 0 {
                self.split(&batch, size);
                break;
            }
            (rows, bytes) = (rows + batch.num_rows(), bytes + size);
            small.push(batch);
            if rows < BATCH_ROWS && bytes < TARGET_BYTES && Instant::now() < deadline {
                next = timeout_at(deadline, self.input.try_next()).await.unwrap_or(Ok(None))?;
            }
        }
        // Merging fails if UNION branches differ in details of nested types; then send the batches separately.
        match small.first().map(|first| concat_batches(first.schema_ref(), &small)) {
            Some(Ok(merged)) => self.pending.push(merged),
            _ => self.pending.extend(small.into_iter().rev()),
        }
        Ok(())
    }

    fn split(&mut self, batch: &RecordBatch, bytes: usize) {
        let rows = batch.num_rows();
        let step = rows.div_ceil(bytes.div_ceil(TARGET_BYTES));
        self.pending.extend((0..rows).step_by(step).rev().map(|start| batch.slice(start, step.min(rows - start))));
    }
}

fn estimated_bytes(batch: &RecordBatch) -> usize {
    batch.columns().iter().map(|column| column.to_data().get_slice_memory_size().unwrap_or(0)).sum()
}

/// Expands dictionary, view and run-end encodings, because a small message in them could decode to gigabytes of rows.
fn expanded(batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let fields: Fields = batch.schema_ref().fields().iter().map(plain_field).collect();
    let columns = batch.columns().iter().zip(&fields).map(|(column, field)| cast(column, field.data_type()));
    let columns = columns.collect::<Result<Vec<ArrayRef>, _>>()?;
    let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), columns, &options)
}

fn plain_field(field: &FieldRef) -> FieldRef {
    Arc::new(field.as_ref().clone().with_data_type(plain_type(field.data_type())))
}

fn plain_type(kind: &DataType) -> DataType {
    match kind {
        DataType::Utf8View => DataType::Utf8,
        DataType::BinaryView => DataType::Binary,
        DataType::Dictionary(_, values) => plain_type(values),
        DataType::RunEndEncoded(_, values) => plain_type(values.data_type()),
        DataType::List(item) | DataType::ListView(item) => DataType::List(plain_field(item)),
        DataType::LargeList(item) | DataType::LargeListView(item) => DataType::LargeList(plain_field(item)),
        DataType::FixedSizeList(item, length) => DataType::FixedSizeList(plain_field(item), *length),
        DataType::Map(entries, sorted) => DataType::Map(plain_field(entries), *sorted),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(plain_field).collect()),
        other => other.clone(),
    }
}

/// Encodes one batch with its schema as Arrow IPC.
pub(super) fn encode(batch: &RecordBatch) -> Result<Vec<u8>> {
    let mut writer = StreamWriter::try_new(Vec::new(), batch.schema_ref()).map_err(failed)?;
    writer.write(batch).and_then(|()| writer.into_inner()).map_err(failed)
}

pub(super) fn decode(message: &[u8]) -> Result<RecordBatch> {
    let batch = StreamReader::try_new(message, None).map_err(failed)?.next();
    batch.ok_or_else(|| Error::bug("a query worker sent a message without a batch"))?.map_err(failed)
}

fn failed(error: ArrowError) -> Error {
    Error::bug(format!("transfer the result of a query: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{ints, numbers};
    use arrow::array::{AsArray, DictionaryArray, Int32Array, StringArray};

    async fn messages(batches: Vec<RecordBatch>) -> Result<Vec<Vec<u8>>> {
        let mut encoder = Encoder::new(futures::stream::iter(batches).map(Ok).boxed());
        let mut all = Vec::new();
        while let Some(message) = encoder.next().await? {
            all.push(message);
        }
        Ok(all)
    }

    #[tokio::test]
    async fn small_batches_are_merged_and_large_ones_split_in_order() {
        let all: Vec<i32> = (0..1_000_000).collect();
        let batches = all[..500].chunks(1).chain([&all[..0], &all[500..]]).map(ints).collect();
        let sent = messages(batches).await.unwrap();
        assert!((4..250).contains(&sent.len()), "{}", sent.len());
        assert!(numbers(&sent.iter().map(|message| decode(message).unwrap()).collect::<Vec<_>>()) == all);
    }

    #[tokio::test]
    async fn shared_and_skewed_values_arrive_in_bounded_batches() {
        let keys = Int32Array::from_iter_values((0..1_000).map(|row| i32::from(row < 40)));
        let values = StringArray::from(vec![String::new(), "x".repeat(300_000)]);
        let column: ArrayRef = Arc::new(DictionaryArray::new(keys, Arc::new(values)));
        let sent = messages(vec![RecordBatch::try_from_iter([("s", column)]).unwrap()]).await.unwrap();
        let bytes = |message: &Vec<u8>| decode(message).unwrap().column(0).as_string::<i32>().values().len();
        assert!(sent.iter().all(|message| bytes(message) <= 2 * TARGET_BYTES));
        assert_eq!(sent.iter().map(bytes).sum::<usize>(), 40 * 300_000);
    }

    #[tokio::test]
    async fn an_oversized_row_is_refused() {
        let column: ArrayRef = Arc::new(StringArray::from(vec!["x".repeat(MAX_RESULT_ROW_BYTES + 1)]));
        let error = messages(vec![RecordBatch::try_from_iter([("s", column)]).unwrap()]).await.unwrap_err();
        assert!(error.message().contains("row size limit of 64 MiB"), "{error}");
    }
}
