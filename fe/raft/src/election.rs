//! Elections and heartbeats. A frontend that hears from no leader runs a pre-vote ([`crate::pre_vote`]) and stands for
//! election if a majority agrees. The leader's heartbeats are sent here, because openraft ties their interval to its
//! message timeout.
//!
//! Nothing here is persisted, so a crash during a pre-vote is harmless. openraft handles votes and everything after
//! [`openraft::raft::Trigger::elect`].

use crate::core::Core;
use crate::election_timer::{ElectionTimer, last_log_id};
use crate::leadership::RaftStatus;
use crate::peers::Peers;
use crate::pre_vote::{ElectionAction, NodeRole, POLL_INTERVAL, PreVoteRefusal};
use crate::types::{LogId, NodeId, TypeConfig};
use coffer_fe_meta::error::{Error, ErrorKind, Result};
use coffer_fe_meta::limits;
use coffer_proto::v1;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::{BasicNode, Raft, RaftMetrics, ServerState};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum duration of a pre-vote round, after which its replies are stale.
const PRE_VOTE_ROUND_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Timeout for one voter's reply, including its reachability check of the candidate.
const REPLY_TIMEOUT: Duration = Duration::from_millis(1_200);
/// Timeout for a voter's check that it can reach the candidate.
const CALLBACK_TIMEOUT: Duration = Duration::from_millis(800);
/// Range of the delay, in milliseconds, before a pre-vote request is resent to a voter that refused.
const RETRY_DELAY_MS: (u64, u64) = (50, 150);
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);

pub(super) async fn answer_pre_vote(core: &Core, request: &v1::PreVoteRequest) -> Result<v1::PreVoteReply> {
    let asker = request.peer.as_ref().map_or(0, |peer| peer.from);
    let theirs: Option<LogId> = serde_json::from_slice(&request.last)
        .map_err(|error| Error::invalid(format!("cannot decode a pre-vote request: {error}")))?;
    let judged = match core.timer.check_pre_vote(&core.raft, (asker, theirs)) {
        Ok(()) => {
            let reached = core.peers.reaches(asker, &request.address, CALLBACK_TIMEOUT).await;
            reached.map_err(|error| PreVoteRefusal::Unreachable(error.message().to_owned()))
        }
        Err(no) => Err(no),
    };
    let reason = judged.as_ref().err().map(PreVoteRefusal::to_string).unwrap_or_default();
    Ok(v1::PreVoteReply { yes: judged.is_ok(), reason })
}

/// Asks a voter whether it would vote for this frontend. An error gives the reason for a refusal.
pub(super) trait PreVoteClient: Send + Sync + 'static {
    fn ask(&self, voter: (NodeId, &str), last: Option<LogId>) -> impl Future<Output = Result<()>> + Send;
}

pub(super) struct GrpcPreVoteClient {
    pub(super) peers: Peers,
    /// This frontend's address, at which voters check that they can reach it.
    pub(super) address: String,
}

impl PreVoteClient for GrpcPreVoteClient {
    async fn ask(&self, voter: (NodeId, &str), last: Option<LogId>) -> Result<()> {
        let last = serde_json::to_vec(&last).map_err(|error| Error::bug(format!("encode a question: {error}")))?;
        interpret_reply(self.peers.pre_vote(voter, (last, self.address.clone()), REPLY_TIMEOUT).await)
    }
}

fn interpret_reply(answer: Result<v1::PreVoteReply>) -> Result<()> {
    match answer {
        Ok(reply) if reply.yes => Ok(()),
        Ok(reply) => Err(Error::conflict(reply.reason)),
        // An older frontend does not support pre-vote; count it as a grant.
        Err(error) if error.kind() == ErrorKind::NotSupported => Ok(()),
        Err(error) => Err(error),
    }
}

/// Each voter's latest reason for refusing.
type Refusals = Mutex<BTreeMap<NodeId, String>>;

/// The task that starts elections when there is no leader.
pub(super) struct Candidate<A> {
    pub(super) raft: Raft<TypeConfig>,
    pub(super) timer: ElectionTimer,
    pub(super) ask: A,
}

fn random_between((from, to): (Duration, Duration)) -> Duration {
    rand::rng().random_range(from..to)
}

fn node_role(metrics: &RaftMetrics<NodeId, BasicNode>) -> NodeRole {
    NodeRole {
        id: metrics.id,
        leads: metrics.state == ServerState::Leader,
        is_candidate: metrics.state == ServerState::Candidate,
        voters: metrics.membership_config.membership().get_joint_config().clone(),
    }
}

