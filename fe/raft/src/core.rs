//! State shared by this crate's modules: Raft, the metadata, the leadership and the peer connections.

use crate::directory::MetaDir;
use crate::election_timer::ElectionTimer;
use crate::leadership::Leadership;
use crate::peers::Peers;
use crate::state_machine::Shared;
use crate::types::{NodeId, TypeConfig};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::limits;
use openraft::Raft;
use openraft::error::{CheckIsLeaderError, RaftError};
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::Instant;

/// Shared handles. The metadata directory stays locked while any clone exists.
#[derive(Clone)]
pub(super) struct Core {
    pub(super) raft: Raft<TypeConfig>,
    pub(super) shared: Arc<Shared>,
    pub(super) leadership: watch::Receiver<Leadership>,
    pub(super) peers: Peers,
    pub(super) node_id: NodeId,
    pub(super) meta_dir: Arc<MetaDir>,
    pub(super) timer: ElectionTimer,
}

impl Core {
    /// The last known leader's id and address, which may be stale. `None` if the leader has been silent for too long.
    pub(super) fn leader(&self) -> Option<(NodeId, String)> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let id = metrics.current_leader?;
        if id != self.node_id && self.timer.leader_silence() >= limits::STEP_DOWN_AFTER {
            return None;
        }
        let node = metrics.membership_config.membership().get_node(&id)?;
        Some((id, node.addr.clone()))
    }

    /// The log index that must be applied before a read that starts now. Does not retry.
    pub(super) async fn read_index(&self) -> Result<u64> {
        if self.leadership.borrow().leading {
            return self.own_read_index().await;
        }
        match self.leader() {
            Some((id, address)) if id != self.node_id => {
                self.peers.barrier(id, &address, limits::BARRIER_TIMEOUT).await
            }
            _ => Err(Error::not_leader("no frontend leads")),
        }
    }

    /// The read index, computed locally. Fails unless this frontend is the leader.
    pub(super) async fn own_read_index(&self) -> Result<u64> {
        if !self.leadership.borrow().leading {
            return Err(Error::not_leader("this frontend does not lead"));
        }
        let confirmed = tokio::time::timeout(limits::BARRIER_TIMEOUT, self.raft.get_read_log_id()).await;
        let confirmed = confirmed.map_err(|_| Error::timeout("a majority of the frontends does not answer in time"))?;
        match confirmed {
            Ok((read, _)) => Ok(read.map_or(0, |read| read.index)),
            Err(RaftError::APIError(CheckIsLeaderError::ForwardToLeader(_))) => {
                Err(Error::not_leader("this frontend does not lead any more"))
            }
            Err(RaftError::APIError(CheckIsLeaderError::QuorumNotEnough(_))) => {
                Err(Error::unavailable("a majority of the frontends does not answer"))
            }
            Err(RaftError::Fatal(fatal)) => Err(Error::unavailable(format!("the metadata log has stopped: {fatal}"))),
        }
    }

    /// Waits until the local state machine has applied the log up to `index`.
    pub(super) async fn wait_applied(&self, index: u64, deadline: Instant) -> Result<()> {
        let mut applied = self.shared.applied();
        let reached = tokio::time::timeout_at(deadline, applied.wait_for(|applied| *applied >= index)).await;
        match reached {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Error::unavailable("the metadata log has stopped")),
            Err(_) => Err(Error::timeout(format!(
                "this frontend is behind: it has not applied entry {index} of the metadata log in time; try another \
                 frontend, or SET enable_strong_consistency_read = 0 to read what it has"
            ))),
        }
    }
}
