//! The backend's fixed limits, with their units.

pub use crate::compat::in_limits::*;
pub use coffer_rowset::limits::{MERGE_BYTES, PAGE_BYTES, ROW_GROUP_BYTES, ROW_GROUP_ROWS, SCAN_BATCH_ROWS};
use std::time::Duration;

/// Maximum buffered bytes per tablet in one load, before they are flushed to a file.
pub const TABLET_BUFFER_BYTES: usize = 32 << 20;
/// Files with at most this many bytes of rows are exempt from the limit on concurrent file writes.
pub const SMALL_FILE_BYTES: usize = 1 << 20;
/// Bytes of rows that a load buffers before it routes them to tablets.
pub const ROUTE_BUFFER_BYTES: usize = 16 << 20;
/// Maximum rows per batch parsed from text.
pub const PARSE_ROWS: usize = 16 << 10;
/// Maximum input bytes per batch parsed from text.
pub const PARSE_BYTES: usize = 4 << 20;
/// Maximum bytes of Arrow data per message between processes. Larger batches are split.
pub const BATCH_BYTES: usize = 4 << 20;
/// Capacity of a load's message queue for each backend.
pub const WRITE_QUEUE: usize = 4;
/// Maximum size of one line in a load file, in bytes.
pub const LINE_BYTES: usize = 16 << 20;
/// Maximum number of filtered rows per load for which the rejection reason is kept.
pub const KEPT_REASONS: usize = 100;
/// Number of loads whose filtered rows are kept for `/api/_load_error_log`.
pub const KEPT_ERROR_LOGS: usize = 200;
/// Number of unmerged rowsets at which a tablet rejects loads until compaction catches up.
pub const MAX_ROWSETS: usize = 1_000;
/// Interval between scans of all tablets for rowsets to merge and replaced rowsets to delete.
pub const COMPACTION_SCAN_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum batches queued for a scan's reader.
pub const SCAN_QUEUE: usize = 4;
/// Maximum scans of each priority that read files concurrently; others wait.
pub const SCANS: usize = 32;
/// Maximum queued and running tasks, beyond which new ones are rejected. Also bounds the unsent results.
pub const TASKS: usize = 4_096;
/// Maximum sent results that are kept in case the leader resends the task.
pub const KEPT_RESULTS: usize = 4_096;
/// Capacity of the control stream's outgoing queue, in messages.
pub const CONTROL_QUEUE: usize = 64;
/// Maximum tablets per report message.
pub const REPORT_TABLETS: usize = 2_000;
/// Time between progress messages of one task.
pub const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// Longest time without a full tablet report.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// Tablet changes within this delay are combined into one report.
pub const REPORT_DELAY: Duration = Duration::from_millis(500);
/// A report lists every tablet. After a load or a merge it waits this long for each, so that reports take the same share of
/// the CPU on any backend.
pub(crate) const REPORT_DELAY_PER_TABLET: Duration = Duration::from_millis(2);
pub const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
pub const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a failed task waits for the disk health check, which may hang.
pub const DISK_CHECK_TIMEOUT: Duration = Duration::from_secs(30);
/// Upper bound for the free space that loads, repairs and restores leave on a disk, in bytes.
pub const DISK_RESERVE_BYTES: u64 = 1 << 30;
/// Timeout for a call to the leader frontend, in addition to any wait that the call requests.
pub const FRONTEND_CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a starting backend reports how many tablets it has read.
pub(crate) const START_PROGRESS_INTERVAL: Duration = Duration::from_secs(3);
