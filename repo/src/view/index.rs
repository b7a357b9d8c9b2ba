//! The stored index: batches with the summaries of snapshots and the heads of segments, for a process with a cold cache.
//!
//! It is only a hint. An entry counts only for an object that the storage lists with the same name and size, whatever the
//! index lacks is read, and no deletion uses it. So it may be outdated, damaged or deleted at any time, and two clusters
//! may update it at once.

use super::list::{Detail, Folders, Query};
use crate::format::checksum::Checksum;
use crate::format::index::{Batch, INDEX_VERSION, IndexedSegment, IndexedSnapshot, MAX_BATCH_BYTES};
use crate::format::info::{parse_json, to_json_within};
use crate::format::layout::{ObjectKind, SnapshotId, SnapshotObject};
use crate::read::census::LabelFolder;
use crate::repository::Repository;
use crate::repository::objects::{Stat, concurrently, unless_transient};
use crate::repository::shelf::Source;
use crate::repository::summary_cache::Described;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Fewer unknown snapshots are read as fast as the index.
const MIN_UNKNOWN: usize = 16;
/// An update that finds this many batches replaces them.
const MAX_BATCHES: usize = 16;
/// Maximum snapshots, and segments, in one batch.
const BATCH_ENTRIES: usize = 20_000;
/// Maximum bytes of batches that are read. The rest is ignored, and replaced by the next update.
const MAX_INDEX_BYTES: u64 = 64 << 20;

/// What the stored batches have.
#[derive(Default)]
struct Stored {
    /// Those that an update may replace: all but those of a later release.
    paths: Vec<String>,
    has_unusable: bool,
    snapshots: Vec<IndexedSnapshot>,
    segments: Vec<IndexedSegment>,
}

/// The `__info_` objects in `folders`.
fn infos(folders: &[LabelFolder]) -> impl Iterator<Item = (SnapshotId, &SnapshotObject, Stat)> {
    let objects = folders.iter().flat_map(|folder| folder.objects.iter().map(move |found| (&folder.label, found)));
    let infos = objects.filter(|(_, (object, _))| object.kind == ObjectKind::Info);
    infos.filter_map(|(label, (info, stat))| Some((SnapshotId::new(label, &info.timestamp).ok()?, info, *stat)))
}

impl Repository {
    /// Adds the snapshots and segments that the index lacks, and replaces it if it is damaged or much of it is outdated. It needs a
    /// [cache](Repository::with_summary_cache) to avoid reading what the index has.
    pub async fn update_index(&self) -> Result<()> {
        let stored = self.read_index().await?;
        self.learn(&stored);
        let (mut snapshots, mut segments) = self.current_entries().await?;
        let (live, indexed) = (snapshots.len() + segments.len(), stored.snapshots.len() + stored.segments.len());
        let current: BTreeMap<_, _> = snapshots.iter().map(|one| ((&one.snapshot, one.info), one)).collect();
        let is_wrong = |one: &IndexedSnapshot| current.get(&(&one.snapshot, one.info)).is_some_and(|read| *read != one);
        let is_damaged = stored.has_unusable || stored.snapshots.iter().any(is_wrong);
        let replaces = is_damaged || stored.paths.len() >= MAX_BATCHES || indexed > 2 * live;
        if !replaces {
            let infos: BTreeSet<_> = stored.snapshots.iter().map(|one| one.info).collect();
            let heads: BTreeSet<_> = stored.segments.iter().map(|one| one.segment.id).collect();
            snapshots.retain(|one| !infos.contains(&one.info));
            segments.retain(|one| !heads.contains(&one.segment.id));
        }
        let mut replaced = if replaces { stored.paths } else { Vec::new() };
        while !snapshots.is_empty() || !segments.is_empty() {
            let batch = Batch {
                format: INDEX_VERSION,
                snapshots: take_some(&mut snapshots),
                segments: take_some(&mut segments),
            };
            let bytes = to_json_within(&batch, MAX_BATCH_BYTES, "a batch of the index")?;
            let path = self.layout.index_batch(&Checksum::of(&bytes));
            self.put_small(&path, bytes).await?;
            replaced.retain(|old| *old != path);
        }
        if replaced.is_empty() { Ok(()) } else { self.lock_aware().await?.delete_all(replaced).await }
    }

