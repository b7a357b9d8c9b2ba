//! What the tasks of every kind of job use: the job's clock, its progress reports, its repository and the backends.

use crate::context::Context;
use crate::job::action::{Fact, Key};
use crate::job::clock::Clock;
use crate::job::pace::PaceMeter;
use crate::job::stall::StallDetector;
use coffer_fe_cluster::repositories::{JobTask, Purpose};
use coffer_fe_cluster::timeouts::Timeouts;
use coffer_proto::channel::MAX_FILE_LIST_BYTES;
use coffer_proto::ids::{BackendId, JobId, RepositoryId, TabletId};
use coffer_proto::v1::resume_client::ResumeClient;
use coffer_proto::v1::task::Work;
use coffer_proto::v1::task_result::Output;
use coffer_proto::{status, v1};
use coffer_repo::Repository;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::requests::Activity;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use tonic::transport::Channel;

/// How long an attempt to write or remove a lease or a snapshot's metadata waits for the repository's next answer.
const REPOSITORY_TIMEOUT: Duration = Duration::from_secs(300);

/// Belongs to one job under one leader. Cheap to clone.
#[derive(Clone)]
pub(crate) struct JobContext {
    pub(crate) id: JobId,
    pub(crate) context: Context,
    pub(crate) clock: Clock,
    began: Instant,
    stall: Arc<Mutex<StallDetector>>,
    pace: Arc<Mutex<PaceMeter>>,
}

impl JobContext {
    pub(crate) fn new(context: Context, id: JobId) -> JobContext {
        let clock = Clock::start();
        let stall = Arc::new(Mutex::new(StallDetector::new(Timeouts::current().stall_ms, clock.now_ms())));
        JobContext { id, context, clock, began: Instant::now(), stall, pace: Arc::default() }
    }

    pub(crate) fn stall_detector(&self) -> MutexGuard<'_, StallDetector> {
        // Poisoning is harmless: the detector only affects what is reported.
        self.stall.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn pace_meter(&self) -> MutexGuard<'_, PaceMeter> {
        self.pace.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn report(&self, key: Key, progress: &v1::Progress) {
        self.context.shared.board.report(self.id, key, progress);
        self.stall_detector().report(key, progress, self.clock.now_ms());
    }

    pub(crate) async fn send(&self, key: Key, backend: BackendId, id: String, work: Work) -> Result<Option<Output>> {
        self.context.backends.run_with_progress(backend, id, work, |progress| self.report(key, progress)).await
    }

    /// The storage spec through which `backend` reaches a repository for a task, and the repository's remote name.
    pub(crate) fn storage(
        &self,
        key: Key,
        repository: RepositoryId,
        backend: BackendId,
    ) -> Result<(v1::StorageSpec, String)> {
        let found = self.context.repository(repository)?;
        self.context.meta.view(|state| {
            let host = state.backends.get(&backend).map_or(self.context.config.host.as_str(), |b| &b.host);
            // Pass the task number to choose the broker: it is unique within the job, so tasks spread over brokers.
            let spec = self.context.backends.storage_spec(state, &found, host, u64::from(part_of(key)))?;
            // Tag every broker request, including the backend's, with the job and task.
            let prefix = if Activity::current() == Activity::Drill { "drill/" } else { "" };
            let spec =
                v1::StorageSpec { job_id: self.id.0, task_id: format!("{prefix}{}", key.name_of(self.id)), ..spec };
            Ok((spec, found.remote_name.clone()))
        })
    }

    pub(crate) async fn open(&self, key: Key, repository: RepositoryId) -> Result<Repository> {
        self.open_as(&key.name_of(self.id), key, repository).await
    }

    pub(crate) async fn open_for_lease(&self, repository: RepositoryId) -> Result<Repository> {
        self.open_as(&format!("lease/{}", self.id), Key::Meta, repository).await
    }

