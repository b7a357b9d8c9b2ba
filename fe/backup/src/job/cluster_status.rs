//! What a plan may know besides the job record: the time and which backends are there.

use coffer_fe_cluster::timeouts::Timeouts;
use coffer_proto::ids::BackendId;
use std::collections::{BTreeMap, BTreeSet};

/// A backend without an answer for so long is replaced by other replicas, where a job can.
pub const MOVE_AFTER_MS: u64 = Timeouts::DEFAULT.move_after_ms;
/// A backend that alone has something a backup needs is waited for so long before the job fails.
pub const GIVE_UP_AFTER_MS: u64 = 120_000;

/// The same once its snapshot is made: the links are safe on its disks, and the machine may only be starting anew.
pub const AWAIT_HOLDER_MS: u64 = 15 * 60_000;

/// How a backend is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    /// It takes tasks.
    Up,
    /// It does not answer.
    Down {
        /// For so long, milliseconds.
        for_ms: u64,
        /// Which, and why.
        cause: String,
    },
    /// It left the cluster.
    Gone,
}

/// The world, as one plan sees it.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// Milliseconds since the epoch.
    pub now_ms: u64,
    /// When this driver took the job over, by the same clock. Clocks of two leaders, or of one before and after a restart,
    /// may be days apart, and a job must not end for that: no time of another leader is compared with one of this.
    pub began_ms: u64,
    /// How much of its timeout the job had used up by then, milliseconds.
    pub spent_ms: u64,
    /// Whether frontends of an earlier build follow the log, which know no
    /// [`JobTime`](coffer_fe_meta::command::Command::JobTime).
    pub mixed: bool,
    /// Whether this frontend did not reach the repository of the job when it last looked.
    pub repository_away: bool,
    /// Of a restore: partitions that its switch takes away and that have loads nobody sees yet.
    pub unsettled: usize,
    /// The backends of the catalog.
    pub backends: BTreeMap<BackendId, Health>,
    /// Those that are to leave, which take nothing more.
    pub leaving: BTreeSet<BackendId>,
}

impl Facts {
    /// How a backend is.
    pub fn health(&self, backend: BackendId) -> &Health {
        self.backends.get(&backend).unwrap_or(&Health::Gone)
    }

    /// When a job with this timeout has had its time.
    pub fn deadline(&self, timeout_s: u64) -> u64 {
        self.began_ms.saturating_add(timeout_s.saturating_mul(1_000).saturating_sub(self.spent_ms))
    }

    /// Whether it takes tasks.
    pub fn up(&self, backend: BackendId) -> bool {
        *self.health(backend) == Health::Up
    }
}
