//! Lists snapshot folders, reads their objects, and finds the job that wrote each.

mod bulk_listing;
pub(crate) mod census;
pub(crate) mod health;
pub(crate) mod ownership;
pub mod places;
pub mod snapshots;
pub(crate) mod survey;
