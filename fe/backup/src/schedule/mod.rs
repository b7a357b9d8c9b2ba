//! Backup schedules: when to run, what to submit and what to expire. Only `manage`, `runner` and parts of `retention` and
//! `traffic` do I/O. See `docs/design/schedules.md`.

mod compat;
mod copies;
pub(crate) mod destination;
pub mod manage;
pub mod ownership;
mod policy;
pub mod properties;
pub mod renames;
pub mod retention;
pub mod rotation;
pub mod runner;
pub mod statement;
pub(crate) mod steps;
#[cfg(test)]
mod tests;
pub mod timing;
mod traffic;

pub use compat::planner;
pub use traffic::Traffic;
