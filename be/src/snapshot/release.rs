//! Removes a job's data from this backend: a tablet's hard links once it is uploaded, and the rest when the job ends.
//! Missing files are ignored, so removal is idempotent. If a crash or a failed data directory leaves files behind, the
//! backend later reports to the leader that the job still owns data.

use crate::snapshot::bundle::bundles;
use crate::tablet::TabletStore;
use crate::task::blocking;
use crate::task::context::TaskContext;
use coffer_proto::v1;
use coffer_proto::v1::task_result::Output;
use coffer_stdx::{Result, fsx};
use std::collections::HashSet;
use std::sync::Arc;

pub async fn run(ctx: &TaskContext, work: v1::ReleaseJob) -> Result<Output> {
    let store = Arc::clone(&ctx.store);
    blocking(move || remove(&store, work.job_id)).await?;
    Ok(Output::Tablets(v1::TabletsDone::default()))
}

/// Remove the links of uploaded tablets, so that files replaced by compaction take no space for the rest of the job.
/// The metas are small and stay until the job is released.
pub async fn unlink(ctx: &TaskContext, work: v1::UnlinkSnapshots) -> Result<Output> {
    let (store, job) = (Arc::clone(&ctx.store), work.job_id);
    let remove = move || -> Result<()> {
        let wanted: HashSet<u64> = work.tablet_ids.iter().copied().collect();
        for bundle in bundles(&store, job, &work.tablet_ids)? {
            for snapshot in bundle.snapshots()?.filter(|snapshot| wanted.contains(&snapshot.tablet())) {
                let meta = snapshot.meta()?;
                meta.files().try_for_each(|file| fsx::remove(&snapshot.file_path(&file.name)))?;
            }
        }
        Ok(())
    };
    blocking(remove).await?;
    Ok(Output::Tablets(v1::TabletsDone::default()))
}

/// Remove the job's directories from all usable disks. Continues after an error and returns the first one.
fn remove(store: &TabletStore, job: u64) -> Result<()> {
    let mut outcome = Ok(());
    for disk in store.usable_disks() {
        let layout = disk.layout();
        disk.forget_kept_tablets(job);
        for path in [layout.snapshot_job(job), layout.restore_job(job)] {
            outcome = outcome.and(fsx::remove(&path));
        }
    }
    outcome
}
