//! The sizes and digests of the tablets in a manifest part. A standby needs all of them in each pass, in which few parts change.

use super::TabletReader;
use crate::archive::replay::Point;
use crate::format::digest::TabletDigest;
use crate::format::layout::SnapshotId;
use crate::format::manifest_reader::ManifestReader;
use crate::repository::Repository;
use coffer_stdx::Result;
use std::collections::VecDeque;
use std::sync::Arc;

impl Repository {
    /// Describes the tablets that [`Repository::tablets`] yields. If the [cache](Repository::with_summary_cache) knows the
    /// part's content from any snapshot, its layers are not read, so the result does not show that they are intact.
    pub async fn tablet_digests(&self, snapshot: &SnapshotId, name: &str) -> Result<Arc<[TabletDigest]>> {
        if Point::parse(name).is_some() {
            return digests_in(self.tablets(snapshot, name).await?).await;
        }
        let part = self.open_part(snapshot, name).await?;
        let cache = self.summary_cache.as_ref().zip(part.content_key());
        if let Some(known) = cache.and_then(|(cache, key)| cache.digests(key)) {
            return Ok(known);
        }
        let (open, parts) = ([self.read_on(part).await?].into(), VecDeque::new());
        let reader =
            TabletReader { repository: self, snapshot, open, parts, wanted: None, replay: None, others: Vec::new() };
        let found = digests_in(reader).await?;
        cache.inspect(|(cache, key)| cache.record_digests(*key, Arc::clone(&found)));
        Ok(found)
    }

    /// Like [`Repository::manifest`]; `None` if the cache knows that the part has no tablet that `is_needed`.
    pub(super) async fn manifest_if_needed(
        &self,
        snapshot: &SnapshotId,
        name: &str,
        is_needed: Option<&(dyn Fn(u64) -> bool + Sync)>,
    ) -> Result<Option<ManifestReader>> {
        let part = self.open_part(snapshot, name).await?;
        let known = self.summary_cache.as_ref().zip(part.content_key()).and_then(|(cache, key)| cache.digests(key));
        if known.zip(is_needed).is_some_and(|(known, is_needed)| !known.iter().any(|one| is_needed(one.tablet_id))) {
            return Ok(None);
        }
        self.read_on(part).await.map(Some)
    }
}

async fn digests_in(mut reader: TabletReader<'_>) -> Result<Arc<[TabletDigest]>> {
    let mut found = Vec::new();
    while let Some(tablet) = reader.next().await? {
        found.push(TabletDigest::of(&tablet));
    }
    Ok(found.into())
}
