//! The rate limit that applies to a job, and the size of its steps under that limit. Pure.

use coffer_fe_cluster::rate_hours;
use coffer_fe_meta::catalog::cluster::{Access, Repository};
use coffer_fe_meta::catalog::rate::RateLimits;
use coffer_fe_meta::state::State;
use coffer_proto::ids::JobId;
use coffer_stdx::simulation::is_planted;

/// A timeout loses the steps in flight, so a job should have time for this many.
const STEPS_PER_TIMEOUT: u64 = 256;
const MIN_STEP_BYTES: u64 = 256 << 10;

/// The lowest limit of the repository and its brokers in one direction; `None` if there is none.
pub(crate) fn lowest_rate(
    state: &State,
    repository: &Repository,
    direction: fn(RateLimits) -> u64,
    now_ms: u64,
) -> Option<u64> {
    let brokers = match &repository.access {
        Access::Broker(name) => state.brokers.get(name),
        Access::S3 | Access::Hdfs | Access::Local => None,
    };
    let of_brokers = brokers.into_iter().flat_map(|group| group.limits.values().copied());
    of_brokers.chain(rate_hours::limits_at(repository, now_ms)).map(direction).filter(|rate| *rate > 0).min()
}

/// The most bytes that a job should put into one pack or batch; `None` without a rate limit.
pub(crate) fn step_bytes(state: &State, job: JobId, direction: fn(RateLimits) -> u64, now_ms: u64) -> Option<u64> {
    // The simulation's small tables need small steps to be interrupted between two.
    if is_planted("small-packs") {
        return Some(1);
    }
    let job = state.job_summary(job)?;
    let rate = lowest_rate(state, state.repositories.get(&job.repository.0)?, direction, now_ms)?;
    Some((rate.saturating_mul(job.timeout_s) / STEPS_PER_TIMEOUT).max(MIN_STEP_BYTES))
}
