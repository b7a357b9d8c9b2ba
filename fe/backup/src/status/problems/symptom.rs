//! Collects all that is wrong: the findings of every database, and the failures that belong to no database. Pure.

use super::{Scene, Severity};
use crate::status::cause::Cause;
use crate::status::origin::{Origin, Part};
use crate::status::verdict::{self, Verdict};
use crate::status::{archive, copies, coverage, runs};
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::schedule::{GLOBAL, Schedule};
use coffer_fe_meta::job_summary::{JobSummary, Kind};
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;
use std::collections::BTreeSet;

/// The order puts the most telling first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Symptom {
    pub(super) severity: Severity,
    pub(super) origin: Origin,
    pub(super) cause: Cause,
    pub(super) text: String,
    pub(super) db: Option<DbId>,
}

impl Symptom {
    fn new(state: &State, db: Option<DbId>, cause: Cause, origin: Origin, text: String) -> Symptom {
        let schedule = match &origin {
            Origin::Schedule(id, part) if !matches!(part, Part::Pause | Part::Coverage) => state.schedules.get(id),
            _ => None,
        };
        let severity = match (verdict::of_cause(cause).0, schedule) {
            // Whatever an active schedule has in its `LastError` is a problem.
            (_, Some(schedule)) if !schedule.paused => Severity::Problem,
            (_, Some(_)) if db.is_none() => Severity::Warning,
            _ if matches!(origin, Origin::Cutover(_)) => Severity::Problem,
            (Verdict::Unprotected, _) => Severity::Unprotected,
            (Verdict::Check, _) => Severity::Warning,
            _ => Severity::Problem,
        };
        Symptom { severity, origin, cause, text, db }
    }
}

pub(super) fn all(scene: Scene<'_>) -> Vec<Symptom> {
    let (state, mut found) = (scene.state, Vec::new());
    let databases =
        Vec::from_iter(scene.health.iter().filter_map(|(db, health)| Some((state.databases.get(db)?, health))));
    for (database, health) in &databases {
        found.extend(health.findings.iter().filter_map(|finding| {
            let origin = refined(state, database, finding.cause?, &finding.origin);
            Some(Symptom::new(state, Some(database.id), finding.cause?, origin, finding.text.clone()))
        }));
    }
    let names = BTreeSet::from_iter(databases.iter().map(|(database, _)| database.name.as_str()));
    found.extend(state.schedules.values().flat_map(|schedule| of_schedule(scene, schedule, &names)));
    found.extend(state.job_conditions.keys().filter_map(|job| of_job(state, &state.job_summary(*job)?)));
    found
}

/// A missing or late backup is the business of the schedule that would take it.
fn refined(state: &State, database: &Database, cause: Cause, origin: &Origin) -> Origin {
    let is_missing = *origin == Origin::Database && matches!(cause, Cause::Unprotected | Cause::Overdue);
    match coverage::schedules(state, database).filter(|_| is_missing).min_by_key(|schedule| schedule.paused) {
        Some(schedule) => Origin::Schedule(schedule.id.clone(), Part::Coverage),
        None => origin.clone(),
    }
}

/// A schedule's errors, apart from the runs and archives of the databases that have `names`. Those are in their health.
fn of_schedule(scene: Scene<'_>, schedule: &Schedule, names: &BTreeSet<&str>) -> Vec<Symptom> {
    let (state, mut found) = (scene.state, Vec::new());
    for name in schedule.targets.keys().filter(|name| !names.contains(name.as_str())) {
        let what = if name == GLOBAL { "global snapshot".to_owned() } else { format!("backup of database {name}") };
        let failure = runs::failure(state, schedule, name);
        found.extend(failure.map(|one| (one.cause, Part::Run, format!("The {what} failed: {}", one.message))));
    }
    for (db, ..) in state.history.archives().filter(|(db, id, _)| **id == schedule.id && !scene.health.contains_key(db))
    {
        let problem = archive::problem(state, schedule, db, scene.now_ms);
        found.extend(
            problem.map(|(cause, text)| (cause, Part::Archive, format!("The archive of a dropped database {text}"))),
        );
    }
    let copy = copies::copy_problem(state, schedule, None, scene.now_ms);
    found.extend(copy.map(|(cause, text)| (cause, Part::Copy, format!("The copy {text}"))));
    for (error, part, what) in [
        (&schedule.retention_error, Part::Retention, "Retention"),
        (&schedule.verify_error, Part::Verification, "The verification"),
    ] {
        found.extend(error.as_ref().map(|error| (Cause::Failing, part, format!("{what} failed: {}", error.message))));
    }
    let symptom =
        |(cause, part, text)| Symptom::new(state, None, cause, Origin::Schedule(schedule.id.clone(), part), text);
    found.into_iter().map(symptom).collect()
}

/// A stalled job is a problem even if no database relies on it.
fn of_job(state: &State, job: &JobSummary<'_>) -> Option<Symptom> {
    let stall = job.stall.filter(|_| job.is_active && job.pause.is_none() && job.parent.is_none())?;
    let origin = match job.schedule.filter(|_| job.kind == Kind::Copy).and_then(|name| state.find_schedule(name)) {
        Some(schedule) => Origin::Schedule(schedule.id.clone(), Part::Copy),
        None => Origin::Job(job.id),
    };
    let symptom =
        Symptom::new(state, None, Cause::Stalled, origin, format!("The job is stalled: {}", stall.error.message));
    Some(Symptom { severity: Severity::Problem, ..symptom })
}
