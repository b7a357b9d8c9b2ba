//! VERIFY and REPAIR jobs. Everything here is pure; `scheduler::runner::verify` does the work.

pub(crate) mod batches;
mod planner;
pub mod request;
pub(crate) mod result;

pub use planner::plan;
