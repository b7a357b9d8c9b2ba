//! The snapshots of a repository, parsed from SHOW SNAPSHOT.

use crate::cluster::Table;
use crate::format::parse_timestamp;
use std::collections::BTreeMap;

/// The status that SHOW SNAPSHOT reports for a repository folder without a complete snapshot.
const INCOMPLETE: &str = "ERROR: No info file found";

#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshot {
    pub(crate) label: String,
    pub(crate) timestamp: String,
    /// Seconds since the epoch.
    pub(crate) time: i64,
    pub(crate) database: String,
    pub(crate) kind: String,
    /// `OK` or an error.
    pub(crate) status: String,
    pub(crate) new_bytes: u64,
    pub(crate) logical_bytes: u64,
    pub(crate) held: bool,
    pub(crate) verified: String,
}

impl Snapshot {
    /// Whether the snapshot is being written or deleted, or was interrupted.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.status == INCOMPLETE
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.status != "OK" && !self.is_incomplete()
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
