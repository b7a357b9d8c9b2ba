//! Removes what a failed or cancelled backup job left.
//!
//! The info is deleted first, so a crash never leaves a snapshot that looks complete. Packs follow, then manifest parts and
//! the meta. The cleanup is idempotent, and [`crate::ownership`] keeps it away from other jobs' objects.

use crate::layout::{PackPrefix, SnapshotId};
use crate::meta::SnapshotMeta;
use crate::ownership::{self, Owner};
use crate::repository::Repository;
use crate::survey::evidence_of_meta;
use crate::writer::meta_object;
use coffer_stdx::Result;
use coffer_stdx::error::Context;

impl Repository {
    /// Remove everything of one job: its info if it got that far, all its packs (also those of backends that died before
    /// they could report them), manifest parts and meta. No task of the job may be running any more; what one writes
    /// later is there to be removed the next time. `meta` is what the job writes as its meta.
    pub async fn delete_leftovers(&self, snapshot: &SnapshotId, packs: &PackPrefix, meta: &SnapshotMeta) -> Result<()> {
        let folder = self.survey(snapshot).await?;
        let mut job = evidence_of_meta(meta);
        job.jobs = [*packs].into();
        job.names.insert(meta_object(snapshot, meta)?.name());
        let (mut roots, mut rest) = (Vec::new(), Vec::new());
        for found in ownership::decide(&folder, Owner::Job(job)).objects {
            let paths = if found.is_root() { &mut roots } else { &mut rest };
            paths.push(self.layout.snapshot_object(snapshot.label(), &found.object.name()));
        }
        self.delete_all(roots).await?;
        let path = self.layout.job_packs(packs);
        self.store.delete(&path, true).await.context(|| format!("delete packs below '{path}'"))?;
        self.delete_all(rest).await?;
        // Deletes on an unmounted file system appear to succeed.
        self.check_there().await
    }
}
