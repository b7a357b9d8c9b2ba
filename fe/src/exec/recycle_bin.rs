//! RECOVER, SHOW CATALOG RECYCLE BIN and DROP CATALOG RECYCLE BIN.

use crate::exec::answer::{Answer, RowSet};
use crate::exec::context::Context;
use crate::exec::ddl::wait_for_visible_loads;
use crate::exec::filter;
use crate::exec::session::Session;
use coffer_fe_cluster::backends::Backends;
use coffer_fe_meta::catalog::recycle_bin::{BinEntry, Dropped};
use coffer_fe_meta::command::{Command, UndoChange};
use coffer_fe_meta::definition::{Definition, NewTexts};
use coffer_fe_meta::error::{self, Error, Result};
use coffer_fe_meta::state::State;
use coffer_fe_schema::text;
use coffer_fe_sql::ast::{BinKind, ObjectName, Recover, RowFilter};
use coffer_proto::ids::{DbId, PartitionId, TableId};
use coffer_stdx::time::now_ms;

pub(super) async fn recover(context: &Context, session: &Session, recover: &Recover) -> Result<Answer> {
    let current = session.database.as_deref();
    let entry = context.meta.view(|state| find(state, recover, current))?;
    if let (BinKind::Database, Some(name)) = (recover.kind, &recover.as_name) {
        coffer_fe_sql::names::check_not_reserved(name)?;
    }
    let plain = context.meta.view(|state| unpartitioned_owner(state, entry));
    if let Some((db, table)) = plain {
        wait_for_visible_loads(context, db, Some(table), None).await;
    }
    let state = context.meta.view(State::clone);
    check_copy_exists(context, &state, entry).await?;
    let views = recover.as_name.as_deref().and_then(|name| rewritten_view_texts(&state, entry, name));
    let definition = Definition::Recover { entry, name: recover.as_name.clone(), now_ms: now_ms(), views };
    context.meta.propose(Command::Define(definition)).await?;
    Ok(Answer::ok())
}

/// RECOVER PARTITION ... REPLACE.
pub(super) async fn swap_partition(context: &Context, session: &Session, recover: &Recover) -> Result<Answer> {
    let state = context.meta.view(State::clone);
    // With a name to recover it under, the search does not mind that its own is taken.
    let named = Recover { as_name: Some(recover.name.clone()), ..recover.clone() };
    let entry = find(&state, &named, session.database.as_deref())?;
    let Some(&Dropped::Partition { db, table, .. }) = state.bin.get(&entry).map(|entry| &entry.what) else {
        return Err(Error::bug("REPLACE found no partition"));
    };
    let current = state.table_by_id(db, table).and_then(|(_, table)| table.partition(&recover.name));
    wait_for_visible_loads(context, db, Some(table), current.map(|partition| partition.id)).await;
    check_copy_exists(context, &state, entry).await?;
    let swap = UndoChange::SwapPartition { db, table, partition: PartitionId(entry), now_ms: now_ms() };
    context.meta.propose(Command::Undo(swap)).await.map(|_| Answer::ok())
}

/// Refuses an overwrite's copy of which a tablet is on no backend, as when the backends were too old to make it.
async fn check_copy_exists(context: &Context, state: &State, entry: u64) -> Result<()> {
    let Some(copy) = state.bin.get(&entry).filter(|_| state.history.is_recycled_copy(PartitionId(entry))) else {
        return Ok(());
    };
    context
        .backends
        .acquainted(&state.backends.keys().copied().collect::<Vec<_>>(), context.config.heartbeat_timeout())
        .await;
    let lost = copy.what.tablets().find(|tablet| {
        tablet.replicas.iter().all(|backend| context.backends.tablet_stat(tablet.id, *backend).is_none())
    });
    lost.map_or(Ok(()), |tablet| {
        Err(Error::unavailable(format!(
            "Cannot recover the partition: no backend reports its tablet {}; see SHOW BACKENDS, or use FOR TIME AS OF",
            tablet.id
        )))
    })
}

/// If the bin entry is a partition of an unpartitioned table, returns that table, whose data RECOVER will replace.
fn unpartitioned_owner(state: &State, entry: u64) -> Option<(DbId, TableId)> {
    let Dropped::Partition { db, table, .. } = &state.bin.get(&entry)?.what else { return None };
    let (_, known) = state.table_by_id(*db, *table)?;
    known.partition_columns.is_empty().then_some((*db, *table))
}

/// Rewrites view definitions for a database that is recovered as `name`. Covers that database's views and, unless its
/// old name is now taken, the views of all other databases.
fn rewritten_view_texts(state: &State, entry: u64, name: &str) -> Option<NewTexts> {
    let Dropped::Database(database) = &state.bin.get(&entry)?.what else { return None };
    let alone = state.find_database(&database.name).is_none();
    let among = |db: DbId| db == database.id || (alone && state.databases.contains_key(&db));
    Some(coffer_fe_sql::view_text::texts_after_rename(state, &database.name, name, among))
}

