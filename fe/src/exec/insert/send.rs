//! Sends a statement's rows to the backend that coordinates its load.

use super::{BATCH_BYTES, Rows, blocking};
use crate::exec::context::Context;
use crate::load::probe::{Port, first_reachable};
use arrow::array::RecordBatch;
use arrow::ipc::writer::StreamWriter;
use coffer_fe_meta::catalog::transaction::TransactionState;
use coffer_proto::channel::{MAX_MESSAGE_BYTES, connect};
use coffer_proto::ids::TransactionId;
use coffer_proto::status::from_status;
use coffer_proto::v1::ingest_message::Kind;
use coffer_proto::v1::tablets_client::TabletsClient;
use coffer_proto::{links, v1};
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_table::Schema;
use futures::TryStreamExt;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

const IN_FLIGHT: usize = 2;
const MAX_COORDINATORS: usize = 3;

/// The coordinators that have failed one statement, because they or their peers could not be reached.
#[derive(Default)]
pub(super) struct Failures {
    backends: Vec<u64>,
    /// The last attempt, if it failed in that way.
    transaction: Option<TransactionId>,
}

impl Failures {
    /// Whether the statement should run again. The log must show its last attempt as aborted, so no row can arrive twice.
    pub(super) fn should_repeat(&mut self, context: &Context) -> bool {
        let state = self
            .transaction
            .take()
            .and_then(|id| context.meta.view(|state| Some(state.transactions.get(&id)?.state.clone())));
        let has_other =
            || context.loads.coordinators(&self.backends).is_ok_and(|all| !self.backends.contains(&all[0].backend_id));
        matches!(state, Some(TransactionState::Aborted { .. })) && self.backends.len() < MAX_COORDINATORS && has_other()
    }
}

/// Streams the rows to a backend, and returns the request that finishes the transaction.
pub(super) async fn load(
    context: &Context,
    plan: v1::LoadPlan,
    rows: Rows,
    schema: &Schema,
    failures: &mut Failures,
) -> Result<v1::FinishLoadRequest> {
    let known: Schema = serde_json::from_str(&plan.schema).map_err(|error| Error::bug(format!("schema: {error}")))?;
    if known != *schema {
        return Err(Error::conflict("the table was changed during the statement; run it again"));
    }
    let (transaction_id, limit) = (plan.transaction_id, Duration::from_secs(u64::from(plan.timeout_s)));
    let backend = first_reachable(context.loads.coordinators(&failures.backends)?, Port::Grpc).await?;
    let peer = format!("backend {}", backend.grpc);
    let mut client = TabletsClient::new(connect(&backend.grpc)?)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
        .max_decoding_message_size(MAX_MESSAGE_BYTES);
    let (sender, receiver) = mpsc::channel(IN_FLIGHT);
    let ask = async {
        let reply = links::guard(&backend.grpc, links::PATIENCE, client.ingest(ReceiverStream::new(receiver))).await;
        reply.map(tonic::Response::into_inner).map_err(|status| {
            let error = from_status(&status, &peer);
            if error.kind() == ErrorKind::Unavailable {
                failures.backends.push(backend.backend_id);
                failures.transaction = Some(TransactionId(transaction_id));
            }
            error
        })
    };
    let both = async {
        tokio::pin!(ask);
        tokio::select! {
            sent = produce(plan, rows, sender) => {
                let sent = sent?;
                let reply = ask.await?;
                if reply.rows != sent {
                    let text = format!("{peer} took {} of {sent} rows of transaction {transaction_id}", reply.rows);
                    return Err(Error::bug(text));
                }
                Ok(reply)
            }
            reply = &mut ask => match reply {
                Err(error) => Err(error),
                Ok(_) => Err(Error::new(ErrorKind::Bug, format!("{peer} answered before it had all rows"))),
            },
        }
    };
    let reply = tokio::time::timeout(limit, both)
        .await
        .map_err(|_| Error::timeout(format!("INSERT did not finish in {} s", limit.as_secs())))??;
    let (rows, bytes) = (reply.rows, reply.bytes);
    Ok(v1::FinishLoadRequest { transaction_id, tablets: reply.tablets, rows, bytes, two_phase: false })
}

/// Sends the plan, then all rows; returns the row count. Never returns if the receiver closes, so the RPC's error wins.
async fn produce(plan: v1::LoadPlan, mut rows: Rows, sender: mpsc::Sender<v1::IngestMessage>) -> Result<u64> {
    let mut sent = 0;
    if sender.send(v1::IngestMessage { kind: Some(Kind::Plan(plan)) }).await.is_err() {
        return std::future::pending().await;
    }
    while let Some(batch) = rows.try_next().await? {
        if batch.num_rows() == 0 {
            continue;
        }
        sent += batch.num_rows() as u64;
        for piece in blocking(move || encode(&batch)).await? {
            if sender.send(v1::IngestMessage { kind: Some(Kind::Batch(piece.into())) }).await.is_err() {
                return std::future::pending().await;
            }
        }
    }
    Ok(sent)
}

/// Encodes `batch` as Arrow IPC streams, splitting it between rows until each stream fits in a gRPC message.
fn encode(batch: &RecordBatch) -> Result<Vec<Vec<u8>>> {
    let mut bytes = Vec::new();
    let mut write = || {
        let mut writer = StreamWriter::try_new(&mut bytes, &batch.schema())?;
        writer.write(batch)?;
        writer.finish()
    };
    write().map_err(|error: arrow::error::ArrowError| Error::bug(format!("encode rows of INSERT: {error}")))?;
    let rows = batch.num_rows();
    if bytes.len() <= BATCH_BYTES || rows == 1 {
        if bytes.len() > MAX_MESSAGE_BYTES {
            let (size, most) = (bytes.len(), MAX_MESSAGE_BYTES);
            return Err(Error::limit(format!("a row of {size} bytes is too large for INSERT, {most} are allowed")));
        }
        return Ok(vec![bytes]);
    }
    let mut pieces = encode(&batch.slice(0, rows / 2))?;
    pieces.extend(encode(&batch.slice(rows / 2, rows - rows / 2))?);
    Ok(pieces)
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{ArrayRef, StringArray};
    use arrow::ipc::reader::StreamReader;
    use std::sync::Arc;

    #[test]
    fn large_batches_are_split_between_rows() {
        let text = "x".repeat(1 << 20);
        let array = Arc::new(StringArray::from(vec![text.as_str(); 9])) as ArrayRef;
        let batch = RecordBatch::try_from_iter([("a", array)]).unwrap();
        let pieces = encode(&batch).unwrap();
        assert!(pieces.len() >= 3 && pieces.iter().all(|piece| piece.len() <= BATCH_BYTES));
        let rows: usize = pieces
            .iter()
            .map(|piece| StreamReader::try_new(&piece[..], None).unwrap().next().unwrap().unwrap().num_rows())
            .sum();
        assert_eq!(rows, 9);
    }
}
