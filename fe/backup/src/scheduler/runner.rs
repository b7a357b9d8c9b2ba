//! Carries out the tasks of jobs: sends work to backends, writes the metadata of snapshots. Every task may be repeated.
//!
//! What a task needs to know is read from the replicated state when it starts, so that a retry sees new credentials and
//! brokers that came back. One that fails for want of the right credentials is such a retry when there are new ones by then.

mod commit;
mod leasing;
mod restore;
mod verify;

use super::clock::Clock;
use super::manifest_index::Contents;
use crate::job::action::{Event, Fact, Key, Task};
use crate::job::placement::Kept;
use crate::job::retry_policy::with_new_keys;
use crate::status::progress::ProgressBoard;
use coffer_fe_cluster::backends::Backends;
use coffer_fe_cluster::config::Config;
use coffer_fe_cluster::protection;
use coffer_fe_meta::catalog::job::{BackupJob, ManifestPart, RestoreJob};
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::command::Counts;
use coffer_fe_raft::Meta;
use coffer_proto::ids::{BackendId, JobId, RepositoryId, TabletId};
use coffer_proto::v1::task::Work;
use coffer_proto::v1::task_result::Output;
use coffer_proto::{status, v1};
use coffer_repo::Repository;
use coffer_stdx::{Error, Result};
use coffer_store::LocalAccess;
use commit::within;
use futures::future::join_all;
pub(crate) use leasing::LeaseAttempts;
use leasing::Leasing;
#[cfg(test)]
pub(crate) use restore::restore_tablets;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use tracing::Instrument;

/// What tasks run with. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Runner {
    pub(crate) meta: Meta,
    pub(crate) backends: Backends,
    pub(crate) config: Arc<Config>,
    pub(crate) board: ProgressBoard,
    pub(crate) contents: Contents,
    /// Belongs to one job.
    pub(crate) placement: Arc<Kept>,
    /// Belongs to one job.
    pub(crate) leasing: Arc<Leasing>,
    /// Belongs to one job.
    pub(crate) verification: Arc<verify::Verification>,
    pub(crate) lease_attempts: LeaseAttempts,
    pub(crate) clock: Clock,
}

