//! Replica maintenance on the leader: [`repair`] replaces a damaged replica in place, [`decommission`] moves replicas off
//! decommissioned or lost backends, and [`balance`] evens out the others.

pub mod balance;
mod context;
pub mod decommission;
#[cfg(any(test, feature = "testing"))]
pub mod fixtures;
mod holds;
pub mod repair;
mod sources;

pub use crate::compat::in_replica::*;
pub use context::Replicas;
pub use holds::{Hold, Holds};
