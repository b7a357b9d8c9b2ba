//! The timeout of the job that continues one which has timed out.

use crate::catalog::long_jobs::{Leftover, Pace};
use crate::state::State;
use coffer_proto::ids::JobId;

/// If a job has kept so little that more attempts than this would be needed, its successor gets twice its timeout. One file
/// may take longer than a timeout, for example.
const MAX_ATTEMPTS: u64 = 32;

pub(super) fn is_too_little(kept_bytes: u64, pace: &Pace) -> bool {
    kept_bytes.saturating_mul(MAX_ATTEMPTS) < pace.missing_bytes()
}

pub(super) fn doubled_if(is_slow: bool, timeout_s: u64) -> u64 {
    timeout_s.saturating_mul(1 + u64::from(is_slow))
}

pub(super) fn set_successor_timeout(state: &mut State, id: JobId, timeout_s: u64) {
    state.job_conditions.get_or_default(id).successor_timeout_s = Some(timeout_s);
}

pub(super) fn take_successor_timeout(state: &mut State, id: JobId) -> Option<u64> {
    state.job_conditions.get_mut(&id)?.successor_timeout_s.take()
}

/// The timeout of a schedule's job that follows the job `earlier`, where `timeout_s` is the usual one.
pub(super) fn timeout_after(state: &State, earlier: Option<JobId>, timeout_s: u64) -> u64 {
    let successor_s = |id| Some((id, state.job_conditions.get(&id)?.successor_timeout_s?));
    let Some((earlier, successor_s)) = earlier.and_then(successor_s) else { return timeout_s };
    let has_kept_little = |one: &Leftover| {
        let saved = one.uploads().and_then(|uploads| uploads.saved_bytes).unwrap_or(0);
        is_too_little(saved, &Pace::new(0, one.missing_bytes, 0))
    };
    let is_slow = state.backups.get(&earlier).is_some_and(|job| job.cleaned)
        && state.leftover(earlier).is_none_or(has_kept_little);
    doubled_if(is_slow, successor_s).max(timeout_s)
}
