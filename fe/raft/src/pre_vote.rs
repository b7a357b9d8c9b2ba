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
use std::time::{Duration, Instant};

/// Poll interval of the election timer.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The most that one delayed poll adds to the measured leader silence.
const MOST_PER_LOOK: Duration = Duration::from_millis(400);

/// The time since the last leader contact, and the last vote granted.
#[derive(Debug, Clone)]
pub(super) struct Ear {
    silent: Duration,
    looked: Instant,
    voted: Option<(NodeId, Instant)>,
}

/// Why a voter refuses a pre-vote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum No {
    /// The voter is the leader or is in contact with one.
    HearsLeader,
    /// The voter just voted for another candidate, which may be about to win.
    Voted(NodeId),
    /// The voter has entries that the candidate lacks.
    LongerLog,
    /// The voter cannot reach the candidate.
    Unreached(String),
}

impl fmt::Display for No {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            No::HearsLeader => f.write_str("it hears a leader"),
            No::Voted(id) => write!(f, "it has just voted for frontend {id}"),
            No::LongerLog => f.write_str("its log is longer"),
            No::Unreached(why) => write!(f, "it does not reach this frontend ({why})"),
        }
    }
}

impl Ear {
    /// Starts measuring silence at `now`.
    pub(super) fn new(now: Instant) -> Ear {
        Ear { silent: Duration::ZERO, looked: now, voted: None }
    }

    /// Records a message from a leader or, on the leader, a response from a majority.
    pub(super) fn leader_spoke(&mut self, now: Instant) {
        *self = Ear::new(now);
    }

    /// Records that this frontend voted, possibly for itself.
    pub(super) fn voted(&mut self, candidate: NodeId, now: Instant) {
        self.voted = Some((candidate, now));
    }

    /// Updates and returns the time since the last leader contact.
    pub(super) fn look(&mut self, now: Instant) -> Duration {
        self.silent += now.saturating_duration_since(self.looked).min(MOST_PER_LOOK);
        self.looked = self.looked.max(now);
        self.silent
    }

    /// Decides on a candidate's pre-vote request. `own` is this frontend's last log id.
    pub(super) fn judge(
        &mut self,
        (asker, theirs): (NodeId, Option<LogId>),
        own: Option<LogId>,
        now: Instant,
    ) -> Result<(), No> {
        if self.look(now) < limits::LEADER_LEASE {
            return Err(No::HearsLeader);
        }
        match self.voted {
            Some((other, at)) if other != asker && now.saturating_duration_since(at) < limits::LEADER_LEASE => {
                return Err(No::Voted(other));
            }
            _ => {}
        }
        if theirs < own { Err(No::LongerLog) } else { Ok(()) }
    }
}

/// A frontend's role and the voter sets, as needed for elections.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Standing {
    pub(super) id: NodeId,
    pub(super) leads: bool,
    /// Whether the frontend is already a candidate.
    pub(super) stands: bool,
    /// The voter sets: one normally, the old and the new during a membership change.
    pub(super) voters: Vec<BTreeSet<NodeId>>,
}

/// The election task's next action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    /// Do nothing: there is a leader, or this frontend is not a voter.
    Rest,
    /// Start an election immediately, because there is no other voter.
    Stand,
    /// Run a pre-vote.
    Canvass,
}

impl Standing {
    /// The action after `silent` without leader contact. `wait` is a random delay, chosen per frontend and attempt.
    pub(super) fn next(&self, silent: Duration, wait: Duration) -> Next {
        if self.leads || !self.voters.iter().any(|voters| voters.contains(&self.id)) {
            return Next::Rest;
        }
        if self.others().is_empty() {
            return if self.stands { Next::Rest } else { Next::Stand };
        }
        if silent < limits::LEADER_LEASE + wait { Next::Rest } else { Next::Canvass }
    }

    pub(super) fn others(&self) -> BTreeSet<NodeId> {
        self.voters.iter().flatten().copied().filter(|id| *id != self.id).collect()
    }

    /// Whether `yes` is a majority of every voter set.
    pub(super) fn carried_by(&self, yes: &BTreeSet<NodeId>) -> bool {
        self.voters.iter().all(|voters| voters.intersection(yes).count() > voters.len() / 2)
    }
}
