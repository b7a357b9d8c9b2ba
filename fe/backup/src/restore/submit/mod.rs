//! Turns a snapshot and a RESTORE statement into the tables to create or replace, with their placement and sizes.

pub mod changes;
pub mod choose;
pub(crate) mod compare;
mod compat;
pub mod donors;
mod fit;
#[cfg(test)]
pub(crate) mod fixtures;
mod later_changes;
mod later_commits;
mod leftovers;
pub(crate) mod load;
mod mirror;
pub mod own_history;
pub mod plan;
pub(crate) mod point;
pub mod prepare;
pub mod properties;
pub mod propose;
pub mod readers;
pub mod request;
pub mod select;
pub(crate) mod shortfall;
pub mod sizes;
pub(crate) mod until;
pub mod warnings;

pub use coffer_fe_sql::as_of;
