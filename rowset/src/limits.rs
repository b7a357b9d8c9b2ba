//! Bounds on the memory that reading and writing files takes.

/// Rows of one Parquet row group.
pub const ROW_GROUP_ROWS: usize = 256 << 10;
/// Encoded bytes of a Parquet row group in memory; more begin the next one.
pub const ROW_GROUP_BYTES: usize = 64 << 20;
/// Bytes of one Parquet data page before compression.
pub const PAGE_BYTES: usize = 1 << 20;
/// Rows of one batch of a scan.
pub const SCAN_BATCH_ROWS: usize = 8 << 10;
/// Bytes of decoded rows in memory of one merge of files, about.
pub const MERGE_BYTES: usize = 32 << 20;
