//! Communication between Coffer processes: generated messages, ids, error conversion, channels, listeners, the cluster
//! secret and TLS.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![warn(missing_docs)]

pub mod addressee;
pub mod authority;
pub mod bulk;
pub mod channel;
mod compat;
mod crypto;
pub mod http;
pub mod ids;
pub mod links;
pub mod listener;
pub mod messages;
pub mod options;
pub mod scan;
pub mod secret;
pub mod status;
pub mod tls;
pub mod trust;

pub use compat::*;

/// The messages and services generated from the `coffer.v1` protobuf package.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::too_many_lines, reason = "generated code")]
pub mod v1 {
    tonic::include_proto!("coffer.v1");
}
