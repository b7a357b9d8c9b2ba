//! Moves the leadership to a chosen frontend.
//!
//! openraft 0.9 has no transfer, so this arranges an ordinary election: the leader asks the other voters not to stand, and
//! falls silent. Raft's safety does not depend on any of it. If nobody is elected, the leader continues in its term.

use crate::core::Core;
use crate::handle::Meta;
use crate::succession::{HEAD_START, Stage};
use crate::types::NodeId;
use coffer_fe_meta::error::{Error, ErrorKind, Result};
use coffer_fe_meta::limits;
use coffer_proto::v1::handover_client::HandoverClient;
use coffer_proto::{channel, v1};
use futures::future::join_all;
use openraft::{BasicNode, RaftMetrics};
use std::time::Duration;
use tokio::time::timeout;

/// How long running statements may take to finish.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the successor may take to get the whole log.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// Leaves time for another voter to stand, if its log is longer than the successor's.
const ELECTION_TIMEOUT: Duration = HEAD_START.saturating_add(Duration::from_secs(2));

/// Whether this frontend is handing over, and so should start no statement.
pub fn is_running(meta: &Meta) -> bool {
    meta.core().is_some_and(|(core, _)| core.timer.succession.has_reached(Stage::Draining))
}

/// Whether a frontend has handed over, or tried to, within the last minute.
pub fn is_resting(meta: &Meta, id: NodeId) -> bool {
    meta.core().is_some_and(|(core, _)| core.timer.succession.is_resting(id))
}

/// Records the leader's announcement.
pub fn announced(meta: &Meta, leader: NodeId, successor: NodeId) {
    if let Some((core, _)) = meta.core() {
        core.timer.succession.announce(leader, successor);
    }
}

/// Hands over once `drained` completes, or soon anyway. Returns when the successor has been elected. Cancel safe.
pub async fn run(meta: &Meta, successor: NodeId, drained: impl Future<Output = ()>) -> Result<()> {
    let (core, _) = meta.core().ok_or_else(|| Error::bug("this frontend has no log"))?;
    let attempt = core
        .timer
        .succession
        .begin()
        .ok_or_else(|| Error::conflict("another transfer is running; wait for it, and see SHOW FRONTENDS"))?;
    meta.mark()?;
    // What is still running afterwards ends as in a fail-over.
    let _ = timeout(DRAIN_TIMEOUT, drained).await;
    announce(core, successor).await?;
    attempt.enter(Stage::Resigned);
    let caught_up = async {
        let _ = meta.leadership().wait_for(|now| !now.leading).await;
        let _ = core.raft.wait(None).metrics(|metrics| has_whole_log(metrics, successor), "catch up").await;
    };
    // A leader behind a bad link may be unable to send its last entries. They are not committed then.
    let _ = timeout(CATCH_UP_TIMEOUT, caught_up).await;
    attempt.enter(Stage::Silent);
    let other = |metrics: &RaftMetrics<NodeId, BasicNode>| metrics.current_leader.filter(|id| *id != core.node_id);
    let elected = core.raft.wait(Some(ELECTION_TIMEOUT)).metrics(|metrics| other(metrics).is_some(), "election").await;
    match elected.ok().as_ref().and_then(other) {
        Some(leader) if leader == successor => Ok(()),
        Some(_) => Err(Error::conflict("another frontend has won the election; see SHOW FRONTENDS, and try again")),
        None => Err(Error::unavailable(
            "the old leader has not heard of a successor; see SHOW FRONTENDS, and SHOW PROC \"/links\"",
        )),
    }
}

fn has_whole_log(metrics: &RaftMetrics<NodeId, BasicNode>, id: NodeId) -> bool {
    let matched = metrics.replication.as_ref().and_then(|all| *all.get(&id)?);
    matched.map(|entry| entry.index) >= metrics.last_log_index
}

/// Tells every voter. Fails unless the successor has heard it.
async fn announce(core: &Core, successor: NodeId) -> Result<()> {
    let membership = core.raft.metrics().borrow().membership_config.membership().clone();
    let others = membership.voter_ids().filter(|id| *id != core.node_id);
    let tell = |(id, address): (NodeId, String)| async move {
        let mut request = v1::HandoverRequest::default();
        (request.peer, request.successor) = (Some(core.peers.head(id)), successor);
        // The shared connection may be stuck behind a large packet.
        let mut client = HandoverClient::new(channel::connect(&address)?);
        match core.peers.await_reply(&address, limits::STATUS_TIMEOUT, client.announce(request)).await {
            Err(error) if id == successor && error.kind() != ErrorKind::NotSupported => Err(error),
            _ => Ok(()),
        }
    };
    let calls: Vec<_> = others.filter_map(|id| Some((id, membership.get_node(&id)?.addr.clone()))).map(tell).collect();
    core.timer.succession.announce(core.node_id, successor);
    join_all(calls).await.into_iter().collect()
}
