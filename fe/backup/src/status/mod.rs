//! What SHOW statements and metrics report about running jobs and finished backups.

pub mod archive;
mod backups;
pub mod cause;
mod clock;
pub mod copies;
pub mod coverage;
pub mod drills;
mod finding;
mod global;
pub mod health;
pub(crate) mod last_jobs;
mod lateness;
mod locks;
mod lost;
pub mod migration;
mod newest;
mod origin;
pub mod pace;
pub mod problems;
pub mod runs;
mod set_aside;
pub(crate) mod unreadable;
pub mod unsaved;
pub mod verdict;

pub use crate::compat::in_status::*;
pub use crate::job::progress;
