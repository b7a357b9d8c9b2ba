//! Caches the file hashes that standby restores have verified, so that the next restore need not rehash the whole
//! database.
//!
//! Files are identified by inode, which hard links share. A file is hashed again after a modification, after a restart,
//! and when its entry expires. Expiry times are spread out, so that no single restore hashes everything.

use crate::sync;
use crate::tablet::DataFile;
use coffer_stdx::per_process::PerProcess;
use std::collections::BTreeMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;

const MAX_FILES: usize = 1 << 20;
/// Maximum lifetime of an entry in hours; the minimum is one hour.
const MAX_HOURS: u64 = 24;

static EXPIRY: PerProcess<Mutex<BTreeMap<[u8; 32], Instant>>> = PerProcess::new(Mutex::default);

fn key(stat: &Metadata, file: &DataFile) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    for number in [stat.dev(), stat.ino(), stat.len(), stat.mtime() as u64, stat.mtime_nsec() as u64] {
        hasher.update(&number.to_le_bytes());
    }
    hasher.update(file.blake3.as_bytes()).finalize().into()
}

/// Whether the file with this `stat` was found to have the hash of `file`.
pub(super) fn contains(stat: &Metadata, file: &DataFile) -> bool {
    sync::lock(&EXPIRY).get(&key(stat, file)).is_some_and(|expiry| Instant::now() < *expiry)
}

/// Record that the file with this `stat` has the hash of `file`.
pub(super) fn insert(stat: &Metadata, file: &DataFile) {
    let key = key(stat, file);
    let seconds =
        3_600 + u64::from(u32::from_le_bytes([key[28], key[29], key[30], key[31]])) % ((MAX_HOURS - 1) * 3_600);
    let mut expiry = sync::lock(&EXPIRY);
    if expiry.len() >= MAX_FILES {
        // Evict the entry that follows `key`. Keys are hashes, so the choice is effectively random.
        let evicted = expiry.range(key..).chain(expiry.range(..key)).next().map(|(evicted, _)| *evicted);
        expiry.remove(&evicted.unwrap_or(key));
    }
    expiry.insert(key, Instant::now() + Duration::from_secs(seconds));
}
