//! Memory limits for reading and writing files.

pub const ROW_GROUP_ROWS: usize = 256 << 10;
/// Maximum encoded size of a Parquet row group in memory; once it is exceeded, the writer starts a new row group.
pub const ROW_GROUP_BYTES: usize = 64 << 20;
/// Bytes of one Parquet data page before compression.
pub const PAGE_BYTES: usize = 1 << 20;
pub const SCAN_BATCH_ROWS: usize = 8 << 10;
/// Approximate memory for the decoded rows of one merge, in bytes.
pub const MERGE_BYTES: usize = 32 << 20;
