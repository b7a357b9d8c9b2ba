//! The `Replicas` service: serves healthy tablets' metadata and files to backends that repair or restore replicas.
//!
//! A file is hashed while it is sent, so the source detects damage too: it marks its replica bad and returns an error,
//! and the receiver discards the data.

use super::restored;
use crate::tablet::{DataFile, Tablet, TabletStore, checksum_mismatch};
use crate::task::blocking;
use bytes::Bytes;
use coffer_proto::channel::MESSAGE_BYTES;
use coffer_proto::v1::replicas_server::Replicas;
use coffer_proto::{status, v1};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt};
use std::fs::File;
use std::io::Read;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

/// Capacity of each file's send queue, in messages.
const QUEUE: usize = 2;
/// Maximum concurrent file reads for other backends; further requests wait.
const READS: usize = 8;

#[derive(Debug, Clone)]
pub struct ReplicasService {
    store: Arc<TabletStore>,
    permits: Arc<Semaphore>,
}

impl ReplicasService {
    pub fn new(store: Arc<TabletStore>) -> ReplicasService {
        ReplicasService { store, permits: Arc::new(Semaphore::new(READS)) }
    }

    fn find_file(&self, wanted: &v1::ReadTabletFile) -> Result<(Arc<Tablet>, DataFile)> {
        let tablet = self.store.find(wanted.tablet_id)?;
        // Also serve files that compaction replaced, because the peer may have listed the files before the merge.
        let file = tablet.find_file(&wanted.name).ok_or_else(|| {
            Error::not_found(format!("tablet {} has no file {} any more", wanted.tablet_id, wanted.name))
        })?;
        Ok((tablet, file))
    }

    /// Stream a file, followed by the error if it fails. Stops when the receiver disconnects.
    async fn send(self, tablet: Arc<Tablet>, file: DataFile, out: mpsc::Sender<Result<v1::FileBytes, Status>>) {
        // The semaphore is never closed.
        let Ok(_place) = self.permits.clone().acquire_owned().await else { return };
        let (sender, source, name) = (out.clone(), tablet.clone(), file.name.clone());
        let send = move |data| coffer_stdx::blocking::send(&sender, Ok(v1::FileBytes { data })).is_ok();
        let sent = blocking(move || read(&source, &file, send));
        if let Err(error) = sent.await {
            if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::NotFound) {
                self.store.mark_file_bad(&tablet, &name, error.message());
            }
            // Ignore a send error, which only means that the receiver has disconnected.
            let _ = out.send(Err(status::to_status(&error))).await;
        }
    }
}

/// Pass a file to `give` in message-sized chunks until it returns false. A hash mismatch is `Corrupt`.
fn read(tablet: &Tablet, file: &DataFile, give: impl Fn(Bytes) -> bool) -> Result<()> {
    let mut hasher = blake3::Hasher::new();
    let path = tablet.file_path(&file.name);
    let mut input = File::open(&path).context(|| format!("file {}", path.display()))?;
    loop {
        let mut buffer = Vec::with_capacity(MESSAGE_BYTES);
        let read = input.by_ref().take(MESSAGE_BYTES as u64).read_to_end(&mut buffer);
        if read.context(|| format!("file {}", path.display()))? == 0 {
            break;
        }
        hasher.update(&buffer);
        if !give(buffer.into()) {
            return Ok(());
        }
    }
    if hasher.finalize().to_hex().as_str() == file.blake3 { Ok(()) } else { Err(checksum_mismatch(&file.name)) }
}

type Streamed<T> = BoxStream<'static, Result<T, Status>>;

fn streamed<T>(found: Result<impl Stream<Item = Result<T>> + Send + 'static>) -> Result<Response<Streamed<T>>, Status> {
    let stream = found.map_err(|error| status::to_status(&error))?;
    Ok(Response::new(stream.map_err(|error| status::to_status(&error)).boxed()))
}

#[tonic::async_trait]
impl Replicas for ReplicasService {
    type ReadStream = ReceiverStream<Result<v1::FileBytes, Status>>;
    type DescribeRestoredStream = Streamed<v1::TabletDescription>;
    type ReadRestoredStream = Streamed<v1::FileBytes>;

    async fn describe_restored(
        &self,
        request: Request<v1::DescribeRestoredTablets>,
    ) -> Result<Response<Self::DescribeRestoredStream>, Status> {
        streamed(restored::describe(self.store.clone(), request.into_inner()))
    }

    async fn read_restored(
        &self,
        request: Request<v1::ReadRestoredFiles>,
    ) -> Result<Response<Self::ReadRestoredStream>, Status> {
        streamed(restored::read(self.store.clone(), request.into_inner()).await)
    }

    async fn describe(&self, request: Request<v1::DescribeTablet>) -> Result<Response<v1::TabletDescription>, Status> {
        let meta = self.store.find(request.into_inner().tablet_id).and_then(|tablet| tablet.meta().encode());
        let answer = |meta: Vec<u8>| Response::new(v1::TabletDescription { meta: meta.into() });
        meta.map(answer).map_err(|error| status::to_status(&error))
    }

    async fn read(&self, request: Request<v1::ReadTabletFile>) -> Result<Response<Self::ReadStream>, Status> {
        let (tablet, file) = self.find_file(&request.into_inner()).map_err(|error| status::to_status(&error))?;
        let (sender, receiver) = mpsc::channel(QUEUE);
        tokio::spawn(self.clone().send(tablet, file, sender));
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}
