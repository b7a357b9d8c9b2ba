//! The backends that a load writes to (its *targets*): this one in process, others over a `Tablets.Write` stream each.
//!
//! A failure affects only that target; the coordinator decides whether enough are left. A target dropped before
//! [`Target::finish`] tells its backend to discard the rows. Breaking the stream is not enough: a server cannot tell a
//! cancelled call from a completed one, and older backends would keep the partial rows as a complete load.

use crate::limits::WRITE_QUEUE;
use crate::load::LoadDeps;
use crate::load::batches::{encode, encode_none};
use crate::load::receiver::Receiver;
use crate::load::senders::Sender;
use arrow::array::RecordBatch;
use bytes::Bytes;
use coffer_proto::channel::MAX_MESSAGE_BYTES;
use coffer_proto::v1::tablets_client::TabletsClient;
use coffer_proto::v1::{self, write_message};
use coffer_proto::{addressee, links, status};
use coffer_stdx::{Error, Result};
use coffer_table::Schema;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;

/// How long to wait for a slow backend to read a load's abort message. The queued rows stay in memory until then.
const ABORT_TIMEOUT: Duration = Duration::from_secs(60);

/// Rows of one tablet, shared by the backends that get them. Encoded once, when the first remote backend needs them.
#[derive(Debug)]
pub struct Rows {
    tablet: u64,
    batch: RecordBatch,
    encoded: OnceLock<Bytes>,
}

impl Rows {
    /// Wrap a batch, which must fit into one message.
    pub fn new(tablet: u64, batch: RecordBatch) -> Arc<Rows> {
        Arc::new(Rows { tablet, batch, encoded: OnceLock::new() })
    }

    fn message(&self) -> Result<Bytes> {
        if let Some(bytes) = self.encoded.get() {
            return Ok(bytes.clone());
        }
        let bytes = encode(&self.batch)?;
        Ok(self.encoded.get_or_init(|| bytes).clone())
    }
}

/// The parameters of a load that all its targets share.
#[derive(Debug)]
pub struct LoadHead {
    pub transaction_id: u64,
    pub table_id: u64,
    pub schema: Arc<Schema>,
    pub schema_json: String,
    /// Which of the transaction's coordinators this is.
    pub sender: Sender,
}

/// A queue item: rows, or `None` for the end of the load.
type QueueItem = Option<Arc<Rows>>;

/// One backend that a load writes to, with its send queue and the task that drains the queue.
#[derive(Debug)]
pub struct Target {
    backend: u64,
    /// The send queue. If it closes without a final `None`, the load was aborted.
    rows: Option<mpsc::Sender<QueueItem>>,
    /// Cancelled when the coordinator no longer waits for this backend.
    cancelled: CancellationToken,
    task: JoinHandle<Result<Vec<v1::TabletWritten>>>,
    failed: Option<Error>,
}

impl Target {
    /// Open a target. Errors are reported when rows are sent.
    pub fn open(deps: &LoadDeps, head: &Arc<LoadHead>, backend: u64, address: Option<String>) -> Target {
        let (sender, receiver) = mpsc::channel(WRITE_QUEUE);
        let (deps, head, over) = (deps.clone(), head.clone(), CancellationToken::new());
        let (ended, whole) = (over.clone(), CancellationToken::new());
        let task = tokio::spawn(async move {
            let here = deps.cluster.leader().is_ok_and(|leader| leader.backend_id == backend);
            match address {
                _ if here => {
                    let received = ended.run_until_cancelled(receive(&deps, &head, receiver)).await;
                    received.unwrap_or_else(|| Err(load_aborted()))
                }
                Some(address) => {
                    let forgotten = async {
                        ended.cancelled().await;
                        // Give the backend time to read the abort message. Stop waiting once the end marker is sent,
                        // because the backend then has all rows and cannot keep a partial load.
                        let _ = tokio::time::timeout(ABORT_TIMEOUT, whole.cancelled()).await;
                    };
                    tokio::select! {
                        sent = send(&deps, &head, &address, receiver, &ended, &whole) => sent,
                        () = forgotten => Err(load_aborted()),
                    }
                }
                None => Err(Error::unavailable(format!("backend {backend} is dead, or its address not known"))),
            }
        });
        Target { backend, rows: Some(sender), cancelled: over, task, failed: None }
    }

    /// The error, if the target has failed and accepts no more rows.
    pub fn failed(&self) -> Option<&Error> {
        self.failed.as_ref()
    }

