//! Tests of the protocol, against a toy server.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod clients;
mod protocol;
mod tls;
mod toy;
