//! A planner's inputs besides the job record: the time and the health of the backends.

use coffer_fe_cluster::timeouts::Timeouts;
use coffer_proto::ids::BackendId;
use std::collections::{BTreeMap, BTreeSet};

/// Downtime after which a job moves a backend's work to other replicas, if it can.
pub const MOVE_AFTER_MS: u64 = Timeouts::DEFAULT.move_after_ms;
/// How long a backup waits for the only backend with a needed replica before it fails.
pub const GIVE_UP_AFTER_MS: u64 = 120_000;

/// How long a backup waits for the only backend with a tablet's snapshot, whose hard links survive a reboot.
pub const AWAIT_HOLDER_MS: u64 = 15 * 60_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    Up,
    /// The backend does not respond.
    Down {
        for_ms: u64,
        /// A message that names the backend and the failure.
        cause: String,
    },
    /// The backend was removed from the cluster.
    Gone,
}

/// The cluster status as seen by one planning pass.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    pub now_ms: u64,
    /// When this leader took over the job, by the same clock as `now_ms`. Clocks may differ by days between leaders or
    /// across a restart, so times from different leaders are never compared.
    pub began_ms: u64,
    /// Milliseconds of the job's timeout that were already used at `began_ms`.
    pub spent_ms: u64,
    /// Whether the cluster has older frontends that do not support
    /// [`JobTime`](coffer_fe_meta::command::Command::JobTime).
    pub mixed: bool,
    /// Whether this frontend's last probe of the job's repository failed.
    pub repository_away: bool,
    /// For a restore: how many of the partitions that it replaces have committed loads that are not yet visible.
    pub unsettled: usize,
    /// The health of each backend in the catalog.
    pub backends: BTreeMap<BackendId, Health>,
    /// Backends being decommissioned, which get no new replicas.
    pub leaving: BTreeSet<BackendId>,
}

impl Facts {
    pub fn health(&self, backend: BackendId) -> &Health {
        self.backends.get(&backend).unwrap_or(&Health::Gone)
    }

    pub fn deadline(&self, timeout_s: u64) -> u64 {
        self.began_ms.saturating_add(timeout_s.saturating_mul(1_000).saturating_sub(self.spent_ms))
    }

    pub fn up(&self, backend: BackendId) -> bool {
        *self.health(backend) == Health::Up
    }
}
