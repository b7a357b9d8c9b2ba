//! How long running jobs and slow verifications will take. Pure.

use super::cause::Cause;
use super::finding::Finding;
use super::origin::Origin;
use crate::durations::about;
use coffer_fe_meta::catalog::schedule::{Schedule, VERIFY_EVERY};
use coffer_fe_meta::duration::duration_ms;
use coffer_fe_meta::job_summary::JobSummary;
use coffer_fe_meta::state::State;
use coffer_fe_schema::text::size;
use coffer_proto::ids::JobId;

/// The time that a job which is neither paused nor stalled still needs.
fn left_ms(job: &JobSummary<'_>) -> Option<u64> {
    job.pace.filter(|_| job.is_active && job.pause.is_none() && job.stall.is_none())?.left_ms()
}

/// A warning if a job will not end within its timeout at its present rate.
pub fn timeout_warning(state: &State, job: JobId) -> Option<String> {
    let job = state.job_summary(job)?;
    let (left_ms, id) = (left_ms(&job)?, job.id);
    let needed_ms = job.used_ms.saturating_add(left_ms);
    if needed_ms <= job.timeout_s.saturating_mul(1_000) {
        return None;
    }
    let sequel =
        if state.would_continue(id) { "Another job will continue it. To avoid that," } else { "To let it end," };
    // Half as much again, in whole minutes.
    let advised_s = (needed_ms / 1_000).saturating_mul(3).div_ceil(120).saturating_mul(60);
    Some(format!(
        "At its present rate, job {id} needs {} more, so it will not end within its timeout of {} s. {sequel} run ALTER JOB {id} \
         SET (\"timeout\" = \"{advised_s}\")",
        about(left_ms),
        job.timeout_s
    ))
}

/// A note on a running job, whose name is `subject`.
pub(super) fn progress(state: &State, job: &JobSummary<'_>, subject: &str) -> Option<String> {
    let (pace, left_ms) = (job.pace?, left_ms(job)?);
    let percent = u128::from(pace.done_bytes) * 100 / u128::from(pace.total_bytes.max(1));
    let (done, total) = (size(pace.done_bytes), size(pace.total_bytes));
    let warning = timeout_warning(state, job.id).map(|text| format!(". {text}")).unwrap_or_default();
    Some(format!("{subject} has done {done} of {total} ({percent}%), with about {} left{warning}", about(left_ms)))
}

/// Findings for the repositories in which a schedule cannot read all data within `verify_every`.
pub(super) fn slow_passes<'a>(state: &'a State, schedule: &'a Schedule) -> impl Iterator<Item = Finding> + 'a {
    let slow = state.extensions().long_jobs.slow_passes.get(&schedule.id).into_iter().flatten();
    slow.filter_map(move |(repository, slow)| {
        let (period, repository) = (schedule.spec.properties.get(VERIFY_EVERY)?, state.repositories.get(repository)?);
        let is_used = repository.id == schedule.spec.repository
            || state.extensions().schedule_copies.get(&schedule.id).is_some_and(|copies| copies.target == repository.name);
        (is_used && slow.pass_ms > duration_ms(period).ok()?).then(|| {
            let text = format!(
                "The verification of schedule {} goes on, but at its present rate a pass over repository {} takes about {}, \
                 which is more than {VERIFY_EVERY} ({period})",
                schedule.spec.name,
                repository.name,
                about(slow.pass_ms)
            );
            Finding::warning(Cause::Slow, Origin::SlowPass(schedule.id.clone(), slow.pass_ms), text)
        })
    })
}
