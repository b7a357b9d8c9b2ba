//! Moves objects into the recycle bin and erases them from it.
//!
//! Backends keep the tablets of recycled objects. Entries with the same name evict each other only at a high limit, so
//! that after several restores over one table the original is still there; it may have no backup in any repository.

use super::catalog::{check_droppable, known_database, known_database_mut, known_table};
use super::legacy;
use crate::catalog::recycle_bin::{BinEntry, Dropped};
use crate::catalog::table::{Partition, Table};
use crate::command::Outcome;
use crate::error::{Error, Result};
use crate::state::State;
use crate::{feature_version, limits};
use coffer_ddl::properties::NEXT_ID;
use coffer_proto::ids::{DbId, PartitionId, TableId};
use std::collections::BTreeMap;

/// Add an entry to the bin. At the limit of same-named entries, the middle one is evicted: the oldest may be the
/// original data, and the newest an accidental drop.
pub(super) fn put(state: &mut State, what: Dropped, now_ms: u64) {
    let namesakes = state.bin.iter().filter(|(_, entry)| entry.what.is_namesake(&what));
    let mut by_age: Vec<(u64, u64)> = namesakes.map(|(id, entry)| (entry.dropped_ms, *id)).collect();
    by_age.sort_unstable();
    if state.rules < feature_version::WHOLE_BIN {
        forget(state, &legacy::evicted(&by_age));
    } else if by_age.len() >= limits::MAX_NAMESAKES_IN_BIN {
        forget(state, &[by_age[by_age.len() / 2].1]);
    }
    state.bin.insert(what.id(), BinEntry { what, dropped_ms: now_ms });
}

/// Before a table takes a name, raise its AUTO_INCREMENT counter to the highest of the other tables with that name, so
/// that their ids are not reissued. These are the table that it replaces and those in the recycle bin.
pub(super) fn inherit_auto_increment(state: &State, db: DbId, table: &mut Table) {
    let Some(own) = table.next_id().filter(|_| state.rules >= feature_version::RECOVERY) else { return };
    let Some(database) = state.databases.get(&db) else { return };
    let dropped = state.bin.values().filter_map(|entry| match &entry.what {
        Dropped::Table { db: of, table: old } => (*of == db && old.name == table.name).then_some(old),
        Dropped::Database(old) => old.table(&table.name).filter(|_| old.name == database.name),
        Dropped::Partition { .. } | Dropped::View { .. } => None,
    });
    let highest = dropped.chain(database.table(&table.name)).filter_map(Table::next_id).max();
    if let Some(highest) = highest.filter(|highest| *highest > own) {
        table.properties.insert(NEXT_ID.to_owned(), highest.to_string());
    }
}

/// The error for dropping an object with unpublished loads, whose versions would be missing after a RECOVER.
pub(super) fn unpublished_loads_error(what: &str, name: &str) -> Error {
    Error::conflict(format!(
        "There are still some transactions in the COMMITTED state waiting to be completed. The {what} [{name}] cannot be \
         dropped. If you want to forcibly drop(cannot be recovered), please use \"DROP {what} FORCE\""
    ))
}

/// Whether all committed loads into the object are visible.
pub(super) fn is_settled(what: &Dropped) -> bool {
    what.partitions().all(Partition::is_settled)
}

pub(super) fn recycle_table(state: &mut State, db: DbId, table: TableId, now_ms: u64) -> Result<Outcome> {
    let known = known_table(state, db, table)?;
    check_droppable(state, known)?;
    if !known.partitions.values().all(Partition::is_settled) {
        return Err(unpublished_loads_error("table", &known.name));
    }
    if let Some(table) = known_database_mut(state, db)?.tables.remove(&table) {
        put(state, Dropped::Table { db, table }, now_ms);
    }
    Ok(Outcome::Done)
}

pub(super) fn recycle_database(state: &mut State, db: DbId, now_ms: u64) -> Result<Outcome> {
    let database = known_database(state, db)?;
    super::catalog::check_no_running_job(state, database)?;
    if !database.tables.values().all(|table| table.partitions.values().all(Partition::is_settled)) {
        return Err(unpublished_loads_error("database", &database.name));
    }
    if let Some(database) = state.databases.remove(&db) {
        put(state, Dropped::Database(database), now_ms);
    }
    state.remove_jobs(|job| job.database() == Some(db) && job.is_done());
    Ok(Outcome::Done)
}

/// Erase entries permanently, except those dropped after `upto_ms`.
pub(super) fn erase(state: &mut State, entries: &[u64], upto_ms: Option<u64>) -> Result<Outcome> {
    // The cutoff may have been computed just before the clock was corrected.
    if upto_ms.is_some_and(|upto_ms| state.history.clock.limit(upto_ms) != upto_ms) {
        return Ok(Outcome::Done);
    }
    let old = |id: &u64| upto_ms.is_none_or(|upto| state.bin.get(id).is_some_and(|entry| entry.dropped_ms <= upto));
    let entries: Vec<u64> = entries.iter().copied().filter(old).collect();
    forget(state, &entries);
    Ok(Outcome::Done)
}

/// Remove `entries` from the bin, with the entries of their tables and partitions and a database's transactions.
fn forget(state: &mut State, entries: &[u64]) {
    for id in entries {
        let Some(entry) = state.bin.remove(id) else { continue };
        if let Dropped::Database(database) = entry.what {
            state.transactions.retain(|_, transaction| transaction.db != database.id);
            state.bin.retain(|_, other| other.what.place().0 != database.id);
        } else if let Dropped::Table { table, .. } = entry.what {
            state.bin.retain(|_, other| !matches!(other.what, Dropped::Partition { table: of, .. } if of == table.id));
        }
    }
}

/// The visible version of each partition in `what` that has committed loads that are not visible yet.
pub(super) fn unpublished_partitions(what: &Dropped) -> BTreeMap<PartitionId, u64> {
    let behind = what.partitions().filter(|partition| !partition.is_settled());
    behind.map(|partition| (partition.id, partition.visible_version)).collect()
}

/// Like [`unpublished_partitions`], for all entries in the bin.
pub(super) fn all_unpublished_partitions(state: &State) -> BTreeMap<PartitionId, u64> {
    state.bin.values().flat_map(|entry| unpublished_partitions(&entry.what)).collect()
}

/// Recycle the objects that a restore replaced, as before [`feature_version::WHOLE_BIN`]: an object with an unpublished
/// load is lost instead. Returns a job warning for each lost object.
pub(super) fn legacy_recycle(state: &mut State, gone: Vec<Dropped>, now_ms: u64) -> Vec<String> {
    let (back, lost): (Vec<Dropped>, Vec<Dropped>) = gone.into_iter().partition(is_settled);
    back.into_iter().for_each(|one| put(state, one, now_ms));
    let lost = lost.iter().map(|gone| {
        format!(
            "{} '{}', which the restore replaced or dropped, is not in the recycle bin: a load into it did not become visible \
             in time",
            gone.kind().to_ascii_lowercase(),
            gone.name()
        )
    });
    lost.collect()
}
