//! The stored index: batches with the summaries of snapshots and the heads of segments, for a process with a cold cache.
//!
//! It is only a hint. An entry counts only for an object that the storage lists with the same name and size, whatever the
//! index lacks is read, and no deletion uses it. So it may be outdated, damaged or deleted at any time, and two clusters
//! may update it at once.

use super::list::{Detail, Folders, Query};
use crate::archive::segment::Segment;
use crate::format::checksum::Checksum;
use crate::format::index::{Batch, BatchKeys, INDEX_VERSION, IndexedSegment, IndexedSnapshot};
use crate::format::info::parse_json;
use crate::format::layout::{ObjectKind, PackPrefix, SnapshotId, SnapshotObject};
use crate::format::side;
use crate::read::census::{LabelFolder, TopLevel};
use crate::repository::Repository;
use crate::repository::objects::{Stat, unless_transient};
use crate::repository::shelf::Source;
use crate::repository::summary_cache::Described;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::{FutureExt, StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Fewer unknown snapshots are read as fast as the index.
const MIN_UNKNOWN: usize = 16;
/// An update that finds this many batches under half full merges them.
const MAX_SMALL_BATCHES: usize = 16;
/// Maximum snapshots, and segments, in one batch.
const BATCH_ENTRIES: usize = 5_000;
/// Batches whose content is in memory together.
const BATCHES_AT_ONCE: usize = 4;
/// Maximum bytes of batches that are read, which is enough for the largest archive that can be listed. The rest is
/// ignored, and replaced by the next update.
const MAX_INDEX_BYTES: u64 = 2 << 30;

/// The path and keys of each stored batch, except those of a later release. An unusable one has no keys.
type Stored = Vec<(String, Option<Arc<BatchKeys>>)>;

/// The entries that the index should have.
struct Current {
    /// By the checksum of the info, with that of the entry.
    snapshots: BTreeMap<Checksum, (Checksum, Box<IndexedSnapshot>)>,
    segments: BTreeSet<PackPrefix>,
}

impl Current {
    /// Removes the entries that `stored` has in a batch worth keeping, and returns the paths of the other batches. Pure.
    fn subtract(&mut self, stored: Stored) -> Vec<String> {
        let size = |keys: &BatchKeys| keys.snapshots.len() + keys.segments.len();
        let is_small = |keys: &BatchKeys| size(keys) < BATCH_ENTRIES / 2;
        let merges =
            stored.iter().flat_map(|(_, keys)| keys).filter(|keys| is_small(keys)).count() >= MAX_SMALL_BATCHES;
        let is_right =
            |(info, entry): &(Checksum, Checksum)| self.snapshots.get(info).is_none_or(|(read, _)| read == entry);
        let usable = |keys: &Arc<BatchKeys>| keys.snapshots.iter().all(is_right) && !(merges && is_small(keys));
        let (stored, mut replaced) =
            (Vec::from_iter(stored.into_iter().map(|(path, keys)| (path, keys.filter(usable)))), Vec::new());
        for (path, keys) in stored {
            let live = |keys: &BatchKeys| {
                keys.snapshots.iter().filter(|(info, _)| self.snapshots.contains_key(info)).count()
                    + keys.segments.iter().filter(|id| self.segments.contains(id)).count()
            };
            let Some(keys) = keys.filter(|keys| 2 * live(keys) >= size(keys)) else {
                replaced.push(path);
                continue;
            };
            keys.snapshots.iter().for_each(|(info, _)| _ = self.snapshots.remove(info));
            keys.segments.iter().for_each(|id| _ = self.segments.remove(id));
        }
        replaced
    }
}

/// The `__info_` objects in `folders`.
fn infos(folders: &[LabelFolder]) -> impl Iterator<Item = (SnapshotId, &SnapshotObject, Stat)> {
    let objects = folders.iter().flat_map(|folder| folder.objects.iter().map(move |found| (&folder.label, found)));
    let infos = objects.filter(|(_, (object, _))| object.kind == ObjectKind::Info);
    infos.filter_map(|(label, (info, stat))| Some((SnapshotId::new(label, &info.timestamp).ok()?, info, *stat)))
}

impl Repository {
    /// Adds the snapshots and segments that the index lacks, and replaces the batches that are damaged or mostly outdated. It needs a
    /// [cache](Repository::with_summary_cache) to avoid reading what the index has.
    pub async fn update_index(&self) -> Result<()> {
        let stored = self.read_index().await?;
        let (mut current, mut segments) = self.current_entries().await?;
        let mut replaced = current.subtract(stored);
        // Entries of the same age share a batch, so that it expires whole.
        segments.retain(|id| current.segments.contains(id));
        let mut snapshots = Vec::from_iter(current.snapshots.into_values().map(|(_, entry)| *entry));
        snapshots.sort_by(|left, right| {
            (left.snapshot.timestamp(), &left.snapshot).cmp(&(right.snapshot.timestamp(), &right.snapshot))
        });
        // The cache has only the heads from a first record, and the links as they are stored.
        let mut segments = Vec::from_iter(segments.into_iter().filter_map(|id| self.cached_head(id, Source::Index)));
        while !snapshots.is_empty() || !segments.is_empty() {
            let indexed = |one: Segment| IndexedSegment { segment: one.head.expanded(), previous: one.previous() };
            let batch = Batch {
                format: INDEX_VERSION,
                snapshots: take_some(&mut snapshots),
                segments: take_some(&mut segments).into_iter().map(indexed).collect(),
            };
            let bytes = side::INDEX_BATCH.encode(&batch, "a batch of the index")?;
            let path = self.layout.index_batch(&Checksum::of(&bytes));
            self.put_small(&path, bytes).await?;
            replaced.retain(|old| *old != path);
        }
        if replaced.is_empty() { Ok(()) } else { self.lock_aware().await?.delete_all(replaced).await }
    }

    /// Also returns the segments in the order of the log.
    async fn current_entries(&self) -> Result<(Current, Vec<PackPrefix>)> {
        let top = TopLevel { labels: self.labels().await?, ..TopLevel::default() };
        let all = Query::fresh(Folders::All(top));
        let found = self.list(Query { trust: Source::Index, detail: Detail::Infos, ..all }).await?;
        let snapshots = found.snapshots.into_iter().filter_map(|one| {
            let summary = one.summary?;
            let (info, stat) = found.infos.get(&summary.id)?;
            Some(IndexedSnapshot::new(summary, info.checksum, stat.bytes))
        });
        let keyed = |one: IndexedSnapshot| one.key().map(|(info, entry)| (info, (entry, Box::new(one))));
        let snapshots = snapshots.map(keyed).collect::<Result<_>>()?;
        let segments = Vec::from_iter(self.cached_segments().await?.readable.iter().map(|one| one.head.id));
        // An unmounted file system lists as empty.
        self.check_there()
            .await
            .map(|()| (Current { snapshots, segments: segments.iter().copied().collect() }, segments))
    }

    /// What the cache knows of the infos in `folders`.
    pub(super) fn known_infos(&self, folders: &[LabelFolder]) -> Vec<Arc<Described>> {
        let Some(cache) = &self.summary_cache else { return Vec::new() };
        let known = |(id, info, stat)| cache.info(&self.layout.path_of(&id, info), stat, Source::Index);
        infos(folders).filter_map(known).collect()
    }

    /// Adds the index to the cache, if that lacks many of the infos in `folders`.
    pub(super) async fn consult_index(&self, folders: &[LabelFolder]) {
        if self.summary_cache.is_none() || infos(folders).count() < self.known_infos(folders).len() + MIN_UNKNOWN {
            return;
        }
        if let Err(error) = self.read_index().await {
            tracing::warn!(%error, "cannot read the repository's index; reading every snapshot instead");
        }
    }

    /// Adds a batch to the cache, unless that has been done in the last few days.
    async fn learn(&self, name: Checksum, stat: Stat) -> Result<Arc<BatchKeys>> {
        let (path, begun_ms) = (self.layout.index_batch(&name), coffer_stdx::time::now_ms());
        if let Some(known) = self.summary_cache.as_ref().and_then(|cache| cache.batch(&path, stat)) {
            return Ok(known);
        }
        let Batch { snapshots, segments, .. } = self.read_index_batch(name).await?;
        let keys = Arc::new(BatchKeys {
            snapshots: snapshots.iter().map(IndexedSnapshot::key).collect::<Result<_>>()?,
            segments: segments.iter().map(|one| one.segment.id).collect(),
        });
        let Some(cache) = &self.summary_cache else { return Ok(keys) };
        for one in snapshots {
            let (path, stat) =
                (self.layout.path_of(&one.snapshot, &one.object()), Stat { bytes: one.info_bytes, modified_ms: 0 });
            let root = Err(Error::bug("the index has no references"));
            cache.record_info(&path, stat, Arc::new(Described { summary: one.into_summary(), root }), None);
        }
        segments.into_iter().for_each(|one| _ = cache.record_head(one.segment, one.previous, Source::Index));
        cache.record_batch(&path, stat, Arc::clone(&keys), begun_ms);
        Ok(keys)
    }

    async fn read_index(&self) -> Result<Stored> {
        let (mut stored, mut wanted, mut bytes) = (Stored::new(), Vec::new(), 0u64);
        for object in self.list_small(&self.layout.index()).await? {
            let name = object.path.rsplit('/').next().and_then(|name| name.parse::<Checksum>().ok());
            let Some(name) = name.filter(|name| self.layout.index_batch(name) == object.path) else { continue };
            bytes = bytes.saturating_add(object.bytes);
            if bytes <= MAX_INDEX_BYTES {
                wanted.push((name, Stat::from(&object)))
            } else {
                stored.push((object.path, None))
            }
        }
        let read = |(name, stat)| async move { (name, self.learn(name, stat).await) }.boxed();
        let mut reads = stream::iter(wanted).map(read).buffered(BATCHES_AT_ONCE).boxed();
        while let Some((name, keys)) = reads.next().await {
            let keys = unless_transient(keys)?
                .inspect_err(|error| tracing::info!(%error, "ignoring a batch of the repository's index"));
            if !keys.as_ref().is_err_and(|error| matches!(error.kind(), ErrorKind::NotSupported | ErrorKind::NotFound))
            {
                stored.push((self.layout.index_batch(&name), keys.ok()));
            }
        }
        Ok(stored)
    }

    async fn read_index_batch(&self, name: Checksum) -> Result<Batch> {
        let path = self.layout.index_batch(&name);
        let read = self.read_side(side::INDEX_BATCH, &path).await?;
        let bytes = read.ok_or_else(|| Error::not_found(format!("'{path}' was replaced after it was listed")))??;
        parse_json(&bytes, &path, INDEX_VERSION)
    }
}

fn take_some<T>(entries: &mut Vec<T>) -> Vec<T> {
    entries.drain(..entries.len().min(BATCH_ENTRIES)).collect()
}
