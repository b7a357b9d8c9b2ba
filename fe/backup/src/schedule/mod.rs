//! Backup schedules: when to run, what to submit and what to expire. Only `manage`, `runner`, `retention_pass`,
//! `row_counts` and `tally` do I/O. See `docs/design/schedules.md`.

pub mod manage;
pub mod ownership;
pub mod planner;
pub mod properties;
pub mod renames;
pub mod retention;
mod retention_choice;
pub(crate) mod retention_pass;
pub mod rotation;
pub mod runner;
pub mod statement;
#[cfg(test)]
mod tests;
pub mod timing;
