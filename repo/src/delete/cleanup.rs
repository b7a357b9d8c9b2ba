//! Removes the leftovers of a failed or cancelled backup job.
//!
//! `__info_` is the first to be deleted, so a crash never leaves a snapshot that looks complete. Packs, `__meta_` and
//! manifest parts follow. The cleanup is idempotent, and [`crate::read::ownership`] protects other jobs' objects.

use crate::delete::collector::Collector;
use crate::delete::garbage::{Garbage, GarbageObject};
use crate::delete::removal::marker_for;
use crate::format::layout::{ObjectKind, PackPrefix, SnapshotId, SnapshotObject};
use crate::format::meta::SnapshotMeta;
use crate::protect::lease::Remover;
use crate::read::ownership::{self, Owned, Owner};
use crate::read::survey::evidence_of_meta;
use crate::repository::Repository;
use crate::repository::objects::unless_transient;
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
        for is_meta in [true, false] {
            let objects = owned.objects.iter().filter(|found| (found.object.kind == ObjectKind::Meta) == is_meta);
            self.delete_all(objects.map(|found| self.layout.path_of(snapshot, &found.object)).collect()).await?;
        }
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
    /// may have taken the snapshot as a base, so referenced packs are kept. `Conflict` if the snapshot is held and intact.
    pub async fn withdraw(
        &self,
        snapshot: &SnapshotId,
        packs: &PackPrefix,
        meta: &SnapshotMeta,
        remover: &Remover,
    ) -> Result<()> {
        let folder = self.survey(snapshot).await?;
        let owned = ownership::decide(&folder, owner(snapshot, packs, meta)?);
        let mut collector = Collector::new(self, remover);
        let mut garbage = self.garbage_of(snapshot, &owned).await?;
        let marker = self.unlink_cancelled(snapshot, *packs, &owned, &garbage, &mut collector).await?;
        garbage.objects.entry(snapshot.clone()).or_default().extend(marker);
        let scan = collector.scan().await?;
        collector.mark(&scan, &mut garbage).await?;
        collector.sweep(&mut garbage).await?;
        // A lock or a lease may have kept the meta of a job that never wrote its info. Only a marker explains that later.
        let is_left =
            |object: &SnapshotObject| object.kind == ObjectKind::Meta && !garbage.has_object(snapshot, object);
        if scan.folder(snapshot).may_have_lost_info() && owned.objects.iter().any(|found| is_left(&found.object)) {
            let (marker, bytes) = marker_for(snapshot, &owned, *packs)?;
            if let Err(error) = unless_transient(self.put_small(&self.layout.path_of(snapshot, &marker), bytes).await)?
            {
                tracing::warn!(%snapshot, %error, "the leftovers of a cancelled backup will be reported as a lost info");
            }
        }
        Ok(())
    }

    /// Deletes the info, after writing a `__drop_` marker unless there is one. Returns the new marker. The job may have
    /// released its lease already, and without either, VERIFY would report that a snapshot has lost its info.
    async fn unlink_cancelled(
        &self,
        snapshot: &SnapshotId,
        job: PackPrefix,
        owned: &Owned<'_>,
        contents: &Garbage,
        collector: &mut Collector<'_>,
    ) -> Result<Option<GarbageObject>> {
        if owned.infos().is_empty() {
            return Ok(None);
        }
        let (mut written, (marker, bytes)) = (None, marker_for(snapshot, owned, job)?);
        let path = self.layout.path_of(snapshot, &marker);
        if owned.objects.iter().all(|found| found.object.kind != ObjectKind::Drop) {
            // A cancelled backup must disappear even from storage that refuses writes.
            let put = unless_transient(self.put_small(&path, bytes.clone()).await)?;
            collector.unwritten_marker = put.is_err().then(|| (path.clone(), bytes));
            written = Some(GarbageObject { object: marker, jobs: owned.jobs.clone() });
        }
        let unlink = async {
            self.check_not_held_intact(snapshot, owned, contents).await?;
            self.delete_infos(snapshot, owned).await
        };
        let Err(refusal) = unlink.await else { return Ok(written) };
        // A held or locked snapshot stays, and must not look half dropped. After a timeout the info may be gone.
        if written.is_some()
            && !refusal.kind().is_transient()
            && let Err(error) = self.delete(path, false).await
        {
            tracing::warn!(%snapshot, %error, "the drop marker of a snapshot that stays cannot be deleted");
        }
        Err(refusal)
    }

    /// A hold keeps the snapshot, which a copy of this cluster may have finished. It does not keep one that fails the
    /// checks of a commit, because that would be listed as OK.
    async fn check_not_held_intact(&self, snapshot: &SnapshotId, owned: &Owned<'_>, contents: &Garbage) -> Result<()> {
        let Err(held) = unless_transient(self.check_not_held(snapshot).await)? else { return Ok(()) };
        if self.is_broken(snapshot, owned, contents).await? { Ok(()) } else { Err(held) }
    }

    pub(super) async fn is_broken(&self, snapshot: &SnapshotId, owned: &Owned<'_>, contents: &Garbage) -> Result<bool> {
        Ok(self.is_being_deleted(snapshot, owned, contents).await? || self.lacks_objects(snapshot).await?)
    }
}

pub(super) fn owner(snapshot: &SnapshotId, packs: &PackPrefix, meta: &SnapshotMeta) -> Result<Owner> {
    let mut job = evidence_of_meta(meta);
    job.jobs = [*packs].into();
    job.names.insert(meta_object(snapshot, meta)?.name());
    Ok(Owner::Job(job))
}
