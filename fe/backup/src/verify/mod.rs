//! VERIFY and REPAIR jobs. Everything but `submit` is pure; `scheduler::runner::verify` does the work.

mod planner;
pub mod request;
pub(crate) mod result;
mod submit;
pub(crate) mod unrecorded;

pub use planner::plan;
pub use submit::submit;
