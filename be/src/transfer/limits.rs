//! The limits of transfers.
//!
//! A pack upload uses `(coffer_repo::body::READ_AHEAD + 2) * CHUNK_BYTES` = 1.5 MiB plus network buffers; a fetch uses
//! [`FETCH_QUEUE`] store chunks and one block of [`BLOCK_BYTES`]. [`PACK_SLOTS`] and [`FETCH_SLOTS`] limit their numbers
//! across all tasks and jobs. They are separate, so that a backup stalled on its storage does not block restores.
//!
//! Below these limits the store's memory budget decides: a task starts another request only while few are *pending*,
//! that is, not yet admitted by the store.

use coffer_stdx::per_process::PerProcess;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Limits concurrent pack uploads across all tasks.
pub(super) static PACK_SLOTS: PerProcess<Semaphore> = PerProcess::new(|| Semaphore::new(MAX_PACKS + MIN_PACKS));
/// The concurrent pack uploads with which a task begins; see `streams`.
pub(super) const FIRST_PACKS: usize = 16;
pub(super) const MAX_PACKS: usize = 32;
/// The fewest concurrent pack uploads. Under a rate limit, more would only delay each pack's checkpoint.
pub(super) const MIN_PACKS: usize = 4;
/// How often a task looks at its rate while no pack ends.
pub(super) const RATE_POLL: Duration = Duration::from_millis(250);
/// Maximum pending pack uploads per task.
pub(super) const PENDING_PACKS: usize = 4;
/// The smallest target size to which packs shrink so that a small upload can use [`FIRST_PACKS`] connections.
pub(super) const MIN_PACK_TARGET_BYTES: u64 = 8 << 20;
/// Smaller packs are buffered, which takes no more memory than streaming them.
pub(super) const MIN_UNBUFFERED_BYTES: u64 = 2 << 20;
/// Limits concurrent fetches across all tasks.
pub(super) static FETCH_SLOTS: PerProcess<Semaphore> = PerProcess::new(|| Semaphore::new(FETCHES));
/// The same for drills, whose low priority must not delay a restore.
pub(super) static DRILL_FETCH_SLOTS: PerProcess<Semaphore> = PerProcess::new(|| Semaphore::new(FETCHES));
pub(super) const FETCHES: usize = 24;
/// Maximum pending fetches per task, not counting tiny ones.
pub(super) const PENDING_FETCHES: usize = 8;
/// Limits concurrent fetches of up to [`TINY_FETCH_BYTES`], which are latency-bound and skip [`FETCH_SLOTS`].
pub(super) static TINY_FETCH_SLOTS: PerProcess<Semaphore> = PerProcess::new(|| Semaphore::new(TINY_FETCHES));
/// The same for drills.
pub(super) static TINY_DRILL_FETCH_SLOTS: PerProcess<Semaphore> = PerProcess::new(|| Semaphore::new(TINY_FETCHES / 2));
pub(super) const TINY_FETCHES: usize = 32;
pub(super) const TINY_FETCH_BYTES: u64 = 1 << 20;
/// Limits concurrent streams from peers across all tasks.
pub(super) static PEER_SLOTS: PerProcess<Semaphore> = PerProcess::new(|| Semaphore::new(PEER_STREAMS));
pub(super) const PEER_STREAMS: usize = 8;
/// Files are added to a stream from a peer backend until it has this many bytes or [`PEER_STREAM_FILES`] files.
pub(super) const PEER_STREAM_BYTES: u64 = 32 << 20;
pub(super) const PEER_STREAM_FILES: usize = 512;
/// Timeout for one 512 KiB message from a peer.
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum tablets per task whose local files are checked concurrently.
pub(super) const LOCAL_CHECKS: usize = 4;
/// Maximum groups into which the tablets of a batch are divided for these checks.
pub(super) const LOCAL_GROUPS: usize = 64;
/// Bytes of a pack that may be read but not yet stored: the read-ahead plus the broker stream's window and send buffer.
pub(super) const IN_FLIGHT_BYTES: u64 =
    ((coffer_repo::body::READ_AHEAD + 2) * coffer_repo::body::CHUNK_BYTES + (2 << 20)) as u64;
/// Number of files that ends a batch of tablets, so that planning memory does not grow with the task's size.
pub(super) const FILES_PER_BATCH: usize = 16_384;
/// Number of bytes that ends a batch of downloaded tablets. Each batch is synced, so it survives a later failure.
const BYTES_PER_BATCH: u64 = 8 << 30;
/// Under a rate limit a batch ends after this long, so that a pause or failover does not cost hours.
const SECONDS_PER_BATCH: u64 = 5;
/// Capacity of the queue between network and disk, in chunks per fetch.
pub(super) const FETCH_QUEUE: usize = 2;
/// Bytes of a downloaded file that are hashed and written at a time.
pub(super) const BLOCK_BYTES: usize = 1 << 20;
/// Smaller writes go to the page cache and are left to the final sync, which orders them better.
pub(super) const MIN_DIRECT_BYTES: usize = 256 << 10;
/// Minimum downloaded bytes between two early flushes of the disks.
pub(super) const MIN_FLUSH_BYTES: u64 = 4 << 20;
/// How often a download checks whether a flush is due.
pub(super) const FLUSH_POLL: Duration = Duration::from_millis(10);

/// The size of a batch of downloaded tablets. A rate of 0 means no limit.
pub(super) fn download_batch_bytes(bytes_per_second: u64) -> u64 {
    match bytes_per_second {
        0 => BYTES_PER_BATCH,
        rate => rate.saturating_mul(SECONDS_PER_BATCH).min(BYTES_PER_BATCH),
    }
}
