//! Records what a passed restore drill has read, so that it counts as verified.

use super::check::PackContents;
use crate::format::health::Drilled;
use crate::format::info::SnapshotInfo;
use crate::read::health::{Health, Wanted};
use crate::repository::Repository;
use coffer_stdx::Result;
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};

/// A drill adds a health record of its own, so that it cannot undo a concurrent repair. At this many, it merges them.
const MAX_HEALTH_RECORDS: usize = 3;
/// Merging rewrites all results, so it waits for one more record for each this many bytes of them.
const BYTES_PER_RECORD: u64 = 64 << 10;

impl Repository {
    /// Records that every file of the partitions with these ids has been downloaded and checked since `since_ms`. If those
    /// and the ones of earlier drills are all, the snapshot is verified once both copies of its manifests have been read too.
    pub fn record_drill<'a>(
        &'a self,
        info: &'a SnapshotInfo,
        partitions: &'a BTreeSet<u64>,
        since_ms: u64,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let all = BTreeSet::from_iter(info.tables.iter().flat_map(|table| &table.partitions).map(|one| one.id));
            let (id, mut health, drilled) = (info.id()?, Health::default(), Drilled::of(&all, partitions, since_ms));
            let mut read_ms = all.is_subset(partitions).then_some(since_ms);
            if read_ms.is_none() {
                let mut known = self.recorded_health(Wanted::Only(&[id.clone()].into())).await?;
                let mut together = known.drilled.remove(&id).unwrap_or_default();
                together.merge(drilled.clone());
                read_ms = all.iter().map(|partition| together.read_ms(*partition)).min().flatten();
            }
            if read_ms.is_some() && !self.has_intact_layers(info).await? {
                read_ms = None;
            }
            let records = self.list_small(&self.layout.health_records()).await?;
            let more = records.iter().map(|one| one.bytes / BYTES_PER_RECORD).max().unwrap_or(0);
            if records.len() >= MAX_HEALTH_RECORDS + more as usize {
                health = self.health().await?;
                let labels = BTreeSet::from_iter(self.labels().await?);
                health.snapshots.retain(|id, known| known.damage().is_some() || labels.contains(id.label()));
            }
            let known = health.snapshots.entry(id.clone()).or_default();
            known.checked_ms = known.checked_ms.max(since_ms);
            known.verified_ms = known.verified_ms.max(read_ms.unwrap_or(0));
            if read_ms != Some(since_ms) {
                health.drilled.entry(id).or_default().merge(drilled);
            }
            self.write_health(&mut health).await
        })
    }

    async fn has_intact_layers(&self, info: &SnapshotInfo) -> Result<bool> {
        let mut packs = BTreeMap::<_, Vec<_>>::new();
        for part in &info.manifests {
            for layer in self.manifest(&info.id()?, &part.name).await?.layers() {
                layer.packs().into_iter().for_each(|pack| packs.entry(pack).or_default().push(layer.blob));
            }
        }
        for (id, mut blobs) in packs {
            blobs.sort_by_key(|blob| blob.offset);
            if self.diagnose(&PackContents { id, bytes: 0, blobs }).await?.is_some() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
