//! Prepares existing snapshots for reuse by an incremental backup.

use crate::format::info::SnapshotInfo;
use crate::format::layout::{PackId, SnapshotId};
use crate::repository::Repository;
use crate::repository::objects::{concurrently, unless_transient};
use crate::write::references::References;
use coffer_stdx::{ErrorKind, Result};
use futures::FutureExt;
use std::collections::BTreeSet;

/// A pack is sparse if less than 1/`SPARSE_RATIO` of it is referenced.
const SPARSE_RATIO: u64 = 3;
/// Sparse packs are reused until they waste this many bytes in total. A per-pack limit would let small ones pile up.
const MIN_SPARSE_WASTE: u64 = 8 << 20;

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

impl Repository {
    /// Whether a snapshot can serve as a base. Call it after writing a lease that names the snapshot.
    pub async fn claim_base(&self, snapshot: &SnapshotId) -> Result<bool> {
        self.put_guard(snapshot).await?;
        match self.check_not_dropped(snapshot).await {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Conflict) => Ok(false),
            checked => checked.map(|()| true),
        }
    }

    /// Reads the manifests of `bases` and checks their packs. Damaged parts are left out. Writes nothing.
    pub async fn index_bases(&self, bases: &[SnapshotInfo]) -> Result<BaseIndex> {
        let (mut parts, mut index, mut all) = (Vec::new(), BaseIndex::default(), References::default());
        for info in bases {
            let id = info.id()?;
            parts.extend(info.manifests.iter().map(|part| (id.clone(), part.name.clone())));
        }
        let read = concurrently(parts.clone(), |(id, name)| self.references_of(id, name).map(unless_transient).boxed());
        let (read, unusable) = futures::try_join!(read, self.unusable_objects())?;
        for ((snapshot, name), found) in parts.into_iter().zip(read) {
            match found {
                Ok(found) => {
                    all.include(&found);
                    index.parts.push(BasePart { snapshot, name, tablets: found.tablets });
                }
                Err(error) => tracing::warn!(%snapshot, %error, "cannot reuse a manifest part of the base"),
            }
        }
        if all.packs.is_empty() {
            return Ok(index);
        }
        let stored = self.packs_of(&all.jobs()).await?;
        index.unusable = all.unusable(&unusable, &stored);
        index.unusable.extend(self.weakly_locked(all.packs.keys().copied().collect()).await?);
        let size = |pack: &PackId| stored.get(pack).map_or(0, |stat| stat.bytes);
        let usage = all.packs.iter().map(|(id, usage)| PackUse { id: *id, size: size(id), referenced: usage.bytes });
        index.sparse = sparse_packs(usage);
        Ok(index)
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
