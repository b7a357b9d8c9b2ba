//! Caches what was read from a repository's immutable objects, so that a repeated listing, choice or prune need not.
//!
//! Apart from its [recent listings](super::recent_packs), the cache never decides whether something exists. An entry is used only for an object that the storage has just listed
//! with the same name, size and modification time, and a failed read removes it. The name contains the hash of the
//! content, so an entry cannot be wrong; it can only hide that the stored object has decayed.

use super::checked_packs::CheckedPacks;
use super::objects::Stat;
use super::recent_packs::RecentPacks;
use super::segment_cache::KnownSegments;
use super::shelf::{Key, RECENT_MS, Shared, Shelf, Slot, Source};
use crate::format::checksum::Checksum;
use crate::format::digest::TabletDigest;
use crate::format::head::CompactHead;
use crate::format::health::HealthRecord;
use crate::format::index::BatchKeys;
use crate::format::layout::{SnapshotId, SnapshotObject};
use crate::format::outline::PartTablets;
use crate::format::part_summary::{Chunk, PartSummary};
use crate::format::record::{Link, SegmentHead};
use crate::format::root::Root;
use crate::format::summary::SnapshotSummary;
use bytes::Bytes;
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Approximate memory for the `__info_` objects of all repositories. Those that do not fit are read each time.
const MAX_INFO_BYTES: usize = 256 << 20;
/// The same for each of the maps from manifest parts to their summaries.
const MAX_PART_BYTES: usize = 128 << 20;
/// The same for the packs that those summaries name: about four million distinct uses of a pack.
const MAX_CHUNK_BYTES: usize = 256 << 20;
/// The same for the tablets in the parts that recent backups have built on, and for those that a standby has restored.
const MAX_TABLET_BYTES: usize = 64 << 20;
/// Stands for the repository in the key of something that is true in all of them.
const ANYWHERE: u64 = u64::MAX;
/// The same for the records that recent restores have replayed.
pub(crate) const MAX_REPLAYED_BYTES: usize = 32 << 20;
/// Approximate memory of a summary, or of one property in it, without strings of unbounded length.
const SUMMARY_BYTES: usize = 768;
/// Approximate memory of a slot, a record's buffer or an object's name.
pub(crate) const SMALL_BYTES: usize = 160;
/// Approximate memory that sharing a value takes.
const SHARED_BYTES: usize = 64;
/// Approximate memory for the keys of index batches and for the drop markers that no prune has seen.
const MAX_OTHER_BYTES: usize = 32 << 20;
/// Maximum snapshots of one repository whose info can be read without a listing.
const MAX_LOCATED: usize = 20_000;
/// Maximum prefixes of labels whose number of objects is kept for one repository.
const MAX_SCANS: usize = 64;

/// A bounded cache for [`crate::Repository::with_summary_cache`]. Clones share their entries.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct SummaryCache {
    entries: Arc<Mutex<Entries>>,
    checked: Arc<Mutex<CheckedPacks>>,
    recent: Arc<Mutex<RecentPacks>>,
    repository: u64,
}

/// What listings and deleters need of an `__info_` object.
#[derive(Debug)]
pub(crate) struct Described {
    pub(crate) summary: SnapshotSummary,
    /// An error if the summary comes from the index.
    pub(crate) root: Result<Root>,
}

struct Entries {
    infos: Shelf<Arc<Described>>,
    parts: Shelf<Arc<PartSummary>>,
    /// By the content key of a layered part. An entry of a repository says when the layers were last read there.
    contents: Shelf<Arc<PartSummary>>,
    /// The distinct values of `parts` and `contents`, and their distinct chunks.
    summaries: Shared<PartSummary>,
    chunks: Shared<Chunk>,
    /// By content key.
    tablets: Shelf<Arc<PartTablets>>,
    digests: Shelf<Arc<[TabletDigest]>>,
    batches: Shelf<Arc<BatchKeys>>,
    repositories: BTreeMap<u64, Known>,
    /// Oldest first.
    replayed: VecDeque<Replayed>,
}

/// What is kept for one repository.
#[derive(Default)]
struct Known {
    segments: KnownSegments,
    /// It had at least this many packs when they were last listed.
    packs: usize,
    /// The labels with each prefix had at least this many objects.
    scans: BTreeMap<String, usize>,
    /// The health records of the last listing.
    health: Vec<KnownHealth>,
    /// The only info of each snapshot, and when it was listed.
    located: BTreeMap<SnapshotId, (SnapshotObject, Stat, u64)>,
    /// The drop markers that this process has written, by their hashes, and their total size.
    markers: (BTreeMap<Checksum, Bytes>, usize),
}

