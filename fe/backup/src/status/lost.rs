//! What a database has to say about its lost tablets. Pure.

use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::state::State;

pub(super) fn problem(state: &State, database: &Database) -> Option<String> {
    let mut lost = state.extensions().lost.of(database);
    let (table, ..) = lost.next()?;
    let count = 1 + lost.count();
    Some(format!(
        "{count} tablet(s) have no replica left, such as in table {}; see EXPLAIN RESTORE LOST TABLETS",
        table.name
    ))
}
