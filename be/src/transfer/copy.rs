//! The `Copies` service: moves and repairs packs between two repositories. It keeps no state.

use crate::config::Config;
use crate::tablet::TabletStore;
use crate::transfer::{blocking, open_known};
use coffer_proto::v1::copies_server::Copies;
use coffer_proto::{status, v1};
use coffer_repo::Repository;
use coffer_repo::copy::{LocalMover, Mover};
use coffer_repo::verify::{PackContents, PackDamage};
use coffer_stdx::per_process::PerProcess;
use coffer_stdx::{Error, Result, background};
use coffer_store::requests::Activity;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, stream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

/// Limits concurrent transfers across all jobs, and with that their memory.
static TRANSFERS: PerProcess<Semaphore> = PerProcess::new(|| Semaphore::new(4));
/// The same for copies of an archive, which must not wait for transfers of a low priority.
static ARCHIVE_TRANSFERS: PerProcess<Semaphore> = PerProcess::new(|| Semaphore::new(4));

#[derive(Clone)]
pub(crate) struct CopiesService {
    store: Arc<TabletStore>,
    config: Arc<Config>,
}

impl CopiesService {
    pub(crate) fn new(store: Arc<TabletStore>, config: Arc<Config>) -> CopiesService {
        CopiesService { store, config }
    }

    async fn open(&self, work: &v1::CopyPacks) -> Result<(Repository, Repository)> {
        futures::try_join!(
            open_known(&self.config, work.source.as_ref(), &work.source_repository),
            open_known(&self.config, work.target.as_ref(), &work.target_repository)
        )
    }

    /// A directory that is emptied at the next start.
    async fn scratch(&self) -> Result<PathBuf> {
        let store = Arc::clone(&self.store);
        blocking("a directory for repairs", move || {
            let dir = store.disk_with_most_free_space()?.layout().cache();
            Ok(std::fs::create_dir_all(&dir).map(|()| dir)?)
        })
        .await
    }

    async fn copy(self, work: v1::CopyPacks, done: Arc<AtomicU64>) -> Result<String> {
        if work.source.as_ref().is_some_and(|storage| Activity::of_task(&storage.task_id) == Activity::ArchiveCopy) {
            let _permit = ARCHIVE_TRANSFERS.acquire().await;
            return self.move_packs(work, done).await;
        }
        let _permit = TRANSFERS.acquire().await;
        background::run(self.move_packs(work, done).boxed()).await
    }

    async fn move_packs(self, work: v1::CopyPacks, done: Arc<AtomicU64>) -> Result<String> {
        let (packs, (source, target)) = (serde_json::from_str(&work.packs).map_err(bad_json)?, self.open(&work).await?);
        // Only a repair needs the directory, so a full or failed disk does not stop a copy.
        let scratch = self.scratch().await.unwrap_or_else(|_| std::env::temp_dir());
        let mover = LocalMover::new(source, target, scratch, move |bytes| _ = done.fetch_add(bytes, Ordering::Relaxed));
        serde_json::to_string(&mover.transfer(packs).await?).map_err(bad_json)
    }

    async fn refill(&self, work: v1::CopyPacks) -> Result<String> {
        let packs: Vec<(PackContents, PackDamage)> = serde_json::from_str(&work.packs).map_err(bad_json)?;
        let ((source, target), scratch, mut remaining) = (self.open(&work).await?, self.scratch().await?, Vec::new());
        for (pack, damage) in packs {
            remaining.extend(target.repair_from(&source, &pack, damage, &scratch).await?);
        }
        serde_json::to_string(&remaining).map_err(bad_json)
    }
}

fn bad_json(error: serde_json::Error) -> Error {
    Error::invalid(format!("the list of packs is not valid: {error}"))
}

#[tonic::async_trait]
impl Copies for CopiesService {
    type TransferStream = BoxStream<'static, Result<v1::CopyProgress, Status>>;

    async fn transfer(&self, request: Request<v1::CopyPacks>) -> Result<Response<Self::TransferStream>, Status> {
        let done = Arc::new(AtomicU64::new(0));
        let copying = self.clone().copy(request.into_inner(), Arc::clone(&done)).boxed();
        let next = |running: Option<(BoxFuture<'static, Result<String>>, Arc<AtomicU64>)>| async move {
            let (mut copying, done) = running?;
            let outcome = tokio::time::timeout(crate::limits::PROGRESS_INTERVAL, &mut copying).await.ok();
            let (bytes, rest) = (done.load(Ordering::Relaxed), outcome.is_none().then_some((copying, done)));
            let message = outcome.transpose().map(|damaged| v1::CopyProgress { bytes, damaged });
            Some((message.map_err(|error| status::to_status(&error)), rest))
        };
        Ok(Response::new(stream::unfold(Some((copying, done)), next).boxed()))
    }

    async fn repair(&self, request: Request<v1::CopyPacks>) -> Result<Response<v1::PacksRepaired>, Status> {
        let damage = self.refill(request.into_inner()).await.map_err(|error| status::to_status(&error))?;
        Ok(Response::new(v1::PacksRepaired { damage }))
    }
}