    /// Opens a repository in the way that the task with this `key` needs. Brokers log its requests under `name`.
    async fn open_as(&self, name: &str, key: Key, repository: RepositoryId) -> Result<Repository> {
        let (context, record) = (&self.context, self.context.repository(repository)?);
        // Writes check that the repository exists, so they need not open it again.
        let known =
            context.state_of(repository).handle(&record, self.began).filter(|_| matches!(key, Key::Meta | Key::Info));
        let first_handle = &known.map(OnceLock::from).unwrap_or_default();
        let task = JobTask { job: self.id, name, turn: part_of(key), first_handle };
        let purpose = match key {
            Key::Meta => Purpose::Write(task),
            Key::Info => Purpose::Commit(task),
            Key::Leftovers => Purpose::Cleanup(task),
            _ => Purpose::Read(task),
        };
        match first_handle.get() {
            Some(_) => context.repositories().open(&record, purpose).await,
            None => context.open_for(&record, purpose).await,
        }
    }

    /// The properties of each repository that the job uses.
    pub(crate) fn repository_properties(&self) -> Vec<BTreeMap<String, String>> {
        self.context.meta.view(|state| {
            let used = state.job_summary(self.id).into_iter().flat_map(|job| job.repositories());
            used.filter_map(|id| Some(state.repositories.get(&id)?.properties.clone())).collect()
        })
    }

    /// Waits until the job's stopped tasks have ended on a backend. Their names begin with one of `kinds`.
    pub(crate) async fn await_tasks(&self, backend: BackendId, kinds: &[&str]) {
        let prefixes = Vec::from_iter(kinds.iter().map(|kind| format!("{kind}/{}/", self.id)));
        self.context.backends.settled(backend, &prefixes).await;
    }

    /// Removes the job's files on a backend, except the work that a later job can continue.
    pub(crate) async fn remove_files(&self, backend: BackendId) -> Result<Fact> {
        self.context.backends.release_job(&self.context.meta, backend, self.id).await.map(|()| Fact::Done)
    }

    /// Calls a backend's `Resume` service. `None` after any error that a retry would not cure, as from a backend of release
    /// 0.4.0: the job then only transfers more.
    pub(crate) async fn call_resume<T, F>(
        &self,
        backend: BackendId,
        request: impl FnOnce(ResumeClient<Channel>) -> F,
    ) -> Result<Option<T>>
    where
        F: Future<Output = Result<T, tonic::Status>>,
    {
        let call = |channel| request(ResumeClient::new(channel).max_decoding_message_size(MAX_FILE_LIST_BYTES));
        match self.context.backends.call(&self.context.backend(backend)?, call).await {
            Err(error)
                if !matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Timeout | ErrorKind::Cancelled) =>
            {
                tracing::warn!(job = self.id.0, %backend, %error, "cannot reuse the work of an interrupted job");
                Ok(None)
            }
            reply => reply.map(Some),
        }
    }
}

pub(crate) async fn with_timeout<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    with_longer_timeout(Duration::ZERO, work).await
}

pub(crate) async fn with_longer_timeout<T>(extra: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    let limit = REPOSITORY_TIMEOUT + extra;
    let late = || Error::timeout(format!("the repository did not answer for {} s", limit.as_secs()));
    coffer_stdx::progress::timeout(limit, work).await.ok_or_else(late)?
}

/// The number of an upload, download or check task; 0 for other tasks.
fn part_of(key: Key) -> u32 {
    if let Key::Upload(part) | Key::Download(part) | Key::Check(part) = key { part } else { 0 }
}

pub(crate) fn gone(job: JobId) -> Error {
    Error::cancelled(format!("job {job} is gone"))
}

pub(crate) fn unexpected(backend: BackendId, task: &str, output: Option<&Output>) -> Error {
    let what = match output {
        None => "nothing",
        Some(Output::Tablets(_)) => "TabletsDone",
        Some(Output::Snapshot(_)) => "SnapshotMade",
        Some(Output::Uploaded(_)) => "Uploaded",
        Some(Output::Downloaded(_)) => "Downloaded",
        Some(Output::Estimated(_)) => "Estimated",
        Some(Output::PacksChecked(_)) => "PacksChecked",
    };
    Error::bug(format!("backend {backend} answered {task} with {what}"))
}

pub(crate) fn failures(failures: Vec<v1::TabletFailure>) -> Vec<(TabletId, Error)> {
    let failure = |failure: v1::TabletFailure| {
        let error = failure.error.as_ref().map_or_else(|| Error::bug("no reason given"), status::from_wire);
        (TabletId(failure.tablet_id), error)
    };
    failures.into_iter().map(failure).collect()
}
