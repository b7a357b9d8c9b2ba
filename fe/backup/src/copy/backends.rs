//! Has backends move and repair packs between two repositories.

use crate::context::Context;
use crate::job::batches;
use crate::job::failpoint;
use coffer_fe_meta::catalog::cluster::Backend;
use coffer_fe_meta::catalog::copy::CopyProgress;
use coffer_proto::channel::MAX_FILE_LIST_BYTES;
use coffer_proto::ids::{BackendId, JobId, RepositoryId};
use coffer_proto::v1;
use coffer_proto::v1::copies_client::CopiesClient;
use coffer_repo::copy::{Damaged, Mover, PackCopy};
use coffer_repo::verify::{PackContents, PackDamage};
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use serde::Serialize;
use tokio::sync::{Mutex, watch};

const CALLS_PER_BACKEND: usize = 2;

/// The direction in which a job moves blobs.
#[derive(Clone, Copy)]
pub(crate) struct Route<'a> {
    pub(crate) context: &'a Context,
    /// 0 for the copy of an archive.
    pub(crate) job: JobId,
    pub(crate) source: RepositoryId,
    pub(crate) target: RepositoryId,
}

impl Route<'_> {
    fn request(self, backend: &Backend, packs: &impl Serialize) -> Result<v1::CopyPacks> {
        let (context, packs) = (self.context, serde_json::to_string(packs).map_err(bad_json)?);
        let (source, target) = (context.repository(self.source)?, context.repository(self.target)?);
        let storage = |repository| {
            let spec = context
                .meta
                .view(|state| context.backends.storage_spec(state, repository, &backend.host, backend.id.0))?;
            Ok::<_, Error>(Some(v1::StorageSpec { job_id: self.job.0, task_id: format!("copy/{}", self.job), ..spec }))
        };
        Ok(v1::CopyPacks {
            source: storage(&source)?,
            source_repository: source.remote_name.clone(),
            target: storage(&target)?,
            target_repository: target.remote_name.clone(),
            packs,
        })
    }

    /// Refills the target's damaged packs from the source, and returns the damage that remains.
    pub(crate) async fn repair(
        self,
        backend: BackendId,
        packs: &[PackContents],
        damage: &[PackDamage],
    ) -> Result<Vec<PackDamage>> {
        let pairs: Vec<_> =
            damage.iter().filter_map(|found| Some((packs.iter().find(|pack| pack.id == found.pack)?, found))).collect();
        let backend = self.context.backend(backend)?;
        let work = self.request(&backend, &pairs)?;
        let call = async |channel| {
            CopiesClient::new(channel).max_decoding_message_size(MAX_FILE_LIST_BYTES).repair(work).await
        };
        let reply = self.context.backends.call(&backend, call).await?;
        serde_json::from_str(&reply.into_inner().damage).map_err(bad_json)
    }
}

fn bad_json(error: serde_json::Error) -> Error {
    Error::bug(format!("a list of packs: {error}"))
}

/// Spreads packs over the live backends.
pub(super) struct BackendMover<'a> {
    pub(super) route: Route<'a>,
    pub(super) progress: &'a watch::Sender<CopyProgress>,
    /// Decides which backend gets the first batch.
    pub(super) turn: u64,
}

impl Mover for BackendMover<'_> {
    fn transfer(&self, packs: Vec<PackCopy>) -> BoxFuture<'_, Result<Damaged>> {
        self.spread(packs).boxed()
    }
}

impl BackendMover<'_> {
    /// A backend that fails takes no further batch, and leaves its batch to the others.
    async fn spread(&self, packs: Vec<PackCopy>) -> Result<Damaged> {
        let (context, bytes) = (self.route.context, packs.iter().map(|pack| pack.contents.bytes).sum::<u64>());
        context.shared.lease_attempts.record(self.route.job);
        self.progress.send_modify(|progress| progress.total_bytes = progress.total_bytes.max(progress.bytes + bytes));
        failpoint::wait(&context.config.job_hold_dir, failpoint::BEFORE, || Some("COPYING")).await;
        let mut workers = context.backends_for(&[self.route.source, self.route.target]).await.repeat(CALLS_PER_BACKEND);
        let first = self.turn as usize % workers.len().max(1);
        workers.rotate_left(first);
        let queue =
            Mutex::new(batches::split(packs, workers.len(), |pack| (pack.contents.bytes, pack.contents.blobs.len())));
        let (damaged, mut failure) = (Mutex::default(), Error::unavailable("no backend is alive; see SHOW BACKENDS"));
        while !queue.lock().await.is_empty() {
            if workers.is_empty() {
                return Err(failure);
            }
            let calls: Vec<_> = workers.iter().map(|backend| self.work(*backend, &queue, &damaged)).collect();
            for (backend, outcome) in std::mem::take(&mut workers).into_iter().zip(join_all(calls).await) {
                match outcome {
                    Ok(()) => workers.push(backend),
                    Err(error) => failure = error,
                }
            }
        }
        failpoint::wait(&context.config.job_hold_dir, failpoint::BEGUN, || Some("COPYING")).await;
        Ok(damaged.into_inner())
    }

    async fn work(
        &self,
        backend: BackendId,
        queue: &Mutex<Vec<Vec<PackCopy>>>,
        damaged: &Mutex<Damaged>,
    ) -> Result<()> {
        loop {
            let (Some(batch), mut counted) = (queue.lock().await.pop(), 0) else { return Ok(()) };
            match self.send(backend, &batch, &mut counted).await {
                Ok(found) => {
                    self.progress.send_modify(|progress| {
                        progress.packs += batch.len().saturating_sub(found.len()) as u64;
                        progress.retrying = None;
                    });
                    damaged.lock().await.extend(found);
                }
                Err(error) => {
                    self.progress.send_modify(|progress| progress.bytes -= counted);
                    queue.lock().await.push(batch);
                    return Err(error);
                }
            }
        }
    }

    /// `counted` is what this call has added to the job's progress.
    async fn send(&self, backend: BackendId, batch: &[PackCopy], counted: &mut u64) -> Result<Damaged> {
        let backend = self.route.context.backend(backend)?;
        let work = self.route.request(&backend, &batch)?;
        let call = |channel| async move {
            let mut replies = CopiesClient::new(channel).transfer(work).await?.into_inner();
            while let Some(reply) = replies.message().await? {
                let more = reply.bytes.saturating_sub(*counted);
                *counted += more;
                self.progress.send_modify(|progress| {
                    progress.bytes += more;
                    progress.retrying.take_if(|_| more > 0);
                });
                if let Some(damaged) = reply.damaged {
                    return Ok(damaged);
                }
            }
            Err(tonic::Status::unavailable("a copy ended without a result"))
        };
        serde_json::from_str(&self.route.context.backends.call(&backend, call).await?).map_err(bad_json)
    }
}
