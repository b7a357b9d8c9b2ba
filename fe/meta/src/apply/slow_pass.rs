//! Lets a schedule's verification keep its position, and sizes its jobs by what they can read in their time.

use super::successor_timeout::timeout_after;
use crate::catalog::long_jobs::{Pace, SlowPass};
use crate::catalog::schedule::VERIFY_EVERY;
use crate::catalog::verify::{Share, VerifyJob};
use crate::duration::duration_ms;
use crate::error::ErrorKind;
use crate::feature_version::LONG_JOBS;
use crate::state::State;
use coffer_proto::ids::JobId;

/// Every job reads metadata, so a pass is not cut into more jobs than this to fit their timeouts.
const MAX_JOBS_PER_PASS: u64 = 4_096;
/// A shorter job says nothing about a pass, because it may have spent its time on metadata.
const MIN_MEASURED_MS: u64 = 60_000;

fn range(job: &VerifyJob) -> Option<(u64, u64)> {
    if let Share::Turn { first, last, .. } = job.spec.share { Some((first, last)) } else { None }
}

/// `value * numerator / denominator`, or `u64::MAX` if that is more.
fn scaled(value: u64, numerator: u64, denominator: u64) -> u64 {
    u64::try_from(u128::from(value) * u128::from(numerator) / u128::from(denominator.max(1))).unwrap_or(u64::MAX)
}

fn position(job: &VerifyJob) -> u64 {
    job.checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.position)
}

impl State {
    /// The job of a schedule's verification that its next one continues: it has failed or timed out after a checkpoint.
    pub fn interrupted_turn(&self, job: Option<JobId>) -> Option<&VerifyJob> {
        let job = self.verifications.get(&job?).filter(|job| self.rules >= LONG_JOBS && position(job) > 0)?;
        job.error.as_ref().is_some_and(|error| error.kind != ErrorKind::Cancelled.name()).then_some(job)
    }
}

/// Lets a schedule's new job continue the job `earlier`, and narrows it to what it can read.
pub(super) fn begin(state: &State, new: &mut VerifyJob, earlier: Option<JobId>) {
    let Some(((first, mut last), schedule)) = range(new).zip(new.schedule().cloned()) else { return };
    new.spec.timeout_s = timeout_after(state, earlier, new.spec.timeout_s);
    if let Some(earlier) = state.interrupted_turn(earlier).filter(|job| job.spec.repository == new.spec.repository)
        && let Some((_, end)) = range(earlier).filter(|(start, _)| *start == first)
    {
        // The packs before the checkpoint were read as long ago as that job started.
        (new.checkpoint, new.times.created, last) = (earlier.checkpoint.clone(), earlier.times.created, end);
    }
    let max_positions = state.slow_pass(&schedule, new.spec.repository).map_or(u64::MAX, |slow| slow.max_positions);
    let start = first.max(position(new));
    if let Share::Turn { last: end, .. } = &mut new.spec.share {
        *end = last.min(start.saturating_add(max_positions));
    }
}

/// Whether a narrower share cannot help a job that has timed out: neither it nor the one before has reached a new checkpoint.
pub(super) fn is_stuck(state: &State, job: &VerifyJob) -> bool {
    let is_alike =
        |other: &&VerifyJob| other.spec.target == job.spec.target && other.spec.repository == job.spec.repository;
    let earlier = state.verifications.range(..job.id).rev().map(|(_, other)| other).find(is_alike);
    earlier.is_some_and(|earlier| earlier.result.is_none() && position(earlier) == position(job))
}

pub(super) fn timed_out(state: &mut State, id: JobId, pace: &Pace) {
    let Some(job) = state.verifications.get(&id).cloned() else { return };
    let Some((first, last)) = range(&job) else { return };
    let timeout_ms = job.spec.timeout_s.saturating_mul(1_000);
    // Without a rate, assume that the share needs two timeouts.
    let share_ms = pace.total_bytes.saturating_mul(1_000).checked_div(pace.bytes_per_second);
    let share_ms = share_ms.unwrap_or(timeout_ms.saturating_mul(2)).max(timeout_ms);
    let max_positions = scaled(last - first, timeout_ms / 2, share_ms).max(u64::MAX / MAX_JOBS_PER_PASS);
    let (max_added_bytes, pass_ms) = (spare_bytes(&job, pace), scaled(share_ms, u64::MAX, last - first));
    set(state, &job, Some(SlowPass { max_positions, max_added_bytes, pass_ms }));
}

/// What a job reads in a quarter of its timeout.
fn spare_bytes(job: &VerifyJob, pace: &Pace) -> u64 {
    scaled(pace.bytes_per_second, job.spec.timeout_s, 4)
}

/// Call when a schedule's job has finished, with its last pace. Returns whether the next job should follow at once, because
/// this one was narrowed.
pub(super) fn finished(state: &mut State, job: &VerifyJob, pace: Option<Pace>) -> bool {
    let (Some((first, last)), Some(schedule)) = (range(job), job.schedule()) else { return false };
    let (known, positions) = (state.slow_pass(schedule, job.spec.repository).copied(), last - first);
    if state.rules < LONG_JOBS || known.is_none() && job.used_ms < MIN_MEASURED_MS {
        return false;
    }
    let at_rate = |pace: Pace| pace.total_bytes.saturating_mul(1_000).checked_div(pace.bytes_per_second);
    let share_ms = pace.and_then(at_rate).unwrap_or(job.used_ms);
    let measured_ms = scaled(share_ms, u64::MAX, positions);
    let old = known.unwrap_or(SlowPass { max_positions: u64::MAX, max_added_bytes: u64::MAX, pass_ms: measured_ms });
    let has_spare_time = job.used_ms < job.spec.timeout_s.saturating_mul(1_000) / 4;
    let new = SlowPass {
        max_positions: old.max_positions.saturating_mul(1 + u64::from(has_spare_time)),
        max_added_bytes: pace.map_or(old.max_added_bytes, |pace| spare_bytes(job, &pace)),
        // The job's own time replaces the estimate for its share.
        pass_ms: scaled(old.pass_ms, u64::MAX - positions, u64::MAX).saturating_add(share_ms),
    };
    let period = state.schedules.get(schedule).and_then(|found| found.spec.properties.get(VERIFY_EVERY));
    let period_ms = period.and_then(|text| duration_ms(text).ok()).unwrap_or(u64::MAX);
    let is_fast = new.max_positions == u64::MAX && (measured_ms <= period_ms || pace.is_none());
    set(state, job, (!is_fast).then_some(new));
    last < u64::MAX && positions >= old.max_positions
}

fn set(state: &mut State, job: &VerifyJob, slow: Option<SlowPass>) {
    let Some(schedule) = job.schedule() else { return };
    let all = &mut state.resilience.long_jobs.slow_passes;
    let mut own = all.remove(schedule).unwrap_or_default();
    own.retain(|repository, _| *repository != job.spec.repository && state.repositories.contains_key(repository));
    own.extend(slow.map(|slow| (job.spec.repository, slow)));
    all.set(schedule.clone(), Some(own).filter(|own| !own.is_empty() && state.schedules.contains_key(schedule)));
}
