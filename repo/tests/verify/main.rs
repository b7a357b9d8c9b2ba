//! Verification and repair against a repository in memory.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod copies;
mod damage;
mod fixture;
mod layers;
mod results;
mod strays;
