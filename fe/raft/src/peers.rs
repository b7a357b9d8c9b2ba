//! The client for other frontends: channels, message headers and refusal handling.
//!
//! Every message names the cluster, its sender and its receiver. A frontend that is told it was dropped records that,
//! and its process then stops with that reason ([`Peers::expelled`]). Nothing here is persisted.

use crate::mailbox::Mailbox;
use crate::types::NodeId;
use bytes::Bytes;
use coffer_fe_meta::error::{Error, ErrorKind, Reason, Result};
use coffer_proto::channel::{Channels, MAX_MESSAGE_BYTES, MESSAGE_BYTES, connect};
use coffer_proto::links;
use coffer_proto::status::from_status;
use coffer_proto::v1::peer_client::PeerClient;
use coffer_proto::v1::{self, RaftCall};
use std::collections::HashMap;
use std::error::Error as _;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Response, Status};

/// Maximum cached gRPC channels. Frontend addresses rarely change.
const MAX_CHANNELS: usize = 4 * coffer_fe_meta::limits::MAX_FRONTENDS;

/// Reconnect at this interval while a frontend does not reply. The old connection may be silently dead, and would
/// retransmit less and less often.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);

/// The record of unanswered calls to a frontend expires when it has not been called for this long.
const SILENCE_EXPIRY: Duration = Duration::from_secs(3);

const REACHABILITY_TTL: Duration = Duration::from_secs(1);

const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The client for other frontends. Clones share channels.
#[derive(Clone)]
pub struct Peers {
    inner: Arc<Inner>,
}

struct Inner {
    cluster_id: String,
    node_id: NodeId,
    channels: Channels,
    mailboxes: Mutex<HashMap<NodeId, Arc<Mailbox>>>,
    /// The addresses whose recent calls got no reply.
    silent: Mutex<HashMap<String, Silence>>,
    reached: Mutex<HashMap<(NodeId, String), Instant>>,
    expelled: watch::Sender<Option<Error>>,
    last_refusal_log: Mutex<Option<Instant>>,
}

/// A run of unanswered calls to one address.
#[derive(Clone, Copy)]
struct Silence {
    since: Instant,
    /// Time of the last unanswered call.
    last: Instant,
    /// Time of the last reconnect.
    reconnected: Instant,
}

fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A guard for a call in flight. Dropping it before the reply records the call as unanswered.
struct Call<'a> {
    peers: &'a Peers,
    address: &'a str,
    answered: bool,
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        match self.answered {
            true => drop(locked(&self.peers.inner.silent).remove(self.address)),
            false => self.peers.unanswered(self.address, Instant::now()),
        }
    }
}

/// A Raft request. `meta` and `body` are as in `RaftHead` and `RaftChunk`.
pub(super) struct RaftMessage {
    pub call: RaftCall,
    pub meta: Vec<u8>,
    pub body: Bytes,
}

impl Peers {
    pub(super) fn new(cluster_id: String, node_id: NodeId) -> Peers {
        let inner = Inner {
            cluster_id,
            node_id,
            channels: Channels::new(connect, MAX_CHANNELS),
            silent: Mutex::default(),
            mailboxes: Mutex::default(),
            reached: Mutex::default(),
            expelled: watch::Sender::new(None),
            last_refusal_log: Mutex::default(),
        };
        Peers { inner: Arc::new(inner) }
    }

    pub fn cluster_id(&self) -> &str {
        &self.inner.cluster_id
    }

    /// The header for a message to frontend `to`. 0 addresses any frontend.
    pub fn head(&self, to: NodeId) -> v1::PeerHead {
        v1::PeerHead { cluster_id: self.inner.cluster_id.clone(), from: self.inner.node_id, to }
    }

    /// The channel to "host:port", opened on first use.
    pub fn channel(&self, address: &str) -> Result<Channel> {
        self.inner.channels.to(address)
    }

