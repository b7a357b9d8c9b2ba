//! Records the effect of each command in the journals, and removes entries that are no longer needed.

mod diff;
mod effect;
mod overflow;
mod time;

use super::{archive, mirror};
use crate::catalog::database::Database;
use crate::catalog::history::{Author, Entry, History, Journal, Previous, retention_ms};
use crate::catalog::map::Map;
use crate::catalog::migration::stored;
use crate::catalog::transaction::{Transaction, TransactionState};
use crate::command::{Command, Outcome};
use crate::error::Result;
use crate::feature_version::{MIGRATIONS, RECOVERY_POINTS};
use crate::limits::MAX_JOURNAL_WEIGHT;
use crate::state::State;
use coffer_proto::ids::{DbId, JobId, TableId, TransactionId};
use effect::Effect;
use std::collections::{BTreeMap, BTreeSet};

pub(super) use time::{clock_stepped, restart};

/// Whether the leader must wrap `command` in [`Command::Stamped`].
pub fn needs_stamp(state: &State, command: &Command) -> bool {
    state.rules >= crate::feature_version::UNDO && effect::of(state, command).is_some()
}

/// Applies `command` with `change`, and journals what it did. Without a stamp it gets the latest known time.
pub(super) fn observe(
    state: &mut State,
    command: &Command,
    stamp: Option<(u64, &Author)>,
    change: fn(&mut State, &Command) -> Result<Outcome>,
) -> Result<Outcome> {
    let effect = effect::of(state, command).filter(|_| stamp.is_some() || state.history.began_ms > 0);
    let Some(effect) = effect else { return change(state, command) };
    let databases = matches!(effect, Effect::Catalog(_) | Effect::CatalogBy(_)).then(|| visible_databases(state));
    let commit = if let Effect::Publish(id) = effect { pending_commit(state, id) } else { None };
    // The reading comes first, so that a correction does not move the times that this command records.
    let (reading, reads_first) = (stamp.map(|(now_ms, _)| now_ms), state.rules >= RECOVERY_POINTS);
    reading.filter(|_| reads_first).into_iter().for_each(|now_ms| time::advance(state, now_ms));
    let outcome = change(state, command)?;
    reading.filter(|_| !reads_first).into_iter().for_each(|now_ms| time::advance(state, now_ms));
    let reading = reading.filter(|_| reads_first);

    let author = stamp.map(|(_, author)| author.clone()).unwrap_or_default();
    match (effect, &outcome) {
        (Effect::Begin, Outcome::Created(id)) => drop(state.history.authors.insert(*id, author)),
        (Effect::Backup, Outcome::Created(job)) => {
            let at_ms = time::date_backup(state, JobId(*job));
            archive::anchor(state, JobId(*job), at_ms);
        }
        (Effect::Begin | Effect::Backup, _) => {}
        (Effect::Publish(id), _) => {
            let entry = entry_of_work(state, id.0);
            if let Some(Commit { db, tablets, previous }) = commit {
                let entry = dated(state, db, Entry { tablets, previous, ..entry }, reading);
                append(state, db, entry);
            }
        }
        (Effect::Catalog(kind), _) => {
            let entry = new_entry(Author { kind: kind.to_owned(), ..author });
            record_catalog(state, &databases.unwrap_or_default(), &entry, reading);
        }
        (Effect::CatalogBy(id), _) => {
            let entry = entry_of_work(state, id);
            record_catalog(state, &databases.unwrap_or_default(), &entry, reading);
        }
        (Effect::Progress(db), _) => trim(state, db),
        (Effect::Expire, _) => trim_all(state),
        (Effect::Restart, _) => restart(state, state.history.clock_ms, RECOVERED),
    }
    Ok(outcome)
}

pub(super) const RECOVERED: &str = "the metadata was recovered";

/// The databases as queries and backups see them.
fn visible_databases(state: &State) -> Map<DbId, Database> {
    let mut databases = state.databases.clone();
    for load in state.running_transactions().filter(|load| load.creates_table) {
        databases.get_mut(&load.db).into_iter().for_each(|database| database.tables.set(load.table, None));
    }
    databases
}

