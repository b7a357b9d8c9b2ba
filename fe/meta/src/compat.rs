//! Deprecated paths of earlier releases.

#[deprecated(note = "use `decommission`, `feature_version` and `lookup`")]
pub use crate::{decommission as drain, feature_version as rules, lookup as view};

/// Re-exported by `catalog`.
pub(crate) mod in_catalog {
    #[deprecated(note = "use `catalog::recycle_bin`")]
    pub use crate::catalog::recycle_bin as bin;
}

/// Re-exported by `catalog::schedule`.
pub(crate) mod in_schedule {
    #[deprecated(note = "moved to `catalog::job`")]
    pub use crate::catalog::job::ScheduledRun;
}

mod in_account {
    use crate::account::AccountName;

    impl AccountName {
        /// The former name of `has_host_name`.
        #[deprecated(note = "use `has_host_name`")]
        pub fn comes_from_a_name(&self) -> bool {
            self.has_host_name()
        }
    }
}

mod in_job {
    use crate::catalog::job::RestoreJob;
    use crate::catalog::table::Partition;
    use coffer_proto::ids::TableId;

    impl RestoreJob {
        /// The former name of `removes_partition`.
        #[deprecated(note = "use `removes_partition`")]
        pub fn takes(&self, table: TableId, partition: &Partition) -> bool {
            self.removes_partition(table, partition)
        }
    }
}

mod in_rate {
    use crate::catalog::rate::RateChange;
    use crate::catalog::rate::RateLimits;

    impl RateChange {
        /// The former name of `applied_to`.
        #[deprecated(note = "use `applied_to`")]
        pub fn of(self, before: RateLimits) -> RateLimits {
            self.applied_to(before)
        }
    }
}

/// Re-exported by `decommission`.
pub(crate) mod in_decommission {
    use crate::decommission::PartitionRef;
    use crate::state::State;

    #[deprecated(note = "renamed")]
    pub use crate::decommission::PartitionRef as Lot;

    impl State {
        /// The former name of `all_partitions`.
        #[deprecated(note = "use `all_partitions`")]
        pub fn lots(&self) -> impl Iterator<Item = PartitionRef<'_>> {
            self.all_partitions()
        }
    }
}

/// Re-exported by `limits`.
pub(crate) mod in_limits {
    #[deprecated(note = "renamed")]
    pub use crate::limits::{
        APPEND_TIMEOUT as APPEND_WITHIN, BARRIER_TIMEOUT as BARRIER_WITHIN, JOIN_TIMEOUT as JOIN_WITHIN,
        LEADER_RETRY_INTERVAL as LEADER_AGAIN, READY_TIMEOUT as READY_WITHIN,
        SNAPSHOT_PIECE_TIMEOUT as SNAPSHOT_PIECE_WITHIN, STATUS_TIMEOUT as STATUS_WITHIN, VOTE_TIMEOUT as VOTE_WITHIN,
    };
}

/// Re-exported by `lookup`.
pub(crate) mod in_lookup {
    #[deprecated(note = "renamed")]
    pub use crate::lookup::job_conflict as job_in_the_way;
}
