//! Prepares existing snapshots for reuse by an incremental backup.

use crate::format::info::{SnapshotInfo, Totals};
use crate::format::layout::{ObjectKind, PackId, SnapshotId};
use crate::format::outline::{Outline, PartTablets};
use crate::format::part_summary::PartSummary;
use crate::repository::Repository;
use crate::repository::objects::{PARALLEL, concurrently, unless_transient};
use crate::repository::pack_listing::Listing;
use crate::repository::parts::Copies;
use crate::verdict::{Folder, Verdict};
use crate::write::references::References;
use crate::write::references::Unusable;
use bytes::Bytes;
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;
use futures::{FutureExt, StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A pack is sparse if less than 1/`SPARSE_RATIO` of it is referenced.
const SPARSE_RATIO: u64 = 3;
/// Sparse packs are reused until they waste this many bytes in total. A per-pack limit would let small ones pile up.
const MIN_SPARSE_WASTE: u64 = 8 << 20;
/// Maximum bytes of records in a [`BaseContents`].
const KEPT_RECORD_BYTES: usize = 64 << 20;

/// The reusable content of a backup's bases.
#[derive(Debug, Clone, Default)]
pub struct BaseIndex {
    /// The bases' readable manifest parts.
    pub parts: Vec<BasePart>,
    /// Referenced packs that are missing, truncated, damaged, about to be deleted, or in too weak an Object Lock mode
    /// for the new snapshot.
    pub unusable: BTreeSet<PackId>,
    /// Packs of which the bases reference only a small share.
    pub sparse: BTreeSet<PackId>,
}

/// A manifest part of a base.
#[derive(Debug, Clone)]
pub struct BasePart {
    /// The base snapshot that the part belongs to.
    pub snapshot: SnapshotId,
    /// The file name.
    pub name: String,
    /// The tablets that the part lists.
    pub tablets: Vec<u64>,
}

/// A [`BaseIndex`], and what spares backends from reading the bases or visiting unchanged partitions.
#[derive(Debug, Default)]
pub struct BaseContents {
    pub(super) index: BaseIndex,
    pub(super) listing: Listing,
    /// As they were just before `listing`.
    pub(super) unusable: Option<Arc<Unusable>>,
    /// Whether a base has layered parts.
    pub(super) is_layered: bool,
    /// By base and partition id: totals over the tablets without DELETEs.
    partitions: BTreeMap<SnapshotId, HashMap<u64, Totals>>,
    /// For each part of `index`.
    pub(super) parts: Vec<PartContents>,
}

/// What was read from one part.
#[derive(Debug)]
pub(super) struct PartContents {
    pub(super) summary: Arc<PartSummary>,
    pub(super) tablets: Arc<PartTablets>,
    /// Whether all its tablets are in unchanged partitions.
    pub(super) is_unchanged: bool,
    /// Encoded records by tablet id.
    records: HashMap<u64, Bytes>,
}

/// What the reads of all parts share.
struct Reading {
    /// The ids of the unchanged partitions.
    unchanged: HashSet<u64>,
    /// The size of the records that they have kept.
    kept_bytes: AtomicUsize,
}

impl BaseContents {
    /// The parts and packs of the bases.
    pub fn index(&self) -> &BaseIndex {
        &self.index
    }

    /// The encoded record of a tablet in `index().parts[part]`, if it was kept.
    pub fn record(&self, part: usize, tablet: u64) -> Option<&Bytes> {
        self.parts.get(part)?.records.get(&tablet)
    }

    /// The totals of an unchanged partition with this many tablets, if a new snapshot can take over its records. It
    /// cannot if they name an unusable or sparse pack, or have DELETEs, whose effect only a backend can count.
    pub fn reusable_partition(&self, base: &SnapshotId, partition: u64, tablets: u64) -> Option<Totals> {
        self.partitions.get(base)?.get(&partition).copied().filter(|totals| totals.tablets == tablets)
    }
}

impl Repository {
    /// Whether a snapshot can serve as a base. Call it after writing a lease that names the snapshot.
    pub async fn claim_base(&self, snapshot: &SnapshotId) -> Result<bool> {
        let listing = self.listing(snapshot.label()).await?.into_iter().map(|(object, _)| object);
        let mut objects: Vec<_> = listing.filter(|object| object.timestamp == snapshot.timestamp()).collect();
        if objects.iter().any(|object| object.kind == ObjectKind::Info)
            && !objects.iter().any(|object| object.is_guard())
        {
            self.write_guard(snapshot).await?;
            objects = self.objects_of(snapshot).await?;
        }
        Ok(self.verdict_by_names(snapshot, Folder::of(snapshot, &objects)).await? == Verdict::Whole)
    }

    /// Reads the manifests of `bases` and checks their packs. Damaged parts are left out. Writes nothing.
    pub async fn index_bases(&self, bases: &[SnapshotInfo]) -> Result<BaseIndex> {
        Ok(self.read_bases(bases, &HashSet::new()).await?.index)
    }

    /// Like [`Repository::index_bases`]. Also adds up the `unchanged` partitions, and keeps up to 64 MiB of the records
    /// of the others.
    pub async fn read_bases(&self, bases: &[SnapshotInfo], unchanged: &HashSet<u64>) -> Result<BaseContents> {
        self.read_bases_with(bases, unchanged, false).await
    }

    /// Like [`Repository::read_bases`], for backups in quick succession. It takes over a long listing of the last few minutes,
    /// such as that of the base's commit. A pack that was lost since then fails the commit, and the next backup replaces it.
    pub async fn read_recent_bases(&self, bases: &[SnapshotInfo], unchanged: &HashSet<u64>) -> Result<BaseContents> {
        self.read_bases_with(bases, unchanged, true).await
    }

    async fn read_bases_with(
        &self,
        bases: &[SnapshotInfo],
        unchanged: &HashSet<u64>,
        takes_recent: bool,
    ) -> Result<BaseContents> {
        let named = bases.iter().flat_map(|info| info.shared_prefixes.iter().flatten().chain([&info.pack_prefix]));
        let jobs = named.filter_map(|job| job.parse().ok()).collect();
        let recent = if takes_recent { self.recent_listing(&jobs) } else { Listing::default() };
        let has_recent = !recent.jobs.is_empty();
        let ((mut contents, all), unusable, mut listing) = futures::try_join!(
            self.read_base_parts(bases, unchanged).boxed(),
            self.unusable_objects(),
            self.extend_listing(recent, &jobs)
        )?;
        if has_recent {
            listing.forget_jobs_of(&all.missing(&listing.packs));
        }
        contents.is_layered = bases.iter().any(|info| info.format >= crate::LAYERED_VERSION);
        contents.listing = self.extend_listing(listing, &all.jobs()).await?;
        let (index, stored) = (&mut contents.index, &contents.listing.packs);
        index.unusable = all.unusable(&unusable, stored);
        index.unusable.extend(self.weakly_locked(all.packs.keys().copied().collect(), stored).await?);
        let size = |pack: &PackId| stored.get(pack).map_or(0, |stat| stat.bytes);
        let usage = all.packs.iter().map(|(id, usage)| PackUse { id: *id, size: size(id), referenced: usage.bytes });
        index.sparse = sparse_packs(usage);
        contents.unusable = Some(Arc::new(unusable));
        if !unchanged.is_empty() {
            self.exclude_partitions(&mut contents).boxed().await?;
        }
        Ok(contents)
    }

    async fn read_base_parts(
        &self,
        bases: &[SnapshotInfo],
        unchanged: &HashSet<u64>,
    ) -> Result<(BaseContents, References)> {
        let mut parts = Vec::new();
        for info in bases {
            let id = info.id()?;
            parts.extend(info.manifests.iter().map(|part| (id.clone(), part.name.clone())));
        }
        let reading = &Arc::new(Reading { unchanged: unchanged.clone(), kept_bytes: AtomicUsize::new(0) });
        let read = |(snapshot, name): (SnapshotId, String)| {
            async move {
                let read = self.read_base_part(&snapshot, &name, Arc::clone(reading)).await;
                (snapshot, name, read)
            }
            .boxed()
        };
        let (mut contents, mut all) = (BaseContents::default(), References::default());
        let mut reads = stream::iter(parts).map(read).buffered(PARALLEL).boxed();
        while let Some((snapshot, name, read)) = reads.next().await {
            match unless_transient(read)? {
                Ok(part) => {
                    all.add_part(&part.summary);
                    let partitions = contents.partitions.entry(snapshot.clone()).or_default();
                    for (id, more) in part.tablets.partitions.iter().filter(|(id, _)| unchanged.contains(id)) {
                        *partitions.entry(*id).or_default() += *more;
                    }
                    let tablets = part.tablets.versions.iter().map(|(id, _)| *id).collect();
                    contents.index.parts.push(BasePart { snapshot, name, tablets });
                    contents.parts.push(part);
                }
                Err(error) => tracing::warn!(%snapshot, %error, "cannot reuse a manifest part of the base"),
            }
        }
        Ok((contents, all))
    }

    /// Reads and hashes a part. It is decoded unless an earlier backup has done that, and none of its records is needed.
    async fn read_base_part(&self, id: &SnapshotId, name: &str, reading: Arc<Reading>) -> Result<PartContents> {
        let is_unchanged = |tablets: &PartTablets| {
            !tablets.has_deletes && tablets.partitions.iter().all(|(id, _)| reading.unchanged.contains(id))
        };
        let (open, begun_ms) = (self.open_part(id, name).await?, now_ms());
        let cache = self.summary_cache.as_ref().zip(open.content_key());
        if let Some(tablets) = cache.and_then(|(cache, key)| cache.tablets(key)).filter(|known| is_unchanged(known)) {
            let summary = self.summarize(open).await?;
            return Ok(PartContents { summary, tablets, is_unchanged: true, records: HashMap::new() });
        }
        let shared = Arc::clone(&reading);
        let visit = move |(tablets, records): &mut (PartTablets, HashMap<u64, Bytes>), tablet: &Outline| {
            tablets.add(tablet);
            if (tablet.has_deletes || !shared.unchanged.contains(&tablet.partition_id))
                && shared.kept_bytes.fetch_add(tablet.encoded.len(), Ordering::Relaxed) < KEPT_RECORD_BYTES
            {
                // A slice would keep the whole part in memory.
                records.insert(tablet.tablet_id, Bytes::copy_from_slice(&tablet.encoded));
            }
        };
        let fetched = self.fetch_layers(open, Copies::FirstIntact).await?;
        let (summary, (tablets, records)) = self.decode_part(fetched, begun_ms, visit).await?;
        let (is_unchanged, tablets) = (is_unchanged(&tablets), Arc::new(tablets));
        cache.filter(|_| is_unchanged).inspect(|(cache, key)| cache.record_tablets(*key, Arc::clone(&tablets)));
        Ok(PartContents { summary, tablets, is_unchanged, records })
    }

    /// Forgets the partitions with a file in an unusable or sparse pack. Such packs are rare, so the parts that name them are
    /// read again instead of remembering every partition's packs.
    async fn exclude_partitions(&self, contents: &mut BaseContents) -> Result<()> {
        let (avoided, parts) = (Arc::new(&contents.index.unusable | &contents.index.sparse), &contents.index.parts);
        if avoided.is_empty() {
            return Ok(());
        }
        let affected = |at: usize| {
            let (avoided, summary) = (Arc::clone(&avoided), &contents.parts[at].summary);
            async move {
                if !summary.packs().any(|pack| avoided.contains(pack)) {
                    return Ok(Some(BTreeSet::new()));
                }
                let visit = move |found: &mut BTreeSet<u64>, tablet: &Outline| {
                    if tablet.files.iter().any(|file| avoided.contains(&file.pack)) {
                        found.insert(tablet.partition_id);
                    }
                };
                let read = async {
                    let (open, begun_ms) = (self.open_part(&parts[at].snapshot, &parts[at].name).await?, now_ms());
                    self.decode_part(self.fetch_layers(open, Copies::FirstIntact).await?, begun_ms, visit).await
                };
                Ok(unless_transient(read.await)?.ok().map(|(_, found)| found))
            }
            .boxed()
        };
        let affected = concurrently((0..parts.len()).collect(), affected).await?;
        for (part, affected) in parts.iter().zip(affected) {
            let partitions = contents.partitions.entry(part.snapshot.clone()).or_default();
            match affected {
                Some(affected) => affected.iter().for_each(|partition| _ = partitions.remove(partition)),
                None => partitions.clear(),
            }
        }
        Ok(())
    }
}

struct PackUse {
    id: PackId,
    size: u64,
    referenced: u64,
}

fn sparse_packs(packs: impl Iterator<Item = PackUse>) -> BTreeSet<PackId> {
    let sparse: Vec<PackUse> = packs.filter(|pack| pack.referenced < pack.size / SPARSE_RATIO).collect();
    let waste = sparse.iter().map(|pack| pack.size - pack.referenced).fold(0, u64::saturating_add);
    sparse.iter().filter(|_| waste >= MIN_SPARSE_WASTE).map(|pack| pack.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PackPrefix;

    #[test]
    fn small_sparse_packs_age_out_once_they_waste_enough_together() {
        let ids: Vec<PackId> = (0..10).map(|_| PackId::random(PackPrefix::random(), 0)).collect();
        let pack = |id: &PackId, referenced| PackUse { id: *id, size: 1 << 20, referenced };
        let beside_a_dense_one =
            |sparse: &[PackId]| sparse_packs(sparse.iter().map(|id| pack(id, 1_000)).chain([pack(&ids[9], 400_000)]));
        assert_eq!(beside_a_dense_one(&ids[..8]), BTreeSet::new());
        assert_eq!(beside_a_dense_one(&ids[..9]), ids[..9].iter().copied().collect());
    }
}
