//! What the restore drills of a database have shown. Pure.

use coffer_fe_meta::catalog::drill::DrillRecord;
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
    let repositories =
        records.filter(|(_, record)| record.had_wrong_rows).filter_map(|(id, _)| state.repositories.get(id));
    repositories
        .map(|one| format!("Backups in repository {} may have wrong rows; drill a new full backup there", one.name))
}
