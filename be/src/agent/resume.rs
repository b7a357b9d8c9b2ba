//! The `Resume` service: keeps the work of interrupted jobs, and passes it on to the jobs that continue them.

use crate::agent::queue::TaskQueue;
use crate::tablet::TabletStore;
use crate::task::blocking;
use crate::transfer::{downloaded, offer, uploaded};
use coffer_proto::status::to_status;
use coffer_proto::v1;
use coffer_proto::v1::resume_server::Resume;
use coffer_stdx::Result;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryFutureExt};
use std::sync::Arc;
use tokio::sync::Mutex;
use tonic::{Request, Response, Status};

#[derive(Debug)]
pub(crate) struct ResumeService {
    pub(super) store: Arc<TabletStore>,
    pub(super) queue: Arc<TaskQueue>,
    /// Held while a job is suspended, which its cleanup and its successor may ask for at once.
    pub(super) suspending: Arc<Mutex<()>>,
}

impl ResumeService {
    async fn suspend_job(&self, job: u64) -> Result<()> {
        self.queue.cancel_job(job).await;
        let (store, turn) = (Arc::clone(&self.store), Arc::clone(&self.suspending).lock_owned().await);
        blocking(move || {
            let _turn = turn;
            uploaded::suspend(&store, job).and(downloaded::suspend(&store, job))
        })
        .await
    }

    async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&TabletStore) -> Result<T> + Send + 'static,
    ) -> Result<T, Status> {
        let store = Arc::clone(&self.store);
        blocking(move || work(&store)).await.map_err(|error| to_status(&error))
    }
}

fn done((): ()) -> Response<v1::ResumeDone> {
    Response::new(v1::ResumeDone::default())
}

#[tonic::async_trait]
impl Resume for ResumeService {
    type ListUploadedStream = BoxStream<'static, Result<v1::UploadedTablets, Status>>;

    async fn suspend(&self, request: Request<v1::SuspendJob>) -> Result<Response<v1::ResumeDone>, Status> {
        self.suspend_job(request.into_inner().job_id).await.map(done).map_err(|error| to_status(&error))
    }

    async fn list_uploaded(
        &self,
        request: Request<v1::ListUploads>,
    ) -> Result<Response<Self::ListUploadedStream>, Status> {
        let asked = request.into_inner();
        let plans = self.with_store(move |store| uploaded::plans(store, asked.job_id, &asked.finished_parts)).await?;
        let read = |plan: std::path::PathBuf| {
            let batch = blocking(move || {
                let mut batch = v1::UploadedTablets::default();
                batch.records = uploaded::records(&plan);
                Ok(batch)
            });
            batch.map_err(|error| to_status(&error))
        };
        Ok(Response::new(stream::iter(plans).then(read).boxed()))
    }

    async fn find_current_files(
        &self,
        request: Request<v1::OfferUploads>,
    ) -> Result<Response<v1::CurrentFiles>, Status> {
        self.with_store(|store| offer::current_files(store, request.into_inner())).await.map(Response::new)
    }

    async fn offer(&self, request: Request<v1::OfferUploads>) -> Result<Response<v1::ResumeDone>, Status> {
        self.with_store(move |store| offer::store(store, request.get_ref())).await.map(done)
    }

    async fn find_downloaded(
        &self,
        request: Request<v1::RestoredTablets>,
    ) -> Result<Response<v1::RestoredTablets>, Status> {
        let mut asked = request.into_inner();
        let find = move |store: &TabletStore| {
            let (job, disks) = (asked.job_id, Vec::from_iter(store.usable_disks()));
            asked.tablet_ids.retain(|id| disks.iter().any(|disk| disk.layout().restore_tablet(job, *id).is_dir()));
            Ok(asked)
        };
        self.with_store(find).await.map(Response::new)
    }

    async fn allow(&self, request: Request<v1::AllowDownloads>) -> Result<Response<v1::ResumeDone>, Status> {
        let asked = request.into_inner();
        for earlier in &asked.earlier_job_ids {
            self.suspend_job(*earlier).await.map_err(|error| to_status(&error))?;
        }
        self.with_store(move |store| downloaded::allow(store, asked.job_id, &asked.earlier_job_ids)).await.map(done)
    }
}