impl Runner {
    /// Run a task to its end.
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
                self.backends.settled(backend, &running.map(|kind| format!("{kind}/{job}/"))).await;
                self.purge(job, backend).await?;
                let work = Work::Release(v1::ReleaseJob { job_id: job.0 });
                let id = format!("release/{job}/{}", self.backends.unique());
                self.send(job, (task.key, backend), id, work).await.map(|_| Fact::Done)
            }
            (Key::Meta, _) => within(self.write_meta(job)).await.map(Fact::Meta),
            // Locking takes two requests per pack, so only the job's timeout bounds it.
            (Key::Info, _) if self.locks(job) => self.write_info(job).await.map(|()| Fact::Done),
            (Key::Info, _) => within(self.write_info(job)).await.map(|_| Fact::Done),
            (Key::Leftovers, _) => within(self.remove_leftovers(job)).await.map(|()| Fact::Done),
            (Key::Inventory(from), _) => self.inventory(job, from).await,
            (Key::Check(batch), Some(backend)) => self.check(job, backend, batch).await,
            (Key::Conclude, _) => self.conclude(job).await,
            (Key::Upload(_) | Key::Download(_) | Key::Check(_), None) => Err(Error::bug("a task for no backend")),
        }
    }

    async fn send(
        &self,
        job: JobId,
        (key, backend): (Key, BackendId),
        id: String,
        work: Work,
    ) -> Result<Option<Output>> {
        let report = |progress: &v1::Progress| self.board.report(job, key, progress);
        self.backends.run_with_progress(backend, id, work, report).await
    }

    /// The properties of the job's repository, as they are now.
    fn properties(&self, job: JobId) -> Option<BTreeMap<String, String>> {
        self.meta.view(|state| {
            let repository = state.job(job)?.repository();
            state.repositories.get(&repository).map(|repository| repository.properties.clone())
        })
    }

    fn locks(&self, job: JobId) -> bool {
        self.properties(job).is_some_and(|properties| properties.contains_key(protection::LOCK_RETENTION))
    }

    fn backup(&self, job: JobId) -> Result<BackupJob> {
        self.meta.view(|state| state.backups.get(&job).cloned()).ok_or_else(|| gone(job))
    }

    fn restore<R>(&self, job: JobId, look: impl FnOnce(&RestoreJob) -> R) -> Result<R> {
        self.meta.view(|state| state.restores.get(&job).map(look)).ok_or_else(|| gone(job))
    }

    /// How `backend` (or this process) reaches a repository for a task, and the name of that repository in its paths.
    fn storage(
        &self,
        (job, key): (JobId, Key),
        repository: RepositoryId,
        backend: Option<BackendId>,
    ) -> Result<(v1::StorageSpec, String)> {
        let part = if let Key::Upload(part) | Key::Download(part) | Key::Check(part) = key { part } else { 0 };
        self.meta.view(|state| {
            let found = state.repositories.get(&repository);
            let found = found.ok_or_else(|| Error::not_found(format!("Repository {repository} does not exist")))?;
            let host = backend.and_then(|id| state.backends.get(&id)).map_or(self.config.host.as_str(), |b| &b.host);
            // Parts are numbered through all backends.
            let spec = self.backends.storage(state, found, (host, u64::from(part)))?;
            // Every request to a broker says so, also those of the backend.
            let spec = v1::StorageSpec { job_id: job.0, task_id: key.name_of(job), ..spec };
            Ok((spec, found.remote_name.clone()))
        })
    }

    async fn open(&self, task: (JobId, Key), repository: RepositoryId) -> Result<Repository> {
        let (mut spec, name) = self.storage(task, repository, None)?;
        let access = LocalAccess { roots: self.config.local_roots.clone(), conf_dir: self.config.conf_dir.clone() };
        // A leader that was frozen must not write by what it remembers; brokers refuse it when it freezes after this.
        self.meta.barrier().await?;
        spec.leader = Some(self.meta.mark()?);
        let (store, credential) = protection::connect(&spec, &access).await?;
        let known = self.meta.view(|state| state.repositories.get(&repository).cloned());
        let known = known.ok_or_else(|| Error::not_found(format!("Repository {repository} does not exist")))?;
        let opened = match (task.1, self.leasing.opened.get()) {
            // A job waits until its timeout; a clean-up has none.
            (Key::Leftovers, _) => Repository::open_with(store, &name, &credential).await?,
            // Leases and the meta are writes, and every write checks that the repository is there.
            (Key::Meta, Some(first)) => first.through(store)?,
            (Key::Info, Some(first)) => {
                let opened = first.through(store)?;
                opened.check_there().await.map(|()| opened)?
            }
            _ => Repository::reopen_with(store, &name, &credential).await?,
        };
        self.leasing.opened.get_or_init(|| std::future::ready(opened.clone())).await;
        let opened = opened.with_object_lock(protection::object_lock(&known.properties)?);
        Ok(opened.listing_by_folder(known.location.starts_with("hdfs:")))
    }

    async fn snapshot(&self, job: JobId, backend: BackendId, task: &Task) -> Result<Fact> {
        let tablets =
            task.tablets.iter().map(|(tablet, version)| v1::TabletVersion { tablet_id: tablet.0, version: *version });
        let work = Work::MakeSnapshot(v1::MakeSnapshot { job_id: job.0, tablets: tablets.collect() });
        // Each try has other tablets, hence an id of its own.
        let id = format!("snapshot/{job}/{}", self.backends.unique());
        match self.send(job, (task.key, backend), id, work).await? {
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
                    // An older build tells the sums alone.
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
        let (repository, label, timestamp, pack_prefix) = self.meta.view(find).ok_or_else(|| gone(job))?;
        let reuse = self.bases(job).await?.map(|bases| bases.reuse(&task.tablets));
        let (storage, name) = self.storage((job, task.key), repository, Some(backend))?;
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
        match self.send(job, (task.key, backend), format!("upload/{job}/{part}"), work).await? {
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

    /// On every living backend that may have the links. What fails, or is away, is released at the end of the job.
    async fn unlink(&self, job: JobId, task: &Task) -> Result<Fact> {
        let wanted: HashSet<TabletId> = task.tablets.iter().map(|(tablet, _)| *tablet).collect();
        let mut holders: BTreeMap<BackendId, Vec<u64>> = BTreeMap::new();
        self.meta.view(|state| {
            let tables = state.backups.get(&job).into_iter().flat_map(|job| &job.tables);
            for (_, tablet) in tables.flat_map(Table::tablets).filter(|(_, tablet)| wanted.contains(&tablet.id)) {
                tablet.replicas.iter().for_each(|backend| holders.entry(*backend).or_default().push(tablet.id.0));
            }
        });
        holders.retain(|backend, _| self.backends.alive(*backend));
        let calls = holders.into_iter().map(|(backend, tablet_ids)| {
            let work = Work::Unlink(v1::UnlinkSnapshots { job_id: job.0, tablet_ids });
            self.backends.run(backend, task.key.name_of(job), work)
        });
        for error in join_all(calls).await.into_iter().filter_map(Result::err) {
            tracing::debug!(job = job.0, %error, "cannot release the hard links of an uploaded part yet");
        }
        Ok(Fact::Done)
    }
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
