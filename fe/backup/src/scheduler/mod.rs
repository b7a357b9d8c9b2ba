//! Runs jobs on the leader. The driver calls the planners after each event, and the runner executes their tasks.

pub(crate) mod driver;
pub(crate) mod duty;
pub(crate) mod runner;
mod watchdog;
