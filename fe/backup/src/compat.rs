//! Deprecated paths of earlier releases.

#[deprecated(note = "moved to `backup`")]
pub use crate::backup::{boundaries, estimate, snapshot};
#[deprecated(note = "moved to `job`")]
pub use crate::job::{action, cluster_status, runtime_state, verify_state};
#[deprecated(note = "use `job::cluster_status` and `job::runtime_state`")]
pub use crate::job::{cluster_status as facts, runtime_state as memory};
#[deprecated(note = "moved to `status`")]
pub use crate::status::{coverage, progress};
