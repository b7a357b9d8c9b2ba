//! Executes job tasks: sends work to backends and writes snapshot metadata. Every task is idempotent.
//!
//! A task reads its inputs from the replicated state when it starts, so a retry sees new credentials and recovered
//! brokers. A task that is denied access is retried if the credentials have changed meanwhile.

mod commit;
mod leasing;
mod verify;

use crate::context::Context;
use crate::copy::runner::Copying;
use crate::drill::Query;
use crate::drill::runner::Drilling;
use crate::job::action::{Event, Fact, Key, Task};
use crate::job::retry_policy::with_new_keys;
use crate::job::runtime_state::Memory;
use crate::job_context::{JobContext, failures, gone, unexpected};
use crate::restore::tasks::{self as restore, Restoring};
use coffer_fe_cluster::protection;
use coffer_fe_cluster::timeouts::Timeouts;
use coffer_fe_meta::catalog::job::{BackupJob, ManifestPart};
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::command::Counts;
use coffer_proto::ids::{BackendId, JobId, TabletId};
use coffer_proto::v1;
use coffer_proto::v1::task::Work;
use coffer_proto::v1::task_result::Output;
use coffer_stdx::{Error, Result};
use commit::{with_longer_timeout, with_timeout};
use futures::FutureExt;
use futures::future::join_all;
use leasing::Leasing;
use std::collections::{BTreeMap, HashSet};
use std::ops::Deref;
use std::sync::Arc;
use tracing::Instrument;

/// Runs the tasks of one job. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Runner {
    common: JobContext,
    shared: Arc<SharedByTasks>,
}

/// State shared by the tasks of one job under one leader.
#[derive(Default)]
struct SharedByTasks {
    leasing: Leasing,
    restore: Restoring,
    verification: verify::Verification,
    copy: Option<Copying>,
    drill: Option<Drilling>,
}

impl Deref for Runner {
    type Target = JobContext;

    fn deref(&self) -> &JobContext {
        &self.common
    }
}

impl Runner {
    /// `drill` is set if the job is one.
    pub(crate) fn new(context: Context, job: JobId, drill: Option<Query>) -> Runner {
        let (copy, drill) = (Copying::of(&context, job), drill.map(Drilling::new));
        Runner {
            common: JobContext::new(context),
            shared: Arc::new(SharedByTasks { copy, drill, ..Default::default() }),
        }
    }

    /// Removes what an ended copy or drill has left. The other kinds plan their cleanup as tasks.
    pub(crate) async fn clean_up(&self, job: JobId) -> Result<()> {
        if let Some(copy) = &self.shared.copy {
            copy.release(&self.context, false).await;
        }
        match self.shared.drill {
            Some(_) => crate::drill::hidden::erase(&self.context, job).await,
            None => Ok(()),
        }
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
            (Key::Prepare(backend), _) => restore::prepare(self, job, backend, &task).await,
            (Key::Download(part), Some(backend)) => self.shared.restore.download(self, job, backend, part, &task).await,
            (Key::Activate(backend), _) => restore::activate(self, job, backend, &task).await,
            (Key::Release(backend), _) => {
                let running = ["snapshot", "upload", "unlink", "prepare", "download", "activate"];
                self.context.backends.settled(backend, &running.map(|kind| format!("{kind}/{job}/"))).await;
                restore::purge(&self.context, job, backend).await?;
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
            (Key::Conclude, _) => match (&self.shared.copy, &self.shared.drill) {
                (Some(copy), _) => copy.attempt(self).boxed().await.map(|()| Fact::Done),
                (_, Some(drill)) => drill.attempt(self, job).boxed().await.map(|()| Fact::Done),
                (None, None) => self.conclude(job).await,
            },
            (Key::Upload(_) | Key::Download(_) | Key::Check(_), None) => Err(Error::bug("a task for no backend")),
        }
    }

    /// The properties of the job's repositories.
    fn properties(&self, job: JobId) -> Vec<BTreeMap<String, String>> {
        self.context.meta.view(|state| {
            let used = state.job_summary(job).into_iter().flat_map(|job| job.repositories());
            used.filter_map(|id| Some(state.repositories.get(&id)?.properties.clone())).collect()
        })
    }

    fn uses_object_lock(&self, job: JobId) -> bool {
        self.properties(job).iter().any(|properties| properties.contains_key(protection::LOCK_RETENTION))
    }

    fn backup(&self, job: JobId) -> Result<BackupJob> {
        self.context.meta.view(|state| state.backups.get(&job).cloned()).ok_or_else(|| gone(job))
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

/// The first tablet of a snapshot task that is not among the failures.
fn first_made(task: &Task, failures: &[(TabletId, Error)]) -> Option<TabletId> {
    let mut tablets = task.tablets.iter().map(|(tablet, _)| *tablet);
    tablets.find(|tablet| failures.iter().all(|(failed, _)| failed != tablet))
}
