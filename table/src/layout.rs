//! Maps rows to tablets: first the partition by key range, then the tablet by a hash of the bucket columns.
//!
//! The hash is part of the backup format and must never change, or restored rows would be in the wrong tablets. It is
//! CRC32C (Castagnoli), chained over the bucket columns in order. Integers, dates and times are hashed as the 16-byte
//! little-endian two's complement of their value (days, microseconds, unscaled decimal, 0 or 1 for a boolean), text as
//! UTF-8 without trailing padding, binary values unchanged, and NULL as four zero bytes. The tablet is `hash %
//! buckets`.

use crate::range::KeyRange;
use serde::{Deserialize, Serialize};

/// The partitions of a table and the tablets of each.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// Names of the RANGE or LIST partition columns; empty for an unpartitioned table, which has one partition without a range.
    pub partition_columns: Vec<String>,
    /// Names of the HASH columns; empty means RANDOM (round-robin) distribution.
    pub bucket_columns: Vec<String>,
    /// Partitions, any order; ranges do not overlap.
    pub partitions: Vec<LayoutPartition>,
}

/// One partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayoutPartition {
    /// Partition id.
    pub id: u64,
    /// Partition name.
    pub name: String,
    /// The partition's key range or list; `None` for the single partition of an unpartitioned table.
    pub range: Option<KeyRange>,
    /// Tablet ids in bucket order.
    pub tablets: Vec<u64>,
}
