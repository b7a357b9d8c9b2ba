//! Starts the drills of schedules with `drill_every`, one at a time unless it is stalled or paused.

use crate::context::Context;
use crate::schedule::properties::Options;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::drill::{DRILL_EVERY, Drill};
use coffer_fe_meta::catalog::job_condition::Activity;
use coffer_fe_meta::catalog::schedule::{Schedule, Success};
use coffer_fe_meta::catalog::verify::{Share, VerifyMode, VerifySpec, VerifyTarget};
use coffer_fe_meta::command::{Command, Extension};
use coffer_fe_meta::feature_version;
use coffer_fe_meta::job_summary::JobSummary;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::RepositoryId;
use coffer_stdx::{Error, Result};
use std::collections::BTreeSet;

/// A failed or cancelled drill is repeated after this long at the latest.
const RETRY_MS: u64 = 3_600_000;

#[derive(Clone)]
pub(crate) struct ScheduledDrills(pub(crate) Context);

impl Duty for ScheduledDrills {
    type Key = ();

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, ()>) {
        if next(state, plan.now_ms(), 0).is_some_and(|(due_ms, _)| plan.has_reached(due_ms)) {
            plan.start(());
        }
    }

    async fn run(self, (): (), now_ms: u64) -> Result<()> {
        let Self(context) = self;
        match context.meta.view(|state| next(state, now_ms, context.config.job_timeout_s.get())) {
            Some((due_ms, create)) if due_ms <= now_ms => match context.meta.view(|state| make_room(state, now_ms)) {
                Some(cancellation) => context.meta.propose(cancellation).await.map(drop),
                None => context.propose(create).await.map(drop),
            },
            _ => Ok(()),
        }
    }
}

fn active_drills(state: &State) -> impl Iterator<Item = JobSummary<'_>> {
    state.extensions().drills.keys().filter_map(|job| state.job_summary(*job)).filter(|job| job.is_active)
}

/// If halted scheduled drills take all places, the oldest gives way to a drill of another repository. Pure.
fn make_room(state: &State, now_ms: u64) -> Option<Command> {
    if state.has_room_for_drill(true) || active_drills(state).any(|job| job.activity() == Activity::Running) {
        return None;
    }
    let job =
        active_drills(state).find(|job| job.schedule.is_some()).filter(|_| state.rules >= feature_version::CLAIMS)?;
    let error =
        Error::cancelled(format!("it was {} and gave way to another drill", job.activity().name().to_lowercase()));
    Some(state.cancellation(job.id, (&error).into(), now_ms))
}

/// The next drill and when it is due. Of those that are due, the database that has waited longest goes first. Pure.
fn next(state: &State, now_ms: u64, default_timeout_s: u64) -> Option<(u64, Extension)> {
    if !state.has_room_for_drill(true) && make_room(state, now_ms).is_none() {
        return None;
    }
    let halted = active_drills(state).filter(|job| job.schedule.is_some() || job.stall.is_some());
    let halted: BTreeSet<RepositoryId> = halted.map(|job| job.repository.0).collect();
    let mut first: Option<((u64, Option<u64>), Extension)> = None;
    for schedule in state.schedules.values().filter(|one| !one.paused && one.spec.properties.contains_key(DRILL_EVERY))
    {
        let Ok(Options { drill_every_ms: Some(every_ms), drill_space_limit, drill_share, timeout_s, .. }) =
            Options::parse(&schedule.spec.properties)
        else {
            continue;
        };
        for (repository, database, backup) in newest_backups(state, schedule).filter(|(id, ..)| !halted.contains(id)) {
            let record = state.extensions().drilled.get(&database.id).and_then(|records| records.get(&repository));
            let wait_ms = if record.is_some_and(|record| record.error.is_some() || record.cancelled.is_some()) {
                every_ms.min(RETRY_MS)
            } else {
                every_ms
            };
            let last_ms = record.and_then(|record| record.scheduled_ms);
            // A drill that lies far in the future was dated by a wrong clock.
            let due_ms =
                last_ms.filter(|last_ms| now_ms.abs_diff(*last_ms) < wait_ms).map_or(0, |last_ms| last_ms + wait_ms);
            if !backup.had_tables || first.as_ref().is_some_and(|(rank, _)| *rank <= (due_ms, last_ms)) {
                continue;
            }
            let mut drill = Drill::default();
            (drill.schedule, drill.space_limit) = (Some(schedule.spec.name.clone()), drill_space_limit);
            (drill.db, drill.next) = (Some(database.id), record.map_or(0, |record| record.next));
            let (rotation, detail) = (record.map(|record| record.rotation).unwrap_or_default(), &mut drill.detail);
            (detail.share, detail.next_bucket, detail.batch_bytes) =
                (drill_share, rotation.next_bucket, rotation.batch_bytes);
            let (target, timeout_s) = (
                VerifyTarget::Snapshot { label: backup.label.clone(), timestamp: None },
                timeout_s.unwrap_or(default_timeout_s),
            );
            let spec = VerifySpec { repository, target, mode: VerifyMode::Full, share: Share::All, timeout_s };
            first = Some(((due_ms, last_ms), Extension::CreateDrill { spec, drill }));
        }
    }
    first.map(|((due_ms, _), create)| (due_ms, create))
}

/// Each database's newest backup in the schedule's repository, and then its newest copy.
fn newest_backups<'a>(
    state: &'a State,
    schedule: &'a Schedule,
) -> impl Iterator<Item = (RepositoryId, &'a Database, &'a Success)> {
    let moved = state.extensions().moved.get(&schedule.id).map_or(0, |moved| moved.sequence);
    let originals = state.databases.values().filter_map(move |database| {
        let backup = schedule.targets.get(&database.name)?.success.as_ref().filter(|backup| backup.sequence > moved)?;
        Some((schedule.spec.repository, database, backup))
    });
    let copies =
        state.extensions().schedule_copies.get(&schedule.id).filter(|_| state.rules >= feature_version::LOSSES);
    let copies = copies.and_then(|copies| Some((state.find_repository(&copies.target)?.id, copies))).into_iter();
    originals.chain(copies.flat_map(move |(target, copies)| {
        copies.newest.iter().filter_map(move |(db, (backup, _))| Some((target, state.databases.get(db)?, backup)))
    }))
}
