//! Executes job tasks: sends work to backends and writes snapshot metadata. Every task is idempotent.
//!
//! A task reads its inputs from the replicated state when it starts, so a retry sees new credentials and recovered
//! brokers. A task that is denied access is retried if the credentials have changed meanwhile.

mod commit;
mod leasing;
mod restore;
mod verify;

use super::clock::Clock;
use crate::context::Context;
use crate::job::action::{Event, Fact, Key, Task};
use crate::job::retry_policy::with_new_keys;
use crate::job::runtime_state::Memory;
use crate::job::stall::StallDetector;
use crate::status::progress::ProgressBoard;
use coffer_fe_cluster::protection;
use coffer_fe_cluster::repositories::{JobTask, Purpose};
use coffer_fe_cluster::timeouts::Timeouts;
use coffer_fe_meta::catalog::cluster;
use coffer_fe_meta::catalog::job::{BackupJob, ManifestPart, RestoreJob};
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::command::Counts;
use coffer_proto::ids::{BackendId, JobId, RepositoryId, TabletId};
use coffer_proto::v1::task::Work;
use coffer_proto::v1::task_result::Output;
use coffer_proto::{status, v1};
use coffer_repo::Repository;
use coffer_stdx::{Error, Result};
use commit::{with_longer_timeout, with_timeout};
use futures::future::join_all;
use leasing::Leasing;
#[cfg(test)]
pub(crate) use restore::restore_tablets;
use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use tracing::Instrument;

/// Runs the tasks of one job. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Runner {
    pub(crate) context: Context,
    pub(crate) board: ProgressBoard,
    pub(crate) clock: Clock,
    stall: Arc<Mutex<StallDetector>>,
    shared: Arc<SharedByTasks>,
}

/// State shared by the tasks of one job under one leader.
#[derive(Default)]
struct SharedByTasks {
    first_handle: OnceLock<Repository>,
    leasing: Leasing,
    restore: restore::Restoring,
    verification: verify::Verification,
}

impl Runner {
    pub(crate) fn new(context: Context, board: ProgressBoard) -> Runner {
        let clock = Clock::start();
        let stall = Arc::new(Mutex::new(StallDetector::new(Timeouts::current().stall_ms, clock.now_ms())));
        Runner { context, board, clock, stall, shared: Arc::default() }
    }

    pub(crate) fn stall_detector(&self) -> MutexGuard<'_, StallDetector> {
        // Poisoning is harmless: the detector only affects what is reported.
        self.stall.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Empty planner state that shares this runner's placement cache.
    pub(crate) fn new_memory(&self) -> Memory {
        Memory { placement: self.shared.restore.placement.share(), timeouts: Timeouts::current(), ..Memory::default() }
    }

    pub(crate) async fn perform(self, job: JobId, task: Task) -> Event {
        let key = task.key;
        let name = key.name_of(job);
        let known = self.properties(job);
        let outcome = self.run(job, task).instrument(tracing::error_span!("task", job = job.0, task = name)).await;
        let outcome = outcome.map_err(|error| match self.properties(job) == known {
            true => error,
            false => with_new_keys(error),
        });
        if let Err(error) = &outcome {
            tracing::warn!(job = job.0, task = name, %error, "a task of a job failed");
        }
        Event { key, now_ms: self.clock.now_ms(), outcome }
    }

    async fn run(&self, job: JobId, task: Task) -> Result<Fact> {
        match (task.key, task.backend) {
            (Key::Snapshot(backend), _) => self.snapshot(job, backend, &task).await,
            (Key::Upload(part), Some(backend)) => self.upload(job, backend, part, &task).await,
            (Key::Unlink(_), _) => self.unlink(job, &task).await,
            (Key::Prepare(backend), _) => self.prepare(job, backend, &task).await,
            (Key::Download(part), Some(backend)) => self.download(job, backend, part, &task).await,
            (Key::Activate(backend), _) => self.activate(job, backend, &task).await,
            (Key::Release(backend), _) => {
                let running = ["snapshot", "upload", "unlink", "prepare", "download", "activate"];
                self.context.backends.settled(backend, &running.map(|kind| format!("{kind}/{job}/"))).await;
                self.purge(job, backend).await?;
                let work = Work::Release(v1::ReleaseJob { job_id: job.0 });
                let id = format!("release/{job}/{}", self.context.backends.unique());
                self.send(job, task.key, backend, id, work).await.map(|_| Fact::Done)
            }
            (Key::Meta, _) => with_timeout(self.write_meta(job)).await.map(Fact::Meta),
            // With S3 Object Lock the commit makes two requests per pack, so only the job's timeout bounds it.
            (Key::Info, _) if self.uses_object_lock(job) => self.write_info(job).await.map(|()| Fact::Done),
            (Key::Info, _) => {
                with_longer_timeout(self.time_for_manifests(job), self.write_info(job)).await.map(|()| Fact::Done)
            }
            (Key::Leftovers, _) => with_timeout(self.remove_leftovers(job)).await.map(|()| Fact::Done),
            (Key::Inventory(from), _) => self.inventory(job, from).await,
            (Key::Check(batch), Some(backend)) => self.check(job, backend, batch).await,
            (Key::Conclude, _) => self.conclude(job).await,
            (Key::Upload(_) | Key::Download(_) | Key::Check(_), None) => Err(Error::bug("a task for no backend")),
        }
    }