struct Commit {
    db: DbId,
    tablets: u64,
    previous: Vec<Previous>,
}

/// What changes when this load becomes visible; `None` if nothing does.
fn pending_commit(state: &State, id: TransactionId) -> Option<Commit> {
    let load = state.transactions.get(&id)?;
    let TransactionState::Committed { versions, .. } = &load.state else { return None };
    let (_, table) = state.table_by_id(load.db, load.table)?;
    let mut commit = Commit { db: load.db, tablets: load.tablets.len() as u64, previous: Vec::new() };
    for (id, version) in versions {
        let Some(partition) = table.partitions.get(id).filter(|found| found.visible_version < *version) else {
            continue;
        };
        commit.previous.push(Previous::Version { table: table.id, partition: *id, version: partition.visible_version });
        commit.tablets += if load.delete.is_some() { partition.tablets.len() as u64 } else { 0 };
    }
    Some(commit).filter(|commit| !commit.previous.is_empty())
}

fn new_entry(author: Author) -> Entry {
    Entry {
        at_ms: 0,
        ahead_ms: 0,
        author,
        label: String::new(),
        rows: 0,
        tablets: 0,
        previous: Vec::new(),
        predecessors: BTreeMap::new(),
        condition: String::new(),
        deleted: None,
    }
}

fn dated(state: &mut State, db: DbId, entry: Entry, reading: Option<u64>) -> Entry {
    let at_ms = time::issue(state, db);
    Entry { at_ms, ahead_ms: reading.map_or(0, |now_ms| at_ms.saturating_sub(now_ms)), ..entry }
}

/// An entry for the load or restore with this id.
fn entry_of_work(state: &mut State, id: u64) -> Entry {
    let mut entry = new_entry(state.history.authors.get(&id).cloned().unwrap_or_default());
    if let Some(job) = state.restores.get(&JobId(id)) {
        (entry.label, entry.author.kind) = (job.label.clone(), "RESTORE".to_owned());
        entry.predecessors = mirror::predecessors(state, job.id);
    } else if let Some(Transaction { label, state: TransactionState::Visible { rows, .. }, .. }) =
        state.transactions.get(&TransactionId(id))
    {
        (entry.label, entry.rows) = (label.clone(), *rows);
        entry.condition = state.history.conditions.remove(&TransactionId(id)).unwrap_or_default();
        entry.deleted = state.history.deleted.remove(&TransactionId(id));
    } else {
        return entry;
    }
    state.history.authors.remove(&id);
    entry
}

fn record_catalog(state: &mut State, before: &Map<DbId, Database>, entry: &Entry, reading: Option<u64>) {
    let after = visible_databases(state);
    for (db, old, new) in before.differences(&after) {
        if old.or(new).is_some_and(|database| state.is_transient(database)) {
            continue;
        }
        let none = Database::new(*db, "");
        let mut entry =
            Entry { previous: Vec::from_iter(new.is_none().then_some(Previous::Database)), ..entry.clone() };
        let (old, new) = (old.unwrap_or(&none), new.unwrap_or(&none));
        diff::describe(old, new, &mut entry);
        // A pass records its progress in properties that no backup stores. An idle one then adds nothing to an archive.
        let is_bookkeeping = state.rules >= MIGRATIONS
            && matches!(&entry.previous[..], [Previous::Properties(before)] if stored(before) == stored(&new.properties));
        if !entry.previous.is_empty() && !is_bookkeeping {
            let entry = dated(state, *db, entry, reading);
            update_starts(&mut state.history, old, new, &entry);
            append(state, *db, entry);
        }
    }
}

