//! Replica maintenance on the leader: [`repair`] replaces a damaged replica in place, and [`drain`] moves replicas off
//! decommissioned or lost backends.
//!
//! Modules, bottom to top: `holds`, `repair` | `context` | `drain`.

mod context;
pub mod drain;
#[cfg(test)]
pub mod fixtures;
mod holds;
pub mod repair;

pub use context::Replicas;
pub use holds::{Hold, Holds};
