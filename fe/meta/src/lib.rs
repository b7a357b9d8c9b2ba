//! The replicated metadata: [`state::State`], the [`command::Command`]s that change it, and the pure function that
//! applies them.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod access;
pub mod account;
pub mod apply;
pub mod catalog;
pub mod command;
mod compat;
pub mod decommission;
pub mod definition;
pub mod duration;
pub mod error;
pub mod feature_version;
#[cfg(any(test, feature = "testing"))]
pub mod fixtures;
pub mod history;
pub mod job_control;
pub mod job_summary;
pub mod jobs;
mod leftovers;
pub mod limits;
pub mod lookup;
pub mod requests;
pub mod state;
mod target_encoding;

pub use compat::*;
