//! VERIFY and REPAIR jobs. [`submit()`] turns a statement into a job, [`plan`] decides its steps, and `tasks` runs them.

mod kind;
mod planner;
pub mod request;
mod submit;
pub(crate) mod tasks;

pub use planner::plan;
pub use submit::submit;
