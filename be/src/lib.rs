//! The backend: tablet files, loads, scans, snapshots and their transfer.
//!
//! Modules, bottom to top; each imports only from lines above it: `allocator config limits sync metrics` | `throttle` |
//! `tablet` | `task` | `cluster` | `load scan compact` | `snapshot transfer repair` | `agent` | `http` | `node`.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod agent;
pub mod allocator;
pub mod cluster;
pub mod compact;
mod compat;
pub mod config;
pub mod http;
mod identity;
pub mod limits;
pub mod load;
pub mod metrics;
pub mod node;
pub mod repair;
pub mod scan;
pub mod snapshot;
mod sync;
pub mod tablet;
pub mod task;
mod throttle;
pub mod transfer;
mod upkeep;
