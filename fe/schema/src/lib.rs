//! Rules for table definitions that DDL and RESTORE share: properties, indexes, colocation, replica placement and dynamic
//! partitions. Pure.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod auto_partition;
pub mod colocate;
mod compat;
pub mod dynamic;
mod ignored_properties;
pub mod indexes;
pub mod periods;
pub mod placement;
pub mod properties;
pub mod text;

pub use coffer_ddl::partition_values;
