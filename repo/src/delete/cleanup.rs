//! Removes the leftovers of a failed or cancelled backup job.
//!
//! `__info_` is deleted first, so a crash never leaves a snapshot that looks complete. Packs, manifest parts and
//! `__meta_` follow. The cleanup is idempotent, and [`crate::read::ownership`] protects other jobs' objects.

use crate::delete::collector::Collector;
use crate::format::layout::{PackPrefix, SnapshotId};
use crate::format::meta::SnapshotMeta;
use crate::protect::lease::Remover;
use crate::read::ownership::{self, Owner};
use crate::read::survey::evidence_of_meta;
use crate::repository::Repository;
use crate::write::writer::meta_object;
use coffer_stdx::Result;

impl Repository {
    /// Removes all objects of a job, including packs that a lost backend never reported. Writes nothing, so it works on
    /// full storage. `meta` is the content of the job's `__meta`. Does not check whether other snapshots use the packs.
    pub async fn delete_leftovers(&self, snapshot: &SnapshotId, packs: &PackPrefix, meta: &SnapshotMeta) -> Result<()> {
        let folder = self.survey(snapshot).await?;
        let owned = ownership::decide(&folder, owner(snapshot, packs, meta)?);
        self.delete_infos(snapshot, &owned).await?;
        self.delete(self.layout.job_packs(packs), true).await?;
        let paths = owned.objects.iter().map(|found| self.layout.path_of(snapshot, &found.object)).collect();
        self.delete_all(paths).await?;
        // Check that the repository is still mounted: deletes on an unmounted file system appear to succeed.
        self.check_there().await
    }

    /// Cleans up after a job that this cluster never tried to commit. If the cluster's metadata was copied or rolled
    /// back, another copy of the cluster may have finished the job. In that case everything is left to DROP SNAPSHOT
    /// and PRUNE. Writes nothing.
    pub async fn abandon(&self, snapshot: &SnapshotId, packs: &PackPrefix, meta: &SnapshotMeta) -> Result<()> {
        if self.objects_of(snapshot).await?.len() + self.packs_of(&[*packs].into()).await?.len() > 0 {
            let remover = Remover::default();
            let mut collector = Collector::new(self, &remover);
            // Set a dummy time: lease expiry does not matter here, and reading the store's clock would need a write.
            collector.clock = Some(0);
            let scan = collector.scan().await?;
            if !scan.strays.is_empty() || collector.roots.values().flatten().any(|root| root.jobs.contains(packs)) {
                tracing::warn!(%snapshot, "keeping the objects of a cancelled backup because a snapshot may use them");
                return Ok(());
            }
        }
        self.delete_leftovers(snapshot, packs, meta).await
    }

    /// Like [`Repository::delete_leftovers`], for a job whose `__info_` object may have been visible. Another backup
    /// may have taken the snapshot as a base, so referenced packs are kept.
    pub async fn withdraw(
        &self,
        snapshot: &SnapshotId,
        packs: &PackPrefix,
        meta: &SnapshotMeta,
        remover: &Remover,
    ) -> Result<()> {
        let folder = self.survey(snapshot).await?;
        let owned = ownership::decide(&folder, owner(snapshot, packs, meta)?);
        self.delete_infos(snapshot, &owned).await?;
        let mut garbage = self.garbage_of(snapshot, &owned).await?;
        let mut collector = Collector::new(self, remover);
        let scan = collector.scan().await?;
        collector.mark(&scan, &mut garbage).await?;
        collector.sweep(&mut garbage).await
    }
}

fn owner(snapshot: &SnapshotId, packs: &PackPrefix, meta: &SnapshotMeta) -> Result<Owner> {
    let mut job = evidence_of_meta(meta);
    job.jobs = [*packs].into();
    job.names.insert(meta_object(snapshot, meta)?.name());
    Ok(Owner::Job(job))
}
