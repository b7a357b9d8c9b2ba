//! The replicated metadata log: openraft with Coffer's own log and snapshot files. The rest of the frontend uses it
//! only through [`Meta`].
//!
//! Modules, bottom to top: `snapshot_file` | `types`, `image`, `directory`, `request` | `log`, `snapshot`,
//! `state_machine`, `statistics`, `storage` | `pre_vote`, `election_timer`, `peers`, `leadership`, `proposer` |
//! `network`, `core` | `barrier`, `election` | `handle` | `bootstrap` | `service`, `membership`, `upgrade`, `offline`,
//! `duty`.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod barrier;
mod bootstrap;
#[cfg(test)]
mod cluster_tests;
mod compat;
mod core;
mod directory;
pub mod duty;
mod election;
mod election_timer;
pub mod fetch;
mod handle;
pub mod handover;
mod image;
mod leadership;
mod log;
mod mailbox;
pub mod membership;
mod network;
pub mod offline;
mod peers;
mod pre_vote;
#[cfg(test)]
mod pre_vote_tests;
mod proposer;
mod request;
pub mod service;
#[cfg(test)]
mod simulation_tests;
mod snapshot;
mod snapshot_file;
mod state_machine;
mod statistics;
mod storage;
#[cfg(test)]
mod storage_tests;
mod succession;
#[cfg(test)]
mod tests;
mod types;
pub mod upgrade;

pub use crate::compat::in_request::*;
pub use directory::FIRST_NODE;
pub use handle::{Leader, Meta, Opening};
pub use leadership::Leadership;
pub use peers::Peers;
pub use request::{Request, author, authored_by, preparatory};
pub use statistics::{Figures, SnapshotFigures};
pub use types::NodeId;