    fn unanswered(&self, address: &str, now: Instant) {
        let mut silent = locked(&self.inner.silent);
        if silent.len() >= MAX_CHANNELS {
            silent.clear();
        }
        let fresh = Silence { since: now, last: now, reconnected: now };
        let known = silent.entry(address.to_owned()).or_insert(fresh);
        if now.saturating_duration_since(known.last) >= SILENCE_EXPIRY {
            *known = fresh;
        }
        known.last = now;
        if now.saturating_duration_since(known.reconnected) >= RECONNECT_INTERVAL {
            known.reconnected = now;
            self.inner.channels.renew(address);
            links::suspect(address);
        }
    }

    /// How long calls to this address have gone unanswered; zero if it was not called recently.
    pub fn silent(&self, address: &str) -> Duration {
        let known = locked(&self.inner.silent).get(address).copied();
        let lately = known.filter(|known| known.last.elapsed() < SILENCE_EXPIRY);
        lately.map_or(Duration::ZERO, |known| known.since.elapsed())
    }

    fn client(&self, address: &str) -> Result<PeerClient<Channel>> {
        Ok(PeerClient::new(self.channel(address)?)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES))
    }

    pub(super) fn mailbox(&self, id: NodeId) -> Arc<Mailbox> {
        Arc::clone(locked(&self.inner.mailboxes).entry(id).or_default())
    }

    /// Whether a frontend fetches its Raft messages from this one, because it cannot be called.
    pub fn is_fetching(&self, id: NodeId) -> bool {
        locked(&self.inner.mailboxes).get(&id).is_some_and(|mailbox| mailbox.is_in_use())
    }

    pub(super) async fn raft(&self, to: NodeId, address: &str, message: RaftMessage, limit: Duration) -> Result<Bytes> {
        let RaftMessage { call, meta, body } = message;
        let head = v1::RaftHead {
            peer: Some(self.head(to)),
            call: call.into(),
            meta: meta.into(),
            body_bytes: body.len() as u64,
        };
        if self.is_fetching(to) && links::fault(address).is_some() {
            return self.mailbox(to).send(chunks(head, body), limit).await;
        }
        let mut client = self.client(address)?;
        let sent = client.raft(tokio_stream::iter(chunks(head, body)));
        self.await_reply(address, limit, sent).await.map(|reply| reply.body)
    }

    pub async fn status(&self, address: &str, limit: Duration) -> Result<v1::FrontendStatus> {
        let request = v1::StatusRequest { peer: Some(self.head(0)) };
        let mut client = self.client(address)?;
        self.await_reply(address, limit, client.status(request)).await
    }

    /// Asks the leader for the read index.
    pub(super) async fn barrier(&self, to: NodeId, address: &str, limit: Duration) -> Result<u64> {
        let request = v1::BarrierRequest { peer: Some(self.head(to)) };
        let mut client = self.client(address)?;
        self.await_reply(address, limit, client.barrier(request)).await.map(|reply| reply.index)
    }

    /// Sends a pre-vote request with this frontend's last log id and address.
    pub(super) async fn pre_vote(
        &self,
        (voter, at): (NodeId, &str),
        (last, address): (Vec<u8>, String),
        limit: Duration,
    ) -> Result<v1::PreVoteReply> {
        let request = v1::PreVoteRequest { peer: Some(self.head(voter)), last: last.into(), address };
        let mut client = self.client(at)?;
        self.await_reply(at, limit, client.pre_vote(request)).await
    }

    /// Checks that a frontend is reachable at its address. A recent success is cached.
    pub(super) async fn reaches(&self, id: NodeId, address: &str, limit: Duration) -> Result<()> {
        let key = (id, address.to_owned());
        if locked(&self.inner.reached).get(&key).is_some_and(|reached| reached.elapsed() < REACHABILITY_TTL) {
            return Ok(());
        }
        let request = v1::StatusRequest { peer: Some(self.head(id)) };
        let mut client = self.client(address)?;
        let status = self.await_reply(address, limit, client.status(request)).await?;
        if status.node_id != id || status.cluster_id != self.inner.cluster_id {
            let (other, cluster) = (status.node_id, status.cluster_id);
            return Err(Error::conflict(format!("frontend {other} of cluster {cluster} is at {address}, not {id}")));
        }
        let mut reached = locked(&self.inner.reached);
        reached.retain(|_, at| at.elapsed() < REACHABILITY_TTL);
        reached.insert(key, Instant::now());
        Ok(())
    }

    /// Forwards a join request to the leader.
    pub(super) async fn join(&self, address: &str, request: v1::JoinRequest, limit: Duration) -> Result<v1::JoinReply> {
        let mut client = self.client(address)?;
        self.await_reply(address, limit, client.join(request)).await
    }

    /// Waits up to `limit` for a reply. If the peer answers that this frontend was dropped, records that for shutdown.
    pub async fn await_reply<T>(
        &self,
        address: &str,
        limit: Duration,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T> {
        let peer = format!("frontend {address}");
        let mut waiting = Call { peers: self, address, answered: false };
        let answered = match tokio::time::timeout(limit, call).await {
            Ok(answered) => {
                // A transport error does not count as a reply.
                waiting.answered = answered.as_ref().err().is_none_or(|status| status.source().is_none());
                answered.map_err(|status| from_status(&status, &peer))
            }
            Err(_) => Err(Error::timeout(format!("{peer}: no answer within {} ms", limit.as_millis()))),
        };
        drop(waiting);
        match answered.as_ref().err().map(|error| (error.kind(), error)) {
            Some((ErrorKind::Denied, error)) if error.reason() == Some(Reason::FrontendDropped) => {
                self.inner.expelled.send_replace(Some(error.clone()));
            }
            Some((ErrorKind::Conflict | ErrorKind::Invalid, error)) => self.log_refusal(address, error),
            _ => {}
        }
        answered.map(Response::into_inner)
    }

    /// Logs a peer's refusal, with rate limiting because it recurs with every heartbeat.
    fn log_refusal(&self, address: &str, error: &Error) {
        let mut last = locked(&self.inner.last_refusal_log);
        if last.is_none_or(|last| last.elapsed() >= REFUSAL_LOG_INTERVAL) {
            *last = Some(Instant::now());
            tracing::warn!(address, %error, "another frontend refuses to talk to this one");
        }
    }

    /// Waits until another frontend reports that this one was dropped from the cluster.
    pub(super) async fn expelled(&self) -> Error {
        let mut expelled = self.inner.expelled.subscribe();
        loop {
            if let Some(error) = expelled.borrow_and_update().clone() {
                return error;
            }
            if expelled.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

/// The error that tells a frontend it was dropped, the only refusal that shuts the receiver down. Keep the text "was
/// dropped from cluster": builds of commit b35f628 match on it.
pub(super) fn dropped(frontend: NodeId, cluster: &str) -> Error {
    let message = format!(
        "frontend {frontend} was dropped from cluster {cluster}; to bring it back, ALTER SYSTEM ADD FOLLOWER or ADD OBSERVER \
         again and start it with --helper and an empty metadata directory"
    );
    Error::denied(message).with_reason(Reason::FrontendDropped)
}

/// Splits a message into chunks of bounded size.
fn chunks(head: v1::RaftHead, mut body: Bytes) -> Vec<v1::RaftChunk> {
    let first = body.split_to(body.len().min(MESSAGE_BYTES));
    let mut chunks = vec![v1::RaftChunk { head: Some(head), body: first }];
    while !body.is_empty() {
        chunks.push(v1::RaftChunk { head: None, body: body.split_to(body.len().min(MESSAGE_BYTES)) });
    }
    chunks
}

/// Sends a join request to the existing frontend at `helper`. The reply holds the new frontend's identity.
pub(super) async fn ask_to_join(helper: &str, request: v1::JoinRequest, limit: Duration) -> Result<v1::JoinReply> {
    Peers::new(String::new(), 0).join(helper, request, limit).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunking_preserves_the_message() {
        for (bytes, pieces) in [(0, 1), (1, 1), (MESSAGE_BYTES, 1), (MESSAGE_BYTES + 1, 2), (3 * MESSAGE_BYTES, 3)] {
            let body: Bytes = (0..bytes).map(|n| n as u8).collect::<Vec<u8>>().into();
            let chunks = chunks(v1::RaftHead::default(), body.clone());
            assert_eq!(chunks.len(), pieces);
            assert!(chunks[0].head.is_some() && chunks[1..].iter().all(|chunk| chunk.head.is_none()));
            let joined: Vec<u8> = chunks.iter().flat_map(|chunk| chunk.body.to_vec()).collect();
            assert_eq!(joined, body.to_vec());
        }
    }

    #[tokio::test]
    async fn a_silent_peer_is_reconnected_every_second() {
        let peers = Peers::new("c".to_owned(), 7);
        let pending = || std::future::pending::<Result<Response<()>, Status>>();
        peers.await_reply("h:1", Duration::ZERO, pending()).await.unwrap_err();
        let first = locked(&peers.inner.silent)["h:1"];
        assert_eq!(first.reconnected, first.since);
        peers.unanswered("h:1", first.since + RECONNECT_INTERVAL / 2);
        assert_eq!(locked(&peers.inner.silent)["h:1"].reconnected, first.since);
        peers.unanswered("h:1", first.since + RECONNECT_INTERVAL);
        let renewed = locked(&peers.inner.silent)["h:1"];
        assert_eq!((renewed.since, renewed.reconnected), (first.since, first.since + RECONNECT_INTERVAL));
        // An error sent by the peer counts as a reply. A transport error or an abandoned call does not.
        let broken = Status::from_error(Box::new(std::io::Error::other("broken pipe")));
        peers.await_reply("h:1", REACHABILITY_TTL, async { Err::<Response<()>, _>(broken) }).await.unwrap_err();
        let given_up = peers.await_reply("h:1", REACHABILITY_TTL, pending());
        assert!(futures::FutureExt::now_or_never(given_up).is_none());
        assert!(locked(&peers.inner.silent).contains_key("h:1"));
        let refused = Status::unavailable("a majority does not answer");
        peers.await_reply("h:1", REACHABILITY_TTL, async { Err::<Response<()>, _>(refused) }).await.unwrap_err();
        assert_eq!(peers.silent("h:1"), Duration::ZERO);
    }

    #[tokio::test]
    async fn only_a_refusal_expels() {
        let peers = Peers::new("c".to_owned(), 7);
        let answer = |error: Error| async move { Err::<Response<()>, Status>(coffer_proto::status::to_status(&error)) };
        let limit = Duration::from_secs(10);
        peers.await_reply("h:1", limit, answer(Error::conflict("other cluster"))).await.unwrap_err();
        assert!(peers.inner.expelled.borrow().is_none());
        peers.await_reply("h:1", limit, answer(Error::denied("no certificate"))).await.unwrap_err();
        assert!(peers.inner.expelled.borrow().is_none());
        let dropped = Error::denied("any wording").with_reason(Reason::FrontendDropped);
        peers.await_reply("h:1", limit, answer(dropped.clone())).await.unwrap_err();
        assert_eq!(peers.expelled().await, dropped);
        let late =
            peers.await_reply("h:1", Duration::ZERO, std::future::pending::<Result<Response<()>, Status>>()).await;
        assert_eq!(late.unwrap_err().message(), "frontend h:1: no answer within 0 ms");
    }

    #[tokio::test]
    async fn a_b35f628_peer_can_shut_down_this_frontend() {
        let peers = Peers::new("c".to_owned(), 7);
        let message = "frontend 7 was dropped from cluster c; to bring it back, ALTER SYSTEM ADD FOLLOWER";
        let status = Status::with_details(tonic::Code::PermissionDenied, message, Bytes::from_static(b"DENIED"));
        peers.await_reply("h:1", REACHABILITY_TTL, async { Err::<Response<()>, _>(status) }).await.unwrap_err();
        assert!(peers.inner.expelled.borrow().is_some());
    }

    #[test]
    fn a_b35f628_peer_recognizes_that_it_was_dropped() {
        let status = coffer_proto::status::to_status(&dropped(7, "c"));
        assert_eq!(status.details(), b"DENIED");
        assert!(status.message().contains("was dropped from cluster"), "{status}");
    }
}
