//! Caches what was read from a repository's immutable objects, so that a repeated listing, choice or prune need not.
//!
//! The cache never decides whether something exists. An entry is used only for an object that the storage has just listed
//! with the same name, size and modification time, and a failed read removes it. The name contains the hash of the
//! content, so an entry cannot be wrong; it can only hide that the stored object has decayed.

use super::objects::Stat;
use super::shelf::{Key, Shelf, Slot, Source};
use crate::format::checksum::Checksum;
use crate::format::layout::{PackId, PackPrefix, SnapshotId};
use crate::format::record::{Link, SegmentHead};
use crate::format::root::Root;
use crate::format::summary::SnapshotSummary;
use bytes::Bytes;
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Approximate memory for the `__info_` objects of all repositories. Those that do not fit are read each time.
const MAX_INFO_BYTES: usize = 64 << 20;
/// The same for the packs that manifest parts name.
const MAX_PART_BYTES: usize = 32 << 20;
/// The same for the records that recent restores have replayed.
pub(crate) const MAX_REPLAYED_BYTES: usize = 32 << 20;
/// Approximate memory of a summary, or of one property in it, without strings of unbounded length.
const SUMMARY_BYTES: usize = 768;
/// Approximate memory of a slot, a record's buffer or an object's name.
pub(crate) const SMALL_BYTES: usize = 160;
/// Maximum segment heads of all repositories, at about 500 bytes each.
const MAX_HEADS: usize = 100_000;
/// Maximum records of all repositories whose renames are kept, and maximum renames of each.
const MAX_RENAME_RECORDS: usize = 10_000;
const MAX_RENAMES_PER_RECORD: usize = 16;

/// A bounded cache for [`crate::Repository::with_summary_cache`]. Clones share their entries.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct SummaryCache {
    entries: Arc<Mutex<Entries>>,
    repository: u64,
}

/// What listings and deleters need of an `__info_` object.
#[derive(Debug)]
pub(crate) struct Described {
    pub(crate) summary: SnapshotSummary,
    /// An error if the summary comes from the index.
    pub(crate) root: Result<Root>,
}

/// A segment's head, and the record before the segment. Neither ever changes.
pub(crate) type Head = (SegmentHead, Option<Link>);

/// The times at which a database was renamed, with its new names.
pub(crate) type Renames = Vec<(u64, String)>;

struct Entries {
    infos: Shelf<Arc<Described>>,
    parts: Shelf<Arc<[PackId]>>,
    /// By repository and segment, each with the least [`Source`] that accepts it.
    heads: BTreeMap<(u64, PackPrefix), (Head, Source)>,
    /// By repository, segment and record number.
    renames: BTreeMap<(u64, PackPrefix, u64), Renames>,
    /// By repository: it had at least this many packs when they were last listed.
    packs: BTreeMap<u64, usize>,
    /// Oldest first.
    replayed: VecDeque<Replayed>,
}

/// The encoded records that lead from a snapshot to `last`, whose checksum covers them all.
struct Replayed {
    repository: u64,
    base: SnapshotId,
    last: Link,
    records: Arc<[Bytes]>,
    bytes: usize,
}

impl Default for Entries {
    fn default() -> Entries {
        let (heads, renames, packs, replayed) = Default::default();
        Entries {
            infos: Shelf::new(MAX_INFO_BYTES),
            parts: Shelf::new(MAX_PART_BYTES),
            heads,
            renames,
            packs,
            replayed,
        }
    }
}

