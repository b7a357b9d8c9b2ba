//! Starts the copies of schedules with `copy_to`, and the retention of those copies.

use crate::context::Context;
use crate::repository::check_copy_target;
use crate::schedule::properties::Options;
use crate::schedule::retention_pass;
use coffer_fe_meta::catalog::copy::{CopySpec, ScheduleCopies};
use coffer_fe_meta::command::ResilienceChange;
use coffer_fe_meta::state::State;
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;
use std::cmp::Reverse;
use std::time::Duration;

/// The wait after a failure, unless another backup finishes.
const RETRY_AFTER: Duration = Duration::from_secs(60);
const MAX_LABELS_PER_JOB: usize = 1_000;

/// The ids of the schedules that have something to do.
pub(super) fn due(state: &State, now_ms: u64) -> Vec<String> {
    let is_due = |(id, copies): &(&String, &ScheduleCopies)| {
        (copies.is_retention_due || needs_job(copies, now_ms))
            && copies.job.and_then(|job| state.resilience.copies.get(&job)).is_none_or(|job| job.is_over())
            && state.ledgers.get(id).is_none_or(|ledger| !ledger.is_paused_by_recovery())
            && state.find_repository(&copies.target).is_some_and(|target| !target.read_only)
    };
    state.resilience.schedule_copies.iter().filter(is_due).map(|(id, _)| id.clone()).collect()
}

fn needs_job(copies: &ScheduleCopies, now_ms: u64) -> bool {
    let has_waited =
        copies.error.as_ref().is_none_or(|error| Duration::from_millis(now_ms.abs_diff(error.at_ms)) >= RETRY_AFTER);
    !copies.pending.is_empty() && (copies.has_news || has_waited)
}

pub(super) async fn step(context: Context, id: String) -> Result<()> {
    let is_retention_due = context
        .meta
        .view(|state| state.resilience.schedule_copies.get(&id).is_some_and(|copies| copies.is_retention_due));
    if is_retention_due && !retention_pass::run_on_copies(&context, id.clone()).await? {
        let work = context.until(|state| {
            state.resilience.schedule_copies.get(&id).is_none_or(|copies| needs_job(copies, now_ms())).then_some(())
        });
        let _ = tokio::time::timeout(RETRY_AFTER, work).await;
    }
    match context.meta.view(|state| next_job(state, &id, context.config.job_timeout_s.get()))? {
        Some(spec) => context.propose(ResilienceChange::CreateCopy(spec)).await.map(drop),
        None => Ok(()),
    }
}

fn next_job(state: &State, id: &String, default_timeout_s: u64) -> Result<Option<CopySpec>> {
    let copies = state.resilience.schedule_copies.get(id).filter(|copies| needs_job(copies, now_ms()));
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
