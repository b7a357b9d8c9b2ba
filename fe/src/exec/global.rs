//! BACKUP GLOBAL SNAPSHOT and RESTORE GLOBAL SNAPSHOT.

use crate::exec::answer::{Answer, RowSet};
use crate::exec::backup::accepted;
use crate::exec::context::Context;
use crate::exec::session::Session;
use coffer_fe_backup::global::{Change, execute};
use coffer_fe_meta::error::Result;
use coffer_fe_sql::ast::GlobalSnapshot;

pub(super) async fn backup(context: &Context, statement: &GlobalSnapshot) -> Result<Answer> {
    execute::backup(&context.backup(), statement).await.map(accepted)
}

/// Runs RESTORE GLOBAL SNAPSHOT and returns one row per change. With `explain`, the changes are only listed.
pub(super) async fn restore(
    context: &Context,
    session: &Session,
    statement: &GlobalSnapshot,
    explain: bool,
) -> Result<Answer> {
    execute::restore(&context.backup(), &session.who(), statement, explain).await.map(rows)
}

pub(super) fn rows(changes: Vec<Change>) -> Answer {
    let mut set = RowSet::new(["Action", "Type", "Name", "Detail"]);
    for change in changes {
        set.push([change.action.to_owned(), change.kind.to_owned(), change.name, change.detail]);
    }
    Answer::Rows(set)
}
