//! Finds what interrupted backups have uploaded, once under each leader, and offers it to the upload tasks.

use super::leased_bases::record_of;
use crate::job::lease;
use crate::job_context::{JobContext, with_timeout};
use coffer_fe_meta::catalog::job::{BackupJob, BackupState, UploadPart};
use coffer_fe_meta::catalog::long_jobs;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{BackendId, JobId, TabletId};
use coffer_proto::v1;
use coffer_repo::{PackId, Repository, SnapshotId, TabletRecord, Uploads};
use coffer_stdx::{Error, Result};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;

/// How long a backup waits for the cleanup of the one that it continues.
const CLEANUP_WAIT: Duration = Duration::from_secs(120);
/// Maximum backends that compare their files with the uploaded ones at once.
const COMPARISONS: usize = 16;

#[derive(Default)]
pub(super) struct Continued(OnceCell<Arc<Uploads>>);

/// The uploads that a job may reuse, newest first.
fn earlier(state: &State, job: JobId) -> impl Iterator<Item = (JobId, &long_jobs::Uploads)> {
    let leftovers = state.job(job).filter(|job| job.is_active()).into_iter().flat_map(|job| state.leftovers_for(job));
    leftovers.filter_map(|(id, leftover)| Some((id, leftover.uploads()?)))
}

/// Prolongs the leases of the uploads that a job may reuse. Returns those that still have one, newest first.
pub(super) async fn prolong_leases(job: &JobContext) -> Result<Vec<(JobId, long_jobs::Uploads)>> {
    let lease_ms = job.context.config.repository_lease_s.get() * 1_000;
    let (wanted, repository) = job.context.meta.view(|state| {
        let saved = earlier(state, job.id).filter(|(_, uploads)| uploads.saved_bytes.is_some());
        let wanted =
            saved.map(|(id, uploads)| Ok((id, uploads.clone(), lease::of_uploads(state, id, uploads, lease_ms)?)));
        (wanted.collect::<Result<Vec<_>>>(), state.backups.get(&job.id).map(|record| record.repository))
    });
    let (wanted, mut leased) = (wanted?, Vec::new());
    let Some(repository) = repository.filter(|_| !wanted.is_empty()) else { return Ok(leased) };
    let repository = job.open_for_lease(repository).await?;
    for (id, uploads, (name, lease)) in wanted {
        leased.extend(repository.prolong_lease(&name, &lease).await?.then_some((id, uploads)));
    }
    Ok(leased)
}

impl Continued {
    /// Tells `backend` which files its upload task need not send.
    pub(super) async fn offer(
        &self,
        job: &JobContext,
        backend: BackendId,
        part: u32,
        tablets: Vec<TabletId>,
    ) -> Result<()> {
        let uploads = self.0.get_or_try_init(|| collect_or_nothing(job).boxed()).await?;
        let Some(mut offer) = offer_of(job, uploads, tablets).await? else { return Ok(()) };
        offer.part = part;
        job.call_resume(backend, async |mut client| client.offer(offer).await).await.map(drop)
    }
}

/// `None` if there is nothing to offer.
async fn offer_of(
    job: &JobContext,
    uploads: &Arc<Uploads>,
    tablets: Vec<TabletId>,
) -> Result<Option<v1::OfferUploads>> {
    if uploads.is_empty() {
        return Ok(None);
    }
    let uploads = Arc::clone(uploads);
    let records =
        tokio::task::spawn_blocking(move || uploads.records(tablets.into_iter().map(|tablet| tablet.0))).await;
    let records = records.map_err(|error| Error::bug(format!("read the records of earlier uploads: {error}")))??;
    let mut offer = v1::OfferUploads::default();
    offer.job_id = job.id.0;
    offer.is_full = !job.context.meta.view(|state| state.backups.get(&job.id).is_some_and(|record| record.incremental));
    offer.records = records.iter().map(|record| record.encode_to_vec().into()).collect();
    Ok(Some(offer).filter(|offer| !offer.records.is_empty()))
}

