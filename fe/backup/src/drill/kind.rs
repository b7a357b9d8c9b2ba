//! A drill as a kind of job, and its one task.

use super::runner::Runner;
use super::{hidden, wrong_rows};
use crate::job::action::{Action, Fact, Task};
use crate::job::cluster_status::Facts;
use crate::job::common::{WHOLE_JOB, plan_whole_job};
use crate::job::runtime_state::Memory;
use crate::job_context::{JobContext, gone};
use crate::job_kind::JobKind;
use async_trait::async_trait;
use coffer_fe_meta::catalog::drill::{Drill, job_of};
use coffer_fe_meta::catalog::verify::VerifyResult;
use coffer_fe_meta::command::{Command, VerifyChange};
use coffer_fe_meta::jobs::JobRef;
use coffer_fe_meta::state::State;
use coffer_proto::ids::JobId;
use coffer_stdx::time::now_ms;
use coffer_stdx::{ErrorKind, Result};
use futures::FutureExt;
use std::sync::atomic::{AtomicU32, Ordering};

/// Downloads cost money, so a drill gives up on one batch after this many failures instead of retrying until its timeout.
const MAX_FAILURES: u32 = 6;

/// The state of one drill under one leader.
#[derive(Default)]
pub(crate) struct Drilling {
    /// How often the current batch has failed.
    failures: AtomicU32,
}

#[async_trait]
impl JobKind for Drilling {
    fn unfinished(state: &State) -> Vec<JobId> {
        let active =
            state.extensions().drills.keys().copied().filter(|id| state.job(*id).is_some_and(JobRef::is_active));
        active.chain(state.databases.values().filter_map(|hidden| job_of(&hidden.name))).collect()
    }

    fn plan(&self, id: JobId, state: &State, memory: &Memory, facts: &Facts) -> Option<Vec<Action>> {
        Some(plan_whole_job(&state.job_summary(id)?, memory, facts))
    }

    async fn perform(&self, job: &JobContext, _: Task) -> Result<Fact> {
        self.attempt(job).boxed().await.map(|()| Fact::Done)
    }

    async fn clean_up(&self, job: &JobContext) -> Result<()> {
        // A new leader repeats the cleanup as long as the hidden database exists, so that is erased last.
        wrong_rows::mark_after_cancel(&job.context, job.id).boxed().await;
        hidden::erase(&job.context, job.id).await
    }

    /// Only the drill's restore job needs the repository for long.
    fn needs_repository(&self, _: JobId, _: &State) -> bool {
        false
    }

    fn delegate(&self, id: JobId, state: &State) -> Option<JobId> {
        state.all_jobs().find(|other| other.is_active && other.parent == Some(id)).map(|restore| restore.id)
    }
}

impl Drilling {
    /// Checks the remaining batches, erases the database and ends the job.
    async fn attempt(&self, runner: &JobContext) -> Result<()> {
        let (context, id) = (&runner.context, runner.id);
        let found = context
            .meta
            .view(|state| state.verifications.get(&id).cloned().zip(state.extensions().drills.get(&id).cloned()));
        let (job, drill) = found.ok_or_else(|| gone(id))?;
        let outcome = Runner::new(context, &self.failures, &job, drill).run().await;
        let erased = hidden::erase(context, id).await;
        if outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            // A drill opens its repository as RESTORE does, which fails if it is unmounted. A job waits for it instead.
            runner.open(WHOLE_JOB, job.spec.repository).await?;
        }
        let end = match outcome.and_then(|drill| erased.map(|()| result(drill))) {
            Ok(result) => Command::Verify { change: VerifyChange::Finish { job: id, result }, now_ms: now_ms() },
            Err(error) if self.failures.load(Ordering::Relaxed) < MAX_FAILURES => return Err(error),
            Err(error) => Command::CancelJob { job: id, error: (&error).into(), now_ms: now_ms() },
        };
        context.meta.propose(end).await.map(drop)
    }
}

fn result(drill: Drill) -> VerifyResult {
    VerifyResult {
        snapshots: 1,
        bytes: drill.bytes,
        damaged_objects: drill.faults,
        warnings: drill.warnings(),
        damage: drill.damage,
        ..VerifyResult::default()
    }
}