/// Finds the recycle bin entry that RECOVER names: by id if given, else the most recently dropped one with that name.
fn find(state: &State, recover: &Recover, current: Option<&str>) -> Result<u64> {
    // The partition of an unpartitioned table also matches the table's current name, which a rename may have changed.
    let is_table_name = |entry: &BinEntry| {
        let table = unpartitioned_owner(state, entry.what.id()).and_then(|(db, table)| state.table_by_id(db, table));
        table.is_some_and(|(_, table)| table.name.eq_ignore_ascii_case(&recover.name))
    };
    let named = |entry: &&BinEntry| {
        let name = entry.what.name();
        let same = match recover.kind {
            BinKind::Partition => name.eq_ignore_ascii_case(&recover.name) || is_table_name(entry),
            BinKind::Database | BinKind::Table => name == recover.name,
        };
        same && recover.id.is_none_or(|id| id == entry.what.id())
    };
    let youngest = |fits: &dyn Fn(&Dropped) -> bool| {
        let entries = state.bin.values().filter(named).filter(|entry| fits(&entry.what));
        entries.max_by_key(|entry| (entry.dropped_ms, entry.what.id())).map(|entry| entry.what.id())
    };
    let id = recover.id.map_or_else(|| "-1".to_owned(), |id| id.to_string());
    match recover.kind {
        BinKind::Database => {
            if recover.as_name.is_none() && state.find_database(&recover.name).is_some() {
                return Err(error::database_exists(&recover.name));
            }
            let found = youngest(&|what| matches!(what, Dropped::Database(_)));
            found.ok_or_else(|| {
                Error::not_found(format!(
                    "Unknown database '{}' or database id '{id}': it is not in the recycle bin",
                    recover.name
                ))
                .numbered(error::number::UNKNOWN_DATABASE)
            })
        }
        BinKind::Table => {
            let database = state.database_or_current(recover.database.as_deref(), current)?;
            let name = recover.as_name.as_ref().unwrap_or(&recover.name);
            if database.has(name) {
                return Err(error::table_exists(name));
            }
            let found = youngest(
                &|what| matches!(what, Dropped::Table { db, .. } | Dropped::View { db, .. } if *db == database.id),
            );
            found.ok_or_else(|| {
                Error::not_found(format!(
                    "Unknown table '{}' or table id '{id}' in {}: it is not in the recycle bin",
                    recover.name, database.name
                ))
                .numbered(error::number::UNKNOWN_TABLE)
            })
        }
        BinKind::Partition => {
            let name = recover.table.clone();
            let name = name.unwrap_or_else(|| ObjectName { database: None, name: String::new() });
            let (_, table) = state.table(&name, current)?;
            let found = youngest(&|what| matches!(what, Dropped::Partition { table: of, .. } if *of == table.id));
            let taken = !table.partition_columns.is_empty() && table.partition(&recover.name).is_some();
            if recover.as_name.is_none() && taken {
                return Err(Error::already_exists(format!(
                    "partition[{}] already exist in table[{}]: to undo a restore, TRUNCATE or overwrite, add REPLACE, \
                     which moves the current partition to the recycle bin. Or run ALTER TABLE {1} \
                     DROP PARTITION {0}, then RECOVER the earlier one by its id from SHOW CATALOG RECYCLE BIN",
                    recover.name, table.name
                ))
                .numbered(error::number::SAME_PARTITION));
            }
            found.ok_or_else(|| {
                Error::not_found(format!(
                    "No partition named '{}' or partition id '{id}' in table {} is in the recycle bin",
                    recover.name, table.name
                ))
            })
        }
    }
}

pub(super) async fn erase(context: &Context, kind: BinKind, id: u64) -> Result<Answer> {
    let word = match kind {
        BinKind::Database => "Database",
        BinKind::Table => "Table",
        BinKind::Partition => "Partition",
    };
    // Views have table ids, so the kind `Table` matches views too.
    let is_kind = |kind: &str| kind == word || (word == "Table" && kind == "View");
    let known = context.meta.view(|state| state.bin.get(&id).is_some_and(|entry| is_kind(entry.what.kind())));
    if !known {
        let lower = word.to_ascii_lowercase();
        return Err(Error::not_found(format!("No {lower} id '{id}' in the recycle bin")));
    }
    context.meta.propose(Command::Define(Definition::Erase { entries: vec![id], upto_ms: None })).await?;
    Ok(Answer::ok())
}

