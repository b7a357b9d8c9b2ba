//! Starts the drills of schedules with `drill_every`, one at a time.

use crate::context::Context;
use crate::job::lease::is_active;
use crate::schedule::properties::Options;
use coffer_fe_meta::catalog::drill::{DRILL_EVERY, Drill};
use coffer_fe_meta::catalog::verify::{Share, VerifyMode, VerifySpec, VerifyTarget};
use coffer_fe_meta::command::ResilienceChange;
use coffer_fe_meta::state::State;
use coffer_proto::ids::JobId;
use coffer_stdx::Result;

/// A failed drill is repeated after this long at the latest.
const RETRY_MS: u64 = 3_600_000;

pub(super) fn running(state: &State) -> impl Iterator<Item = JobId> {
    state.resilience.drills.keys().copied().filter(|job| is_active(state, *job))
}

/// The drill of the database that has waited longest, if one is due. Pure.
pub(super) fn next(state: &State, now_ms: u64, default_timeout_s: u64) -> Option<ResilienceChange> {
    if running(state).next().is_some() {
        return None;
    }
    let mut due = Vec::new();
    for schedule in state.schedules.values().filter(|one| !one.paused && one.spec.properties.contains_key(DRILL_EVERY))
    {
        let Ok(Options { drill_every_ms: Some(every_ms), drill_space_limit, timeout_s, .. }) =
            Options::parse(&schedule.spec.properties)
        else {
            continue;
        };
        let repository = schedule.spec.repository;
        for database in state.databases.values() {
            let Some(backup) = schedule.targets.get(&database.name).and_then(|target| target.success.as_ref()) else {
                continue;
            };
            let record = state.resilience.drilled.get(&database.id).and_then(|records| records.get(&repository));
            let wait_ms =
                if record.is_some_and(|record| record.error.is_some()) { every_ms.min(RETRY_MS) } else { every_ms };
            let last_ms = record.and_then(|record| record.scheduled_ms);
            if !backup.had_tables || last_ms.is_some_and(|last_ms| now_ms.abs_diff(last_ms) < wait_ms) {
                continue;
            }
            let mut drill = Drill::default();
            (drill.schedule, drill.space_limit) = (Some(schedule.spec.name.clone()), drill_space_limit);
            (drill.db, drill.next) = (Some(database.id), record.map_or(0, |record| record.next));
            let (target, timeout_s) = (
                VerifyTarget::Snapshot { label: backup.label.clone(), timestamp: None },
                timeout_s.unwrap_or(default_timeout_s),
            );
            let spec = VerifySpec { repository, target, mode: VerifyMode::Full, share: Share::All, timeout_s };
            due.push((last_ms, ResilienceChange::CreateDrill { spec, drill }));
        }
    }
    due.into_iter().min_by_key(|(last_ms, _)| *last_ms).map(|(_, create)| create)
}

pub(super) async fn start(context: Context) -> Result<()> {
    match context.meta.view(|state| next(state, coffer_stdx::time::now_ms(), context.config.job_timeout_s.get())) {
        Some(create) => context.propose(create).await.map(drop),
        None => Ok(()),
    }
}
