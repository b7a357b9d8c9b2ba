//! SHOW PROC `/recycle_bin` and `/attachments`: what RECOVER can bring back, and the snapshots that are read in place.

use crate::exec::answer::RowSet;
use crate::exec::context::Context;
use crate::exec::privilege;
use crate::exec::session::Session;
use coffer_fe_meta::catalog::recycle_bin::{BinEntry, Dropped};
use coffer_fe_meta::error::Result;
use coffer_fe_meta::state::State;
use coffer_fe_schema::text::time;
use coffer_proto::ids::{DbId, TableId};
use std::cmp::Reverse;

const MAX_ENTRIES: usize = 1_000;

/// The newest entries, of all databases or of those with the name `database`.
pub(super) fn recycle_bin(
    context: &Context,
    session: &Session,
    state: &State,
    database: Option<&str>,
) -> Result<RowSet> {
    privilege::need_admin(context, session)?;
    let is_wanted = |entry: &&BinEntry| database.is_none() || database_name(state, entry.what.place().0) == database;
    let mut entries: Vec<&BinEntry> = state.bin.values().filter(is_wanted).collect();
    entries.sort_by_key(|entry| Reverse((entry.dropped_ms, entry.what.id())));
    let mut set = RowSet::new(["Type", "Name", "Id", "DbName", "TableName", "DropTime", "Bytes", "State"]);
    for BinEntry { what, dropped_ms } in entries.into_iter().take(MAX_ENTRIES) {
        let (db, table) = what.place();
        set.push([
            what.kind(),
            what.name(),
            &what.id().to_string(),
            database_name(state, db).unwrap_or_default(),
            table.and_then(|table| table_name(state, db, table)).unwrap_or_default(),
            &time(*dropped_ms),
            &context.backends.tablet_sums(what.tablets()).bytes.to_string(),
            obstacle(state, what).unwrap_or("FREE"),
        ]);
    }
    Ok(set)
}

fn database_name(state: &State, db: DbId) -> Option<&str> {
    state.databases.get(&db).map(|found| found.name.as_str()).or_else(|| Some(state.bin.get(&db.0)?.what.name()))
}

fn table_name(state: &State, db: DbId, table: TableId) -> Option<&str> {
    state
        .table_by_id(db, table)
        .map(|(_, found)| found.name.as_str())
        .or_else(|| Some(state.bin.get(&table.0)?.what.name()))
}

/// What is in the place of a dropped object.
fn obstacle(state: &State, what: &Dropped) -> Option<&'static str> {
    const NO_PARENT: &str = "PARENT_DROPPED";
    let is_taken = match what {
        Dropped::Database(database) => state.find_database(&database.name).is_some(),
        Dropped::Table { db, .. } | Dropped::View { db, .. } => match state.databases.get(db) {
            Some(database) => database.has(what.name()),
            None => return Some(NO_PARENT),
        },
        Dropped::Partition { db, table, partition } => match state.table_by_id(*db, *table) {
            Some((_, table)) if table.partition_columns.is_empty() => return Some("SWAPS_ROWS"),
            Some((_, table)) => table.partition(&partition.name).is_some(),
            None => return Some(NO_PARENT),
        },
    };
    is_taken.then_some("NAME_TAKEN")
}

pub(super) fn attachments(context: &Context, session: &Session, state: &State) -> Result<RowSet> {
    privilege::need_admin(context, session)?;
    let mut set = RowSet::new(["DbName", "Repository", "Snapshot", "Timestamp", "ExpireTime"]);
    for (db, attached) in &state.attachments {
        let Some(database) = state.databases.get(db) else { continue };
        let repository = state.repositories.get(&attached.repository).map_or("", |found| found.name.as_str());
        set.push([
            database.name.as_str(),
            repository,
            &attached.label,
            &attached.timestamp,
            &time(attached.expires_ms),
        ]);
    }
    Ok(set)
}
