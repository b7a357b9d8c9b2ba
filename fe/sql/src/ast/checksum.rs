//! ADMIN CHECKSUM TABLE and ADMIN CONFIRM COMPARISON.

use super::ObjectName;
use coffer_fe_meta::catalog::migration::Comparison;

/// One table of ADMIN CHECKSUM TABLE.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct ChecksumTable {
    pub table: ObjectName,
    /// Empty for all.
    pub columns: Vec<String>,
    /// Empty for one result that covers all.
    pub partitions: Vec<ChecksumPartition>,
}

#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct ChecksumPartition {
    pub name: String,
    /// `None` for the visible one.
    pub version: Option<u64>,
    /// Only the rows loaded after this version count; 0 for all.
    pub after_version: u64,
}

#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct ConfirmComparison {
    pub database: String,
    /// Each with the id of the standby's partition.
    pub partitions: Vec<(u64, Comparison)>,
}
