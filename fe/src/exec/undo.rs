//! SHOW HISTORY, SHOW ARCHIVE, CREATE DATABASE ... FROM SNAPSHOT, and the statements that FORCE keeps out of the recycle bin.

use crate::exec::answer::{Answer, RowSet};
use crate::exec::backup::accepted;
use crate::exec::context::Context;
use crate::exec::session::Session;
use crate::exec::{ddl, filter, insert};
use coffer_fe_backup::status::archive;
use coffer_fe_backup::{attachment, repository};
use coffer_fe_cluster::repositories::within_more;
use coffer_fe_meta::error::{ErrorKind, Result};
use coffer_fe_meta::history::exact_time;
use coffer_fe_meta::state::State;
use coffer_fe_schema::text;
use coffer_fe_sql::ast::{ObjectName, UndoStatement};
use coffer_proto::ids::RepositoryId;
use coffer_repo::archive::RestorableRange;
use coffer_stdx::time::now_ms;
use std::time::Duration;

/// Added to the repository timeout for listing the archive.
const LISTING_TIMEOUT: Duration = Duration::from_secs(120);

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
            let record = context.meta.view(|state| state.repository(&repository).cloned())?;
            let backup = context.backup();
            let (all, _) = repository::list_cached(&backup, &record).await?;
            let listing = async { backup.open(&record).await?.restorable_ranges(&all).await };
            let found = within_more("the repository", LISTING_TIMEOUT, Box::pin(listing)).await?;
            filter::apply(ranges(&context.meta.view(State::clone), record.id, found), &filter).map(Answer::Rows)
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

/// One row for each range, and one for each gap between two.
fn ranges(state: &State, repository: RepositoryId, mut found: Vec<RestorableRange>) -> RowSet {
    let mut set =
        RowSet::new(["Database", "State", "StartTime", "EndTime", "Lag", "FirstSnapshot", "ClusterId", "Message"]);
    let source = |range: &RestorableRange| (range.first.cluster_id.clone(), range.first.database_id);
    found.sort_by_key(source);
    let (none, now_ms) = (|| text::NONE.to_owned(), now_ms());
    for of_database in found.chunk_by(|left, right| source(left) == source(right)) {
        let mut covered_ms = None;
        for RestorableRange { first, last, until_ms, damage, .. } in of_database {
            let (database, cluster, start) = (&last.database, &first.cluster_id, exact_time(first.start_ms));
            if let Some(end_ms) = covered_ms.filter(|end_ms| *end_ms < first.start_ms) {
                let message = "These times cannot be restored".to_owned();
                set.push([
                    database.clone(),
                    "GAP".to_owned(),
                    exact_time(end_ms),
                    start.clone(),
                    none(),
                    none(),
                    cluster.clone(),
                    message,
                ]);
            }
            covered_ms = covered_ms.max(Some(*until_ms));
            let own = state.archives_in(repository).find(|(_, _, archive)| {
                archive.segment.as_ref().is_some_and(|open| open.anchor.pack_prefix == last.id.to_string())
            });
            let lag = own
                .filter(|_| damage.is_none())
                .and_then(|(db, schedule, _)| archive::lag_ms(state, schedule, db, now_ms));
            let problem = own.and_then(|(db, schedule, _)| archive::problem(state, schedule, db, now_ms));
            let (status, message) = match (damage, problem) {
                (Some(damage), _) => ("DAMAGED", format!("Later changes cannot be restored: {damage}")),
                (None, Some((_, problem))) => ("BEHIND", format!("The archive {problem}")),
                (None, None) => ("RESTORABLE", String::new()),
            };
            let (lag, label) =
                (lag.map_or_else(none, |ms| ms.div_ceil(1_000).to_string()), first.snapshot.label().to_owned());
            set.push([
                database.clone(),
                status.to_owned(),
                start,
                exact_time(*until_ms),
                lag,
                label,
                cluster.clone(),
                message,
            ]);
        }
    }
    set
}
