//! Every bound in this process, with its unit.

pub use coffer_rowset::limits::{MERGE_BYTES, PAGE_BYTES, ROW_GROUP_BYTES, ROW_GROUP_ROWS, SCAN_BATCH_ROWS};
use std::time::Duration;

/// Bytes of rows in memory of one tablet in one load; more become a file.
pub const TABLET_BUFFER_BYTES: usize = 32 << 20;
/// Bytes of rows of a file that is written without waiting for a place among the large ones.
pub const SMALL_FILE_BYTES: usize = 1 << 20;
/// Bytes of rows that one load gathers before it sends them to the tablets.
pub const ROUTE_BUFFER_BYTES: usize = 16 << 20;
/// Rows parsed from text before they become a batch.
pub const PARSE_ROWS: usize = 16 << 10;
/// Bytes parsed from text before they become a batch.
pub const PARSE_BYTES: usize = 4 << 20;
/// Bytes of Arrow data in one message between processes; more are cut into several.
pub const BATCH_BYTES: usize = 4 << 20;
/// Messages waiting for one backend of a load.
pub const WRITE_QUEUE: usize = 4;
/// Bytes of one line of a load file.
pub const LINE_BYTES: usize = 16 << 20;
/// Filtered rows whose reason is kept, per load.
pub const KEPT_REASONS: usize = 100;
/// Load error lists that are kept for `/api/_load_error_log`.
pub const KEPT_ERROR_LOGS: usize = 200;
/// Rowsets of a tablet that loads wait for compaction with.
pub const MAX_ROWSETS: usize = 1_000;
/// Time between looks at all tablets for rowsets to merge and for replaced ones to remove.
pub const COMPACTION_LOOK_EVERY: Duration = Duration::from_secs(30);
/// Batches waiting for a slow reader of a scan.
pub const SCAN_QUEUE: usize = 4;
/// Scans that read files at the same moment; others wait for their turn.
pub const SCANS: usize = 32;
/// Tasks known at once, running, waiting, or done and not told; the leader waits with more.
pub const TASKS: usize = 4_096;
/// Results of finished tasks that are kept for a leader that asks again.
pub const KEPT_RESULTS: usize = 4_096;
/// Messages waiting for the control stream.
pub const CONTROL_QUEUE: usize = 64;
/// Tablets in one message of a report.
pub const REPORT_TABLETS: usize = 2_000;
/// Time between progress messages of one task.
pub const PROGRESS_EVERY: Duration = Duration::from_millis(500);
/// Longest time without a full tablet report.
pub const REPORT_EVERY: Duration = Duration::from_secs(60);
/// Changes of tablets within this time make one report.
pub const REPORT_AFTER: Duration = Duration::from_millis(500);
/// Time between looks at the trash.
pub const SWEEP_EVERY: Duration = Duration::from_secs(60);
/// Time between looks at whether the disks work.
pub const DISK_LOOK_EVERY: Duration = Duration::from_secs(5);
/// So long a task that failed waits to hear whether a disk did. One that hangs gives no answer.
pub const DISK_ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// Most bytes of a disk that loads, repairs and restores leave free.
pub const DISK_RESERVE_BYTES: u64 = 1 << 30;
/// Time given to one call of the leading frontend, beyond the wait it was asked for.
pub const FRONTEND_CALL: Duration = Duration::from_secs(30);