impl Described {
    fn bytes(&self) -> usize {
        let SnapshotSummary { database, database_properties, cluster_id, schedule, .. } = &self.summary;
        let properties: usize =
            database_properties.iter().map(|(key, value)| SUMMARY_BYTES + key.len() + value.len()).sum();
        let schedule = schedule.as_ref().map_or(0, |tag| tag.id.len() + tag.name.len());
        let root = self.root.as_ref().map_or(0, |root| size_of_val(&*root.jobs) + (root.parts.len() + 1) * SMALL_BYTES);
        SUMMARY_BYTES + database.len() + cluster_id.len() + properties + schedule + root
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

    fn key(&self, path: &str) -> Key {
        (self.repository, Checksum::of(path.as_bytes()))
    }

    pub(crate) fn info(&self, path: &str, stat: Stat, source: Source) -> Option<Arc<Described>> {
        self.lock().infos.get(self.key(path), stat, source, now_ms())
    }

    /// `read_ms` is when the read began; `None` for an entry of the index.
    pub(crate) fn record_info(&self, path: &str, stat: Stat, value: Arc<Described>, read_ms: Option<u64>) {
        let slot = Slot { bytes: value.bytes(), value, stat, read_ms, used_ms: now_ms() };
        self.lock().infos.put(self.key(path), slot);
    }

    pub(crate) fn forget_info(&self, path: &str) {
        self.lock().infos.remove(self.key(path));
    }

    /// The packs that a manifest part names.
    pub(crate) fn part(&self, path: &str, stat: Stat, source: Source) -> Option<Arc<[PackId]>> {
        self.lock().parts.get(self.key(path), stat, source, now_ms())
    }

    pub(crate) fn forget_part(&self, path: &str) {
        self.lock().parts.remove(self.key(path));
    }

    pub(crate) fn record_part(&self, path: &str, stat: Stat, value: Arc<[PackId]>, read_ms: u64) {
        let bytes = SMALL_BYTES + size_of_val(&*value);
        self.lock().parts.put(self.key(path), Slot { value, bytes, stat, read_ms: Some(read_ms), used_ms: read_ms });
    }

    pub(crate) fn head(&self, segment: PackPrefix, source: Source) -> Option<Head> {
        let entries = self.lock();
        entries
            .heads
            .get(&(self.repository, segment))
            .filter(|(_, needed)| source >= *needed)
            .map(|(head, _)| head.clone())
    }

    /// `source` is [`Source::Known`] or [`Source::Index`], which replaces no entry.
    pub(crate) fn record_head(&self, head: Head, source: Source) {
        let (key, heads) = ((self.repository, head.0.id), &mut self.lock().heads);
        if heads.get(&key).map_or(heads.len() < MAX_HEADS, |_| source < Source::Index) {
            heads.insert(key, (head, source));
        }
    }

    pub(crate) fn forget_head(&self, segment: PackPrefix) {
        self.lock().heads.remove(&(self.repository, segment));
    }

    /// Forgets the heads and renames of the segments that are no longer listed.
    pub(crate) fn retain_segments(&self, listed: &BTreeSet<PackPrefix>) {
        let (mut entries, stays) =
            (self.lock(), |repository, id| repository != self.repository || listed.contains(&id));
        entries.heads.retain(|(repository, id), _| stays(*repository, *id));
        entries.renames.retain(|(repository, id, _), _| stays(*repository, *id));
    }

    pub(crate) fn renames(&self, segment: PackPrefix, record: u64) -> Option<Renames> {
        self.lock().renames.get(&(self.repository, segment, record)).cloned()
    }

    pub(crate) fn record_renames(&self, segment: PackPrefix, record: u64, found: &Renames) {
        let renames = &mut self.lock().renames;
        if renames.len() < MAX_RENAME_RECORDS && found.len() <= MAX_RENAMES_PER_RECORD {
            renames.insert((self.repository, segment, record), found.clone());
        }
    }

    /// An estimate, for choosing the cheapest way to list packs.
    pub(crate) fn pack_count(&self) -> usize {
        self.lock().packs.get(&self.repository).copied().unwrap_or(0)
    }

    pub(crate) fn record_pack_count(&self, count: usize) {
        self.lock().packs.insert(self.repository, count);
    }

    pub(crate) fn replayed(&self, base: &SnapshotId, last: Link) -> Option<Arc<[Bytes]>> {
        let is_it = |one: &&Replayed| (one.repository, one.last) == (self.repository, last) && one.base == *base;
        self.lock().replayed.iter().rfind(is_it).map(|one| Arc::clone(&one.records))
    }

    pub(crate) fn record_replayed(&self, base: SnapshotId, last: Link, records: Vec<Bytes>) {
        let bytes = records.iter().map(|record| SMALL_BYTES + record.len()).sum::<usize>() + SUMMARY_BYTES;
        let replayed = &mut self.lock().replayed;
        replayed.retain(|one| (one.repository, one.last) != (self.repository, last));
        replayed.push_back(Replayed { repository: self.repository, base, last, records: records.into(), bytes });
        let mut total: usize = replayed.iter().map(|one| one.bytes).sum();
        while let Some(oldest) = replayed.pop_front_if(|_| total > MAX_REPLAYED_BYTES) {
            total -= oldest.bytes;
        }
    }
}
