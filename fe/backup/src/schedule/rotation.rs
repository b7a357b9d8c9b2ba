//! Continuous verification: after each run, a schedule reads the next share of its packs.

pub use super::compat::in_rotation::*;

use super::destination::Destination;
use super::properties::Options;
use crate::job::lease::is_active;
use coffer_fe_meta::catalog::job_condition::Activity;
use coffer_fe_meta::catalog::schedule::Schedule;
use coffer_fe_meta::catalog::verify::{Rotation, Share, VerifyMode, VerifySpec, VerifyTarget};
use coffer_proto::ids::RepositoryId;

/// Whether the next continuous verification job should start.
pub(super) fn is_due(destination: Destination<'_>) -> bool {
    let rotation = destination.rotation();
    rotation.backups > 0
        && destination.schedule.spec.verifies()
        && !rotation.job.is_some_and(|job| is_active(destination.state, job))
        && destination.has_whole_run()
        && !awaits_first_copy(destination)
}

/// Whether a slow verification leaves the link to the first copy of a database, which reads the same packs and checks them too.
fn awaits_first_copy(Destination { state, schedule, copies: own, .. }: Destination<'_>) -> bool {
    let Some(copies) = state.extensions().schedule_copies.get(&schedule.id).filter(|_| own.is_none()) else {
        return false;
    };
    let job = copies.job.and_then(|job| state.job_summary(job));
    state.slow_pass(&schedule.id, schedule.spec.repository).is_some()
        && job.is_some_and(|job| job.is_continued || job.activity() == Activity::Running)
        && copies.pending.keys().any(|db| !copies.newest.contains_key(db))
}

/// The next continuous verification job in one of the schedule's repositories, or `None` if the schedule does not verify.
pub(crate) fn next_turn_in(
    schedule: &Schedule,
    repository: RepositoryId,
    rotation: &Rotation,
    now_ms: u64,
    default_timeout_s: u64,
) -> Option<VerifySpec> {
    let options = Options::parse(&schedule.spec.properties).ok()?;
    let elapsed_ms = now_ms.abs_diff(rotation.turn_ms.unwrap_or(schedule.created_ms));
    let period_ms = options.verify_every_ms?;
    // After a whole period without a verification job, the packs before `rotation.position` are due again too.
    let first = if elapsed_ms >= period_ms { 0 } else { rotation.position };
    let last = last_position(first, elapsed_ms, period_ms);
    Some(VerifySpec {
        repository,
        target: VerifyTarget::Schedule { id: schedule.id.clone(), name: schedule.spec.name.clone() },
        mode: VerifyMode::Full,
        share: Share::Turn { first, last, cycle: rotation.cycle },
        timeout_s: options.timeout_s.unwrap_or(default_timeout_s),
    })
}

/// Like [`next_turn_in`], but a pass that is slow or was interrupted keeps its position, and catches up as fast as it can. The
/// state machine narrows the job to what it can read in its time.
pub(super) fn next_turn_of(destination: Destination<'_>, now_ms: u64, default_timeout_s: u64) -> Option<VerifySpec> {
    let (state, schedule, rotation) = (destination.state, destination.schedule, destination.rotation());
    let repository = destination.repository().ok()?.id;
    let mut spec = next_turn_in(schedule, repository, rotation, now_ms, default_timeout_s)?;
    let period_ms = Options::parse(&schedule.spec.properties).ok()?.verify_every_ms?;
    if let Some(earlier) = state.interrupted_turn(rotation.job).filter(|job| job.spec.repository == repository)
        && matches!(earlier.spec.share, Share::Turn { first, .. } if first == rotation.position || first == 0)
    {
        spec.share = earlier.spec.share;
    } else if let (Some(_), Some(cycle)) = (state.slow_pass(&schedule.id, repository), rotation.cycle) {
        let share_of =
            |ms: u64| u64::try_from((u128::from(ms) << 64) / u128::from(period_ms.max(1))).unwrap_or(u64::MAX);
        let usual = last_position(rotation.position, now_ms.abs_diff(rotation.turn_ms.unwrap_or(now_ms)), period_ms);
        let last = usual.max(share_of(now_ms.abs_diff(cycle.since_ms)));
        spec.share = Share::Turn { first: rotation.position, last, cycle: Some(cycle) };
    }
    Some(spec)
}

/// The last position in the pack check order (all of `u64`) for a job that starts at `first`. It covers 1/N of the
/// positions, where N whole `elapsed_ms` intervals fit in the period, so a full pass never exceeds the period.
fn last_position(first: u64, elapsed_ms: u64, period_ms: u64) -> u64 {
    let turns = (period_ms / elapsed_ms.max(1)).max(1);
    first.saturating_add(u64::MAX / turns)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_ends_within_the_period_and_reads_no_more_than_it_must() {
        const PERIOD: u64 = 7 * 86_400_000;
        for interval in [60_000, 3_600_000, 3_600_007, 86_400_000, PERIOD * 2 / 3, PERIOD, 5 * PERIOD] {
            let (mut position, mut turns) = (Some(0), 0);
            while let Some(first) = position {
                (position, turns) = (last_position(first, interval, PERIOD).checked_add(1), turns + 1);
            }
            assert_eq!(turns, (PERIOD / interval).max(1), "{interval}");
        }
    }
}