/// SHOW CATALOG RECYCLE BIN: one row per entry, sorted by type, name and id.
pub(super) fn show(state: &State, backends: &Backends, wanted: &RowFilter) -> Result<RowSet> {
    let mut set =
        RowSet::new(["Type", "Name", "DbId", "TableId", "PartitionId", "DropTime", "DataSize", "RemoteDataSize"]);
    let mut entries: Vec<&BinEntry> = state.bin.values().collect();
    entries.sort_by_key(|entry| (entry.what.kind(), entry.what.name().to_owned(), entry.what.id()));
    for entry in entries {
        let (db, table) = entry.what.place();
        let partition = match &entry.what {
            Dropped::Partition { partition, .. } => partition.id.to_string(),
            Dropped::Database(_) | Dropped::Table { .. } | Dropped::View { .. } => String::new(),
        };
        let bytes: u64 = match &entry.what {
            Dropped::Database(database) => {
                let partitions = database.tables.values().flat_map(|table| table.partitions.values());
                partitions.map(|partition| backends.tablet_sums(&partition.tablets).bytes).sum()
            }
            Dropped::Table { table, .. } => {
                table.partitions.values().map(|partition| backends.tablet_sums(&partition.tablets).bytes).sum()
            }
            Dropped::Partition { partition, .. } => backends.tablet_sums(&partition.tablets).bytes,
            Dropped::View { .. } => 0,
        };
        set.push([
            entry.what.kind().to_owned(),
            entry.what.name().to_owned(),
            db.to_string(),
            table.map(|table| table.to_string()).unwrap_or_default(),
            partition,
            text::time(entry.dropped_ms),
            text::size(bytes),
            text::size(0),
        ]);
    }
    filter::apply(set, wanted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::sample;
    use coffer_fe_cluster::config::Config;
    use coffer_fe_meta::apply::apply;
    use coffer_fe_meta::command::Outcome;
    use coffer_fe_sql::ast::{RecycleBinStatement, Statement};
    use std::sync::Arc;

    fn recover_of(text: &str) -> Recover {
        match coffer_fe_sql::parse(text).unwrap() {
            Statement::RecycleBin(RecycleBinStatement::Recover(recover)) => recover,
            other => panic!("{other:?}"),
        }
    }

    fn dropped(state: &mut State, definition: Definition) {
        assert_eq!(apply(state, &Command::Define(definition)), Outcome::Done);
    }

    #[test]
    fn find_returns_the_entry_or_explains_why_not() {
        let mut state = sample::state();
        let (db, table, p1) = {
            let database = state.find_database("db").unwrap();
            let table = database.table("t").unwrap();
            (database.id, table.id, table.partition("p1").unwrap().id)
        };
        let ask = |state: &State, text: &str| find(state, &recover_of(text), Some("db"));
        assert_eq!(ask(&state, "RECOVER TABLE t").unwrap_err().number(), 1050);
        assert_eq!(ask(&state, "RECOVER TABLE gone").unwrap_err().number(), 1051);
        assert_eq!(ask(&state, "RECOVER DATABASE db").unwrap_err().number(), 1007);
        assert_eq!(ask(&state, "RECOVER DATABASE gone").unwrap_err().number(), 1049);
        assert_eq!(ask(&state, "RECOVER PARTITION p1 FROM t").unwrap_err().number(), 1517);
        assert!(
            ask(&state, "RECOVER PARTITION p9 FROM t").unwrap_err().message().starts_with("No partition named 'p9'")
        );
        dropped(&mut state, Definition::DropPartition { db, table, partition: p1, recycle_ms: Some(5) });
        assert_eq!(ask(&state, "RECOVER PARTITION P1 FROM db.t"), Ok(p1.0));
        dropped(&mut state, Definition::RecycleTable { db, table, now_ms: 6 });
        assert_eq!(ask(&state, "RECOVER TABLE db.t AS u"), Ok(table.0));
        assert_eq!(ask(&state, &format!("RECOVER TABLE t {}", table.0)), Ok(table.0));
        assert!(ask(&state, "RECOVER TABLE t 1").is_err());
        let backends = Backends::disconnected(Arc::new(Config::default()));
        let set = show(&state, &backends, &RowFilter::default()).unwrap();
        let names: Vec<_> = set.rows.iter().map(|row| (row[0].clone().unwrap(), row[1].clone().unwrap())).collect();
        assert_eq!(names, [("Partition".into(), "p1".into()), ("Table".into(), "t".into())]);
        assert!(set.rows.iter().all(|row| row.len() == 8));
        let entry = &state.bin[&p1.0];
        assert_eq!((entry.what.place(), entry.what.kind()), ((db, Some(table)), "Partition"));
        let (database, _) = (state.find_database("empty").unwrap().id, ());
        dropped(&mut state, Definition::RecycleDatabase { db: database, now_ms: 7 });
        assert_eq!(ask(&state, "RECOVER DATABASE empty"), Ok(database.0));
        assert_eq!(state.bin[&table.0].what.id(), table.0);
    }
}
