//! Warnings about how renaming a database affects its backup schedules. Pure.

use super::statement::label_part;
use coffer_fe_meta::state::State;

/// Warnings for a rename from `old` to `new`, given the state before it. A schedule follows its database to the new
/// name, which surprises an operator who swaps in a restored copy.
pub fn warnings(state: &State, old: &str, new: &str) -> Vec<String> {
    let is_covered = |name: &str| {
        state.schedules.values().any(|one| one.spec.database.as_deref().is_none_or(|database| database == name))
    };
    let covers_all = state.schedules.values().any(|one| one.spec.database.is_none());
    let mut warnings = Vec::new();
    for schedule in state.schedules.values().filter(|one| one.spec.database.as_deref() == Some(old) && !covers_all) {
        warnings.push(format!(
            "backup schedule '{}' now backs up database '{new}', and its retention will expire the snapshots of '{old}'. A \
             database that takes the name '{old}' has no schedule; create one, and hold the snapshots that you need",
            schedule.spec.name
        ));
    }
    for schedule in state.schedules.values().filter(|_| !is_covered(old) && !is_covered(new)) {
        let prefix = label_part(&schedule.spec.name) + &label_part(new);
        let labels = state.ledger(schedule).into_iter().flat_map(|ledger| ledger.labels());
        // After the prefix, a label has only a time, `_` and a random suffix. More underscores mean another database.
        if labels.filter_map(|label| label.strip_prefix(&prefix)).any(|rest| rest.matches('_').count() == 1) {
            warnings.push(format!(
                "database '{new}' has no backup schedule: '{}' followed the database that had this name before; use CREATE \
                 BACKUP SCHEDULE",
                schedule.spec.name
            ));
        }
    }
    warnings
}