/// An error that a retry would not cure must not fail a backup that can simply upload everything.
async fn collect_or_nothing(job: &JobContext) -> Result<Arc<Uploads>> {
    let is_ready =
        |state: &State| earlier(state, job.id).all(|(_, uploads)| uploads.saved_bytes.is_some()).then_some(());
    if tokio::time::timeout(CLEANUP_WAIT, job.context.until(is_ready)).await.is_err() {
        tracing::warn!(
            job = job.id.0,
            "the cleanup of an interrupted backup has not ended; its uploads are not reused"
        );
    }
    match with_timeout(collect(job)).await {
        Err(error) if !error.kind().is_transient() => {
            tracing::warn!(job = job.id.0, %error, "cannot reuse the uploads of interrupted backups");
            Ok(Arc::default())
        }
        collected => collected,
    }
}

async fn collect(job: &JobContext) -> Result<Arc<Uploads>> {
    let leased = prolong_leases(job).await?;
    if leased.is_empty() {
        return Ok(Arc::default());
    }
    let (record, live) = (record_of(job)?, job.context.live_backends().await);
    let repository = job.open_for_lease(record.repository).await?;
    let prefixes =
        leased.iter().map(|(_, one)| Ok((one.pack_prefix.parse()?, one.newest_ms))).collect::<Result<_>>()?;
    let mut uploads = Uploads::new(prefixes, job.context.config.meta_dir.clone());
    for (earlier, one) in &leased {
        read_finished(&repository, one, &mut uploads).await?;
        for backend in one.backends.iter().filter(|backend| live.contains(backend)) {
            let mut request = v1::ListUploads::default();
            (request.job_id, request.finished_parts) = (earlier.0, one.manifests.keys().copied().collect());
            read_unfinished(job, *backend, request, &mut uploads).await?;
        }
    }
    repository.check_uploads(&mut uploads).await?;
    if record.incremental {
        return Ok(Arc::new(uploads));
    }
    let shared = Arc::new(uploads);
    let current = current_files(job, &record, &live, &shared).await?;
    let mut uploads = Arc::into_inner(shared).ok_or_else(|| Error::bug("the earlier uploads are still being read"))?;
    uploads.keep_whole_packs(&current);
    Ok(Arc::new(uploads))
}

async fn read_finished(repository: &Repository, earlier: &long_jobs::Uploads, uploads: &mut Uploads) -> Result<()> {
    let snapshot = SnapshotId::new(&earlier.label, &earlier.timestamp)?;
    for part in earlier.manifests.values() {
        repository.read_uploads(uploads, &snapshot, part).await?;
    }
    Ok(())
}

async fn read_unfinished(
    job: &JobContext,
    backend: BackendId,
    request: v1::ListUploads,
    uploads: &mut Uploads,
) -> Result<()> {
    // A backend has the plans of only the few tasks that it was running.
    let list = async |mut client: v1::resume_client::ResumeClient<_>| {
        client.list_uploaded(request).await?.into_inner().try_collect::<Vec<_>>().await
    };
    for encoded in job.call_resume(backend, list).await?.into_iter().flatten().flat_map(|batch| batch.records) {
        let unreadable = |error| Error::bug(format!("read a record from backend {backend}: {error}"));
        uploads.add(&TabletRecord::decode(encoded).map_err(unreadable)?).await?;
    }
    Ok(())
}

/// The number and bytes of the files in each pack that have no rows which were erased since. A tablet that is no longer backed
/// up, or whose backend cannot tell, counts for none.
async fn current_files(
    job: &JobContext,
    record: &BackupJob,
    live: &[BackendId],
    uploads: &Arc<Uploads>,
) -> Result<BTreeMap<PackId, (u64, u64)>> {
    let mut current: BTreeMap<PackId, (u64, u64)> = BTreeMap::new();
    let BackupState::Uploading { parts } = &record.state else { return Ok(current) };
    let compare = |UploadPart { backend, tablets, .. }: UploadPart| async move {
        let Some(offer) = offer_of(job, uploads, tablets).await? else { return Ok(None) };
        job.call_resume(backend, async |mut client| client.find_current_files(offer).await).await
    };
    let asked = Vec::from_iter(parts.values().filter(|part| live.contains(&part.backend)).cloned());
    let mut replies = stream::iter(asked).map(compare).buffer_unordered(COMPARISONS).boxed();
    while let Some(reply) = replies.try_next().await? {
        for share in reply.into_iter().flat_map(|reply| reply.into_inner().packs) {
            let (files, bytes) = current.entry(PackId::from_slice(&share.pack)?).or_default();
            (*files, *bytes) = (*files + share.files, *bytes + share.bytes);
        }
    }
    Ok(current)
}
