//! Dynamic partitions: their properties, the partitions due at a given time, and the periods that a restore reserves.

pub mod plan;
pub mod reserve;
pub mod spec;
