//! What SHOW statements and metrics report about running jobs and finished backups.

pub mod archive;
pub mod cause;
pub mod coverage;
pub mod health;
pub(crate) mod last_jobs;
mod newest;
pub mod progress;
mod rate;
pub mod resilience;
pub mod runs;
