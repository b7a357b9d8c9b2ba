//! openraft's network layer, over the `Peer` gRPC service.
//!
//! openraft resends an AppendEntries after [`coffer_fe_meta::limits::APPEND_TIMEOUT`]. An entry of many megabytes (a
//! table or job with hundreds of thousands of tablets) can take longer. Such a message is sent in the background,
//! accompanied by heartbeats, and the retry waits for its reply instead of resending it.

use crate::peers::{Peers, RaftMessage};
use crate::succession::{Stage, Succession};
use crate::types::{Entry, LogId, NodeId, TypeConfig};
use bytes::Bytes;
use coffer_fe_meta::error::{Error, ErrorKind, Result};
use coffer_proto::v1::RaftCall;
use openraft::error::{
    InstallSnapshotError, NetworkError, PayloadTooLarge, RPCError, RaftError, RemoteError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse, VoteRequest,
    VoteResponse,
};
use openraft::{BasicNode, Vote};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::task::JoinHandle;

/// Maximum bytes of entries per message. A single larger entry is sent alone.
const BATCH_BYTES: usize = 2 << 20;
/// The size above which a message is sent in the background.
const LARGE_BYTES: usize = 256 << 10;
const LARGE_TIMEOUT: Duration = Duration::from_secs(120);
/// Interval between the heartbeats that accompany a large message.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
/// Backoff between attempts to contact an unreachable frontend.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The fields of an AppendEntries other than its entries.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct AppendMeta {
    pub(super) vote: Vote<NodeId>,
    pub(super) prev: Option<LogId>,
    pub(super) commit: Option<LogId>,
}

/// The fields of a snapshot chunk other than its data.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct SnapshotChunkMeta {
    pub(super) vote: Vote<NodeId>,
    pub(super) meta: crate::types::SnapshotMeta,
    pub(super) offset: u64,
    pub(super) done: bool,
}

pub(super) struct Network {
    pub(super) peers: Peers,
    pub(super) succession: Succession,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: NodeId, node: &BasicNode) -> Connection {
        let way = Endpoint {
            peers: self.peers.clone(),
            succession: self.succession.clone(),
            target,
            address: node.addr.clone(),
        };
        Connection { endpoint: way, large: None }
    }
}

pub(super) struct Connection {
    endpoint: Endpoint,
    large: Option<LargeAppend>,
}

/// A large message in flight.
struct LargeAppend {
    vote: Vote<NodeId>,
    prev: Option<LogId>,
    last: LogId,
    answer: JoinHandle<Result<AppendResult>>,
}

impl Drop for LargeAppend {
    fn drop(&mut self) {
        self.answer.abort();
    }
}

type AppendResult = std::result::Result<AppendEntriesResponse<NodeId>, RaftError<NodeId>>;
type Failed<E = openraft::error::Infallible> = RPCError<NodeId, BasicNode, RaftError<NodeId, E>>;

#[derive(Clone)]
struct Endpoint {
    succession: Succession,
    peers: Peers,
    target: NodeId,
    address: String,
}

impl Endpoint {
    async fn call<M: Serialize, R: DeserializeOwned>(
        &self,
        call: RaftCall,
        meta: &M,
        body: Bytes,
        limit: Duration,
    ) -> Result<R> {
        if self.succession.has_reached(Stage::Silent) {
            return Err(Error::unavailable("this frontend is handing over the leadership"));
        }
        let meta = serde_json::to_vec(meta).map_err(|error| Error::bug(format!("encode a message: {error}")))?;
        let reply = self.peers.raft(self.target, &self.address, RaftMessage { call, meta, body }, limit).await?;
        serde_json::from_slice(&reply)
            .map_err(|error| Error::bug(format!("frontend {}: an answer cannot be read: {error}", self.address)))
    }

    async fn append(&self, meta: AppendMeta, body: Bytes, limit: Duration) -> Result<AppendResult> {
        self.call(RaftCall::Append, &meta, body, limit).await
    }

    /// Sends a large message, and keeps sending heartbeats until the reply arrives.
    async fn append_large(self, meta: AppendMeta, body: Bytes) -> Result<AppendResult> {
        let alive = AppendMeta { vote: meta.vote, prev: None, commit: None };
        let sending = self.append(meta, body, LARGE_TIMEOUT);
        tokio::pin!(sending);
        loop {
            tokio::select! {
                answered = &mut sending => return answered,
                () = tokio::time::sleep(HEARTBEAT_INTERVAL) => {
                    // Ignore heartbeat errors: a real failure also fails the large message.
                    let _ = self.append(alive.clone(), Bytes::new(), HEARTBEAT_INTERVAL).await;
                }
            }
        }
    }

    fn failed<E: std::error::Error>(&self, error: &Error) -> Failed<E> {
        match error.kind() {
            ErrorKind::Timeout => NetworkError::new(error).into(),
            _ => Unreachable::new(error).into(),
        }
    }

    fn remote<E: std::error::Error>(&self, error: RaftError<NodeId, E>) -> Failed<E> {
        RemoteError::new(self.target, error).into()
    }
}

/// The encoded entries of a message or, if there are too many, the number that fits.
enum Body {
    All(Bytes),
    TooMany { fit: u64 },
}

fn encode_entries(entries: &[Entry]) -> Result<Body> {
    let mut bytes = Vec::new();
    for (number, entry) in entries.iter().enumerate() {
        serde_json::to_writer(&mut bytes, entry).map_err(|error| Error::bug(format!("encode an entry: {error}")))?;
        bytes.push(b'\n');
        if number > 0 && bytes.len() > BATCH_BYTES {
            return Ok(Body::TooMany { fit: number as u64 });
        }
    }
    Ok(Body::All(bytes.into()))
}

