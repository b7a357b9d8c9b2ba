//! What SHOW statements and metrics report about running jobs and finished backups.

pub mod coverage;
pub(crate) mod last_jobs;
pub mod newest;
pub mod progress;
mod rate;
