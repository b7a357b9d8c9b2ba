//! The model that all job planners share: their inputs, their actions and the leader's state of a running job.

pub mod action;
pub(crate) mod batches;
pub(crate) mod carried;
pub(crate) mod clock;
pub mod cluster_status;
pub(crate) mod common;
pub(crate) mod failpoint;
pub(crate) mod lease;
pub(crate) mod limits;
pub(crate) mod links;
pub(crate) mod pace;
pub(crate) mod placement;
pub mod progress;
mod rate;
pub(crate) mod retry_policy;
pub mod runtime_state;
pub(crate) mod snapshot_queue;
pub(crate) mod stall;
pub(crate) mod stalled_backend;
pub mod verify_state;
