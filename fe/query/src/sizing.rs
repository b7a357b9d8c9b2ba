//! Execution settings that depend on the size of the memory pool. With DataFusion's defaults, the buffers that spilling
//! itself needs do not fit a small pool. No I/O.

use datafusion::common::config::{ConfigNonZeroUsize, ExecutionOptions};

/// Maximum spill files that one merge reads at a time. Without a limit, one partition's merge takes the whole memory
/// pool and the other partitions fail.
pub(super) const MERGE_FAN_IN: usize = 4;
pub(super) const MIN_PARTITIONS: usize = 2;
const POOL_BYTES_PER_PARTITION: usize = 16 << 20;
const POOL_BYTES_PER_BATCH_ROW: usize = 64 << 10;

/// Lower parallelism, batch size and the sort's merge buffer to what `pool_bytes` can hold.
pub(super) fn fit(options: &mut ExecutionOptions, pool_bytes: usize) {
    let partitions = options.target_partitions.min(pool_bytes / POOL_BYTES_PER_PARTITION).max(MIN_PARTITIONS);
    options.target_partitions = partitions;
    options.sort_spill_reservation_bytes = options.sort_spill_reservation_bytes.min(pool_bytes / partitions / 8);
    if let Ok(rows) = ConfigNonZeroUsize::try_new(options.batch_size.get().min(pool_bytes / POOL_BYTES_PER_BATCH_ROW)) {
        options.batch_size = rows;
    }
}