/// A table's history starts when it appears. A longer retention does not bring back what has already expired.
fn update_starts(history: &mut History, old: &Database, new: &Database, entry: &Entry) {
    let journal = history.journals.get_or_default(new.id);
    let mut tables = entry.tables();
    if old.properties != new.properties {
        tables.extend(new.tables.keys());
    }
    for id in tables {
        let retention = |database: &Database| Some(retention_ms(database, database.tables.get(&id)?));
        match (retention(old), retention(new)) {
            (_, None) => journal.starts.set(id, None),
            (before, after) if before < after => {
                journal.start_no_earlier(id, history.clock.cutoff_ms(entry.at_ms, before.unwrap_or(0)))
            }
            _ => {}
        }
    }
}

fn append(state: &mut State, db: DbId, entry: Entry) {
    let journal = state.history.journals.get_or_default(db);
    journal.weight += entry.weight();
    journal.entries.insert_mut(journal.next, entry);
    journal.next += 1;
    trim(state, db);
}

/// Removes a journal's expired entries, and enforces its limits. Before feature version 14, the oldest entries give way.
fn trim(state: &mut State, db: DbId) {
    let now_ms = state.history.clock_ms;
    archive::forget_ended(state, db);
    let must_shrink = |state: &State, journal: &Journal| {
        (state.rules < RECOVERY_POINTS && journal.weight > MAX_JOURNAL_WEIGHT)
            || state.is_oldest_expired(db, journal, now_ms)
    };
    while state.history.journal(db).is_some_and(|journal| must_shrink(state, journal)) {
        let journal = state.history.journals.get_or_default(db);
        let position = journal.entries.keys().next().copied().unwrap_or(journal.next);
        let Some(entry) = journal.entries.get(&position).cloned() else { break };
        journal.entries.remove_mut(&position);
        journal.weight -= entry.weight();
        let exists = |table: &TableId| state.databases.get(&db).is_some_and(|found| found.tables.contains_key(table));
        entry.tables().into_iter().filter(exists).for_each(|table| journal.start_no_earlier(table, entry.at_ms));
        for archive in journal.archives.values_mut().filter(|archive| archive.next_position() == Some(position)) {
            archive.end_timeline(overflow::FELL_BEHIND, now_ms);
        }
    }
    if state.rules >= RECOVERY_POINTS {
        overflow::enforce(state, db, MAX_JOURNAL_WEIGHT);
    }
    if !state.databases.contains_key(&db)
        && state.history.journal(db).is_some_and(|journal| journal.archives.is_empty())
    {
        state.history.journals.remove(&db);
    }
}

fn trim_all(state: &mut State) {
    for db in state.history.journals.keys().copied().collect::<Vec<_>>() {
        trim(state, db);
    }
    let State { history, transactions, restores, bin, .. } = state;
    history.delete_keys.retain(|id, _| bin.contains_key(&id.0));
    history.recycled.retain(|id, _| transactions.contains_key(id));
    history.deleted.retain(|id, _| transactions.get(id).is_some_and(|load| !load.state.is_over()));
    history.conditions.retain(|id, _| transactions.get(id).is_some_and(|load| !load.state.is_over()));
    history.authors.retain(|id, _| {
        transactions.get(&TransactionId(*id)).is_some_and(|load| !load.state.is_over())
            || restores.get(&JobId(*id)).is_some_and(|job| !job.state.is_over())
    });
}

pub(super) fn give_way(state: &mut State, tables: &BTreeSet<TableId>, is_urgent: bool, now_ms: u64) {
    for (db, database) in &state.databases.clone() {
        for table in tables.iter().copied().filter(|table| database.tables.contains_key(table)) {
            let start_ms = state.window_start_ms(*db, table, now_ms);
            let times: Vec<u64> =
                state.changes_of(*db, table).map(|entry| entry.at_ms).take_while(|at_ms| *at_ms > start_ms).collect();
            let journal = state.history.journals.get_or_default(*db);
            if let Some(at_ms) = times.get(if is_urgent { 0 } else { times.len() / 2 }) {
                journal.start_no_earlier(table, *at_ms);
            }
        }
    }
}

#[cfg(test)]
mod tests;
