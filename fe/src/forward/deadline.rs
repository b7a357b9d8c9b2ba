//! A statement's time budget for waiting on leaders, shared by all its retries. No I/O.

use coffer_fe_meta::limits;
use std::time::Duration;

/// Maximum time to detect a lost leader. At most this much of a failed attempt is deducted from the `WaitBudget`; the
/// rest of the attempt counts as execution, which has no time limit.
const LEADER_LOSS_DETECTION: Duration = Duration::from_secs(5);

/// The time that a statement may still wait for a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WaitBudget {
    left: Duration,
}

impl WaitBudget {
    pub(super) fn new() -> WaitBudget {
        WaitBudget { left: limits::LEADER_WAIT }
    }

    pub(super) fn left(self) -> Duration {
        self.left
    }

    pub(super) fn waited(&mut self, time: Duration) {
        self.left = self.left.saturating_sub(time);
    }

    /// Deducts an attempt that ran for `time` on a leader that was then lost.
    pub(super) fn leader_lost(&mut self, time: Duration) {
        self.waited(time.min(LEADER_LOSS_DETECTION));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_waits_together_are_bounded_and_a_long_run_leaves_time_for_the_next_leader() {
        let second = Duration::from_secs(1);
        let mut budget = WaitBudget::new();
        budget.waited(second);
        assert_eq!(budget.left(), limits::LEADER_WAIT - second);
        budget.leader_lost(second);
        assert_eq!(budget.left(), limits::LEADER_WAIT - 2 * second);
        budget.leader_lost(3_600 * second);
        assert_eq!(budget.left(), limits::LEADER_WAIT - 2 * second - LEADER_LOSS_DETECTION);
        // The total stays bounded however often the leader changes.
        (0..10).for_each(|_| budget.leader_lost(3_600 * second));
        assert_eq!(budget.left(), Duration::ZERO);
        budget.waited(second);
        assert_eq!(budget.left(), Duration::ZERO);
    }
}
