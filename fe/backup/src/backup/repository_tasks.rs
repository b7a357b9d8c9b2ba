//! The tasks of a backup that the leader runs itself: writing `__meta`, committing, and cleaning up after a cancellation.

use super::bases::Bases;
use super::commit::Commit;
use super::leased_bases::{LeasedBases, record_of};
use super::{snapshot, tally};
use crate::job::action::Key;
use crate::job::lease;
use crate::job_context::{JobContext, with_longer_timeout};
use crate::job_lease::JobLease;
use crate::repository::weakening::locks;
use coffer_fe_cluster::protection::LOCK_RETENTION;
use coffer_fe_meta::catalog::job::{BackupJob, Sweep};
use coffer_fe_meta::command::{Extension, JobChange};
use coffer_repo::{PackPrefix, Repository, SnapshotId};
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;
use futures::FutureExt;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a broker may still complete a write after its client is gone.
const LATE_WRITE_GRACE: Duration = Duration::from_millis(1_500);
/// How long after the start of its commit a cancelled backup may still delete its intact snapshot.
const WITHDRAWAL_WINDOW_MS: u64 = 5 * 60_000;

pub(super) async fn write_meta(job: &JobContext) -> Result<String> {
    let record = record_of(job)?;
    let commit = job.context.meta.view(|state| Commit::new(state, &record))?;
    commit.save_meta(&job.open(Key::Meta, record.repository).await?).await
}

pub(super) async fn commit(job: &JobContext, bases: &LeasedBases) -> Result<()> {
    let record = record_of(job)?;
    let writing = write_info(job, &record, bases).boxed();
    // With S3 Object Lock the commit makes two requests per pack, so only the job's timeout bounds it.
    if uses_object_lock(job) || locks::known(&job.context, record.repository).0.is_some() {
        return writing.await;
    }
    // Rewriting the manifests gets a millisecond per file, which is about 300 kB/s.
    with_longer_timeout(Duration::from_millis(record.files), writing).await
}

fn uses_object_lock(job: &JobContext) -> bool {
    job.repository_properties().iter().any(|properties| properties.contains_key(LOCK_RETENTION))
}

async fn write_info(job: &JobContext, record: &BackupJob, leased: &LeasedBases) -> Result<()> {
    let context = &job.context;
    let mut commit = context.meta.view(|state| Commit::new(state, record))?;
    let (repository, none) = (job.open(Key::Info, record.repository).await?, Bases::default());
    let bases = leased.get(job).await?.unwrap_or(&none);
    let tallied = tally::take(context, &repository, record, &bases.tallied()).boxed().await?;
    commit.tally = tallied.as_ref().map(|tallied| tallied.tally.clone());
    let (published, locking) = futures::join!(
        commit.publish(&repository, bases),
        locks::refresh(context, record.repository, &repository, false).boxed()
    );
    let (published, repository) = (published?, locking?);
    // The info now protects the snapshot's objects. Locking takes long, and the lease keeps drops away until it ends.
    if repository.object_lock().is_some() {
        repository.confirm(published).await?;
        leased.lease.release_or_void(job).await?;
    } else {
        let (confirmed, released) = futures::join!(repository.confirm(published), leased.lease.release_or_void(job));
        confirmed.and(released)?;
    }
    locks::record_write(context, record.repository, record.db, &repository).await?;
    context.state_of(record.repository).unindexed.fetch_add(1, Ordering::Relaxed);
    let Some(tallied) = tallied else { return Ok(()) };
    tally::announce(context, &repository, record, &tallied).boxed().await
}

/// Keeps the uploads of an interrupted job for the next one. Returns false if it has none that can be kept.
async fn keep_uploads(job: &JobContext, repository: &Repository, own_lease: &JobLease) -> Result<bool> {
    let lease_ms = job.context.config.repository_lease_s.get() * 1_000;
    let wanted = job.context.meta.view(|state| {
        let uploads = state.leftover(job.id).filter(|one| !one.is_discarded)?.uploads()?;
        Some(lease::of_uploads(state, job.id, uploads, lease_ms))
    });
    let Some((name, lease)) = wanted.transpose()? else { return Ok(false) };
    // A renewal that is still on its way would shorten the lease again.
    own_lease.is_written().await;
    let saved = match repository.keep_uploads(&name, &lease).await {
        Err(error) if !error.kind().is_transient() => {
            tracing::warn!(job = job.id.0, %error, "cannot keep the uploads of an interrupted backup");
            None
        }
        saved => saved?,
    };
    let change = saved.map_or(JobChange::Discard, |(bytes, newest_ms)| JobChange::Saved { bytes, newest_ms });
    job.context.propose(Extension::Job { job: job.id, change }).await.map(|_| saved.is_some())
}

pub(super) async fn remove_leftovers(job: &JobContext, own_lease: &JobLease) -> Result<()> {
    let record = record_of(job)?;
    let repository = match job.open(Key::Leftovers, record.repository).await {
        // Skip the cleanup if the repository was dropped. Otherwise return the error, as it may only be unmounted.
        Err(_) if job.context.repository(record.repository).is_err() => return Ok(()),
        opened => opened?,
    };
    let (id, meta) = (SnapshotId::new(&record.label, &record.timestamp)?, snapshot::meta(&record));
    let packs: PackPrefix = record.pack_prefix.parse()?;
    if keep_uploads(job, &repository, own_lease).boxed().await? {
        return Ok(());
    }
    let (remover, was_kept) =
        job.context.meta.view(|state| (lease::remover(state, job.clock.now_ms()), state.were_uploads_kept(job.id)));
    // Later jobs may use the packs, so they go only through the collector.
    if was_kept && repository.discard_uploads(&id, packs, &remover).boxed().await? {
        return Ok(());
    }
    let remove = || async {
        if record.times.transfer_finished == 0 {
            repository.abandon(&id, &packs, &meta).await
        } else if is_cleanup_late(&record, now_ms()) && repository.keep_if_complete(&id, &packs, &meta).boxed().await? {
            tracing::warn!(snapshot = %id, "keeping the complete snapshot of a cancelled backup");
            Ok(())
        } else {
            repository.withdraw(&id, &packs, &meta, &remover).await
        }
    };
    remove().await?;
    // Delete a second time, because a broker may still have been completing a write for a stopped backend.
    tokio::time::sleep(LATE_WRITE_GRACE).await;
    remove().await
}

/// Whether a cancelled job's snapshot may have been listed as OK for so long that people or COPY jobs rely on it. An
/// outage, a hold or an Object Lock can delay the cleanup by days.
fn is_cleanup_late(job: &BackupJob, now_ms: u64) -> bool {
    job.sweep != Sweep::No || now_ms.abs_diff(job.times.transfer_finished) > WITHDRAWAL_WINDOW_MS
}
