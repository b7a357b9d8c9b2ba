//! Runs the steps of backup schedules. Each step is its own task, so a slow repository delays no other.

pub use crate::compat::in_runner::*;

use super::destination::{Destination, Role};
use super::steps::{self, Step, Task};
use super::{copies, retention, rotation, statement};
use crate::backup::submit;
use crate::context::Context;
use crate::{global, lost};
use coffer_fe_meta::catalog::schedule::GLOBAL;
use coffer_fe_meta::command::{Command, Extension, LedgerChange, Outcome, ScheduleChange, VerifyChange};
use coffer_fe_meta::error::{Error, ErrorKind, Result};
use coffer_fe_meta::feature_version;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_stdx::retry::Policy;
use coffer_stdx::time::now_ms;
use coffer_store::requests::Activity;

/// Serves either the first repositories of all schedules, or their copies.
#[derive(Clone)]
pub(crate) struct Schedules(pub(crate) Context, pub(crate) Role);

impl Duty for Schedules {
    type Key = Task;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, Task>) {
        steps::start_due(state, self.1, plan);
    }

    async fn run(self, task: Task, planned_ms: u64) -> Result<()> {
        let Self(context, role) = self;
        let is_complete = match &task.step {
            Step::Advance { revision, fire } => {
                let change = ScheduleChange::Advance { revision: *revision, fire: *fire };
                return propose(&context, &task, change, planned_ms).await;
            }
            Step::Start { database, ticket } => start(&context, &task, database, *ticket, planned_ms).await?,
            Step::Copy => return copy(&context, &task).await,
            Step::Verify => verify(&context, &task, role, planned_ms).await?,
            Step::Retain { .. } => {
                Activity::Retention.scope(retention::pass::run(&context, &task.schedule, role)).await?
            }
        };
        is_complete.then_some(()).ok_or_else(|| Error::conflict("the step is incomplete"))
    }

    fn backoff(task: &Task) -> Policy {
        steps::backoff(task)
    }
}

/// Submit a queued run or record why that failed. Returns false if the run stays queued.
async fn start(context: &Context, task: &Task, database: &str, ticket: u64, planned_ms: u64) -> Result<bool> {
    let (error, retry) = match submit(context, task, database, ticket, planned_ms).await {
        Ok(true) => return Ok(true),
        Ok(false) => (None, false),
        // Lost a race with another job, statement or leader; the run stays queued and is planned again.
        Err(error) if matches!(error.kind(), ErrorKind::Conflict | ErrorKind::NotLeader) => return Err(error),
        Err(error) => {
            let retry = !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Invalid | ErrorKind::NotSupported);
            tracing::warn!(database, retry, %error, "cannot start a scheduled backup");
            (Some(error.to_string()), retry)
        }
    };
    let change = ScheduleChange::NotStarted { database: database.to_owned(), ticket, error, retry };
    propose(context, task, change, now_ms()).await?;
    Ok(!retry)
}

/// Submits the backup job of a run, or writes its global snapshot. Returns false if there is nothing to back up.
async fn submit(context: &Context, task: &Task, database: &str, ticket: u64, planned_ms: u64) -> Result<bool> {
    let nonce = uuid::Uuid::new_v4().as_fields().0;
    let state = context.meta.view(State::clone);
    let schedule = state.schedules.get(&task.schedule).ok_or_else(dropped)?;
    if database == GLOBAL {
        let (label, mut tag) = statement::global(schedule, planned_ms, nonce);
        if state.rules >= feature_version::CLAIMS {
            let change = ScheduleChange::Ledger(LedgerChange::ClaimGlobal { ticket, label: label.clone() });
            let claim = Command::Schedule { id: schedule.id.clone(), change, now_ms: planned_ms };
            if let Outcome::Created(sequence) = context.meta.propose(claim).await? {
                tag.sequence = sequence;
            }
        }
        let done = ScheduleChange::GlobalDone { ticket, label: label.clone(), sequence: tag.sequence };
        global::execute::write(
            context,
            state.repository(&statement::repository_name(&state, &schedule.spec))?,
            &label,
            coffer_repo::Origin { schedule: Some(tag), ..Default::default() },
        )
        .await?;
        return propose(context, task, done, now_ms()).await.map(|()| true);
    }
    let timeout_s = context.config.job_timeout_s.get();
    let Some(request) = statement::request(&state, schedule, database, planned_ms, nonce, timeout_s)? else {
        return Ok(false);
    };
    lost::detect::refresh(context, state.database(database)?.id).await?;
    let new = submit::prepare(context, &request).await?;
    propose(context, task, ScheduleChange::Start { ticket, backup: Box::new(new) }, now_ms()).await?;
    tracing::info!(database, label = %request.label, "scheduled backup started");
    Ok(true)
}

async fn copy(context: &Context, task: &Task) -> Result<()> {
    match context.meta.view(|state| copies::next_job(state, &task.schedule, context.config.job_timeout_s.get()))? {
        Some(spec) => context.propose(Extension::CreateCopy(spec)).await.map(drop),
        None => Ok(()),
    }
}

async fn verify(context: &Context, task: &Task, role: Role, now_ms: u64) -> Result<bool> {
    let next = |state: &State| {
        let one = Destination::find(state, &task.schedule, role)?;
        rotation::next_turn_of(one, now_ms, context.config.job_timeout_s.get())
    };
    let Some(spec) = context.meta.view(next) else { return Ok(false) };
    context.meta.propose(Command::Verify { change: VerifyChange::Create(spec), now_ms }).await.map(|_| true)
}

fn dropped() -> Error {
    Error::conflict("the backup schedule was dropped")
}

async fn propose(context: &Context, task: &Task, change: ScheduleChange, now_ms: u64) -> Result<()> {
    context.meta.propose(Command::Schedule { id: task.schedule.clone(), change, now_ms }).await?;
    Ok(())
}
