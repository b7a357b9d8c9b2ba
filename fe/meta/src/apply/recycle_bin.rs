//! The recycle bin: into it, and out of it for good.
//!
//! Tablets of what is in the bin stay claimed, so that backends keep them. Namesakes push nothing out: who restores one
//! snapshot after the other over a table finds what was there before the first, which no repository may have.

use super::catalog::{free_to_drop, known_database, known_database_mut, known_table};
use super::legacy;
use crate::catalog::recycle_bin::{BinEntry, Dropped};
use crate::catalog::table::{Partition, Table};
use crate::command::Outcome;
use crate::error::{Error, Result};
use crate::feature_version;
use crate::limits;
use crate::state::State;
use coffer_ddl::properties::NEXT_ID;
use coffer_proto::ids::{DbId, PartitionId, TableId};
use std::collections::BTreeMap;

/// Put something there. When there are very many of its name, the one in the middle of them makes room: the oldest may be
/// what everything began with, and the youngest what was dropped by mistake just now.
pub(super) fn put(state: &mut State, what: Dropped, now_ms: u64) {
    let namesakes = state.bin.iter().filter(|(_, entry)| entry.what.is_namesake(&what));
    let mut by_age: Vec<(u64, u64)> = namesakes.map(|(id, entry)| (entry.dropped_ms, *id)).collect();
    by_age.sort_unstable();
    if state.rules < feature_version::WHOLE_BIN {
        forget(state, &legacy::pushed_out(&by_age));
    } else if by_age.len() >= limits::MAX_NAMESAKES_IN_BIN {
        forget(state, &[by_age[by_age.len() / 2].1]);
    }
    state.bin.insert(what.id(), BinEntry { what, dropped_ms: now_ms });
}

/// Raises the AUTO_INCREMENT counter of a table that is about to take a name above those of the name's other holders: the table
/// that it replaces, and those in the recycle bin. Their ids must not be issued again.
pub(super) fn continue_ids(state: &State, db: DbId, table: &mut Table) {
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

/// Loads are on their way into it: their versions would be missing when it comes back.
pub(super) fn not_yet(what: &str, name: &str) -> Error {
    Error::conflict(format!(
        "There are still some transactions in the COMMITTED state waiting to be completed. The {what} [{name}] cannot be \
         dropped. If you want to forcibly drop(cannot be recovered), please use \"DROP {what} FORCE\""
    ))
}

/// Whether all loads into something can be seen.
pub(super) fn is_settled(what: &Dropped) -> bool {
    what.partitions().all(Partition::is_settled)
}

pub(super) fn recycle_table(state: &mut State, (db, table): (DbId, TableId), now_ms: u64) -> Result<Outcome> {
    let known = known_table(state, db, table)?;
    free_to_drop(state, known)?;
    if !known.partitions.values().all(Partition::is_settled) {
        return Err(not_yet("table", &known.name));
    }
    if let Some(table) = known_database_mut(state, db)?.tables.remove(&table) {
        put(state, Dropped::Table { db, table }, now_ms);
    }
    Ok(Outcome::Done)
}

pub(super) fn recycle_database(state: &mut State, db: DbId, now_ms: u64) -> Result<Outcome> {
    let database = known_database(state, db)?;
    super::catalog::free_of_jobs(state, database)?;
    if !database.tables.values().all(|table| table.partitions.values().all(Partition::is_settled)) {
        return Err(not_yet("database", &database.name));
    }
    if let Some(database) = state.databases.remove(&db) {
        put(state, Dropped::Database(database), now_ms);
    }
    state.remove_jobs(|job| job.database() == Some(db) && job.is_done());
    Ok(Outcome::Done)
}

/// Out of the bin for good.
pub(super) fn erase(state: &mut State, entries: &[u64], upto_ms: Option<u64>) -> Result<Outcome> {
    let old = |id: &u64| upto_ms.is_none_or(|upto| state.bin.get(id).is_some_and(|entry| entry.dropped_ms <= upto));
    let entries: Vec<u64> = entries.iter().copied().filter(old).collect();
    forget(state, &entries);
    Ok(Outcome::Done)
}

/// With a database its loads are forgotten, and what was dropped in it before.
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

/// Partitions with loads that are not visible, and their visible versions.
pub(super) fn behind(what: &Dropped) -> BTreeMap<PartitionId, u64> {
    let behind = what.partitions().filter(|partition| !partition.is_settled());
    behind.map(|partition| (partition.id, partition.visible_version)).collect()
}

/// The same for all that is in the bin.
pub(super) fn all_behind(state: &State) -> BTreeMap<PartitionId, u64> {
    state.bin.values().flat_map(|entry| behind(&entry.what)).collect()
}

/// The behaviour before [`feature_version::WHOLE_BIN`].
/// What a restore replaced and a load was on its way into was lost; this says so where jobs were told.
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