    async fn send(&self, job: JobId, key: Key, backend: BackendId, id: String, work: Work) -> Result<Option<Output>> {
        let report = |progress: &v1::Progress| {
            self.board.report(job, key, progress);
            self.stall_detector().report(key, progress, self.clock.now_ms());
        };
        self.context.backends.run_with_progress(backend, id, work, report).await
    }

    fn properties(&self, job: JobId) -> Option<BTreeMap<String, String>> {
        self.context.meta.view(|state| {
            let repository = state.job(job)?.repository();
            state.repositories.get(&repository).map(|repository| repository.properties.clone())
        })
    }

    fn uses_object_lock(&self, job: JobId) -> bool {
        self.properties(job).is_some_and(|properties| properties.contains_key(protection::LOCK_RETENTION))
    }

    fn backup(&self, job: JobId) -> Result<BackupJob> {
        self.context.meta.view(|state| state.backups.get(&job).cloned()).ok_or_else(|| gone(job))
    }

    fn restore<R>(&self, job: JobId, look: impl FnOnce(&RestoreJob) -> R) -> Result<R> {
        self.context.meta.view(|state| state.restores.get(&job).map(look)).ok_or_else(|| gone(job))
    }

    fn repository(&self, id: RepositoryId) -> Result<cluster::Repository> {
        self.context.repository(id)
    }

    /// The storage spec through which `backend` reaches a repository for a task, and the repository's remote name.
    fn storage(
        &self,
        job: JobId,
        key: Key,
        repository: RepositoryId,
        backend: BackendId,
    ) -> Result<(v1::StorageSpec, String)> {
        let found = self.repository(repository)?;
        self.context.meta.view(|state| {
            let host = state.backends.get(&backend).map_or(self.context.config.host.as_str(), |b| &b.host);
            // Pass the task number to choose the broker: it is unique within the job, so tasks spread over brokers.
            let spec = self.context.backends.storage_spec(state, &found, host, u64::from(part_of(key)))?;
            // Tag every broker request, including the backend's, with the job and task.
            let spec = v1::StorageSpec { job_id: job.0, task_id: key.name_of(job), ..spec };
            Ok((spec, found.remote_name.clone()))
        })
    }

    async fn open(&self, job: JobId, key: Key, repository: RepositoryId) -> Result<Repository> {
        let name = key.name_of(job);
        let task = JobTask { job, name: &name, turn: part_of(key), first_handle: &self.shared.first_handle };
        let purpose = match key {
            Key::Meta => Purpose::Write(task),
            Key::Info => Purpose::Commit(task),
            Key::Leftovers => Purpose::Cleanup(task),
            _ => Purpose::Read(task),
        };
        self.context.repositories().open(&self.repository(repository)?, purpose).await
    }

    async fn open_for_lease(&self, job: JobId, repository: RepositoryId) -> Result<Repository> {
        let task = JobTask { job, name: &format!("lease/{job}"), turn: 0, first_handle: &self.shared.first_handle };
        self.context.repositories().open(&self.repository(repository)?, Purpose::Write(task)).await
    }

    async fn snapshot(&self, job: JobId, backend: BackendId, task: &Task) -> Result<Fact> {
        let tablets =
            task.tablets.iter().map(|(tablet, version)| v1::TabletVersion { tablet_id: tablet.0, version: *version });
        let work = Work::MakeSnapshot(v1::MakeSnapshot { job_id: job.0, tablets: tablets.collect() });
        // Each attempt may have different tablets, so it needs its own task id to avoid a cached result.
        let id = format!("snapshot/{job}/{}", self.context.backends.unique());
        match self.send(job, task.key, backend, id, work).await? {
            Some(Output::Snapshot(made)) => {
                let size = |size: &v1::TabletSize| {
                    let v1::TabletSize { tablet_id, files, bytes, rows } = *size;
                    let deleted_rows = if made.all_deleted { rows } else { 0 };
                    (TabletId(tablet_id), Counts { bytes, files, rows, deleted_rows })
                };
                let mut sizes: BTreeMap<TabletId, Counts> = made.sizes.iter().map(size).collect();
                let failures = failures(made.failures);
                if sizes.is_empty()
                    && let Some(first) = first_made(task, &failures)
                {
                    // An older backend reports only totals, so attribute them all to the first tablet.
                    sizes.insert(
                        first,
                        Counts { bytes: made.bytes, files: made.files, rows: made.rows, deleted_rows: 0 },
                    );
                }
                Ok(Fact::Made { failures, sizes })
            }
            other => Err(unexpected(backend, "MakeSnapshot", other.as_ref())),
        }
    }

