//! The decisions behind backup schedules: when to run, what to submit and what to expire. All pure; the frontend carries
//! them out. See `docs/design/schedules.md`.

pub mod ownership;
pub mod planner;
pub mod properties;
pub mod renames;
pub mod retention;
pub mod rotation;
pub mod statement;
#[cfg(test)]
mod tests;
pub mod timing;
