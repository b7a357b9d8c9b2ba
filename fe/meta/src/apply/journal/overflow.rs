//! Keeps a journal within its limits, at the expense of the tables that fill it.
//!
//! Commits, catalog changes and unarchived entries each have their own limit, so that none displaces another.

use crate::catalog::history::{ENTRY_WEIGHT, Entry, Journal, Previous};
use crate::state::State;
use coffer_proto::ids::{DbId, TableId};
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

pub(super) const FELL_BEHIND: &str = "it fell further behind than the journal of changes reaches";

/// Reads the whole journal, so it acts only after that has grown by a tenth of `limit`.
pub(super) fn enforce(state: &mut State, db: DbId, limit: u64) {
    let Some(journal) = state.history.journals.get_mut(&db) else { return };
    journal.checked_weight = journal.checked_weight.min(journal.weight);
    if journal.weight <= limit.max(journal.checked_weight + limit / 10) {
        return;
    }
    end_lagging_timelines(journal, limit, state.history.clock_ms);
    remove_unreadable(state, db);
    let journal = state.history.journals.get_or_default(db);
    shorten_heaviest(journal, limit, |previous| matches!(previous, Previous::Version { .. }));
    shorten_heaviest(journal, limit, |previous| !matches!(previous, Previous::Version { .. }));
    remove_unreadable(state, db);
}

fn end_lagging_timelines(journal: &mut Journal, limit: u64, now_ms: u64) {
    let lag = |next: u64| journal.entries.range(next..).map(|(_, entry)| entry.weight()).sum::<u64>();
    for archive in journal.archives.values_mut().filter(|archive| archive.next_position().map(lag) > Some(limit)) {
        archive.end_timeline(FELL_BEHIND, now_ms);
    }
}

/// Moves the start of the heaviest table's history until the archived changes that `counts` selects fit.
fn shorten_heaviest(journal: &mut Journal, limit: u64, counts: fn(&Previous) -> bool) {
    let mut changes: BTreeMap<TableId, VecDeque<(u64, u64)>> = BTreeMap::new();
    for (_, entry) in journal.entries.range(..journal.archived()) {
        let mut weights = BTreeMap::new();
        for (table, previous) in
            entry.previous.iter().filter(|one| counts(one)).filter_map(|one| Some((one.table()?, one)))
        {
            *weights.entry(table).or_insert(ENTRY_WEIGHT + entry.condition.len() as u64 / 50) +=
                previous.weight() as u64;
        }
        for (table, weight) in weights {
            changes.entry(table).or_default().push_back((entry.at_ms, weight));
        }
    }
    let mut tables: BinaryHeap<(u64, TableId)> =
        changes.iter().map(|(table, all)| (all.iter().map(|(_, weight)| weight).sum(), *table)).collect();
    let mut total: u64 = tables.iter().map(|(weight, _)| weight).sum();
    while total > limit
        && let Some((weight, table)) = tables.pop()
        && let Some((at_ms, oldest)) = changes.get_mut(&table).and_then(VecDeque::pop_front)
    {
        journal.start_no_earlier(table, at_ms);
        tables.push((weight - oldest, table));
        total -= oldest;
    }
}

/// Removes from the archived entries whatever time travel no longer reads.
fn remove_unreadable(state: &mut State, db: DbId) {
    let tables = state.databases.get(&db).into_iter().flat_map(|database| database.tables.keys());
    let starts: BTreeMap<TableId, u64> =
        tables.map(|table| (*table, state.window_start_ms(db, *table, state.history.clock_ms))).collect();
    let journal = state.history.journals.get_or_default(db);
    for (position, entry) in journal.entries.clone().range(..journal.archived()) {
        let start_ms = |previous: &Previous| starts.get(&previous.table()?).copied();
        let is_read = |previous: &Previous| start_ms(previous).is_some_and(|start_ms| entry.at_ms > start_ms);
        if entry.previous.iter().all(is_read) {
            continue;
        }
        let unread = entry.previous.iter().filter(|previous| !is_read(previous)).filter_map(Previous::table);
        unread
            .filter(|table| starts.contains_key(table))
            .for_each(|table| journal.start_no_earlier(table, entry.at_ms));
        let mut rest = entry.clone();
        rest.previous.retain(is_read);
        if rest.previous.is_empty() {
            journal.entries.remove_mut(position);
        } else {
            journal.entries.insert_mut(*position, rest);
        }
    }
    journal.weight = journal.entries.values().map(Entry::weight).sum();
    journal.checked_weight = journal.weight;
}
