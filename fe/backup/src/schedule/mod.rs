//! Backup schedules: when to run, what to submit and what to expire. Only `manage`, `runner`, `retention_pass`,
//! `row_counts` and `tally` do I/O. See `docs/design/schedules.md`.

mod loss;
pub mod manage;
pub mod ownership;
pub mod planner;
pub mod properties;
pub mod renames;
pub mod retention;
mod retention_choice;
pub(crate) mod retention_pass;
pub mod rotation;
pub(crate) mod row_counts;
pub mod runner;
pub mod statement;
pub(crate) mod tally;
#[cfg(test)]
mod tests;
pub mod timing;
