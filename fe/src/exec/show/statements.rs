//! SHOW PROC `/history`: a database's recent statements that removed or redefined something, and its rows before them.

use crate::exec::answer::RowSet;
use crate::exec::context::Context;
use crate::exec::privilege;
use crate::exec::session::Session;
use coffer_fe_backup::past_rows;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::history::{Entry, Previous};
use coffer_fe_meta::error::Result;
use coffer_fe_meta::history::exact_time;
use coffer_fe_meta::state::State;
use coffer_fe_sql::as_of;
use coffer_proto::ids::TableId;
use std::collections::{BTreeMap, BTreeSet};

const MAX_STATEMENTS: usize = 1_000;
/// Changes that only add something. A busy database has too many of them to list.
const ADDITIONS: [&str; 6] = ["INSERT", "STREAM LOAD", "BROKER LOAD", "ADD PARTITION", "CREATE TABLE", "CREATE VIEW"];

/// `rest` is the path below `/history`.
pub(in crate::exec) async fn show(context: &Context, session: &Session, rest: &str) -> Result<RowSet> {
    privilege::need_admin(context, session)?;
    let state = context.meta.view(State::clone);
    match rest.split_once('/').unwrap_or((rest, "")) {
        ("", _) => {
            let mut set = RowSet::new(["DbName"]);
            state.databases.values().filter(|one| !one.is_hidden()).for_each(|one| set.push([one.name.as_str()]));
            Ok(set)
        }
        (name, "") => Ok(statements(&state, state.database(name)?)),
        (name, time) => rows(context, &state, state.database(name)?, time).await,
    }
}

fn newest_first<'a>(state: &'a State, database: &Database) -> impl Iterator<Item = &'a Entry> + use<'a> {
    let journal = state.history.journal(database.id).into_iter();
    journal.flat_map(|journal| journal.entries_from(0).rev()).map(|(_, entry)| entry)
}

/// The journal calls most changes of definitions ALTER. `names` are those after the change.
fn kind<'a>(entry: &'a Entry, names: &BTreeMap<TableId, &str>) -> &'a str {
    match (entry.author.kind.as_str(), entry.previous.first()) {
        ("ALTER", Some(Previous::Name(_))) => "RENAME DATABASE",
        ("ALTER", Some(Previous::Properties(_))) => "ALTER DATABASE",
        ("ALTER", Some(Previous::View { definition: None, .. })) => "CREATE VIEW",
        ("ALTER", Some(Previous::Table { table, definition: Some(old) }))
            if names.get(table).is_some_and(|new| *new != old.name) =>
        {
            "RENAME"
        }
        (kind, _) => kind,
    }
}

/// The table of a commit, while its history has that commit. An archive or another table may keep the entry for longer.
fn live_table<'a>(state: &State, database: &'a Database, entry: &Entry) -> Option<&'a str> {
    let Some(Previous::Version { table, .. }) = entry.previous.first() else { return None };
    let start_ms = state.window_start_ms(database.id, *table, coffer_stdx::time::now_ms());
    Some(&database.tables.get(table).filter(|_| entry.at_ms >= start_ms)?.name)
}

/// Newest first. `Tables` has the names from before the statement, which a restore to that moment needs.
fn statements(state: &State, database: &Database) -> RowSet {
    let mut set = RowSet::new(["Time", "Kind", "Tables", "User", "Before", "TableNow", "Condition"]);
    let views = database.views.values().map(|view| (view.id, view.name.as_str()));
    let mut names: BTreeMap<TableId, &str> =
        database.tables.values().map(|table| (table.id, table.name.as_str())).chain(views).collect();
    for entry in newest_first(state, database) {
        let (mut changed, kind) = (BTreeSet::new(), kind(entry, &names));
        for previous in &entry.previous {
            match previous {
                Previous::Table { table, definition: Some(old) } => drop(names.insert(*table, &old.name)),
                Previous::View { view, definition: Some(old) } => drop(names.insert(*view, &old.name)),
                _ => {}
            }
            if let Previous::Version { table: id, .. }
            | Previous::Table { table: id, .. }
            | Previous::Partition { table: id, .. }
            | Previous::View { view: id, .. } = previous
            {
                changed.extend(names.get(id).copied());
            }
        }
        if !ADDITIONS.contains(&kind) {
            let table = live_table(state, database, entry);
            set.push([
                exact_time(entry.at_ms),
                kind.to_owned(),
                Vec::from_iter(changed).join(","),
                entry.author.user.clone(),
                exact_time(entry.at_ms.saturating_sub(1)),
                table.unwrap_or_default().to_owned(),
                table.map(|_| entry.condition.clone()).unwrap_or_default(),
            ]);
        }
        if set.rows.len() == MAX_STATEMENTS {
            break;
        }
    }
    set
}

/// One row for each live table and view, and for each name that a table had after `time` and none has now.
async fn rows(context: &Context, state: &State, database: &Database, time: &str) -> Result<RowSet> {
    let at_ms = as_of::parse(time, "UTC")?;
    let mut set =
        RowSet::new(["Table", "Type", "Changed", "RowsThen", "RowsNow", "LacksPartition", "Message", "LaterCommits"]);
    for mut one in past_rows::compare(&context.backup(), state, database, at_ms).await {
        if let Some(table) = database.table(&one.table).filter(|_| one.has_changed.is_ok())
            && let Err(doubt) = state.check_no_lag(database.id, table, at_ms, as_of::has_fraction(time))
        {
            (one.has_changed, one.rows_then, one.lacks_partition) = (Err(doubt), None, false);
        }
        let table = database.table(&one.table).filter(|_| one.has_changed.is_ok());
        set.rows.push(vec![
            Some(one.table),
            Some("TABLE".to_owned()),
            one.has_changed.as_ref().ok().map(bool::to_string),
            one.rows_then.map(|rows| rows.to_string()),
            one.rows_now.map(|rows| rows.to_string()),
            Some(one.lacks_partition.to_string()),
            one.has_changed.err().map(|error| error.message().to_owned()),
            table.map(|table| state.commits_after(database.id, table, at_ms, |_| true).to_string()),
        ]);
    }
    let later = newest_first(state, database).take_while(|entry| entry.at_ms > at_ms).flat_map(|entry| &entry.previous);
    let gone = later.filter_map(|previous| match previous {
        Previous::Table { definition: Some(old), .. } if !database.has(&old.name) => Some(&old.name),
        _ => None,
    });
    let gone = BTreeSet::from_iter(gone).into_iter().map(|name| (name, "GONE", "was dropped or renamed"));
    for (name, kind, why) in database.views.values().map(|view| (&view.name, "VIEW", "is a view")).chain(gone) {
        let message = format!("'{name}' has no history, because it {why}");
        set.rows.push(vec![Some(name.clone()), Some(kind.to_owned()), None, None, None, None, Some(message), None]);
    }
    set.rows.sort();
    Ok(set)
}
