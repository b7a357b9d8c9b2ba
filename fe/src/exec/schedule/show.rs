//! SHOW BACKUP SCHEDULES.

use crate::exec::answer::RowSet;
use coffer_fe_backup::schedule::{statement, timing};
use coffer_fe_backup::status::{archive, copies, runs};
use coffer_fe_meta::catalog::copy::ScheduleCopies;
use coffer_fe_meta::catalog::drill::DRILL_EVERY;
use coffer_fe_meta::catalog::schedule::{GLOBAL, Schedule};
use coffer_fe_meta::state::State;
use coffer_fe_schema::text;
use coffer_proto::ids::DbId;
use coffer_stdx::time::now_ms;
use std::collections::BTreeSet;

const COLUMNS: [&str; 16] = [
    "Name",
    "Database",
    "Repository",
    "Schedule",
    "State",
    "NextRun",
    "LastSuccess",
    "LastSnapshot",
    "LastError",
    "Activity",
    "TimeZone",
    "Properties",
    "CreateTime",
    "Unowned",
    "ArchiveLag",
    "CopyLag",
];
/// Maximum errors listed in one LastError cell.
const MAX_SHOWN_ERRORS: usize = 5;

pub(super) fn rows(state: &State) -> RowSet {
    let mut set = RowSet::new(COLUMNS);
    let seconds = |lag_ms: Option<u64>| lag_ms.map_or(text::NONE.to_owned(), |ms| ms.div_ceil(1_000).to_string());
    for schedule in state.schedules.values() {
        let spec = &schedule.spec;
        let databases = schedule.targets.iter().filter(|(name, _)| *name != GLOBAL);
        let successes = databases.filter_map(|(_, target)| target.success.as_ref());
        let success = successes.max_by_key(|success| success.sequence);
        let (status, next) = if schedule.paused { ("PAUSED", None) } else { ("ACTIVE", timing::next_slot(schedule)) };
        set.push([
            spec.name.clone(),
            spec.database.as_deref().unwrap_or("*").to_owned(),
            statement::repository_name(state, spec),
            statement::timing_text(&spec.timing),
            status.to_owned(),
            text::time(next.unwrap_or(0)),
            text::time(success.map_or(0, |success| success.finished_ms)),
            success.map_or(text::NONE, |success| success.label.as_str()).to_owned(),
            errors(state, schedule),
            activity(state, schedule).to_owned(),
            timing::zone_of(schedule).to_owned(),
            statement::properties_text(&spec.properties),
            text::time(schedule.created_ms),
            state.ledger(schedule).map_or(0, |ledger| ledger.unowned()).to_string(),
            seconds(lag_ms(state, schedule)),
            seconds(copies::copy_lag_ms(state, schedule, None, now_ms())),
        ]);
    }
    set.rows.sort();
    set
}

/// The largest lag among the schedule's archives; `None` if it has none, or one cannot be restored yet.
fn lag_ms(state: &State, schedule: &Schedule) -> Option<u64> {
    let own = state.history.archives().filter(|(_, id, _)| **id == schedule.id);
    let lags: Option<Vec<u64>> = own.map(|(db, ..)| archive::lag_ms(state, schedule, db, now_ms())).collect();
    lags?.into_iter().max()
}

fn activity(state: &State, schedule: &Schedule) -> &'static str {
    let copies = state.extensions().schedule_copies.get(&schedule.id);
    let is_copying = |copies: &ScheduleCopies| {
        copies.has_news
            || copies.job.and_then(|job| state.extensions().copies.get(&job)).is_some_and(|job| !job.is_over())
    };
    let mut drills =
        state.extensions().drills.iter().filter(|(_, drill)| drill.schedule.as_ref() == Some(&schedule.spec.name));
    if schedule.targets.values().filter_map(|target| state.job(target.job?)).any(|job| job.is_active()) {
        "RUNNING"
    } else if schedule.targets.values().any(|target| target.ticket.is_some()) {
        "WAITING"
    } else if copies.is_some_and(is_copying) {
        "COPYING"
    } else if schedule.pending_retention().next().is_some() || copies.is_some_and(|copies| copies.is_retention_due) {
        "EXPIRING"
    } else if copies.map(|copies| &copies.rotation).into_iter().chain([&schedule.rotation]).any(|rotation| {
        rotation.job.and_then(|job| state.job(job)).is_some_and(|job| job.is_active())
            || schedule.spec.verifies() && rotation.backups > 0
    }) || drills.any(|(job, _)| state.job(*job).is_some_and(|job| job.is_active()))
    {
        "VERIFYING"
    } else {
        "IDLE"
    }
}

fn errors(state: &State, schedule: &Schedule) -> String {
    let mut lines = Vec::new();
    if let Some(error) = &schedule.retention_error {
        lines.push(format!("{}: retention: {}", text::time(error.at_ms), error.message));
    }
    if let Some(error) = &schedule.verify_error {
        lines.push(format!("{}: verification: {}", text::time(error.at_ms), error.message));
    }
    for database in schedule.targets.keys() {
        if let Some(error) = runs::problem(state, schedule, database) {
            let subject =
                if database == GLOBAL { "global snapshot".to_owned() } else { format!("database '{database}'") };
            lines.push(format!("{}: {subject}: {}", text::time(error.at_ms), error.message));
        }
    }
    let archived = state.history.archives().filter(|(_, id, _)| **id == schedule.id).map(|(db, ..)| db);
    let is_covered =
        |db: &DbId| state.databases.get(db).is_some_and(|found| schedule.targets.contains_key(&found.name));
    let with_lost_tablets = state.extensions().lost.tablets.keys().copied().filter(is_covered);
    for db in BTreeSet::from_iter(archived.chain(with_lost_tablets)) {
        let name = state
            .databases
            .get(&db)
            .map_or("a dropped database".to_owned(), |found| format!("database '{}'", found.name));
        lines.extend(
            archive::problem(state, schedule, db, now_ms()).map(|(_, text)| format!("the archive of {name} {text}")),
        );
    }
    lines.extend(copies::copy_problem(state, schedule, None, now_ms()).map(|(_, text)| format!("the copy {text}")));
    for (db, records) in
        state.extensions().drilled.iter().filter(|_| schedule.spec.properties.contains_key(DRILL_EVERY))
    {
        let database = state.databases.get(db).filter(|found| schedule.targets.contains_key(&found.name));
        if let Some((database, error)) =
            database.zip(records.get(&schedule.spec.repository).and_then(|one| one.error.as_ref()))
        {
            lines.push(format!(
                "{}: drill of database '{}': {}",
                text::time(error.at_ms),
                database.name,
                error.message
            ));
        }
    }
    let hidden = lines.len().saturating_sub(MAX_SHOWN_ERRORS);
    if hidden > 0 {
        lines.truncate(MAX_SHOWN_ERRORS);
        lines.push(format!("and {hidden} more"));
    }
    if lines.is_empty() { text::NONE.to_owned() } else { lines.join("\n") }
}
