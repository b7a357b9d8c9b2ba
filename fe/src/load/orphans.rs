//! Finds orphans: loads in PREPARE whose coordinator (the process that writes their rows) is gone. No I/O.
//!
//! A load is orphaned when its coordinating backend or the leader running its INSERT dies, or when a failover loses the
//! reply to its begin or abort call. It would hold its label, and delay cutovers and replica moves, until its timeout.
//! If the coordinator reappears after the orphan is aborted, its commit fails and the client gets an error.

use coffer_fe_cluster::backends::Coordinated;
use coffer_proto::ids::TransactionId;
use std::collections::{HashMap, HashSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long, beyond the heartbeat timeout, a load may have no known coordinator while all backends report.
const GRACE: Duration = Duration::from_secs(5);
/// Replaces `GRACE` while a backend is unreachable, because that backend may be the load's coordinator.
const GRACE_WHILE_UNREACHABLE: Duration = Duration::from_secs(60);

/// Which loads the coordinators currently report as theirs.
#[derive(Debug)]
pub(super) struct Claims {
    /// The loads of this frontend's INSERT statements and Broker Load jobs.
    pub(super) local: Vec<u64>,
    pub(super) backends: Vec<Coordinated>,
    /// The maximum age of a reachable backend's report.
    pub(super) heartbeat_timeout: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Orphans {
    since: HashMap<TransactionId, Instant>,
}

impl Orphans {
    /// The `prepared` loads that have had no known coordinator for the whole grace period.
    pub(super) fn due(&mut self, prepared: Vec<TransactionId>, claims: Claims, now: Instant) -> Vec<TransactionId> {
        let mut claimed: HashSet<u64> = claims.local.into_iter().collect();
        let mut grace = GRACE;
        for backend in claims.backends {
            match backend {
                Coordinated::Loads(ids) => claimed.extend(ids),
                Coordinated::Unreachable => grace = GRACE_WHILE_UNREACHABLE,
                Coordinated::NotReported => {
                    self.since.clear();
                    return Vec::new();
                }
            }
        }
        let unclaimed = prepared.into_iter().filter(|id| !claimed.contains(&id.0));
        self.since = unclaimed.map(|id| (id, self.since.get(&id).copied().unwrap_or(now))).collect();
        let is_due = |since: &Instant| now.duration_since(*since) >= grace + claims.heartbeat_timeout;
        self.since.iter().filter(|(_, since)| is_due(since)).map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks load 1 once per second and returns the first second at which it is due.
    fn due_at(claims_at: impl Fn(u64) -> (Vec<u64>, Coordinated)) -> Option<u64> {
        let (mut orphans, start) = (Orphans::default(), Instant::now());
        (0..600).find(|second| {
            let (local, backend) = claims_at(*second);
            let backends = vec![Coordinated::Loads(vec![2]), backend];
            let claims = Claims { local, backends, heartbeat_timeout: Duration::from_secs(5) };
            orphans.due(vec![TransactionId(1)], claims, start + Duration::from_secs(*second)) == [TransactionId(1)]
        })
    }

    #[test]
    fn an_unclaimed_load_is_due_after_the_grace_period() {
        assert_eq!(due_at(|_| (vec![], Coordinated::Loads(vec![]))), Some(10));
        assert_eq!(due_at(|second| (vec![], Coordinated::Loads(if second < 30 { vec![1] } else { vec![] }))), Some(40));
        assert_eq!(due_at(|_| (vec![], Coordinated::Unreachable)), Some(65));
    }

    #[test]
    fn a_load_that_may_have_a_coordinator_is_left_alone() {
        assert_eq!(due_at(|_| (vec![1], Coordinated::Loads(vec![]))), None);
        assert_eq!(due_at(|_| (vec![], Coordinated::NotReported)), None);
        let flapping = |second| if second % 60 == 0 { Coordinated::Loads(vec![1]) } else { Coordinated::Unreachable };
        assert_eq!(due_at(|second| (vec![], flapping(second))), None);
    }
}
