//! Backup schedules: when to run, what to submit and what to expire. Only `manage`, `runner` and `retention_pass` have
//! side effects. See `docs/design/schedules.md`.

pub mod manage;
pub mod ownership;
pub mod planner;
pub mod properties;
pub mod renames;
pub mod retention;
pub(crate) mod retention_pass;
pub mod rotation;
pub mod runner;
pub mod statement;
#[cfg(test)]
mod tests;
pub mod timing;
