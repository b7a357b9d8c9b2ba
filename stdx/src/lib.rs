//! General utilities that are independent of Coffer's tables and backups: the shared error type, durable file
//! operations, retries, shutdown, logging and redacted values.
//!
//! This crate imports no other Coffer code.
#![warn(missing_docs)]

pub mod active;
pub mod background;
pub mod blocking;
mod compat;
pub mod config;
pub mod error;
pub mod fsx;
pub mod net;
pub mod notify;
pub mod options;
pub mod per_process;
pub mod progress;
pub mod retry;
pub mod secret;
mod shared_sync;
pub mod shutdown;
pub mod simulation;
pub mod snapshot_keys;
pub mod telemetry;
#[cfg(feature = "testing")]
pub mod testing;
pub mod time;
pub mod units;

pub use error::{Error, ErrorKind, Result};
