//! Every bound of a transfer.
//!
//! Memory of a pack on its way out: `(coffer_repo::body::READ_AHEAD + 2) * CHUNK_BYTES` = 3 MiB, plus what the wire
//! buffers; of a fetch: [`FETCH_QUEUE`] chunks of the store. They are counted by [`PACK_SLOTS`] and [`FETCH_SLOTS`], whatever
//! the number of tasks and jobs; apart, so that a backup that waits for its storage keeps no restore from going on.

use std::time::Duration;
use tokio::sync::Semaphore;

/// Packs of one task under way at once.
pub(super) const PACKS_PER_TASK: usize = 4;
/// Packs of all tasks on their way out at once.
pub(super) static PACK_SLOTS: Semaphore = Semaphore::const_new(8);
/// Fetches of all tasks under way at once.
pub(super) static FETCH_SLOTS: Semaphore = Semaphore::const_new(FETCHES);
pub(super) const FETCHES: usize = 8;
/// Fetches of up to [`TINY_FETCH_BYTES`] under way at once. They wait for latency alone, and do not count as [`FETCH_SLOTS`].
pub(super) static TINY_FETCH_SLOTS: Semaphore = Semaphore::const_new(TINY_FETCHES);
pub(super) const TINY_FETCHES: usize = 32;
pub(super) const TINY_FETCH_BYTES: u64 = 1 << 20;
/// Streams from peers of all tasks under way at once.
pub(super) static PEER_SLOTS: Semaphore = Semaphore::const_new(PEER_STREAMS);
pub(super) const PEER_STREAMS: usize = 8;
/// A stream from a peer ends with the file that reaches either of these.
pub(super) const PEER_STREAM_BYTES: u64 = 32 << 20;
pub(super) const PEER_STREAM_FILES: usize = 512;
/// A peer that takes longer for one message of 512 KiB has failed.
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(20);
/// Tablets of one task whose local files are hashed at once.
pub(super) const LOCAL_CHECKS: usize = 4;
/// Bytes of a pack that may have been read and not be stored: read ahead, and the window of a stream to a broker.
pub(super) const ON_THE_WAY_BYTES: u64 =
    ((coffer_repo::body::READ_AHEAD + 2) * coffer_repo::body::CHUNK_BYTES + (8 << 20)) as u64;
/// Files planned together: bounds the memory of a plan, whatever the size of a task.
pub(super) const FILES_PER_BATCH: usize = 16_384;
/// Bytes downloaded before they are synced and kept for good.
pub(super) const BYTES_PER_BATCH: u64 = 8 << 30;
/// Chunks between the network and the disk, per fetch.
pub(super) const FETCH_QUEUE: usize = 4;
/// Bytes of a downloaded file after which the disk begins with them, so that little is left for the sync at the end.
pub(super) const WRITE_BACK_BYTES: u64 = 4 << 20;
/// The same at the end of a file; smaller ones are left to the sync, which orders them better.
pub(super) const WRITE_BACK_TAIL_BYTES: u64 = 256 << 10;
