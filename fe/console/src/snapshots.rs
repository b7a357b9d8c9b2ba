//! The snapshots of a repository, parsed from SHOW SNAPSHOT.

use crate::cluster::{Row, Table};
use crate::format::parse_timestamp;
use std::collections::BTreeMap;

/// The `State` column.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum State {
    Ok,
    /// The snapshot is being written or deleted, or was interrupted.
    Incomplete,
    /// A verification found damage. REPAIR SNAPSHOT can start only in this state.
    Damaged,
    /// The backup left out partitions with lost tablets. What it has is intact.
    LacksTablets,
    /// A backup of Doris or StarRocks that was not shown to be complete when it was stored.
    Unsound,
    /// There is no single readable info.
    #[default]
    Unreadable,
}

impl State {
    /// The state of the snapshot on this line of `row`.
    pub(crate) fn of(row: Row<'_>, line: usize) -> State {
        match row.get("State").lines().nth(line) {
            Some("OK") => State::Ok,
            Some("INCOMPLETE") => State::Incomplete,
            Some("DAMAGED") => State::Damaged,
            Some("LACKS_TABLETS") => State::LacksTablets,
            Some("UNSOUND") => State::Unsound,
            Some(_) => State::Unreadable,
            None => legacy_state(row.get("Status")),
        }
    }
}

/// Infers the state from the status that a leader up to 0.2.0 sends.
fn legacy_state(status: &str) -> State {
    match status {
        "OK" => State::Ok,
        "ERROR: No info file found" => State::Incomplete,
        _ if status.starts_with("ERROR: Damaged") => State::Damaged,
        _ => State::Unreadable,
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshot {
    pub(crate) label: String,
    pub(crate) timestamp: String,
    /// Seconds since the epoch.
    pub(crate) time: i64,
    pub(crate) database: String,
    pub(crate) kind: String,
    pub(crate) state: State,
    /// `OK` or an error.
    pub(crate) status: String,
    pub(crate) new_bytes: u64,
    pub(crate) logical_bytes: u64,
    pub(crate) held: bool,
    pub(crate) verified: String,
}

impl Snapshot {
    pub(crate) fn is_incomplete(&self) -> bool {
        self.state == State::Incomplete
    }

    pub(crate) fn is_damaged(&self) -> bool {
        matches!(self.state, State::Damaged | State::Unreadable)
    }
}

/// An estimate of the bytes that these snapshots take, for when the storage cannot be measured. The sum of their
/// uploads is not enough: they also reuse what dropped snapshots uploaded.
pub(crate) fn estimate_stored_bytes(newest_first: &[Snapshot]) -> u64 {
    let add = |stored: u64, one: &Snapshot| stored.saturating_add(one.new_bytes).max(one.logical_bytes);
    let mut by_database: BTreeMap<&str, u64> = BTreeMap::new();
    for snapshot in newest_first.iter().rev() {
        let stored = by_database.entry(&snapshot.database).or_default();
        *stored = add(*stored, snapshot);
    }
    by_database.into_values().fold(0, u64::saturating_add)
}

/// The status of each row that has no timestamp: an unreadable entry, such as the repository's verification results.
pub(crate) fn unreadable_entries(table: &Table) -> Vec<&str> {
    table.rows().filter(|row| row.get("Timestamp").is_empty()).map(|row| row.get("Status")).collect()
}

/// Parses the snapshots, newest first. A label with several timestamps has one line per timestamp in each cell.
pub(crate) fn parse(table: &Table) -> Vec<Snapshot> {
    let mut all = Vec::new();
    for row in table.rows() {
        for (at, timestamp) in row.get("Timestamp").lines().enumerate() {
            let line = |column: &str| row.get(column).lines().nth(at).unwrap_or_default();
            let bytes = |column: &str| line(column).parse::<u64>().unwrap_or(0);
            all.push(Snapshot {
                label: row.get("Snapshot").to_owned(),
                timestamp: timestamp.to_owned(),
                time: parse_timestamp(timestamp).unwrap_or(0),
                database: line("Database").to_owned(),
                kind: line("Type").to_ascii_lowercase(),
                state: State::of(row, at),
                status: row.get("Status").to_owned(),
                new_bytes: bytes("NewBytes"),
                logical_bytes: bytes("NewBytes").saturating_add(bytes("ReusedBytes")),
                held: line("Hold") == "true",
                verified: line("LastVerified").to_owned(),
            });
        }
    }
    all.sort_by(|one, other| (&other.timestamp, &other.label).cmp(&(&one.timestamp, &one.label)));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_is_read_only_if_the_leader_sends_no_state() {
        let states = |columns: &[&str], cells: &[&str]| {
            let row = cells.iter().map(|cell| Some((*cell).to_owned())).collect();
            let table = Table::new(columns.iter().map(|name| (*name).to_owned()).collect(), vec![row]);
            parse(&table).iter().map(|one| one.state).collect::<Vec<_>>()
        };
        let typed = states(&["Timestamp", "Status", "State"], &["1\n2", "any wording", "UNREADABLE\nDAMAGED"]);
        assert_eq!(typed, [State::Damaged, State::Unreadable]);
        assert_eq!(states(&["Timestamp", "Status"], &["1", "ERROR: No info file found"]), [State::Incomplete]);
    }
}
