//! Writes and releases the repository lease of a backup or restore.
//!
//! Only an incremental backup requires its lease. A restore must also work from storage that is full or refuses
//! writes, and a full backup's uncommitted uploads are not pruned for a week even without a lease.

use crate::job::lease::{self, LEASE_TIMEOUT, is_active};
use crate::job_context::{JobContext, gone, with_timeout};
use coffer_proto::ids::RepositoryId;
use coffer_repo::SnapshotId;
use coffer_stdx::{Error, Result};
use coffer_store::requests::Activity;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Maximum delay before a failed renewal or release is retried.
pub(crate) const RETRY_AFTER: Duration = Duration::from_secs(10);

/// Locked during each write, so that no renewal overtakes the release.
#[derive(Default)]
pub(crate) struct JobLease(Mutex<Held>);

#[derive(Default)]
struct Held {
    bases: Vec<SnapshotId>,
    is_written: bool,
    /// Whether its release has begun, so that it must not be written again.
    released: bool,
    is_deleted: bool,
}

impl JobLease {
    pub(crate) async fn write(&self, job: &JobContext, new_bases: Option<Vec<SnapshotId>>) -> Result<()> {
        let Some((repository, name)) = location(job) else { return Ok(()) };
        let (meta, id, mut held) = (&job.context.meta, job.id, self.0.lock().await);
        if held.released || !meta.view(|state| is_active(state, id)) {
            return Ok(());
        }
        if let Some(bases) = new_bases {
            held.bases = bases;
        }
        let duration_ms = job.context.config.repository_lease_s.get() * 1_000;
        let content =
            meta.view(|state| lease::content(state, state.job(id).ok_or_else(|| gone(id))?, &held.bases, duration_ms))?;
        job.open_for_lease(repository).await?.put_lease(&name, &content).await?;
        held.is_written = true;
        Ok(())
    }

    /// Whether this leader has written the lease. Waits for a write that is in progress.
    pub(crate) async fn is_written(&self) -> bool {
        self.0.lock().await.is_written
    }

    /// Releases the lease, which an earlier leader may have taken.
    pub(crate) async fn release(&self, job: &JobContext) {
        job.context.shared.lease_attempts.record(job.id);
        let Some((repository, name)) = location(job) else { return };
        let release = async {
            if std::mem::replace(&mut self.0.lock().await.released, true) {
                return Ok(());
            }
            delete(job, repository, &name).await?;
            self.0.lock().await.is_deleted = true;
            Ok::<(), Error>(())
        };
        match tokio::time::timeout(LEASE_TIMEOUT, release).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => tracing::warn!(job = job.id.0, %error, "cannot release the job's lease; retrying"),
            Err(_) => tracing::warn!(job = job.id.0, "releasing the job's lease timed out; retrying"),
        }
        job.context.shared.lease_attempts.record_unreleased(job.id, name.clone());
        tokio::spawn(Activity::current().scope(retry_release(job.clone(), repository, name)));
    }

    /// Releases the lease of a backup that has written its info, or else [voids](coffer_repo::Repository::void_lease) it.
    pub(crate) async fn release_or_void(&self, job: &JobContext) -> Result<()> {
        self.release(job).await;
        let Some((repository, name)) = location(job) else { return Ok(()) };
        let mut held = self.0.lock().await;
        if held.is_deleted {
            return Ok(());
        }
        held.released = true;
        with_timeout(async { job.open_for_lease(repository).await?.void_lease(&name).await }).await
    }
}

/// The repository and the name of the lease. `None` if the repository is READ ONLY or gone.
fn location(job: &JobContext) -> Option<(RepositoryId, String)> {
    job.context.meta.view(|state| {
        let record = state.job(job.id)?;
        let repository = state.repositories.get(&record.repository()).filter(|found| !found.read_only)?;
        Some((repository.id, lease::name(state, record)?))
    })
}

async fn delete(job: &JobContext, repository: RepositoryId, name: &str) -> Result<()> {
    job.open_for_lease(repository).await?.release_lease(name).await
}

/// Retries a failed release until the lease expires, because the lease blocks deletions by other clusters.
async fn retry_release(job: JobContext, repository: RepositoryId, name: String) {
    let expiry = Instant::now() + Duration::from_secs(job.context.config.repository_lease_s.get());
    while Instant::now() < expiry {
        tokio::time::sleep(RETRY_AFTER).await;
        let release = delete(&job, repository, &name);
        if !job.context.meta.view(|state| is_active(state, job.id)) && with_timeout(release).await.is_ok() {
            break;
        }
    }
    job.context.shared.lease_attempts.forget_unreleased(job.id);
}
