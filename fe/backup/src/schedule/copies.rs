//! When a schedule with `copy_to` needs a COPY job, and what that job copies. Pure.

use super::properties::Options;
use crate::repository::check_copy_target;
use coffer_fe_meta::catalog::copy::{CopySpec, ScheduleCopies};
use coffer_fe_meta::catalog::schedule::Failure;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::Plan;
use coffer_stdx::Result;
use std::cmp::Reverse;

/// The wait after a failure, unless another backup finishes.
const RETRY_MS: u64 = 60_000;
const MAX_LABELS_PER_JOB: usize = 2_000;

pub(super) fn needs_job(copies: &ScheduleCopies, plan: &mut Plan<'_, impl Ord + Clone>) -> bool {
    let has_waited =
        |error: &Failure| error.at_ms >= plan.now_ms() + RETRY_MS || plan.has_reached(error.at_ms + RETRY_MS);
    !copies.pending.is_empty() && (copies.has_news || copies.error.as_ref().is_none_or(has_waited))
}

pub(super) fn next_job(state: &State, id: &String, default_timeout_s: u64) -> Result<Option<CopySpec>> {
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
