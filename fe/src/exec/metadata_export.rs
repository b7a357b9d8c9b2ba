//! ADMIN EXPORT METADATA, which streams this frontend's metadata image, and the record of the last export.

use super::answer::{Answer, RowSet};
use super::context::Context;
use arrow::array::{BinaryArray, RecordBatch};
use arrow::datatypes::{DataType, Field, Schema};
use coffer_fe_meta::command::{Extension, Note};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::feature_version;
use coffer_fe_meta::state::State;
use coffer_fe_query::QueryStream;
use coffer_fe_schema::text;
use coffer_stdx::blocking;
use coffer_stdx::per_process::PerProcess;
use coffer_stdx::time::now_ms;
use futures::StreamExt;
use std::io::{BufWriter, Write};
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;

const ROW_BYTES: usize = 256 << 10;
/// Each export keeps a thread and an old version of the state until its client has read it.
const MAX_EXPORTS: usize = 4;
static EXPORTS: PerProcess<Semaphore> = PerProcess::new(|| Semaphore::new(MAX_EXPORTS));

struct Rows(mpsc::Sender<Result<Vec<u8>>>);

impl Write for Rows {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let row = &bytes[..bytes.len().min(ROW_BYTES)];
        blocking::send(&self.0, Ok(row.to_vec())).map(|()| row.len()).map_err(|_| std::io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

pub(super) fn export(context: &Context) -> Result<Answer> {
    let turn = EXPORTS.try_acquire().map_err(|_| Error::limit(format!(
"Cannot export the metadata: {MAX_EXPORTS} exports are running on this frontend. Wait, or KILL their connections")))?;
    let (meta, (sender, rows)) = (context.meta.clone(), mpsc::channel(2));
    tokio::task::spawn_blocking(move || {
        let _turn = turn;
        if let Err(error) = meta.export(BufWriter::with_capacity(ROW_BYTES, Rows(sender.clone()))) {
            // Sending fails only if the client has gone.
            let _ = blocking::send(&sender, Err(error));
        }
    });
    let schema = Arc::new(Schema::new(vec![Field::new("Data", DataType::Binary, false)]));
    let of_rows = Arc::clone(&schema);
    let batch = move |row: Result<Vec<u8>>| {
        RecordBatch::try_new(Arc::clone(&of_rows), vec![Arc::new(BinaryArray::from_iter_values([row?]))])
            .map_err(|error| Error::bug(format!("rows of a metadata export: {error}")))
    };
    Ok(Answer::Stream(QueryStream::of_batches(schema, ReceiverStream::new(rows).map(batch).boxed())))
}

pub(super) async fn confirm(context: &Context) -> Result<Answer> {
    if context.meta.view(|state| state.rules < feature_version::CLAIMS) {
        return Ok(Answer::warned("The export is not recorded, because the upgrade of the frontends is not complete"));
    }
    context.meta.propose(Extension::Note(Note::MetadataExported).at(now_ms())).await.map(|_| Answer::ok())
}

/// SHOW PROC `/metadata_export`. The age is negative after a wrong clock.
pub(super) fn show(state: &State) -> RowSet {
    let exported_ms = state.extensions().exported_ms;
    let row = vec![
        Some(state.cluster_id.clone()),
        Some(state.recovery.epoch().to_string()),
        exported_ms.map(text::time),
        exported_ms.map(|ms| ((now_ms() as i64 - ms as i64) / 1_000).to_string()),
    ];
    RowSet { rows: vec![row], ..RowSet::new(["ClusterId", "RecoveryEpoch", "LastExport", "AgeSeconds"]) }
}
