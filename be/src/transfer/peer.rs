//! Copies restored tablets from a *peer*: another backend that has already restored them.

use crate::tablet::TabletMeta;
use crate::task::ProgressSink;
use crate::transfer::limits::{PEER_SLOTS, PEER_STREAM_BYTES, PEER_STREAM_FILES, PEER_TIMEOUT};
use crate::transfer::plan::Want;
use crate::transfer::receive::{Sink, Targets};
use coffer_proto::channel::{self, MAX_MESSAGE_BYTES};
use coffer_proto::links;
use coffer_proto::v1::replicas_client::ReplicasClient;
use coffer_proto::{status, v1};
use coffer_repo::Checksum;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::stream;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tonic::Status;
use tonic::transport::Channel;

/// A connection to another backend, for one run of a task.
#[derive(Debug)]
pub(super) struct Peer {
    address: String,
    pub(super) name: String,
    job: u64,
    client: ReplicasClient<Channel>,
    timeout: Duration,
    /// The first connection-level error. Later fetches return it at once, so that a dead peer costs one timeout instead
    /// of one per stream.
    connection_error: OnceLock<Error>,
}

/// The files to fetch in one stream.
#[derive(Debug, Default)]
pub(super) struct Request {
    pub(super) files: Vec<v1::ReadTabletFile>,
    wants: Vec<Want>,
    bytes: u64,
}

impl Request {
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= PEER_STREAM_BYTES || self.files.len() >= PEER_STREAM_FILES
    }

    /// Adds a file to the request. `target` is the index of its destination in `Targets::files`.
    pub(super) fn push(&mut self, file: v1::ReadTabletFile, length: u64, checksum: Checksum, target: usize) {
        self.files.push(file);
        self.wants.push(Want { offset: self.bytes, length, checksum, file: target });
        self.bytes = self.bytes.saturating_add(length);
    }
}

impl Peer {
    pub(super) fn connect(address: &str, job: u64) -> Result<Peer> {
        let client = ReplicasClient::new(channel::connect(address)?).max_decoding_message_size(MAX_MESSAGE_BYTES);
        Ok(Peer {
            address: address.to_owned(),
            name: format!("backend {address}"),
            job,
            client,
            timeout: PEER_TIMEOUT,
            connection_error: OnceLock::new(),
        })
    }

    async fn with_timeout<T>(&self, call: impl Future<Output = Result<T, Status>>) -> Result<T> {
        let late = |_| Error::timeout(format!("{} sent no message for {} s", self.name, self.timeout.as_secs()));
        // The repository has the same files, so there is no need to wait for a bad link.
        let call = links::guard(&self.address, Duration::ZERO, call);
        let answer = tokio::time::timeout(self.timeout, call).await.map_err(late)?;
        answer.map_err(|error| status::from_status(&error, &self.name))
    }

    /// Ask the peer for the metas of `tablet_ids`. Tablets that the peer lacks are omitted.
    pub(super) async fn describe(&self, tablet_ids: Vec<u64>) -> Result<HashMap<u64, TabletMeta>> {
        let (mut client, most) = (self.client.clone(), tablet_ids.len());
        let request = v1::DescribeRestoredTablets { job_id: self.job, tablet_ids };
        let mut answers = self.with_timeout(client.describe_restored(request)).await?.into_inner();
        let mut metas = HashMap::new();
        for _ in 0..most {
            let Some(described) = self.with_timeout(answers.message()).await? else { break };
            let meta = TabletMeta::decode(&described.meta)?;
            metas.insert(meta.tablet_id, meta);
        }
        Ok(metas)
    }

    /// Streams the files of `request` from the peer to disk, and checks their hashes.
    pub(super) async fn fetch(&self, request: &Request, targets: Arc<Targets>, progress: ProgressSink) -> Result<()> {
        // `acquire` fails only on a closed semaphore, and this one is never closed.
        let _slot = PEER_SLOTS.acquire().await.map_err(|error| Error::bug(error.to_string()))?;
        if let Some(error) = self.connection_error.get() {
            return Err(error.clone());
        }
        let sink = Sink::new(format!("the stream from {}", self.name), 0, request.wants.clone(), targets, progress);
        let outcome = self.stream_into(sink, request).await;
        if let Some(error) =
            outcome.as_ref().err().filter(|error| !matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::NotFound))
        {
            self.connection_error.get_or_init(|| error.clone());
        }
        outcome
    }

    async fn stream_into(&self, sink: Sink, request: &Request) -> Result<()> {
        let mut client = self.client.clone();
        let read = v1::ReadRestoredFiles { job_id: self.job, files: request.files.clone() };
        let answers = self.with_timeout(client.read_restored(read)).await?.into_inner();
        let body = stream::try_unfold((answers, request.bytes), |(mut answers, left)| async move {
            let Some(v1::FileBytes { data }) = self.with_timeout(answers.message()).await? else { return Ok(None) };
            match left.checked_sub(data.len() as u64) {
                Some(left) => Ok(Some((data, (answers, left)))),
                None => Err(Error::corrupt(format!("{} sent more bytes than the files have", self.name))),
            }
        });
        sink.fill(body).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_silent_peer_times_out_and_is_not_asked_again() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut peer = Peer::connect(&silent.local_addr().unwrap().to_string(), 1).unwrap();
        for timeout in [Duration::from_millis(20), Duration::MAX] {
            peer.timeout = timeout;
            let error = peer.fetch(&Request::default(), Arc::default(), ProgressSink::default()).await.unwrap_err();
            assert!(error.kind() == ErrorKind::Timeout && error.message().contains("for 0 s"), "{error}");
        }
    }
}
