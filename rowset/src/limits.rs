//! Memory limits for reading and writing files.

pub const ROW_GROUP_ROWS: usize = 256 << 10;
/// Maximum encoded size of a Parquet row group in memory; once it is exceeded, the writer starts a new row group.
pub const ROW_GROUP_BYTES: usize = 64 << 20;
/// Bytes of one Parquet data page before compression.
pub const PAGE_BYTES: usize = 1 << 20;
/// Rows at the start of a file from which its encodings are chosen.
pub(crate) const SAMPLE_ROWS: usize = 8 << 10;
/// A writer chooses the encodings from fewer rows once it has buffered this many bytes.
pub(crate) const SAMPLE_BYTES: usize = 8 << 20;
/// Maximum columns of a file with a delta encoding. Each reserves 1 MiB, which counts towards [`ROW_GROUP_BYTES`].
pub(crate) const MAX_DELTA_COLUMNS: usize = 16;
pub const SCAN_BATCH_ROWS: usize = 8 << 10;
/// Approximate memory for the decoded rows of one merge, in bytes.
pub const MERGE_BYTES: usize = 32 << 20;
