//! What SHOW statements and metrics report about running jobs and finished backups.

pub mod archive;
pub mod cause;
pub mod copies;
pub mod coverage;
pub mod drills;
mod global;
pub mod health;
pub(crate) mod last_jobs;
mod lost;
mod newest;
pub mod runs;
pub mod unsaved;

pub use crate::compat::in_status::*;
pub use crate::job::progress;
