//! Reads `__info_` objects and manifest parts through the [cache](crate::SummaryCache).

use crate::format::fingerprint::{PackUse, PackUses};
use crate::format::info::{SnapshotInfo, StoredInfo};
use crate::format::layout::{SnapshotId, SnapshotObject};
use crate::format::pack::BlobEntry;
use crate::format::root::Root;
use crate::format::summary::summarize;
use crate::repository::Repository;
use crate::repository::objects::Stat;
use crate::repository::shelf::Source;
use crate::repository::summary_cache::Described;
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;
use std::sync::Arc;

impl Repository {
    /// Describes an `__info_` object that was just listed with `stat`. `NotFound` only if it is gone.
    pub(crate) async fn describe_info(
        &self,
        id: &SnapshotId,
        info: &SnapshotObject,
        stat: Stat,
        source: Source,
    ) -> Result<Arc<Described>> {
        let (cache, path, begun_ms) = (self.summary_cache.as_ref(), self.layout.path_of(id, info), now_ms());
        if let Some(known) = cache.and_then(|cache| cache.info(&path, stat, source)) {
            return Ok(known);
        }
        Ok(self.remember_info(id, &path, stat, self.read_listed(id, info).await?, begun_ms))
    }

    /// Describes an info whose read began at `begun_ms`, and caches that.
    pub(crate) fn remember_info(
        &self,
        id: &SnapshotId,
        path: &str,
        stat: Stat,
        stored: StoredInfo<SnapshotInfo>,
        begun_ms: u64,
    ) -> Arc<Described> {
        let described = Arc::new(Described { root: Root::of(&stored.info), summary: summarize(id.clone(), stored) });
        self.summary_cache
            .iter()
            .for_each(|cache| cache.record_info(path, stat, Arc::clone(&described), Some(begun_ms)));
        described
    }

    /// The packs that a manifest part names. `listed` is `None` if the listing did not show the part.
    pub(crate) async fn packs_named_by(
        &self,
        id: &SnapshotId,
        part: &str,
        listed: Option<Stat>,
        source: Source,
    ) -> Result<Arc<[PackUse]>> {
        let (path, begun_ms) = (self.layout.snapshot_object(id.label(), part), now_ms());
        let cache = self.summary_cache.as_ref().zip(listed);
        if let Some(known) = cache.and_then(|(cache, stat)| cache.part(&path, stat, source)) {
            return Ok(known);
        }
        cache.inspect(|(cache, _)| cache.forget_part(&path));
        let (mut reader, mut uses) = (self.manifest(id, part).await?, PackUses::default());
        reader.layers().iter().for_each(|layer| layer.packs().into_iter().for_each(|pack| uses.add(pack, &layer.blob)));
        while let Some(tablet) = reader.next().await? {
            for file in tablet.files() {
                uses.add(
                    file.pack_id()?,
                    &BlobEntry { checksum: file.checksum()?, offset: file.offset, length: file.length },
                );
            }
        }
        let packs = uses.finish();
        cache.inspect(|(cache, stat)| cache.record_part(&path, *stat, Arc::clone(&packs), begun_ms));
        Ok(packs)
    }
}
