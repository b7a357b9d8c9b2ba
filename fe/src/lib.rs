//! The frontend server: the MySQL and HTTP listeners, statement execution and loads.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod arguments;
pub mod audit;
mod compat;
mod console;
pub mod exec;
pub mod forward;
pub mod http;
pub mod load;
pub mod login;
pub mod metrics;
pub mod mysql;
pub mod node;
mod placement;
#[cfg(test)]
mod released_paths_tests;
pub mod tools;

pub use compat::*;