pub(super) fn entries(body: &[u8]) -> Result<Vec<Entry>> {
    let lines = body.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    lines
        .map(serde_json::from_slice)
        .collect::<Result<_, _>>()
        .map_err(|error| Error::invalid(format!("an entry of the metadata log cannot be read: {error}")))
}

impl Connection {
    /// Waits for the large message in flight if its entries are a prefix of `rpc`'s. Otherwise aborts it: `None`.
    async fn await_large_message(&mut self, rpc: &AppendEntriesRequest<TypeConfig>) -> Option<Result<AppendResult>> {
        let large = self.large.as_mut()?;
        let last = rpc.entries.last().map(|entry| entry.log_id)?;
        if large.vote != rpc.vote || large.prev != rpc.prev_log_id || large.last > last {
            self.large = None;
            return None;
        }
        // Keep the task in `self.large` until it completes, because openraft may drop this future and retry.
        let answer = (&mut large.answer).await;
        let covered = large.last;
        self.large = None;
        let answer = answer.unwrap_or_else(|error| Err(Error::unavailable(format!("a large message died: {error}"))));
        Some(match answer {
            Ok(Ok(AppendEntriesResponse::Success)) if covered < last => {
                Ok(Ok(AppendEntriesResponse::PartialSuccess(Some(covered))))
            }
            other => other,
        })
    }
}

impl RaftNetwork<TypeConfig> for Connection {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<NodeId>, Failed> {
        if let Some(answer) = self.await_large_message(&rpc).await {
            let answer = answer.map_err(|error| self.endpoint.failed(&error))?;
            return answer.map_err(|error| self.endpoint.remote(error));
        }
        let body = match encode_entries(&rpc.entries).map_err(|error| self.endpoint.failed(&error))? {
            Body::All(body) => body,
            Body::TooMany { fit } => return Err(PayloadTooLarge::new_entries_hint(fit).into()),
        };
        let meta = AppendMeta { vote: rpc.vote, prev: rpc.prev_log_id, commit: rpc.leader_commit };
        let large = rpc.entries.last().filter(|_| body.len() > LARGE_BYTES).map(|entry| entry.log_id);
        let answer = if let Some(last) = large {
            let answer = tokio::spawn(self.endpoint.clone().append_large(meta, body));
            self.large = Some(LargeAppend { vote: rpc.vote, prev: rpc.prev_log_id, last, answer });
            self.await_large_message(&rpc).await.unwrap_or_else(|| Err(Error::bug("a large message was lost")))
        } else {
            self.endpoint.append(meta, body, option.hard_ttl()).await
        };
        answer.map_err(|error| self.endpoint.failed(&error))?.map_err(|error| self.endpoint.remote(error))
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<NodeId>, Failed<InstallSnapshotError>> {
        let meta = SnapshotChunkMeta { vote: rpc.vote, meta: rpc.meta, offset: rpc.offset, done: rpc.done };
        type Reply = std::result::Result<Vote<NodeId>, RaftError<NodeId, InstallSnapshotError>>;
        let reply: Result<Reply> =
            self.endpoint.call(RaftCall::Snapshot, &meta, rpc.data.into(), option.hard_ttl()).await;
        let vote = reply.map_err(|error| self.endpoint.failed(&error))?.map_err(|error| self.endpoint.remote(error))?;
        Ok(InstallSnapshotResponse { vote })
    }

    async fn vote(&mut self, rpc: VoteRequest<NodeId>, option: RPCOption) -> Result<VoteResponse<NodeId>, Failed> {
        let meta = (rpc.vote, rpc.last_log_id);
        type Reply = std::result::Result<(Vote<NodeId>, bool, Option<LogId>), RaftError<NodeId>>;
        let reply: Result<Reply> = self.endpoint.call(RaftCall::Vote, &meta, Bytes::new(), option.hard_ttl()).await;
        let reply = reply.map_err(|error| self.endpoint.failed(&error))?;
        let (vote, vote_granted, last_log_id) = reply.map_err(|error| self.endpoint.remote(error))?;
        Ok(VoteResponse { vote, vote_granted, last_log_id })
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY_DELAY))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_meta::command::Command;
    use openraft::{CommittedLeaderId, EntryPayload};

    fn entry(index: u64, bytes: usize) -> Entry {
        let command = Command::CreateDatabase { name: "x".repeat(bytes) };
        Entry { log_id: LogId::new(CommittedLeaderId::new(1, 1), index), payload: EntryPayload::Normal(command) }
    }

    #[test]
    fn entries_round_trip_and_oversized_batches_are_split() {
        let few = [entry(1, 10), entry(2, 20)];
        let Ok(Body::All(bytes)) = encode_entries(&few) else { panic!("it fits") };
        assert_eq!(entries(&bytes).unwrap(), few);
        assert!(entries(b"{").is_err() && entries(b"").unwrap().is_empty());
        let large = [entry(1, BATCH_BYTES * 2)];
        assert!(matches!(encode_entries(&large), Ok(Body::All(_))), "a single entry always goes");
        let many = [entry(1, 10), entry(2, BATCH_BYTES / 2), entry(3, BATCH_BYTES / 2), entry(4, 1)];
        assert!(matches!(encode_entries(&many), Ok(Body::TooMany { fit: 2 })));
    }
}
