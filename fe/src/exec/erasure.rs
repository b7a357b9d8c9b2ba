//! ADMIN COMPACT TABLE and SHOW DELETED ROWS.

use super::answer::{Answer, Done, RowSet};
use super::context::Context;
use super::session::Session;
use coffer_fe_backup::erasure;
use coffer_fe_meta::error::Result;
use coffer_fe_sql::ast::TablePartitions;

pub(super) async fn compact(context: &Context, session: &Session, scope: &TablePartitions) -> Result<Answer> {
    let warnings = Box::pin(erasure::compact(&context.backup(), session.database.as_deref(), scope)).await?;
    Ok(Answer::Done(Done { warnings, ..Done::default() }))
}

/// A partition with a replica that did not answer has no numbers, so that it cannot pass for erased.
pub(super) async fn show(context: &Context, session: &Session, scope: &TablePartitions) -> Result<RowSet> {
    let mut set = RowSet::new(["Partition", "DeletedRows", "HistoryFiles", "ErrMsg"]);
    for one in Box::pin(erasure::deleted_rows(&context.backup(), session.database.as_deref(), scope)).await? {
        let [rows, files] =
            [one.deleted_rows, one.history_files].map(|count| one.error.is_none().then(|| count.to_string()));
        set.rows.push(vec![Some(one.partition), rows, files, one.error]);
    }
    Ok(set)
}
