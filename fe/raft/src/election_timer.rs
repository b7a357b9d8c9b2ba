//! Tracks contact with leaders and candidates. Shares the [`ElectionState`] between the Raft service and the election
//! task.

use crate::pre_vote::{ElectionState, PreVoteRefusal};
use crate::succession::Succession;
use crate::types::{LogId, NodeId, TypeConfig, Vote};
use openraft::Raft;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

#[derive(Clone)]
pub(super) struct ElectionTimer {
    election: Arc<Mutex<ElectionState>>,
    pub(super) succession: Succession,
}

pub(super) fn last_log_id(raft: &Raft<TypeConfig>) -> Option<LogId> {
    raft.data_metrics().borrow().last_log
}

impl ElectionTimer {
    pub(super) fn new() -> ElectionTimer {
        ElectionTimer {
            election: Arc::new(Mutex::new(ElectionState::new(Instant::now()))),
            succession: Succession::default(),
        }
    }

    fn election(&self) -> MutexGuard<'_, ElectionState> {
        self.election.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a message as leader contact unless its vote is uncommitted or outdated. Call this before passing the
    /// message to openraft, which may block on a slow disk.
    pub(super) fn record_message(&self, raft: &Raft<TypeConfig>, vote: &Vote) {
        if vote.is_committed() && *vote >= raft.metrics().borrow().vote {
            self.election().record_leader_contact(Instant::now());
        }
    }

    /// Records that a majority has acknowledged this frontend as the leader.
    pub(super) fn record_quorum_ack(&self) {
        self.election().record_leader_contact(Instant::now());
    }

    /// Records that this frontend granted its vote.
    pub(super) fn voted(&self, candidate: Option<NodeId>) {
        if let Some(candidate) = candidate {
            self.election().voted(candidate, Instant::now());
        }
    }

    /// Time since the last contact with a leader.
    pub(super) fn leader_silence(&self) -> Duration {
        self.election().poll_silence(Instant::now())
    }

    /// Decides on a pre-vote request. The caller still has to check that the candidate is reachable.
    pub(super) fn check_pre_vote(
        &self,
        raft: &Raft<TypeConfig>,
        asker: (NodeId, Option<LogId>),
    ) -> Result<(), PreVoteRefusal> {
        let own = last_log_id(raft);
        self.election().check_pre_vote(asker, own, Instant::now())
    }
}
