//! The leader's own repository tasks: writing `__meta`, committing, and cleaning up after a cancelled backup.

use super::Runner;
use crate::backup::bases::Bases;
use crate::backup::commit::Commit;
use crate::backup::snapshot;
use crate::job::action::Key;
use crate::job::lease;
use crate::schedule::tally;
use coffer_fe_meta::catalog::job::{BackupJob, Sweep};
use coffer_proto::ids::JobId;
use coffer_repo::{PackPrefix, SnapshotId};
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use std::time::Duration;

/// Timeout for one attempt to write or remove a snapshot's metadata.
const REPOSITORY_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a broker may still complete a write after its client is gone.
const LATE_WRITE_GRACE: Duration = Duration::from_millis(1_500);
/// How long after the start of its commit a cancelled backup may still delete its intact snapshot.
const WITHDRAWAL_WINDOW_MS: u64 = 5 * 60_000;

/// Whether a cancelled job's snapshot may have been listed as OK for so long that people or COPY jobs rely on it. An
/// outage, a hold or an Object Lock can delay the cleanup by days.
fn is_cleanup_late(job: &BackupJob, now_ms: u64) -> bool {
    job.sweep != Sweep::No || now_ms.abs_diff(job.times.transfer_finished) > WITHDRAWAL_WINDOW_MS
}

impl Runner {
    pub(super) async fn write_meta(&self, job: JobId) -> Result<String> {
        let job = self.backup(job)?;
        let commit = self.context.meta.view(|state| Commit::new(state, &job))?;
        commit.save_meta(&self.open(job.id, Key::Meta, job.repository).await?).await
    }

    pub(super) async fn write_info(&self, job: JobId) -> Result<()> {
        let job = self.backup(job)?;
        let mut commit = self.context.meta.view(|state| Commit::new(state, &job))?;
        let (repository, none) = (self.open(job.id, Key::Info, job.repository).await?, Bases::default());
        let bases = self.bases(job.id).await?.unwrap_or(&none);
        let tallied = tally::take(&self.context, &repository, &job, &bases.tallied()).boxed().await?;
        commit.tally = tallied.as_ref().map(|tallied| tallied.tally.clone());
        let published = commit.publish(&repository, bases).await?;
        // The info now protects the snapshot's objects. Locking takes long, and the lease keeps drops away until it ends.
        if self.uses_object_lock(job.id) {
            repository.confirm(published).await?;
        } else {
            futures::join!(repository.confirm(published), self.release_lease(job.id)).0?;
        }
        self.context.unindexed.add(job.repository, 1);
        let Some(tallied) = tallied else { return Ok(()) };
        tally::announce(&self.context, &repository, &job, &tallied).boxed().await
    }

    /// The extra time that a commit gets for rewriting the manifests: a millisecond per file, or about 300 kB/s.
    pub(super) fn time_for_manifests(&self, job: JobId) -> Duration {
        Duration::from_millis(self.context.meta.view(|state| state.backups.get(&job).map_or(0, |job| job.files)))
    }

    pub(super) async fn remove_leftovers(&self, job: JobId) -> Result<()> {
        let job = self.backup(job)?;
        let id = SnapshotId::new(&job.label, &job.timestamp)?;
        let packs: PackPrefix = job.pack_prefix.parse()?;
        let meta = snapshot::meta(&job);
        match self.open(job.id, Key::Leftovers, job.repository).await {
            Ok(repository) => {
                let remover = self.context.meta.view(|state| lease::remover(state, self.clock.now_ms()));
                let remove = || async {
                    match job.times.transfer_finished {
                        0 => repository.abandon(&id, &packs, &meta).await,
                        _ if is_cleanup_late(&job, now_ms())
                            && repository.has_intact_snapshot(&id, &packs, &meta).await? =>
                        {
                            tracing::warn!(snapshot = %id, "keeping the complete snapshot of a cancelled backup");
                            repository.lock_if_unlocked(&repository.read_info(&id).await?).await
                        }
                        _ => repository.withdraw(&id, &packs, &meta, &remover).await,
                    }
                };
                remove().await?;
                // Delete a second time, because a broker may still have been completing a write for a stopped backend.
                tokio::time::sleep(LATE_WRITE_GRACE).await;
                remove().await
            }
            // Skip the cleanup if the repository was dropped. Otherwise return the error, as it may only be unmounted.
            Err(_) if !self.context.meta.view(|state| state.repositories.contains_key(&job.repository)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

pub(super) async fn with_timeout<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    with_longer_timeout(Duration::ZERO, work).await
}

pub(super) async fn with_longer_timeout<T>(extra: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    let limit = REPOSITORY_TIMEOUT + extra;
    let late = |_| Error::timeout(format!("the repository took longer than {} s", limit.as_secs()));
    tokio::time::timeout(limit, work).await.map_err(late)?
}
