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
