//! The limits of transfers.
//!
//! A pack upload uses `(coffer_repo::body::READ_AHEAD + 2) * CHUNK_BYTES` = 3 MiB plus network buffers; a fetch uses
//! [`FETCH_QUEUE`] store chunks. [`PACK_SLOTS`] and [`FETCH_SLOTS`] limit their numbers across all tasks and jobs. They
//! are separate, so that a backup stalled on its storage does not block restores.

use std::time::Duration;
use tokio::sync::Semaphore;

pub(super) const PACKS_PER_TASK: usize = 4;
/// Limits concurrent pack uploads across all tasks.
pub(super) static PACK_SLOTS: Semaphore = Semaphore::const_new(8);
/// Limits concurrent fetches across all tasks.
pub(super) static FETCH_SLOTS: Semaphore = Semaphore::const_new(FETCHES);
pub(super) const FETCHES: usize = 8;
/// Limits concurrent fetches of up to [`TINY_FETCH_BYTES`], which are latency-bound and skip [`FETCH_SLOTS`].
pub(super) static TINY_FETCH_SLOTS: Semaphore = Semaphore::const_new(TINY_FETCHES);
pub(super) const TINY_FETCHES: usize = 32;
pub(super) const TINY_FETCH_BYTES: u64 = 1 << 20;
/// Limits concurrent streams from peers across all tasks.
pub(super) static PEER_SLOTS: Semaphore = Semaphore::const_new(PEER_STREAMS);
pub(super) const PEER_STREAMS: usize = 8;
/// Files are added to a stream from a peer backend until it has this many bytes or [`PEER_STREAM_FILES`] files.
pub(super) const PEER_STREAM_BYTES: u64 = 32 << 20;
pub(super) const PEER_STREAM_FILES: usize = 512;
/// Timeout for one 512 KiB message from a peer.
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum tablets per task whose local files are hashed concurrently.
pub(super) const LOCAL_CHECKS: usize = 4;
/// Bytes of a pack that may be read but not yet stored: the read-ahead plus the broker stream's window.
pub(super) const IN_FLIGHT_BYTES: u64 =
    ((coffer_repo::body::READ_AHEAD + 2) * coffer_repo::body::CHUNK_BYTES + (8 << 20)) as u64;
/// Number of files that ends a batch of tablets, so that planning memory does not grow with the task's size.
pub(super) const FILES_PER_BATCH: usize = 16_384;
/// Number of bytes that ends a batch of downloaded tablets. Each batch is synced, so it survives a later failure.
pub(super) const BYTES_PER_BATCH: u64 = 8 << 30;
/// Capacity of the queue between network and disk, in chunks per fetch.
pub(super) const FETCH_QUEUE: usize = 4;
/// Start write-back of a downloaded file after this many new bytes, so that the final sync has little to do.
pub(super) const WRITE_BACK_BYTES: u64 = 4 << 20;
/// The write-back threshold at the end of a file. Smaller tails are left to the final sync, which orders writes better.
pub(super) const WRITE_BACK_TAIL_BYTES: u64 = 256 << 10;
