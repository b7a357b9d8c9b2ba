//! Tests of backends and of load files, through the public API.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod backends;
mod malformed;
mod misread;
mod support;