/// A health record, with its name, and when it was read.
#[derive(Clone)]
pub(crate) struct KnownHealth {
    pub(crate) name: Checksum,
    pub(crate) stat: Stat,
    pub(crate) read_ms: u64,
    pub(crate) record: Arc<HealthRecord>,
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
        let (repositories, replayed) = Default::default();
        Entries {
            infos: Shelf::new(MAX_INFO_BYTES),
            parts: Shelf::new(MAX_PART_BYTES),
            contents: Shelf::new(MAX_PART_BYTES),
            summaries: Shared::new(MAX_PART_BYTES),
            chunks: Shared::new(MAX_CHUNK_BYTES),
            tablets: Shelf::new(MAX_TABLET_BYTES),
            digests: Shelf::new(MAX_TABLET_BYTES),
            batches: Shelf::new(MAX_OTHER_BYTES),
            repositories,
            replayed,
        }
    }
}

impl Entries {
    /// The copy of `summary` to keep; `None` if it does not fit.
    fn share(&mut self, summary: &PartSummary, now_ms: u64) -> Option<Arc<PartSummary>> {
        let share = |chunk: &Arc<Chunk>| self.chunks.share(chunk.id, chunk, SHARED_BYTES + chunk.bytes(), now_ms);
        let chunks = summary.chunks.iter().map(share).collect::<Option<_>>()?;
        let shared = Arc::new(PartSummary { id: summary.id, chunks, totals: summary.totals });
        self.summaries.share(summary.id, &shared, SHARED_BYTES + summary.bytes(), now_ms)
    }
}

