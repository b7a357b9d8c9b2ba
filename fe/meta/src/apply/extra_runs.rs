//! Queues scheduled backups before their time, because the newest ones no longer describe a database.

use crate::catalog::database::Database;
use crate::catalog::schedule::GLOBAL;
use crate::state::State;
use coffer_proto::ids::DbId;
use std::collections::BTreeSet;

/// Has each active schedule that has run for the database back it up again.
pub(super) fn request_backups(state: &mut State, db: DbId) {
    let Some(name) = state.databases.get(&db).map(|database| &database.name) else { return };
    for schedule in state.schedules.values_mut().filter(|schedule| !schedule.paused) {
        if let Some(target) = schedule.targets.get_mut(name) {
            schedule.revision += 1;
            target.ticket.get_or_insert(schedule.revision);
        }
    }
}

/// Starts a whole run of each active schedule that has only global snapshots of the database, because it is empty or
/// new. A global snapshot alone would make the backups of the other databases look outdated.
pub(super) fn request_runs_that_lack(state: &mut State, database: &Database) {
    let used = state.databases.values().filter(|db| state.has_own_objects(db));
    let names = BTreeSet::from_iter(used.map(|db| db.name.clone()).chain([GLOBAL.to_owned()]));
    for schedule in state.schedules.values_mut().filter(|one| !one.paused && one.targets.contains_key(GLOBAL)) {
        if !(names.contains(&database.name) && schedule.targets.contains_key(&database.name)) {
            schedule.revision += 1;
            for name in &names {
                schedule.targets.entry(name.clone()).or_default().ticket.get_or_insert(schedule.revision);
            }
        }
    }
}
