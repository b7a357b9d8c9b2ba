//! Starts the copies of schedules with `copy_to`, and the retention and verification of those copies.

use crate::context::Context;
use crate::job::lease::is_active;
use crate::repository::check_copy_target;
use crate::schedule::properties::Options;
use crate::schedule::{retention_pass, rotation};
use coffer_fe_meta::catalog::copy::{CopySpec, ScheduleCopies};
use coffer_fe_meta::catalog::schedule::Failure;
use coffer_fe_meta::command::{Command, Extension, VerifyChange};
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::JobId;
use coffer_stdx::{Error, Result};
use std::cmp::Reverse;

/// The wait after a failure, unless another backup finishes.
const RETRY_MS: u64 = 60_000;
const MAX_LABELS_PER_JOB: usize = 1_000;

#[derive(Clone)]
pub(crate) struct ScheduledCopies(pub(crate) Context);

/// A schedule runs one step at a time, and none beside its job. Each step names the schedule by id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    /// Retention after this job.
    Retain(String, Option<JobId>),
    Copy(String),
    /// Starts a verification, which then runs beside the other steps.
    Verify(String),
}

impl Duty for ScheduledCopies {
    type Key = Step;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, Step>) {
        let starting = plan.running().filter(|step| matches!(step, Step::Copy(_))).count();
        let mut room = state.room_for_copies(true).saturating_sub(starting);
        let mut all: Vec<_> = state.extensions().schedule_copies.iter().collect();
        // Job ids increase, so the schedule whose last job is oldest goes first.
        all.sort_by_key(|(_, copies)| copies.job);
        for (id, copies) in all {
            let is_free =
                !plan.running().any(|(Step::Retain(other, _) | Step::Copy(other) | Step::Verify(other))| other == id)
                    && !copies.job.is_some_and(|job| is_active(state, job))
                    && state.ledgers.get(id).is_none_or(|ledger| !ledger.is_paused_by_recovery())
                    && state.find_repository(&copies.target).is_some_and(|target| !target.read_only);
            let (retain, copy) = (Step::Retain(id.clone(), copies.job), Step::Copy(id.clone()));
            if is_free && copies.is_retention_due && plan.is_ready(&retain) {
                plan.start(retain);
            } else if is_free && room > 0 && needs_job(copies, plan) && plan.is_ready(&copy) {
                room -= 1;
                plan.start(copy);
            }
            let verifies =
                copies.rotation.backups > 0 && state.schedules.get(id).is_some_and(|one| one.spec.verifies());
            // As in the first repository, wait for the rest of the run.
            let is_whole_run = copies.pending.is_empty() || copies.rotation.backups >= copies.newest.len() as u64;
            if is_free && verifies && is_whole_run && !copies.rotation.job.is_some_and(|job| is_active(state, job)) {
                plan.start(Step::Verify(id.clone()));
            }
        }
    }

    async fn run(self, step: Step, now_ms: u64) -> Result<()> {
        let Self(context) = self;
        match step {
            Step::Retain(id, _) => {
                let is_complete = retention_pass::run_on_copies(&context, id).await?;
                is_complete.then_some(()).ok_or_else(|| Error::conflict("the pass is incomplete"))
            }
            Step::Verify(id) => {
                let next = |state: &State| {
                    let (schedule, copies) =
                        state.schedules.get(&id).zip(state.extensions().schedule_copies.get(&id))?;
                    let (target, timeout_s) =
                        (state.find_repository(&copies.target)?.id, context.config.job_timeout_s.get());
                    rotation::next_turn_in(schedule, target, &copies.rotation, now_ms, timeout_s)
                };
                let spec = context
                    .meta
                    .view(next)
                    .ok_or_else(|| Error::conflict("the schedule no longer verifies its copy"))?;
                context.meta.propose(Command::Verify { change: VerifyChange::Create(spec), now_ms }).await.map(drop)
            }
            Step::Copy(id) => {
                match context.meta.view(|state| next_job(state, &id, context.config.job_timeout_s.get()))? {
                    Some(spec) => context.propose(Extension::CreateCopy(spec)).await.map(drop),
                    None => Ok(()),
                }
            }
        }
    }
}

fn needs_job(copies: &ScheduleCopies, plan: &mut Plan<'_, Step>) -> bool {
    let has_waited =
        |error: &Failure| error.at_ms >= plan.now_ms() + RETRY_MS || plan.has_reached(error.at_ms + RETRY_MS);
    !copies.pending.is_empty() && (copies.has_news || copies.error.as_ref().is_none_or(has_waited))
}

fn next_job(state: &State, id: &String, default_timeout_s: u64) -> Result<Option<CopySpec>> {
    let copies = state.extensions().schedule_copies.get(id).filter(|copies| !copies.pending.is_empty());
    let Some((schedule, copies)) = state.schedules.get(id).zip(copies) else { return Ok(None) };
    let (source, target) = (&state.repositories[&schedule.spec.repository], state.repository(&copies.target)?);
    check_copy_target(source, target)?;
    let mut backups: Vec<_> = copies.pending.values().flatten().collect();
    backups.sort_by_key(|backup| Reverse(backup.sequence));
    Ok(Some(CopySpec {
        source: source.id,
        target: target.id,
        labels: Some(backups.iter().take(MAX_LABELS_PER_JOB).map(|backup| backup.label.clone()).collect()),
        schedule: Some(id.clone()),
        timeout_s: Options::parse(&schedule.spec.properties)?.timeout_s.unwrap_or(default_timeout_s),
    }))
}
