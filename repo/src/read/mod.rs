//! Lists snapshot folders, reads their objects, and finds the job that wrote each.

pub(crate) mod bulk_listing;
pub(crate) mod census;
mod described;
pub(crate) mod health;
pub(crate) mod ownership;
pub(crate) mod part_summaries;
pub mod places;
mod salvage;
pub mod snapshots;
pub(crate) mod survey;