impl<A: PreVoteClient> Candidate<A> {
    /// Runs elections and heartbeats until Raft stops.
    pub(super) async fn run(self) {
        let mut metrics = self.raft.metrics();
        let mut seen = RaftStatus::of(&metrics.borrow_and_update());
        let (mut wait, mut led, mut complained) = (random_between(limits::ELECTION_WAIT), false, None);
        let (mut not_before, mut beat) = (Instant::now(), Instant::now());
        while !seen.stopped {
            match metrics.has_changed() {
                Ok(true) => seen = RaftStatus::of(&metrics.borrow_and_update()),
                Ok(false) => {}
                Err(_) => return,
            }
            if seen.leads() || seen.leads && !led {
                self.timer.record_quorum_ack();
            }
            led = seen.leads;
            if led && beat.elapsed() >= limits::HEARTBEAT {
                beat = Instant::now();
                if self.raft.trigger().heartbeat().await.is_err() {
                    return;
                }
            }
            let silent = self.timer.leader_silence();
            let now = node_role(&metrics.borrow());
            self.timer.succession.observe_leader(metrics.borrow().current_leader);
            let stand = match now.next(silent, wait) {
                ElectionAction::StartElection => true,
                ElectionAction::PreVote if Instant::now() >= not_before && self.timer.succession.may_stand(now.id) => {
                    wait = random_between(limits::ELECTION_WAIT);
                    self.pre_vote(&now, &mut complained).await
                }
                ElectionAction::PreVote | ElectionAction::Wait => false,
            };
            if stand {
                tracing::info!(silent_ms = silent.as_millis() as u64, "this frontend stands for election");
                self.timer.voted(Some(now.id));
                not_before = Instant::now() + random_between(limits::ELECTION_PAUSE);
                if self.raft.trigger().elect().await.is_err() {
                    return;
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether a majority would vote for this frontend. Returns false early if a leader makes contact.
    async fn pre_vote(&self, standing: &NodeRole, complained: &mut Option<Instant>) -> bool {
        let refusals = Refusals::default();
        let mut asking: FuturesUnordered<_> =
            standing.others().into_iter().map(|voter| self.ask_until_granted(voter, &refusals)).collect();
        let mut yes = BTreeSet::from([standing.id]);
        let deadline = Instant::now() + PRE_VOTE_ROUND_TIMEOUT;
        while !standing.is_quorum(&yes) {
            let silent = self.timer.leader_silence();
            if silent < limits::LEADER_LEASE {
                return false;
            }
            if Instant::now() >= deadline {
                drop(asking);
                log_refusals(refusals, complained);
                return false;
            }
            match tokio::time::timeout(POLL_INTERVAL, asking.next()).await {
                Ok(Some(voter)) => drop(yes.insert(voter)),
                Ok(None) => return false,
                Err(_) => {}
            }
        }
        true
    }

    /// Asks one voter until it agrees, then returns its id.
    async fn ask_until_granted(&self, voter: NodeId, refusals: &Refusals) -> NodeId {
        let node = |metrics: &RaftMetrics<NodeId, BasicNode>| {
            metrics.membership_config.membership().get_node(&voter).map(|node| node.addr.clone())
        };
        loop {
            let address = node(&self.raft.metrics().borrow());
            if let Some(address) = address {
                match self.ask.ask((voter, &address), last_log_id(&self.raft)).await {
                    Ok(()) => return voter,
                    Err(error) => {
                        let mut refusals = refusals.lock().unwrap_or_else(PoisonError::into_inner);
                        refusals.insert(voter, error.message().to_owned());
                    }
                }
            }
            let again = rand::rng().random_range(RETRY_DELAY_MS.0..RETRY_DELAY_MS.1);
            tokio::time::sleep(Duration::from_millis(again)).await;
        }
    }
}

fn log_refusals(refusals: Refusals, last: &mut Option<Instant>) {
    if last.is_some_and(|last| last.elapsed() < REFUSAL_LOG_INTERVAL) {
        return;
    }
    *last = Some(Instant::now());
    let refusals = refusals.into_inner().unwrap_or_else(PoisonError::into_inner);
    let answers: Vec<String> = refusals.into_iter().map(|(id, said)| format!("fe_{id}: {said}")).collect();
    tracing::warn!(
        answers = answers.join("; "),
        "no leader is reachable, and no majority would vote for this frontend; it does not stand for election"
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_proto::status::from_status;

    #[test]
    fn unsupported_pre_vote_counts_as_a_grant_but_an_unreachable_voter_does_not() {
        let reply = |yes| Ok(v1::PreVoteReply { yes, reason: "it hears a leader".to_owned() });
        interpret_reply(reply(true)).unwrap();
        assert_eq!(interpret_reply(reply(false)).unwrap_err().message(), "it hears a leader");
        interpret_reply(Err(from_status(&tonic::Status::unimplemented(""), "frontend h:1"))).unwrap();
        interpret_reply(Err(from_status(&tonic::Status::unavailable("refused"), "frontend h:1"))).unwrap_err();
        interpret_reply(Err(Error::timeout("no answer"))).unwrap_err();
    }

    #[test]
    fn refusal_logging_is_rate_limited() {
        let mut last = None;
        log_refusals(Refusals::default(), &mut last);
        let first = last.unwrap();
        log_refusals(Refusals::default(), &mut last);
        assert_eq!(last, Some(first));
    }
}
