//! A backup as a kind of job.

use super::continued::{self, Continued};
use super::leased_bases::{self, LeasedBases};
use super::{backend_tasks, repository_tasks, snapshot};
use crate::job::action::{Action, Fact, Key, Task};
use crate::job::carried::Carried;
use crate::job::cluster_status::Facts;
use crate::job::pace::Extent;
use crate::job::progress::JobProgress;
use crate::job::retry_policy::is_transient;
use crate::job::runtime_state::Memory;
use crate::job_context::{JobContext, with_timeout};
use crate::job_kind::{JobKind, Position, Transfer, foreign_task};
use async_trait::async_trait;
use coffer_fe_meta::catalog::job::{BackupState, UploadPart};
use coffer_fe_meta::state::State;
use coffer_proto::ids::JobId;
use coffer_stdx::{Error, Result};

/// A low estimate of how fast a commit rewrites manifests, which reports no progress.
const COMMITTED_FILES_PER_MS: u64 = 20;

#[derive(Default)]
pub(crate) struct BackingUp {
    bases: LeasedBases,
    continued: Continued,
}

#[async_trait]
impl JobKind for BackingUp {
    fn unfinished(state: &State) -> Vec<JobId> {
        state.backups.values().filter(|job| !job.cleaned).map(|job| job.id).collect()
    }

    fn position(&self, id: JobId, state: &State) -> Option<Position> {
        let job = state.backups.get(&id).filter(|job| !job.cleaned)?;
        let progress = match &job.state {
            BackupState::Uploading { parts } => parts.values().filter(|part| part.done.is_some()).count() + parts.len(),
            _ => 0,
        };
        Some(Position { step: job.state.step(), progress })
    }

    fn plan(&self, id: JobId, state: &State, memory: &Memory, facts: &Facts) -> Option<Vec<Action>> {
        Some(super::plan(state.backups.get(&id)?, memory, facts))
    }

    async fn perform(&self, job: &JobContext, task: Task) -> Result<Fact> {
        match (task.key, task.backend) {
            (Key::Snapshot(backend), _) => backend_tasks::snapshot(job, backend, &task).await,
            (Key::Upload(part), Some(backend)) => {
                self.continued.offer(job, backend, part, task.tablets.iter().map(|(id, _)| *id).collect()).await?;
                backend_tasks::upload(job, &self.bases, backend, part, &task).await
            }
            (Key::Unlink(_), _) => backend_tasks::unlink(job, &task).await,
            (Key::Meta, _) => {
                // VERIFY and COPY take a `__meta_` object without a lease for a snapshot that has lost its info.
                // A storage that refuses leases for good must still get its backup.
                if !self.bases.lease.is_written().await
                    && let Err(error) = self.take_lease(job).await
                    && is_transient(error.kind())
                {
                    return Err(error);
                }
                with_timeout(repository_tasks::write_meta(job)).await.map(Fact::Meta)
            }
            (Key::Info, _) => repository_tasks::commit(job, &self.bases).await.map(|()| Fact::Done),
            (Key::Release(backend), _) => {
                job.await_tasks(backend, &["snapshot", "upload", "unlink"]).await;
                job.remove_files(backend).await
            }
            (Key::Leftovers, _) => {
                with_timeout(repository_tasks::remove_leftovers(job, &self.bases.lease)).await.map(|()| Fact::Done)
            }
            _ => Err(foreign_task(&task)),
        }
    }

    async fn prepare(&self, job: &JobContext, memory: &mut Memory) {
        // Fail a backup whose metadata would be too large to restore, before any work starts. The check visits all
        // objects, so it runs on a blocking thread and outside the catalog lock.
        if let Some(record) = leased_bases::record_of(job).ok().filter(|record| record.state == BackupState::Pending) {
            let checked = tokio::task::spawn_blocking(move || snapshot::check_size(&record)).await;
            let ended = |error| Error::bug(format!("the check of the job's objects ended without a result: {error}"));
            memory.fatal = checked.map_err(ended).and_then(|size| size).err();
        }
        memory.carried = leased_bases::tentatively_carried(job);
    }

    async fn carried(&self, job: &JobContext) -> Carried {
        self.bases.carried(job).await
    }

    async fn take_lease(&self, job: &JobContext) -> Result<()> {
        let outcome = match self.bases.get(job).await {
            Ok(None) => self.renew_lease(job).await,
            leased => leased.map(drop),
        };
        job.context.shared.lease_attempts.record(job.id);
        outcome
    }

    async fn renew_lease(&self, job: &JobContext) -> Result<()> {
        with_timeout(self.bases.lease.write(job, None)).await?;
        with_timeout(continued::prolong_leases(job)).await.map(drop)
    }

    async fn release_lease(&self, job: &JobContext) {
        let is_saved = |state: &State| state.leftover(job.id)?.uploads()?.saved_bytes;
        match job.context.meta.view(is_saved) {
            Some(_) => job.context.shared.lease_attempts.record(job.id),
            None => self.bases.lease.release(job).await,
        }
    }

    fn moved_bytes(&self, id: JobId, state: &State, memory: &Memory) -> Option<u64> {
        let BackupState::Uploading { parts } = &state.backups.get(&id)?.state else { return None };
        // Count finished uploads whether or not they are recorded yet.
        let done = |(number, part): (&u32, &UploadPart)| {
            part.done.as_ref().or(memory.uploaded.get(number)).map(|done| done.data_bytes)
        };
        Some(parts.iter().filter_map(done).sum())
    }

    fn extent(&self, id: JobId, state: &State, progress: &JobProgress) -> Option<Extent> {
        let job = state.backups.get(&id)?;
        let done = match &job.state {
            BackupState::Uploading { .. } => job.new_bytes() + job.reused_bytes() + progress.moving,
            BackupState::SaveMeta { .. } | BackupState::UploadInfo { .. } => job.bytes,
            _ => return None,
        };
        Some(Extent { done: done.min(job.bytes), total: job.bytes })
    }

    fn transfer(&self, id: JobId, state: &State, progress: &JobProgress) -> Option<Transfer> {
        let job = state.backups.get(&id)?;
        let silent_ms = if progress.tasks.contains_key(&Key::Info) { job.files / COMMITTED_FILES_PER_MS } else { 0 };
        Some(Transfer { bytes: job.bytes, limit: |limits| limits.upload, silent_ms })
    }

    fn needs_repository(&self, id: JobId, state: &State) -> bool {
        state.backups.get(&id).is_some_and(|job| job.state != BackupState::Snapshoting)
    }
}