fn is_recent(at_ms: u64) -> bool {
    now_ms().checked_sub(at_ms).is_some_and(|age_ms| age_ms < RECENT_MS)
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
        SummaryCache { repository, ..self.clone() }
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
    pub(crate) fn part(&self, path: &str, stat: Stat, source: Source) -> Option<Arc<PartSummary>> {
        self.lock().parts.get(self.key(path), stat, source, now_ms())
    }

    pub(crate) fn forget_part(&self, path: &str) {
        self.lock().parts.remove(self.key(path));
    }

    /// Returns the copy of the summary that is kept, or else the given one.
    pub(crate) fn record_part(
        &self,
        path: &str,
        stat: Stat,
        summary: Arc<PartSummary>,
        read_ms: u64,
    ) -> Arc<PartSummary> {
        let mut entries = self.lock();
        let Some(value) = entries.share(&summary, read_ms) else { return summary };
        let slot =
            Slot { value: Arc::clone(&value), bytes: SMALL_BYTES, stat, read_ms: Some(read_ms), used_ms: read_ms };
        entries.parts.put(self.key(path), slot);
        value
    }

    /// The summary of a layered part with this content key. Unless `source` is [`Source::Index`], the layers were read in
    /// this repository.
    pub(crate) fn content(&self, key: Checksum, source: Source) -> Option<Arc<PartSummary>> {
        let repository = if source == Source::Index { ANYWHERE } else { self.repository };
        self.lock().contents.get((repository, key), Stat::UNLISTED, source, now_ms())
    }

    /// Like [`SummaryCache::record_part`], for a content whose layers were read at `read_ms`.
    pub(crate) fn record_content(&self, key: Checksum, summary: Arc<PartSummary>, read_ms: u64) -> Arc<PartSummary> {
        let mut entries = self.lock();
        let Some(value) = entries.share(&summary, read_ms) else { return summary };
        for repository in [self.repository, ANYWHERE] {
            let (value, stat) = (Arc::clone(&value), Stat::UNLISTED);
            let slot = Slot { value, bytes: SMALL_BYTES, stat, read_ms: Some(read_ms), used_ms: read_ms };
            entries.contents.put((repository, key), slot);
        }
        value
    }

    /// Forgets that the layers were read in this repository.
    pub(crate) fn forget_layers(&self, key: Checksum) {
        self.lock().contents.remove((self.repository, key));
    }

    pub(crate) fn tablets(&self, key: Checksum) -> Option<Arc<PartTablets>> {
        self.lock().tablets.get((ANYWHERE, key), Stat::UNLISTED, Source::Index, now_ms())
    }

    pub(crate) fn record_tablets(&self, key: Checksum, value: Arc<PartTablets>) {
        let slot =
            Slot { bytes: SMALL_BYTES + value.bytes(), value, stat: Stat::UNLISTED, read_ms: None, used_ms: now_ms() };
        self.lock().tablets.put((ANYWHERE, key), slot);
    }

    pub(crate) fn digests(&self, key: Checksum) -> Option<Arc<[TabletDigest]>> {
        self.lock().digests.get((ANYWHERE, key), Stat::UNLISTED, Source::Index, now_ms())
    }

    pub(crate) fn record_digests(&self, key: Checksum, value: Arc<[TabletDigest]>) {
        let bytes = SMALL_BYTES + size_of_val(&*value);
        let slot = Slot { bytes, value, stat: Stat::UNLISTED, read_ms: None, used_ms: now_ms() };
        self.lock().digests.put((ANYWHERE, key), slot);
    }

    /// Gives `look` what has been checked of packs, and the key of this repository in it.
    pub(super) fn checked_packs<T>(&self, look: impl FnOnce(&mut CheckedPacks, u64) -> T) -> T {
        look(&mut self.checked.lock().unwrap_or_else(PoisonError::into_inner), self.repository)
    }

    /// The same for the recent listings of packs.
    pub(super) fn recent_packs<T>(&self, look: impl FnOnce(&mut RecentPacks, u64) -> T) -> T {
        look(&mut self.recent.lock().unwrap_or_else(PoisonError::into_inner), self.repository)
    }

    /// Forgets what belongs to the repositories whose keys `is_used` rejects.
    pub fn retain_repositories(&self, is_used: impl Fn(u64) -> bool) {
        self.lock().repositories.retain(|key, _| is_used(*key));
    }

    fn known<T>(&self, look: impl FnOnce(&mut Known) -> T) -> T {
        look(self.lock().repositories.entry(self.repository).or_default())
    }

    pub(crate) fn segments<T>(&self, look: impl FnOnce(&mut KnownSegments) -> T) -> T {
        self.known(|known| look(&mut known.segments))
    }

    /// `source` is [`Source::Known`] or [`Source::Index`]. Returns the copy of the head that is kept.
    pub(crate) fn record_head(&self, head: SegmentHead, previous: Option<Link>, source: Source) -> Arc<CompactHead> {
        let (head, all) = (CompactHead::new(head, previous), &mut self.lock().repositories);
        let same =
            all.values().filter_map(|one| one.segments.head(head.id, Source::Index)).find(|other| **other == head);
        let own = &mut all.entry(self.repository).or_default().segments;
        let shared = same.unwrap_or_else(|| own.share_series(head));
        own.record_head(Arc::clone(&shared), source);
        shared
    }

    pub(crate) fn batch(&self, path: &str, stat: Stat) -> Option<Arc<BatchKeys>> {
        self.lock().batches.get(self.key(path), stat, Source::Known, now_ms())
    }

    pub(crate) fn record_batch(&self, path: &str, stat: Stat, value: Arc<BatchKeys>, read_ms: u64) {
        let bytes = SMALL_BYTES + size_of_val(&*value.snapshots) + size_of_val(&*value.segments);
        self.lock().batches.put(self.key(path), Slot { value, bytes, stat, read_ms: Some(read_ms), used_ms: read_ms });
    }

    /// The health records that were read in the last 15 minutes.
    pub(crate) fn health(&self) -> Vec<KnownHealth> {
        self.known(|known| known.health.iter().filter(|one| is_recent(one.read_ms)).cloned().collect())
    }

    pub(crate) fn record_health(&self, records: Vec<KnownHealth>) {
        self.known(|known| known.health = records);
    }

    /// The snapshot's only info, according to a listing of the last 15 minutes.
    pub(crate) fn located(&self, id: &SnapshotId) -> Option<(SnapshotObject, Stat)> {
        let (info, stat, listed_ms) = self.known(|known| known.located.get(id).cloned())?;
        is_recent(listed_ms).then_some((info, stat))
    }

    pub(crate) fn record_located(&self, infos: BTreeMap<SnapshotId, (SnapshotObject, Stat)>) {
        self.known(|Known { located, .. }| {
            located.retain(|_, (.., listed_ms)| is_recent(*listed_ms));
            located.extend(
                infos
                    .into_iter()
                    .take(MAX_LOCATED - located.len())
                    .map(|(id, (info, stat))| (id, (info, stat, now_ms()))),
            );
        });
    }

    /// Keeps a drop marker for the prune that follows.
    pub(crate) fn record_marker(&self, content: &[u8]) {
        self.known(|Known { markers, .. }| {
            if markers.0.is_empty() || markers.1 > MAX_OTHER_BYTES {
                *markers = Default::default();
            }
            markers.0.insert(Checksum::of(content), Bytes::copy_from_slice(content));
            markers.1 += SMALL_BYTES + content.len();
        });
    }

    pub(crate) fn take_marker(&self, name: &Checksum) -> Option<Bytes> {
        self.known(|known| known.markers.0.remove(name))
    }

    /// An estimate, for choosing the cheapest way to list packs.
    pub(crate) fn pack_count(&self) -> usize {
        self.known(|known| known.packs)
    }

    pub(crate) fn record_pack_count(&self, count: usize) {
        self.known(|known| known.packs = count);
    }

    /// A low estimate of the objects under the labels that begin with `start`.
    pub(crate) fn object_count(&self, start: &str) -> usize {
        self.known(|known| {
            known.scans.iter().filter(|(other, _)| other.starts_with(start)).map(|(_, count)| *count).max().unwrap_or(0)
        })
    }

    /// The objects that the last listing of these labels, or of more, has found.
    pub(crate) fn object_count_around(&self, start: &str) -> Option<usize> {
        self.known(|known| known.scans.iter().rfind(|(other, _)| start.starts_with(*other)).map(|(_, count)| *count))
    }

    /// `is_complete` is false if the listing was abandoned.
    pub(crate) fn record_object_count(&self, start: &str, count: usize, is_complete: bool) {
        self.known(|Known { scans, .. }| {
            scans
                .iter_mut()
                .filter(|(other, _)| is_complete && other.starts_with(start))
                .for_each(|(_, known)| *known = count.min(*known));
            if scans.len() == MAX_SCANS {
                scans.clear();
            }
            scans.insert(start.to_owned(), count);
        });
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
