//! Caches the summaries of `__info_` objects and the heads of segments, so that a repeated listing need not read them.
//!
//! The cache never decides whether a snapshot exists. An entry is used only for an object that the storage has just
//! listed with the same name, size and modification time, and a listing that fails to read the object removes it.

use crate::format::checksum::Checksum;
use crate::format::layout::{PackPrefix, SnapshotId};
use crate::format::record::{Link, Record, SegmentHead};
use crate::format::summary::SnapshotSummary;
use crate::repository::objects::Stat;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Approximate memory for the summaries of all repositories. Snapshots that do not fit are read each time.
const MAX_CACHE_BYTES: usize = 32 << 20;
/// Approximate memory of an entry, or of one property in it, without strings of unbounded length.
const ENTRY_BYTES: usize = 640;
/// Maximum segment heads of all repositories, at about 500 bytes each.
const MAX_HEADS: usize = 100_000;
/// Bounds how long damage that changes neither size nor modification time can go unnoticed.
const LIFETIME_MS: u64 = 15 * 60_000;
/// Minimum interval between two searches for expired entries.
const SWEEP_INTERVAL_MS: u64 = 60_000;

/// A bounded cache for [`crate::Repository::cached_overview`]. Clones share their entries.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct SummaryCache {
    entries: Arc<Mutex<Entries>>,
    repository: u64,
}

#[derive(Default)]
struct Entries {
    by_object: HashMap<(u64, Checksum), Box<Entry>>,
    bytes: usize,
    swept_ms: u64,
    /// By repository and segment, with the record before the segment. A head never changes.
    heads: BTreeMap<(u64, PackPrefix), (SegmentHead, Option<Link>)>,
}

struct Entry {
    summary: SnapshotSummary,
    stat: Stat,
    read_ms: u64,
}

impl Entry {
    fn is_fresh(&self, now_ms: u64) -> bool {
        now_ms.checked_sub(self.read_ms).is_some_and(|age| age < LIFETIME_MS)
    }

    fn bytes(&self) -> usize {
        let SnapshotSummary { database, database_properties, cluster_id, schedule, .. } = &self.summary;
        let properties: usize =
            database_properties.iter().map(|(key, value)| ENTRY_BYTES + key.len() + value.len()).sum();
        let schedule = schedule.as_ref().map_or(0, |tag| tag.id.len() + tag.name.len());
        ENTRY_BYTES + database.len() + cluster_id.len() + properties + schedule
    }
}

impl std::fmt::Debug for SummaryCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SummaryCache").field("repository", &self.repository).finish_non_exhaustive()
    }
}

impl SummaryCache {
    pub(super) fn for_repository(&self, repository: u64) -> SummaryCache {
        SummaryCache { entries: Arc::clone(&self.entries), repository }
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn head(&self, segment: PackPrefix) -> Option<(SegmentHead, Option<Link>)> {
        self.lock().heads.get(&(self.repository, segment)).cloned()
    }

    pub(crate) fn record_head(&self, first: &Record) {
        let heads = &mut self.lock().heads;
        if heads.len() < MAX_HEADS {
            heads.insert((self.repository, first.segment.id), (first.segment.clone(), first.previous));
        }
    }

    pub(crate) fn retain_heads(&self, listed: &BTreeSet<PackPrefix>) {
        self.lock().heads.retain(|(repository, id), _| *repository != self.repository || listed.contains(id));
    }

    pub(crate) fn get(&self, id: &SnapshotId, info: Checksum, stat: Stat, now_ms: u64) -> Option<SnapshotSummary> {
        let entries = self.lock();
        let entry = entries.by_object.get(&(self.repository, info))?;
        let is_unchanged = (entry.stat.bytes, entry.stat.modified_ms) == (stat.bytes, stat.modified_ms);
        (is_unchanged && entry.summary.id == *id && entry.is_fresh(now_ms)).then(|| entry.summary.clone())
    }

    /// Records the result of a read that began at `read_ms`; `None` if it failed.
    pub(crate) fn record(&self, info: Checksum, stat: Stat, summary: Option<&SnapshotSummary>, read_ms: u64) {
        let (key, entries) = ((self.repository, info), &mut *self.lock());
        entries.bytes -= entries.by_object.remove(&key).map_or(0, |entry| entry.bytes());
        if read_ms.abs_diff(entries.swept_ms) >= SWEEP_INTERVAL_MS {
            entries.by_object.retain(|_, entry| entry.read_ms.abs_diff(read_ms) < LIFETIME_MS);
            (entries.bytes, entries.swept_ms) = (entries.by_object.values().map(|entry| entry.bytes()).sum(), read_ms);
        }
        let Some(summary) = summary.filter(|_| shows_later_writes(stat, read_ms)) else { return };
        let entry = Box::new(Entry { summary: summary.clone(), stat, read_ms });
        if entries.bytes + entry.bytes() <= MAX_CACHE_BYTES {
            entries.bytes += entry.bytes();
            entries.by_object.insert(key, entry);
        }
    }
}

/// Whether a write after `now_ms` would change the modification time, which some storages round to seconds or omit.
fn shows_later_writes(stat: Stat, now_ms: u64) -> bool {
    let resolution_ms = if stat.modified_ms.is_multiple_of(1_000) { 2_000 } else { 20 };
    stat.modified_ms > 0 && now_ms.saturating_sub(stat.modified_ms) >= resolution_ms
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::info::Content;

    const STAT: Stat = Stat { bytes: 1, modified_ms: 1_000 };

    /// Records a summary of about `bytes` bytes at `read_ms`, and tells whether the cache returns it at `now_ms`.
    fn is_kept(cache: &SummaryCache, bytes: usize, stat: Stat, read_ms: u64, now_ms: u64) -> bool {
        let summary = SnapshotSummary {
            id: SnapshotId::new("s", "2026-01-01-00-00-00").unwrap(),
            database: "d".repeat(bytes),
            database_properties: [].into(),
            database_id: 1,
            cluster_id: String::new(),
            backup_time_ms: 0,
            content: Content::MetadataOnly,
            incremental: false,
            partial: false,
            new_bytes: 0,
            reused_bytes: 0,
            schedule: None,
        };
        cache.record(Checksum::of(b""), stat, Some(&summary), read_ms);
        cache.get(&summary.id, Checksum::of(b""), stat, now_ms).is_some()
    }

    #[test]
    fn entries_expire_and_need_a_reliable_modification_time() {
        let cache = SummaryCache::default();
        assert!(is_kept(&cache, 1, STAT, 3_000, 2_999 + LIFETIME_MS));
        assert!(!is_kept(&cache, 1, STAT, 3_000, 3_000 + LIFETIME_MS));
        assert!(!is_kept(&cache, 1, STAT, 1_900, 3_000));
        assert!(!is_kept(&cache, 1, Stat { modified_ms: 0, ..STAT }, 3_000, 3_000));
    }

    #[test]
    fn repositories_share_the_memory_limit() {
        let one = SummaryCache::default();
        let fits = |cache: &SummaryCache, now_ms| is_kept(cache, MAX_CACHE_BYTES / 2, STAT, now_ms, now_ms);
        assert!(fits(&one, 3_000) && fits(&one, 3_000));
        assert!(!fits(&one.for_repository(2), 3_000));
        assert!(fits(&one.for_repository(2), 3_000 + LIFETIME_MS));
    }
}