    /// Send rows; a failed target ignores them. If the future is dropped before it completes, the rows were not sent.
    pub async fn send(&mut self, rows: &Arc<Rows>) {
        let Some(sender) = &self.rows else { return };
        if sender.send(Some(rows.clone())).await.is_err() {
            let ended = (&mut self.task).await;
            self.rows = None;
            self.failed = Some(match ended {
                Ok(Err(error)) => error,
                Ok(Ok(_)) => Error::bug(format!("backend {} closed the load stream early", self.backend)),
                Err(error) => Error::bug(format!("a load to backend {} ended: {error}", self.backend)),
            });
        }
    }

    /// Continue the load without this backend, which discards the rows it received.
    pub fn give_up(&mut self) {
        self.cancelled.cancel();
        self.rows = None;
        self.failed = Some(Error::timeout("it was much slower than the quorum, so the load continued without it"));
    }

    /// End the load on this backend and return what it made durable.
    pub async fn finish(mut self) -> Result<Vec<v1::TabletWritten>> {
        if let Some(error) = self.failed.take() {
            return Err(error);
        }
        if let Some(rows) = self.rows.take() {
            // If the send fails, the task has ended and its result holds the error.
            let _ = rows.send(None).await;
        }
        (&mut self.task)
            .await
            .map_err(|error| Error::bug(format!("a load to backend {} ended: {error}", self.backend)))?
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        // Cancelling has no effect on a finished task. An unfinished task aborts the load on its backend.
        self.cancelled.cancel();
    }
}

fn load_aborted() -> Error {
    Error::cancelled("the load was broken off")
}

async fn receive(
    deps: &LoadDeps,
    head: &LoadHead,
    mut rows: mpsc::Receiver<QueueItem>,
) -> Result<Vec<v1::TabletWritten>> {
    let mut receiver = Receiver::begin_for(deps, head.transaction_id, head.schema.clone(), head.sender)?;
    while let Some(next) = rows.recv().await {
        let Some(rows) = next else { return receiver.finish().await };
        receiver.push(rows.tablet, rows.batch.clone()).await?;
    }
    Err(load_aborted())
}

async fn send(
    deps: &LoadDeps,
    head: &LoadHead,
    address: &str,
    rows: mpsc::Receiver<QueueItem>,
    over: &CancellationToken,
    whole: &CancellationToken,
) -> Result<Vec<v1::TabletWritten>> {
    let open = v1::WriteOpen {
        transaction_id: head.transaction_id,
        table_id: head.table_id,
        schema: head.schema_json.clone(),
        sealed: true,
        sender: head.sender.index(),
        senders: head.sender.count(),
    };
    let open = v1::WriteMessage { kind: Some(write_message::Kind::Open(open)) };
    // The end marker (`last: true`) has no rows, so older backends that do not know it ignore it.
    let end = v1::WriteBatch { tablet_id: 0, batch: encode_none(&head.schema)?, last: true };
    let (failed, mut failure) = mpsc::channel(1);
    let (over, whole) = (over.clone(), whole.clone());
    let batches = futures::stream::unfold(Some(rows), move |rows| {
        let (end, failed, over, whole) = (end.clone(), failed.clone(), over.clone(), whole.clone());
        async move {
            let mut rows = rows?;
            let next = over.run_until_cancelled(rows.recv()).await.flatten();
            let (batch, rows) = match next {
                Some(Some(next)) => match next.message() {
                    Ok(batch) => (Some(v1::WriteBatch { tablet_id: next.tablet, batch, last: false }), Some(rows)),
                    Err(error) => {
                        let _ = failed.try_send(error);
                        (None, None)
                    }
                },
                Some(None) => {
                    whole.cancel();
                    (Some(end), None)
                }
                None => (None, None),
            };
            // An empty message aborts the load: backends of all releases reject it and discard the rows they received.
            Some((v1::WriteMessage { kind: batch.map(write_message::Kind::Batch) }, rows))
        }
    });
    let mut client =
        TabletsClient::new(deps.cluster.load_channel(address)?).max_encoding_message_size(MAX_MESSAGE_BYTES);
    let request = addressee::request_for(address, tokio_stream::once(open).chain(batches));
    let written = links::guard(address, links::PATIENCE, client.write(request)).await;
    if written
        .as_ref()
        .is_err_and(|refusal| addressee::REACHED.get(refusal.metadata()).is_some_and(|other| other != address))
    {
        deps.cluster.close_channel(address);
    }
    // An encoding failure aborted the load on the backend; report it as the cause.
    if let Ok(error) = failure.try_recv() {
        return Err(error);
    }
    written
        .map(|reply| reply.into_inner().tablets)
        .map_err(|error| status::from_status(&error, &link_name(deps, address)))
}

