//! The tables, partitions and options that a BACKUP statement selects.

pub mod objects;
pub mod properties;
