//! The interface between the scheduler and a kind of job. `backup`, `restore`, `verify`, `copy` and `drill` each implement
//! it in their `kind.rs`.

use crate::job::action::{Action, Fact, Task};
use crate::job::carried::Carried;
use crate::job::cluster_status::Facts;
use crate::job::pace::Extent;
use crate::job::progress::JobProgress;
use crate::job::runtime_state::Memory;
use crate::job_context::JobContext;
use async_trait::async_trait;
use coffer_fe_meta::catalog::rate::RateLimits;
use coffer_fe_meta::state::State;
use coffer_proto::ids::JobId;
use coffer_stdx::{Error, Result};

/// How far a job's record has come. The driver plans again whenever this changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Position {
    /// The number of the job's state.
    pub(crate) step: u8,
    /// Any count that changes when work within that state is recorded.
    pub(crate) progress: usize,
}

/// What the watchdog must know about a job that reports every byte it moves.
pub(crate) struct Transfer {
    pub(crate) bytes: u64,
    /// Selects the rate limit that applies to the job.
    pub(crate) limit: fn(RateLimits) -> u64,
    /// How long the current step may take without reporting progress.
    pub(crate) silent_ms: u64,
}

/// One instance per job and leader holds the state that the job's tasks share. Methods that take the `State` do no I/O.
#[async_trait]
pub(crate) trait JobKind: Send + Sync + 'static {
    /// The jobs of this kind that are active or not yet cleaned up.
    fn unfinished(state: &State) -> Vec<JobId>
    where
        Self: Sized;

    /// `None` once nothing is left to plan.
    fn position(&self, id: JobId, state: &State) -> Option<Position> {
        state.job_summary(id).filter(|job| job.is_active).map(|_| Position::default())
    }

    /// The next actions; `None` if the job's record is gone.
    fn plan(&self, id: JobId, state: &State, memory: &Memory, facts: &Facts) -> Option<Vec<Action>>;

    /// Runs a task of the plan. Idempotent. It reads its inputs from the metadata when it starts, so a retry sees new
    /// credentials and recovered brokers.
    async fn perform(&self, job: &JobContext, task: Task) -> Result<Fact>;

    /// Fills in the planner's memory before the first plan.
    async fn prepare(&self, _: &JobContext, _: &mut Memory) {}

    /// Updates the planner's memory before each plan.
    fn refresh(&self, _: &JobContext, _: &Facts, _: &mut Memory) {}

    /// The unchanged partitions that a backup reuses from its bases. Called only if [`JobKind::prepare`] set a tentative list.
    async fn carried(&self, _: &JobContext) -> Carried {
        Carried::default()
    }

    /// Writes the job's first lease, and lets the statement that waits for it return.
    async fn take_lease(&self, job: &JobContext) -> Result<()> {
        let outcome = self.renew_lease(job).await;
        job.context.shared.lease_attempts.record(job.id);
        outcome
    }

    async fn renew_lease(&self, _: &JobContext) -> Result<()> {
        Ok(())
    }

    /// Called before the job's end is proposed, because any cluster may drop its snapshot as soon as that is visible.
    async fn release_lease(&self, _: &JobContext) {}

    /// Removes what is left after the last plan.
    async fn clean_up(&self, _: &JobContext) -> Result<()> {
        Ok(())
    }

    /// During a transfer, the bytes of its finished tasks.
    fn moved_bytes(&self, _: JobId, _: &State, _: &Memory) -> Option<u64> {
        None
    }

    /// How far the job has come; `None` before its transfer begins.
    fn extent(&self, _: JobId, _: &State, _: &JobProgress) -> Option<Extent> {
        None
    }

    /// `None` for a job that compares metadata or rows for long stretches, which report no progress.
    fn transfer(&self, _: JobId, _: &State, _: &JobProgress) -> Option<Transfer> {
        None
    }

    /// Whether an outage of the repository would stall the job now.
    fn needs_repository(&self, _: JobId, _: &State) -> bool {
        true
    }

    /// Another job that is doing this job's work at the moment. This job is then stalled whenever that one is.
    fn delegate(&self, _: JobId, _: &State) -> Option<JobId> {
        None
    }
}

/// The error for a task that the job's own planner cannot have made.
pub(crate) fn foreign_task(task: &Task) -> Error {
    Error::bug(format!("cannot run task {:?}: it lacks a backend, or belongs to another kind of job", task.key))
}