/// Names both ends, because either may be the one that is cut off.
fn link_name(deps: &LoadDeps, address: &str) -> String {
    let own = deps.cluster.leader().map_or(0, |leader| leader.backend_id);
    format!("the link from the coordinator (backend {own}) to backend {address}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::batches::decode;
    use crate::load::service::TabletsService;
    use crate::load::testing::{deps, serve};
    use crate::tablet::testing::{batch, schema};
    use coffer_proto::v1::tablets_server::Tablets;
    use tonic::{Request, Response, Status, Streaming};

    #[derive(Debug, PartialEq, Eq)]
    enum Seen {
        Begin,
        /// The load ended; true if its rows were accepted.
        End(bool),
    }

    /// A mock backend that reports the outcome of each load.
    struct Observed {
        deps: LoadDeps,
        /// Behave like backends that predate the end marker: the end of the call completes the load.
        older: bool,
        seen: mpsc::UnboundedSender<Seen>,
    }

    impl Observed {
        async fn write_as_before(&self, mut stream: Streaming<v1::WriteMessage>) -> Result<v1::WriteReply, Status> {
            let Some(write_message::Kind::Open(open)) = stream.message().await?.and_then(|first| first.kind) else {
                return Err(Status::invalid_argument("the first message of a write must open it"));
            };
            let schema: Schema = serde_json::from_str(&open.schema).unwrap();
            let arrow = schema.arrow();
            let refused = |error: Error| status::to_status(&error);
            let mut receiver = Receiver::begin(&self.deps, open.transaction_id, Arc::new(schema)).map_err(refused)?;
            while let Some(next) = stream.message().await? {
                let Some(write_message::Kind::Batch(rows)) = next.kind else {
                    return Err(Status::invalid_argument("only rows may follow the opening of a write"));
                };
                for batch in decode(&rows.batch, &arrow).map_err(refused)? {
                    receiver.push(rows.tablet_id, batch).await.map_err(refused)?;
                }
            }
            receiver.finish().await.map(|tablets| v1::WriteReply { tablets }).map_err(refused)
        }
    }

    /// Reports how a load ended, even if its call is dropped.
    struct Ending<'a>(&'a Observed, bool);

    impl Drop for Ending<'_> {
        fn drop(&mut self) {
            let _ = self.0.seen.send(Seen::End(self.1));
        }
    }

    #[tonic::async_trait]
    impl Tablets for Observed {
        async fn ingest(&self, _: Request<Streaming<v1::IngestMessage>>) -> Result<Response<v1::IngestReply>, Status> {
            Err(Status::unimplemented("not a part of this test"))
        }

        async fn write(&self, rows: Request<Streaming<v1::WriteMessage>>) -> Result<Response<v1::WriteReply>, Status> {
            let _ = self.seen.send(Seen::Begin);
            let mut ending = Ending(self, false);
            let written = match self.older {
                true => self.write_as_before(rows.into_inner()).await.map(Response::new),
                false => TabletsService::new(self.deps.clone()).write(rows).await,
            };
            ending.1 = written.is_ok();
            written
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_aborted_load_leaves_no_rows() {
        broken_off_loads(false).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_aborted_load_leaves_no_rows_on_an_older_backend() {
        broken_off_loads(true).await;
    }

    async fn broken_off_loads(older: bool) {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [here, there] = dirs.each_ref().map(|dir| deps(dir.path(), 1 << 20));
        let (sender, mut seen) = mpsc::unbounded_channel();
        let address = serve(Observed { deps: there.clone(), older, seen: sender }).await;
        let schema_json = serde_json::to_string(&schema()).unwrap();
        let rows = Rows::new(7, batch(&[1, 2, 3]));
        for transaction_id in 100..150 {
            let (schema, schema_json) = (Arc::new(schema()), schema_json.clone());
            let head = Arc::new(LoadHead { transaction_id, table_id: 1, schema, schema_json, sender: Sender::ONLY });
            let mut target = Target::open(&here, &head, 2, Some(address.clone()));
            for _ in 0..=transaction_id % 3 {
                target.send(&rows).await;
            }
            assert_eq!(seen.recv().await, Some(Seen::Begin));
            let whole = transaction_id == 100;
            if whole {
                assert_eq!(target.finish().await.unwrap()[0].rows, 6);
            } else if transaction_id % 2 == 0 {
                target.give_up();
                assert!(target.finish().await.unwrap_err().message().contains("much slower"));
            } else {
                drop(target);
            }
            assert_eq!(seen.recv().await, Some(Seen::End(whole)), "{transaction_id}");
        }
        assert_eq!(there.store.staged_transactions(), [100]);
    }
}
