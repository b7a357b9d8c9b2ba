//! Runs jobs on the leader. It plans and performs the work of each through its [`JobKind`](crate::job_kind::JobKind).

pub(crate) mod driver;
pub(crate) mod duty;
mod watchdog;
