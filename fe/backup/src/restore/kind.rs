//! A restore as a kind of job.

use super::damage::{self, Assessment};
use super::submit::sizes;
use super::tasks::{self, Downloads};
use crate::damage::remembered;
use crate::job::action::{Action, Fact, Key, Task};
use crate::job::cluster_status::Facts;
use crate::job::common;
use crate::job::pace::Extent;
use crate::job::progress::JobProgress;
use crate::job::runtime_state::Memory;
use crate::job_context::{JobContext, gone, with_timeout};
use crate::job_kind::{JobKind, Position, Transfer, foreign_task};
use crate::job_lease::JobLease;
use async_trait::async_trait;
use coffer_fe_meta::catalog::job::RestoreState;
use coffer_fe_meta::command::{Command, Extension, JobChange};
use coffer_fe_meta::state::State;
use coffer_proto::ids::JobId;
use coffer_stdx::error::Reason;
use coffer_stdx::{Error, ErrorKind, Result};
use std::sync::OnceLock;

/// The task that assesses damage before the job fails.
const ASSESS: Key = Key::Conclude;
/// How long a job that has timed out stays the newest one, so that programs which poll SHOW RESTORE see how it ended.
const CONTINUE_AFTER_MS: u64 = 3_000;

#[derive(Default)]
pub(crate) struct Restoring {
    downloads: Downloads,
    lease: JobLease,
    /// The damage that fails the job, and what [`ASSESS`] has found out about it.
    damage: OnceLock<Error>,
    assessment: OnceLock<Assessment>,
    /// Set once no query can read what the job erases.
    unread: tokio::sync::OnceCell<()>,
}

fn is_downloading(id: JobId, state: &State) -> bool {
    state.restores.get(&id).is_some_and(|job| matches!(job.state, RestoreState::Downloading { .. }))
}

#[async_trait]
impl JobKind for Restoring {
    fn unfinished(state: &State) -> Vec<JobId> {
        state.restores.values().filter(|job| !job.cleaned).map(|job| job.id).collect()
    }

    fn position(&self, id: JobId, state: &State) -> Option<Position> {
        let job = state.restores.get(&id).filter(|job| !job.cleaned)?;
        let done = match &job.state {
            RestoreState::Downloading { done } => done.len(),
            RestoreState::Commit => state.unsettled(job),
            _ => 0,
        };
        Some(Position { step: job.state.step(), progress: done + job.moves.len() })
    }

    fn plan(&self, id: JobId, state: &State, memory: &Memory, facts: &Facts) -> Option<Vec<Action>> {
        let mut actions = super::plan(state.restores.get(&id)?, memory, facts);
        if matches!(actions[..], [Action::Propose(Command::JobCleaned { .. })]) && state.job_summary(id)?.is_continued {
            let due_ms = super::on_leader_clock(state.restores[&id].times.finished, facts) + CONTINUE_AFTER_MS;
            let continuation = Extension::Job { job: id, change: JobChange::Continue }.at(facts.now_ms);
            return Some(vec![if facts.now_ms < due_ms {
                Action::WakeAt(due_ms)
            } else {
                Action::Propose(continuation)
            }]);
        }
        if let [Action::Propose(Command::CancelJob { error, .. })] = &mut actions[..]
            && let Some(damage) = memory.fatal.as_ref().filter(|fatal| fatal.reason() == Some(Reason::SnapshotDamaged))
        {
            if self.assessment.get().is_none() && memory.failures(ASSESS) == 0 {
                self.damage.get_or_init(|| damage.clone());
                let others = memory.tasks.iter().filter(|(key, task)| task.running && **key != ASSESS);
                let mut actions = Vec::from_iter(others.map(|(key, _)| Action::Stop(*key)));
                common::start_with(
                    memory,
                    facts,
                    ASSESS,
                    || Task { key: ASSESS, backend: None, tablets: Vec::new() },
                    &mut actions,
                );
                return Some(actions);
            }
            match self.assessment.get() {
                Some(Assessment::Dropped(gone)) => {
                    *error = gone.into();
                    return Some(actions);
                }
                // A drill tells a damaged snapshot from other failures of its restore by this kind.
                _ if state.job_summary(id)?.parent.is_some() => ErrorKind::Corrupt.name().clone_into(&mut error.kind),
                Some(Assessment::Damaged(advice)) => {
                    let lead = damage.lead().unwrap_or(damage.message());
                    error.message = error.message.replacen(lead, &format!("{lead}. {advice}"), 1);
                }
                None => {}
            }
            // Record the damage before the job ends.
            actions.splice(..0, remembered::of_failure(state, id, damage).map(Action::Propose));
        }
        Some(actions)
    }

    async fn perform(&self, job: &JobContext, task: Task) -> Result<Fact> {
        match (task.key, task.backend) {
            (ASSESS, _) => {
                let record = job.context.meta.view(|state| state.restores.get(&job.id).cloned());
                let (record, damage) = record.zip(self.damage.get()).ok_or_else(|| gone(job.id))?;
                let assessment = damage::assess(&job.context, &record, damage).await;
                self.assessment.get_or_init(|| assessment);
                Ok(Fact::Done)
            }
            (Key::Prepare(backend), _) => tasks::prepare(job, backend, &task).await,
            (Key::Download(part), Some(backend)) => self.downloads.download(job, backend, part, &task).await,
            (Key::Activate(backend), _) => tasks::activate(job, backend, &task).await,
            (Key::Release(backend), _) => {
                job.await_tasks(backend, &["prepare", "download", "activate"]).await;
                self.unread.get_or_init(|| tasks::wait_for_readers(&job.context, job.id)).await;
                tasks::purge(&job.context, job.id, backend).await?;
                job.remove_files(backend).await
            }
            _ => Err(foreign_task(&task)),
        }
    }

    async fn prepare(&self, _: &JobContext, memory: &mut Memory) {
        memory.placement = self.downloads.placement.share();
    }

    fn refresh(&self, job: &JobContext, facts: &Facts, memory: &mut Memory) {
        memory.room = sizes::rooms(&job.context.backends, facts.backends.keys().copied());
    }

    async fn renew_lease(&self, job: &JobContext) -> Result<()> {
        with_timeout(self.lease.write(job, None)).await
    }

    async fn release_lease(&self, job: &JobContext) {
        self.lease.release(job).await;
    }

    fn moved_bytes(&self, id: JobId, state: &State, memory: &Memory) -> Option<u64> {
        is_downloading(id, state).then(|| memory.downloaded.values().sum())
    }

    fn extent(&self, id: JobId, state: &State, progress: &JobProgress) -> Option<Extent> {
        let job = state.restores.get(&id)?;
        let recorded = job.restored.values().map(|bytes| bytes.downloaded + bytes.peer_copied + bytes.reused).sum();
        let done = match &job.state {
            RestoreState::Downloading { done } => {
                progress.downloaded.max(recorded) + progress.moving + self.downloads.early.bytes(done, progress)
            }
            RestoreState::Commit => job.bytes,
            _ => return None,
        };
        Some(Extent { done: done.min(job.bytes), total: job.bytes })
    }

    fn transfer(&self, id: JobId, state: &State, _: &JobProgress) -> Option<Transfer> {
        Some(Transfer { bytes: state.restores.get(&id)?.bytes, limit: |limits| limits.download, silent_ms: 0 })
    }

    fn needs_repository(&self, id: JobId, state: &State) -> bool {
        is_downloading(id, state)
    }
}