    async fn upload(&self, job: JobId, backend: BackendId, part: u32, task: &Task) -> Result<Fact> {
        let find = |state: &coffer_fe_meta::state::State| {
            let job = state.backups.get(&job)?;
            Some((job.repository, job.label.clone(), job.timestamp.clone(), job.pack_prefix.clone()))
        };
        let (repository, label, timestamp, pack_prefix) = self.context.meta.view(find).ok_or_else(|| gone(job))?;
        let reuse = self.bases(job).await?.map(|bases| bases.reuse(&task.tablets));
        let (storage, name) = self.storage(job, task.key, repository, backend)?;
        let work = Work::Upload(v1::UploadSnapshot {
            job_id: job.0,
            storage: Some(storage),
            repository: name,
            label,
            timestamp,
            part,
            tablet_ids: task.tablets.iter().map(|(tablet, _)| tablet.0).collect(),
            pack_target_bytes: coffer_repo::plan::DEFAULT_TARGET_BYTES,
            pack_prefix,
            reuse,
        });
        match self.send(job, task.key, backend, format!("upload/{job}/{part}"), work).await? {
            Some(Output::Uploaded(done)) => Ok(Fact::Uploaded(ManifestPart {
                name: done.manifest,
                bytes: done.manifest_bytes,
                tablets: done.tablets,
                data_bytes: done.bytes,
                reused_bytes: done.reused_bytes,
                files: done.blobs,
            })),
            other => Err(unexpected(backend, "UploadSnapshot", other.as_ref())),
        }
    }

    /// Removes the tablets' snapshot hard links on all live backends. Any that remain are removed when the job ends.
    async fn unlink(&self, job: JobId, task: &Task) -> Result<Fact> {
        let wanted: HashSet<TabletId> = task.tablets.iter().map(|(tablet, _)| *tablet).collect();
        let mut holders: BTreeMap<BackendId, Vec<u64>> = BTreeMap::new();
        self.context.meta.view(|state| {
            let tables = state.backups.get(&job).into_iter().flat_map(|job| &job.tables);
            for (_, tablet) in tables.flat_map(Table::tablets).filter(|(_, tablet)| wanted.contains(&tablet.id)) {
                tablet.replicas.iter().for_each(|backend| holders.entry(*backend).or_default().push(tablet.id.0));
            }
        });
        holders.retain(|backend, _| self.context.backends.alive(*backend));
        let calls = holders.into_iter().map(|(backend, tablet_ids)| {
            let work = Work::Unlink(v1::UnlinkSnapshots { job_id: job.0, tablet_ids });
            self.context.backends.run(backend, task.key.name_of(job), work)
        });
        for error in join_all(calls).await.into_iter().filter_map(Result::err) {
            tracing::debug!(job = job.0, %error, "cannot release the hard links of an uploaded part yet");
        }
        Ok(Fact::Done)
    }
}

/// The number of an upload, download or check task; 0 for other tasks.
fn part_of(key: Key) -> u32 {
    if let Key::Upload(part) | Key::Download(part) | Key::Check(part) = key { part } else { 0 }
}

/// The first tablet of a snapshot task that is not among the failures.
fn first_made(task: &Task, failures: &[(TabletId, Error)]) -> Option<TabletId> {
    let mut tablets = task.tablets.iter().map(|(tablet, _)| *tablet);
    tablets.find(|tablet| failures.iter().all(|(failed, _)| failed != tablet))
}

fn gone(job: JobId) -> Error {
    Error::cancelled(format!("job {job} is gone"))
}

fn unexpected(backend: BackendId, task: &str, output: Option<&Output>) -> Error {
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

fn failures(failures: Vec<v1::TabletFailure>) -> Vec<(TabletId, Error)> {
    let failure = |failure: v1::TabletFailure| {
        let error = failure.error.as_ref().map_or_else(|| Error::bug("no reason given"), status::from_wire);
        (TabletId(failure.tablet_id), error)
    };
    failures.into_iter().map(failure).collect()
}
