//! Removing what a failed or cancelled backup job left.
//!
//! The info goes first, so that a crash in the middle never leaves a snapshot that looks complete; then packs; then the
//! parts and the meta. Repeating it is harmless. Objects of other jobs are never touched: packs lie in a folder of the
//! job's own, and of the parts and metas under a label and second, which two clusters may use at once, only those that are
//! this job's go: a part names its packs, and a meta their prefix.

use crate::layout::{ObjectKind, PackPrefix, SnapshotId};
use crate::meta::SnapshotMeta;
use crate::repository::Repository;
use crate::writer::meta_object;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::HashSet;

/// Manifest parts looked at and removed at once.
const PARTS_AT_ONCE: usize = 8;

impl Repository {
    /// Remove everything of one job: its info if it got that far, all its packs (also those of backends that died before
    /// they could report them), manifest parts and meta. No task of the job may be running any more; what one writes
    /// later is there to be removed the next time. `meta` is what the job writes as its meta.
    pub async fn delete_leftovers(&self, snapshot: &SnapshotId, packs: &PackPrefix, meta: &SnapshotMeta) -> Result<()> {
        let folder = self.folder(snapshot.label()).await?;
        let (mut kept, mut named) = (HashSet::new(), HashSet::new());
        for (object, _) in &folder {
            if object.kind != ObjectKind::Info || object.timestamp != snapshot.timestamp() {
                continue;
            }
            let info = self.read_info_object(snapshot, object).await?;
            if info.belongs_to(packs) {
                self.delete_object(snapshot, &object.name()).await?;
                named.extend(info.manifests.into_iter().map(|part| part.name));
                named.insert(info.meta.name);
            } else {
                kept.extend(info.manifests.into_iter().map(|part| part.name));
                kept.extend([info.meta.name, object.name()]);
            }
        }
        let path = self.layout.job_packs(packs);
        self.store.delete(&path, true).await.context(|| format!("delete packs below '{path}'"))?;
        let written = meta_object(snapshot, meta)?;
        let left = folder.into_iter().map(|(object, _)| object);
        let left = left.filter(|object| object.timestamp == snapshot.timestamp() && !kept.contains(&object.name()));
        let (named, written) = (&named, &written);
        let removed = stream::iter(left).map(|object| async move {
            let ours = match object.kind {
                _ if named.contains(&object.name()) => true,
                ObjectKind::Manifest(_) => self.is_part_of(snapshot, &object.name(), packs, meta).await?,
                ObjectKind::Meta => object == *written,
                _ => false,
            };
            if ours { self.delete_object(snapshot, &object.name()).await } else { Ok(()) }
        });
        removed.buffer_unordered(PARTS_AT_ONCE).try_collect::<()>().await?;
        // What is not mounted looks removed.
        self.check_there().await
    }

    /// Whether a manifest part names packs of this job; one without any file, whether it has its tablets.
    async fn is_part_of(
        &self,
        snapshot: &SnapshotId,
        name: &str,
        packs: &PackPrefix,
        meta: &SnapshotMeta,
    ) -> Result<bool> {
        let told: Result<bool> = async {
            let (mut part, mut first) = (self.manifest(snapshot, name).await?, None);
            while let Some(tablet) = part.next().await? {
                if let Some(file) = tablet.files().next() {
                    return Ok::<bool, Error>(file.pack_id()?.prefix() == *packs);
                }
                first.get_or_insert(tablet.tablet_id);
            }
            let mut partitions = meta.tables.iter().flat_map(|table| &table.partitions);
            Ok(first.is_some_and(|tablet| partitions.any(|partition| partition.tablets.contains(&tablet))))
        }
        .await;
        match told {
            // Gone meanwhile, or nobody's that can be told.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Corrupt) => Ok(false),
            other => other,
        }
    }

    async fn delete_object(&self, snapshot: &SnapshotId, name: &str) -> Result<()> {
        let path = self.layout.snapshot_object(snapshot.label(), name);
        self.store.delete(&path, false).await.context(|| format!("delete '{path}'"))
    }
}
