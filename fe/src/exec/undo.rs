//! SHOW HISTORY, SHOW ARCHIVE, CREATE DATABASE ... FROM SNAPSHOT, and the statements that FORCE keeps out of the recycle bin.

use crate::exec::answer::{Answer, RowSet};
use crate::exec::backup::accepted;
use crate::exec::context::Context;
use crate::exec::session::Session;
use crate::exec::{ddl, filter, insert, recovery_points};
use coffer_fe_backup::attachment;
use coffer_fe_meta::error::{ErrorKind, Result};
use coffer_fe_meta::history::exact_time;
use coffer_fe_meta::state::State;
use coffer_fe_schema::text;
use coffer_fe_sql::ast::{ObjectName, UndoStatement};
use coffer_stdx::time::now_ms;

pub(super) async fn execute(context: &Context, session: &Session, statement: UndoStatement) -> Result<Answer> {
    match statement {
        UndoStatement::ForceTruncate { table, partitions } => {
            ddl::truncate(context, session, &table, &partitions, false).await
        }
        UndoStatement::ForceOverwrite(statement) => insert::rewrite_with(context, session, *statement, false).await,
        UndoStatement::Attach(statement) => match attachment::attach(&context.backup(), &statement).await {
            Err(error) if statement.if_not_exists && error.kind() == ErrorKind::AlreadyExists => {
                Ok(ddl::as_warning(&error))
            }
            attached => attached.map(accepted),
        },
        UndoStatement::ShowHistory { table, filter } => {
            filter::apply(history(&context.meta.view(State::clone), session, &table)?, &filter).map(Answer::Rows)
        }
        UndoStatement::ShowArchive { repository, filter } => {
            filter::apply(recovery_points::show_archive(context, &repository).await?, &filter).map(Answer::Rows)
        }
    }
}

/// A table's changes, newest first.
fn history(state: &State, session: &Session, name: &ObjectName) -> Result<RowSet> {
    let (database, table) = ddl::table_not_view(state, name, session.database.as_deref())?;
    let earliest_ms = state.earliest_ms(database, table, now_ms());
    let mut set = RowSet::new(["Time", "Kind", "Label", "User", "Rows", "Before"]);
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
        ]);
    }
    Ok(set)
}
