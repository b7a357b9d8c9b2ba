//! Tracks contact with leaders and candidates. Shares the [`ElectionState`] between the Raft service and the election
//! task.

use crate::pre_vote::{Ear, No};
use crate::types::{LogId, NodeId, TypeConfig, Vote};
use openraft::Raft;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A handle to the election state, shared by all clones.
#[derive(Clone)]
pub(super) struct Hearing {
    ear: Arc<Mutex<Ear>>,
}

/// The id of the last local log entry.
pub(super) fn last(raft: &Raft<TypeConfig>) -> Option<LogId> {
    raft.data_metrics().borrow().last_log
}

impl Hearing {
    pub(super) fn new() -> Hearing {
        Hearing { ear: Arc::new(Mutex::new(Ear::new(Instant::now()))) }
    }

    fn ear(&self) -> MutexGuard<'_, Ear> {
        self.ear.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a message as leader contact unless its vote is uncommitted or outdated. Call this before passing the
    /// message to openraft, which may block on a slow disk.
    pub(super) fn word(&self, raft: &Raft<TypeConfig>, vote: &Vote) {
        if vote.is_committed() && *vote >= raft.metrics().borrow().vote {
            self.ear().leader_spoke(Instant::now());
        }
    }

    /// Records that a majority has acknowledged this frontend as the leader.
    pub(super) fn majority_spoke(&self) {
        self.ear().leader_spoke(Instant::now());
    }

    /// Records that this frontend granted its vote.
    pub(super) fn voted(&self, candidate: Option<NodeId>) {
        if let Some(candidate) = candidate {
            self.ear().voted(candidate, Instant::now());
        }
    }

    /// Time since the last contact with a leader.
    pub(super) fn silent(&self) -> Duration {
        self.ear().look(Instant::now())
    }

    /// Decides on a pre-vote request. The caller still has to check that the candidate is reachable.
    pub(super) fn judge(&self, raft: &Raft<TypeConfig>, asker: (NodeId, Option<LogId>)) -> Result<(), No> {
        let own = last(raft);
        self.ear().judge(asker, own, Instant::now())
    }
}
