//! Deprecated paths of earlier releases. Each `in_*` module is re-exported where its items used to be.

use crate::account::AccountName;
use crate::catalog::job::RestoreJob;
use crate::catalog::rate::{RateChange, RateLimits};
use crate::catalog::table::Partition;
use crate::decommission::PartitionRef;
use crate::state::State;
use coffer_proto::ids::TableId;

#[deprecated(note = "use `decommission`, `feature_version` and `lookup`")]
pub use crate::{decommission as drain, feature_version as rules, lookup as view};

pub(crate) mod in_catalog {
    #[deprecated(note = "use `catalog::recycle_bin`")]
    pub use crate::catalog::recycle_bin as bin;

    /// Moved to `catalog::cluster_recovery` and `catalog::extensions`.
    pub mod resilience {
        pub use crate::catalog::cluster_recovery::{Provenance, RECOVERS_CLUSTER, Takeover};
        pub use crate::catalog::extensions::Extensions as Resilience;
    }
}

pub(crate) mod in_command {
    #[deprecated(note = "renamed")]
    pub use crate::command::Extension as ResilienceChange;
}

pub(crate) mod in_schedule {
    #[deprecated(note = "moved to `catalog::job`")]
    pub use crate::catalog::job::ScheduledRun;
}

pub(crate) mod in_decommission {
    #[deprecated(note = "renamed")]
    pub use crate::decommission::PartitionRef as Lot;
}

pub(crate) mod in_limits {
    #[deprecated(note = "renamed")]
    pub use crate::limits::{
        APPEND_TIMEOUT as APPEND_WITHIN, BARRIER_TIMEOUT as BARRIER_WITHIN, JOIN_TIMEOUT as JOIN_WITHIN,
        LEADER_RETRY_INTERVAL as LEADER_AGAIN, READY_TIMEOUT as READY_WITHIN,
        SNAPSHOT_PIECE_TIMEOUT as SNAPSHOT_PIECE_WITHIN, STATUS_TIMEOUT as STATUS_WITHIN, VOTE_TIMEOUT as VOTE_WITHIN,
    };
}

pub(crate) mod in_lookup {
    #[deprecated(note = "renamed")]
    pub use crate::lookup::job_conflict as job_in_the_way;
}

impl AccountName {
    #[deprecated(note = "use `has_host_name`")]
    pub fn comes_from_a_name(&self) -> bool {
        self.has_host_name()
    }
}

impl RestoreJob {
    #[deprecated(note = "use `removes_partition`")]
    pub fn takes(&self, table: TableId, partition: &Partition) -> bool {
        self.removes_partition(table, partition)
    }
}

impl RateChange {
    #[deprecated(note = "use `applied_to`")]
    pub fn of(self, before: RateLimits) -> RateLimits {
        self.applied_to(before)
    }
}

impl State {
    #[deprecated(note = "use `all_partitions`")]
    pub fn lots(&self) -> impl Iterator<Item = PartitionRef<'_>> {
        self.all_partitions()
    }
}
