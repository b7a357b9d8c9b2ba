//! Derives this frontend's leadership status from openraft's metrics.
//!
//! Leadership is stricter than in Raft: everything that earlier leaders committed must be applied, and a majority must
//! have responded recently. A partitioned leader therefore stops driving backends and jobs on its own, and a paused
//! process does so when it resumes.

use crate::succession::{Stage, Succession};
use crate::types::{NodeId, TypeConfig};
use coffer_fe_meta::limits;
use openraft::{BasicNode, Raft, RaftMetrics, ServerState, Vote};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Poll interval while the metrics do not change.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// This frontend's view of the leadership.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The fencing term: the Raft term with the leader's id in the low bits. It is unique per leader and grows with
    /// every change of leader. Backends and brokers refuse a lower one.
    pub term: u64,
    /// Whether this frontend leads in `term` and has applied everything that earlier leaders committed.
    pub leading: bool,
}

/// The fencing term of a vote. The Raft term alone is not unique, because openraft lets a later vote of the same term
/// win.
pub(super) fn fencing_term(vote: &Vote<NodeId>) -> u64 {
    (vote.leader_id().get_term() << limits::FRONTEND_ID_BITS) | vote.leader_id().voted_for().unwrap_or_default()
}

/// The Raft metrics that determine leadership, including when a majority last responded.
pub(super) struct RaftStatus {
    term: u64,
    /// Whether Raft considers this frontend the leader, regardless of contact with a majority.
    pub(super) leads: bool,
    last_quorum_ack: Option<Instant>,
    sole_voter: bool,
    pub(super) stopped: bool,
}

impl RaftStatus {
    pub(super) fn of(metrics: &RaftMetrics<NodeId, BasicNode>) -> RaftStatus {
        let leads = metrics.running_state.is_ok()
            && metrics.state == ServerState::Leader
            && metrics.current_leader == Some(metrics.id);
        let silent = metrics.millis_since_quorum_ack.map(Duration::from_millis);
        RaftStatus {
            term: fencing_term(&metrics.vote),
            leads,
            last_quorum_ack: silent.and_then(|silent| Instant::now().checked_sub(silent)),
            sole_voter: metrics.membership_config.membership().voter_ids().eq([metrics.id]),
            stopped: metrics.running_state.is_err(),
        }
    }

    /// Whether this frontend is the leader and a majority has responded recently.
    pub(super) fn leads(&self) -> bool {
        self.leads
            && (self.sole_voter || self.last_quorum_ack.is_some_and(|heard| heard.elapsed() < limits::STEP_DOWN_AFTER))
    }
}

/// Publishes leadership changes until all receivers are dropped or Raft stops.
pub(super) async fn follow(raft: Raft<TypeConfig>, succession: Succession, leadership: watch::Sender<Leadership>) {
    let mut metrics = raft.metrics();
    let mut seen = RaftStatus::of(&metrics.borrow_and_update());
    loop {
        let known = *leadership.borrow();
        let wanted = Leadership { term: seen.term, leading: seen.leads() && !succession.has_reached(Stage::Resigned) };
        let now = if wanted.leading && known != wanted {
            Leadership { leading: caught_up(&raft).await && seen.leads(), ..wanted }
        } else {
            wanted
        };
        if now != known {
            if now.leading != known.leading {
                tracing::info!(term = now.term, leading = now.leading, "leadership");
            }
            leadership.send_replace(now);
        }
        match tokio::time::timeout(POLL_INTERVAL, metrics.changed()).await {
            Ok(Ok(())) => seen = RaftStatus::of(&metrics.borrow_and_update()),
            Ok(Err(_)) => break,
            Err(_) => {}
        }
        if leadership.is_closed() {
            break;
        }
    }
}

/// Whether a majority still follows this leader and its whole log is applied. openraft's linearizability check alone
/// passes too early for a leader that resumes its old term after a restart.
async fn caught_up(raft: &Raft<TypeConfig>) -> bool {
    let last = raft.metrics().borrow().last_log_index;
    let confirmed = tokio::time::timeout(limits::STEP_DOWN_AFTER, raft.ensure_linearizable()).await;
    if !matches!(confirmed, Ok(Ok(_))) {
        return false;
    }
    let applied = raft.wait(Some(limits::STEP_DOWN_AFTER)).applied_index_at_least(last, "apply the whole log").await;
    applied.is_ok()
}

/// Starts `work` when a term as leader begins and drops it when that term ends. Returns when the channel closes.
pub(super) async fn each_term<F: Future<Output = ()>>(
    mut leadership: watch::Receiver<Leadership>,
    mut work: impl FnMut() -> F,
) {
    loop {
        let Ok(term) = leadership.wait_for(|now| now.leading).await.map(|now| *now) else { return };
        let running = async {
            work().await;
            std::future::pending().await
        };
        tokio::select! {
            biased;
            closed = async { leadership.wait_for(|now| *now != term).await.is_err() } => if closed { return },
            () = running => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fencing_terms_are_unique_and_increasing() {
        let numbers = [(1, 1), (1, 2), (1, limits::MAX_FRONTEND_ID), (2, 1), (7, 3)]
            .map(|(term, node)| fencing_term(&Vote::new_committed(term, node)));
        assert!(numbers.is_sorted_by(|a, b| a < b), "{numbers:?}");
    }

    #[test]
    fn a_silent_majority_ends_leadership_except_in_a_single_node_cluster() {
        let mut seen = RaftStatus {
            term: 1,
            leads: true,
            last_quorum_ack: Some(Instant::now()),
            sole_voter: false,
            stopped: false,
        };
        assert!(seen.leads());
        seen.last_quorum_ack = Instant::now().checked_sub(limits::STEP_DOWN_AFTER);
        assert!(!seen.leads());
        seen.last_quorum_ack = None;
        assert!(!seen.leads());
        seen.sole_voter = true;
        assert!(seen.leads());
        seen.leads = false;
        assert!(!seen.leads());
    }

    #[test]
    fn work_runs_once_per_term_as_leader_and_is_dropped_when_the_term_ends() {
        use futures::FutureExt;
        use std::cell::Cell;
        use std::rc::Rc;
        let (sender, receiver) = watch::channel(Leadership::default());
        let (starts, alive) = (Cell::new(0), Rc::new(()));
        let mut terms = Box::pin(each_term(receiver, || {
            starts.set(starts.get() + 1);
            let (guard, returns) = (Rc::clone(&alive), starts.get() == 3);
            async move {
                if !returns {
                    std::future::pending::<()>().await;
                }
                drop(guard);
            }
        }));
        // Each row: the term, whether leading, the expected number of starts of `work`, and how many still run.
        for (term, leading, started, running) in [
            (1, false, 0, 0),
            (2, true, 1, 1),
            (2, true, 1, 1),
            (3, true, 2, 1),
            (3, false, 2, 0),
            (4, true, 3, 0),
            (4, true, 3, 0),
            (5, true, 4, 1),
        ] {
            sender.send_replace(Leadership { term, leading });
            assert_eq!(terms.as_mut().now_or_never(), None);
            assert_eq!((starts.get(), Rc::strong_count(&alive) - 1), (started, running), "term {term}");
        }
        drop(sender);
        assert_eq!(terms.now_or_never(), Some(()));
    }
}
