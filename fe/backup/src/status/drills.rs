//! What the restore drills of a database have shown. Pure.

use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::drill::DrillRecord;
use coffer_fe_meta::catalog::schedule::Schedule;
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;

/// The drills of a database in the repository where one has failed, or else where one passed last.
pub fn last_drill(state: &State, db: DbId) -> Option<&DrillRecord> {
    let records =
        state.extensions().drilled.get(&db)?.values().filter(|record| record.passed_ms > 0 || record.error.is_some());
    records.max_by_key(|record| (record.error.as_ref().map(|error| error.at_ms), record.passed_ms))
}

/// One problem for each repository in which a finding of wrong rows stands.
pub(super) fn wrong_rows(state: &State, db: DbId) -> impl Iterator<Item = String> {
    let records = state.extensions().drilled.get(&db).into_iter().flatten();
    records.filter(|(_, record)| record.had_wrong_rows).map(|(id, _)| match state.repositories.get(id) {
        Some(one) => format!("Backups in repository {} may have wrong rows; drill a new full backup there", one.name),
        None => "A backup in a dropped repository had wrong rows; drill a new full backup in any repository".to_owned(),
    })
}

/// A manual backup can clear the finding, but the schedule's archive and copy still start from its own last backup.
pub(super) fn suspect_backup(state: &State, schedule: &Schedule, database: &Database) -> Option<String> {
    if state.found_wrong_rows(database.id) || !state.ever_found_wrong_rows(database.id) {
        return None;
    }
    let (label, name) = (&schedule.targets.get(&database.name)?.success.as_ref()?.label, &schedule.spec.name);
    let backups = state.past_backups(database.id, state.repositories.get(&schedule.spec.repository)?);
    let last = backups.iter().find(|backup| backup.label == *label)?;
    state.may_have_wrong_rows(database.id, label, &last.timestamp).then(|| {
        format!("The last backup of schedule {name} may share the wrong rows that a drill found; use RUN BACKUP SCHEDULE `{name}`")
    })
}
