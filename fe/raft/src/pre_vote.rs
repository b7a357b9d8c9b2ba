//! Pre-vote logic: when a frontend stands for election, and how it answers other candidates. No I/O.
//!
//! In openraft 0.9 any node that hears no leader starts an election, and its higher term deposes a healthy leader. Its
//! own elections are therefore disabled, and a frontend first asks the voters. A voter agrees if it hears no leader
//! either, has not just voted for another candidate, does not have a longer log, and can reach the candidate's address,
//! to which statements will be forwarded. The frontend stands, in the next term, only if a majority agrees. Pre-votes
//! are not binding; openraft handles the real votes. Terms are not compared: a candidate with a stale term learns the
//! current one from the refusal.
//!
//! Leader silence is accumulated by polling, and one poll adds at most [`MAX_SILENCE_PER_POLL`]. A process that was
//! paused therefore handles its pending messages before it concludes that there is no leader.

use crate::types::{LogId, NodeId};
use coffer_fe_meta::limits;
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;
use tokio::time::Instant;

/// Poll interval of the election timer.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The most that one poll adds to the time without leader contact, so that a process pause starts no election.
const MAX_SILENCE_PER_POLL: Duration = Duration::from_millis(400);

/// The time since the last leader contact, and the last vote granted.
#[derive(Debug, Clone)]
pub(super) struct ElectionState {
    silent: Duration,
    last_poll: Instant,
    voted: Option<(NodeId, Instant)>,
}

/// Why a voter refuses a pre-vote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PreVoteRefusal {
    /// The voter is the leader or is in contact with one.
    HearsLeader,
    /// The voter just voted for another candidate, which may be about to win.
    Voted(NodeId),
    /// The voter has entries that the candidate lacks.
    LongerLog,
    Unreachable(String),
}

impl fmt::Display for PreVoteRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PreVoteRefusal::HearsLeader => f.write_str("it hears a leader"),
            PreVoteRefusal::Voted(id) => write!(f, "it has just voted for frontend {id}"),
            PreVoteRefusal::LongerLog => f.write_str("its log is longer"),
            PreVoteRefusal::Unreachable(why) => write!(f, "it does not reach this frontend ({why})"),
        }
    }
}

impl ElectionState {
    pub(super) fn new(now: Instant) -> ElectionState {
        ElectionState { silent: Duration::ZERO, last_poll: now, voted: None }
    }

    /// Records a message from a leader or, on the leader, a response from a majority.
    pub(super) fn record_leader_contact(&mut self, now: Instant) {
        *self = ElectionState::new(now);
    }

    /// Records that this frontend voted, possibly for itself.
    pub(super) fn voted(&mut self, candidate: NodeId, now: Instant) {
        self.voted = Some((candidate, now));
    }

    /// Updates and returns the time since the last leader contact.
    pub(super) fn poll_silence(&mut self, now: Instant) -> Duration {
        self.silent += now.saturating_duration_since(self.last_poll).min(MAX_SILENCE_PER_POLL);
        self.last_poll = self.last_poll.max(now);
        self.silent
    }

    /// Decides on a candidate's pre-vote request. `own` is this frontend's last log id.
    pub(super) fn check_pre_vote(
        &mut self,
        (asker, theirs): (NodeId, Option<LogId>),
        own: Option<LogId>,
        now: Instant,
    ) -> Result<(), PreVoteRefusal> {
        if self.poll_silence(now) < limits::LEADER_LEASE {
            return Err(PreVoteRefusal::HearsLeader);
        }
        match self.voted {
            Some((other, at)) if other != asker && now.saturating_duration_since(at) < limits::LEADER_LEASE => {
                return Err(PreVoteRefusal::Voted(other));
            }
            _ => {}
        }
        if theirs < own { Err(PreVoteRefusal::LongerLog) } else { Ok(()) }
    }
}

/// A frontend's role and the voter sets, as needed for elections.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct NodeRole {
    pub(super) id: NodeId,
    pub(super) leads: bool,
    /// Whether the frontend is already a candidate.
    pub(super) is_candidate: bool,
    /// The voter sets: one normally, the old and the new during a membership change.
    pub(super) voters: Vec<BTreeSet<NodeId>>,
}

/// The election task's next action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ElectionAction {
    /// Do nothing: no election is due, or this frontend is not a voter.
    Wait,
    /// Start an election immediately, because there is no other voter.
    StartElection,
    PreVote,
}

impl NodeRole {
    /// The next action after no leader contact for `silent`. `wait` is a random extra delay before a pre-vote.
    pub(super) fn next(&self, silent: Duration, wait: Duration) -> ElectionAction {
        if self.leads || !self.voters.iter().any(|voters| voters.contains(&self.id)) {
            return ElectionAction::Wait;
        }
        if self.others().is_empty() {
            return if self.is_candidate { ElectionAction::Wait } else { ElectionAction::StartElection };
        }
        if silent < limits::LEADER_LEASE + wait { ElectionAction::Wait } else { ElectionAction::PreVote }
    }

    pub(super) fn others(&self) -> BTreeSet<NodeId> {
        self.voters.iter().flatten().copied().filter(|id| *id != self.id).collect()
    }

    /// Whether the nodes in `yes` form a majority of every voter set.
    pub(super) fn is_quorum(&self, yes: &BTreeSet<NodeId>) -> bool {
        self.voters.iter().all(|voters| voters.intersection(yes).count() > voters.len() / 2)
    }
}
