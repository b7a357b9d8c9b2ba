//! Runs jobs on the leader. It knows each job only as a [`JobKind`](crate::job_kind::JobKind).

pub(crate) mod driver;
pub(crate) mod duty;
mod watchdog;
