//! Each process's memory of the links that fail; see `docs/design/network.md`.
//!
//! A call that fails or takes long only raises a doubt. A probe then decides, so a slow request or a rate limit never makes
//! a link bad. Callers prefer other peers while it is bad, and the leader gets a report. An idle process probes nothing.

mod calls;
mod echo;
mod fault;
mod memory;
mod server;

pub use calls::{PATIENCE, check, fault, faults, guard, observe, reconsider, suspect, suspect_storage, until_bad};
pub use fault::{Cause, Fault, Faults, from_report};
pub use memory::Probe;
pub use server::{Service, is_watched, service};
