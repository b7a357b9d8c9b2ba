//! RESTORE LOST TABLETS and its EXPLAIN.

use super::answer::RowSet;
use super::context::Context;
use coffer_fe_backup::lost;
use coffer_fe_meta::error::Result;
use coffer_fe_meta::history::exact_time;
use coffer_fe_sql::ast::RestoreLostTablets;

pub(super) async fn restore(context: &Context, statement: &RestoreLostTablets) -> Result<RowSet> {
    let mut set =
        RowSet::new(["Action", "Database", "Table", "Tablets", "Snapshot", "LostFrom", "LostUntil", "Bytes", "Detail"]);
    for step in Box::pin(lost::restore(&context.backup(), statement)).await? {
        set.rows.push(vec![
            Some(step.action.to_owned()),
            Some(step.database),
            Some(step.table),
            Some(step.tablets.to_string()),
            Some(step.snapshot).filter(|label| !label.is_empty()),
            step.lost.and_then(|(from_ms, _)| from_ms).map(exact_time),
            step.lost.map(|(_, until_ms)| exact_time(until_ms)),
            Some(step.bytes.to_string()),
            Some(step.message),
        ]);
    }
    Ok(set)
}
