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
