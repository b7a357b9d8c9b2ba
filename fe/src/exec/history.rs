//! SHOW HISTORY.

use crate::exec::answer::RowSet;
use crate::exec::ddl;
use crate::exec::session::Session;
use coffer_fe_meta::error::Result;
use coffer_fe_meta::history::exact_time;
use coffer_fe_meta::state::State;
use coffer_fe_schema::text;
use coffer_fe_sql::ast::ObjectName;
use coffer_stdx::time::now_ms;

/// A table's changes, newest first.
pub(super) fn show(state: &State, session: &Session, name: &ObjectName) -> Result<RowSet> {
    let (database, table) = ddl::table_not_view(state, name, session.database.as_deref())?;
    let earliest_ms = state.earliest_ms(database, table, now_ms());
    let mut set = RowSet::new(["Time", "Kind", "Label", "User", "Rows", "Before", "Condition", "Deleted"]);
    let or_none = |value: &str| if value.is_empty() { text::NONE } else { value }.to_owned();
    for entry in state.changes_of(database.id, table.id).take_while(|entry| entry.at_ms >= earliest_ms) {
        let before = if entry.at_ms > earliest_ms { exact_time(entry.at_ms - 1) } else { text::NONE.to_owned() };
        set.push([
            exact_time(entry.at_ms),
            or_none(&entry.author.kind),
            or_none(&entry.label),
            or_none(&entry.author.user),
            entry.rows.to_string(),
            before,
            or_none(&entry.condition),
            entry.deleted.map_or_else(|| text::NONE.to_owned(), |rows| rows.to_string()),
        ]);
    }
    Ok(set)
}