    async fn current_entries(&self) -> Result<(Vec<IndexedSnapshot>, Vec<IndexedSegment>)> {
        let all = Query::fresh(Folders::All(self.top_level().await?));
        let found = self.list(Query { trust: Source::Index, detail: Detail::Infos, ..all }).await?;
        let snapshots = found.snapshots.into_iter().filter_map(|one| {
            let summary = one.summary?;
            let (info, stat) = found.infos.get(&summary.id)?;
            Some(IndexedSnapshot::new(summary, info.checksum, stat.bytes))
        });
        // The cache has only the heads from a first record, and the links as they are stored.
        let segments = self.cached_segments().await?.readable.into_iter();
        let heads = segments.filter_map(|one| self.summary_cache.as_ref()?.head(one.head.id, Source::Index));
        let segments = heads.map(|(segment, previous)| IndexedSegment { segment, previous }).collect();
        // An unmounted file system lists as empty.
        self.check_there().await.map(|()| (snapshots.collect(), segments))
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
        match self.read_index().await {
            Ok(stored) => self.learn(&stored),
            Err(error) => tracing::warn!(%error, "cannot read the repository's index; reading every snapshot instead"),
        }
    }

    fn learn(&self, stored: &Stored) {
        let Some(cache) = &self.summary_cache else { return };
        for one in stored.snapshots.iter().cloned() {
            let (path, stat) =
                (self.layout.path_of(&one.snapshot, &one.object()), Stat { bytes: one.info_bytes, modified_ms: 0 });
            let root = Err(Error::bug("the index has no references"));
            cache.record_info(&path, stat, Arc::new(Described { summary: one.into_summary(), root }), None);
        }
        for one in &stored.segments {
            cache.record_head((one.segment.clone(), one.previous), Source::Index);
        }
    }

    async fn read_index(&self) -> Result<Stored> {
        let (mut stored, mut wanted, mut bytes) = (Stored::default(), Vec::new(), 0u64);
        for object in self.list_small(&self.layout.index()).await? {
            let name = object.path.rsplit('/').next().and_then(|name| name.parse::<Checksum>().ok());
            let Some(name) = name.filter(|name| self.layout.index_batch(name) == object.path) else { continue };
            bytes = bytes.saturating_add(object.bytes);
            if bytes <= MAX_INDEX_BYTES {
                wanted.push(name);
            } else {
                stored.paths.push(object.path);
                stored.has_unusable = true;
            }
        }
        let read = |name| async move { Ok((name, unless_transient(self.read_index_batch(name).await)?)) }.boxed();
        for (name, batch) in concurrently(wanted, read).await? {
            match batch {
                Ok(batch) => {
                    stored.snapshots.extend(batch.snapshots);
                    stored.segments.extend(batch.segments);
                }
                Err(error) if matches!(error.kind(), ErrorKind::NotSupported | ErrorKind::NotFound) => continue,
                Err(error) => {
                    tracing::info!(%error, "ignoring a batch of the repository's index");
                    stored.has_unusable = true;
                }
            }
            stored.paths.push(self.layout.index_batch(&name));
        }
        Ok(stored)
    }

    async fn read_index_batch(&self, name: Checksum) -> Result<Batch> {
        let path = self.layout.index_batch(&name);
        let bytes = self.read_small(&path, MAX_BATCH_BYTES).await?;
        if Checksum::of(&bytes) != name {
            return Err(Error::corrupt(format!("'{path}' does not match the BLAKE3 in its name")));
        }
        parse_json(&bytes, &path, INDEX_VERSION)
    }
}

fn take_some<T>(entries: &mut Vec<T>) -> Vec<T> {
    entries.drain(..entries.len().min(BATCH_ENTRIES)).collect()
}
