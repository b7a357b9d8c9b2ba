//! A schedule's ledger: the snapshots that its retention may delete. A copied or rolled-back cluster has the same
//! schedule id as the original, so the id in a snapshot does not prove that this cluster took the snapshot.

use crate::catalog::map::Map;
use crate::catalog::timing::Timing;
use crate::limits;
use coffer_proto::ids::DbId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The unfinished attempts at a global snapshot that a ledger remembers.
const MAX_CLAIMS: usize = 16;
/// The changes of its timing that a schedule remembers.
pub const MAX_EARLIER_TIMINGS: usize = 8;

/// The record of the snapshots that one schedule took or adopted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    /// The schedule's sequence number when feature version 10 took effect. Earlier snapshots were not recorded.
    pub(crate) inherited: u64,
    /// The recorded snapshots by label.
    pub(crate) snapshots: Map<String, Entry>,
    pub(crate) unowned: u64,
    pub(crate) paused_by_recovery: bool,
    /// Whether a `keep_` property has changed, or a pass had to be repeated, since retention last completed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) late_retention: bool,
    /// What each database's newest snapshot says about losses. Retention reads the snapshot itself.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub(crate) kept: Map<DbId, Vec<Kept>>,
    /// The labels of the global snapshots that were begun since the last one finished. Empty before feature version 17.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) claims: Vec<String>,
    /// Oldest first. Empty before feature version 17.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) earlier_timings: Vec<EarlierTiming>,
    /// The last snapshots of the databases that were announced as gone or emptied. Empty before feature version 17.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) vanished: BTreeSet<String>,
    /// By database, the ticket of a run that only a long segment of the archive has asked for. Empty before feature version 19.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub(crate) extra_tickets: Map<String, u64>,
}

/// A timing that ALTER BACKUP SCHEDULE has replaced. Health needs it to know whether a run was missed before that.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EarlierTiming {
    pub timing: Timing,
    pub zone: String,
    pub origin_ms: u64,
    pub until_ms: u64,
}

/// A snapshot that `keep_after_loss` keeps.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Kept {
    pub label: String,
    pub reason: String,
    /// How long it had been kept at the latest run.
    pub age_ms: u64,
    /// One of its losses, from which the next run continues if the newest snapshot is gone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<KeptLoss>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeptLoss {
    /// The kept snapshot's sequence number.
    pub sequence: u64,
    pub table: String,
    pub rows_before: u64,
    pub rows_after: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) sequence: u64,
    /// Whether DELETEs had removed every row stored in the snapshot's files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) all_deleted: bool,
    /// Whether it is a copy that no job has confirmed. False before feature version 17.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) unconfirmed: bool,
    /// See [`Ledger::is_extra`]. False before feature version 19.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) extra: bool,
}

impl Ledger {
    /// Whether the schedule took or adopted the snapshot with this label and sequence number.
    pub fn has(&self, label: &str, sequence: u64) -> bool {
        self.entry(label).is_some_and(|entry| entry.sequence == sequence)
    }

    /// Whether the schedule issued `sequence` before feature version 10, when its snapshots were not yet recorded.
    pub fn inherits(&self, sequence: u64) -> bool {
        sequence <= self.inherited
    }

    /// Whether the snapshot is known to restore no rows, although it has files.
    pub fn is_all_deleted(&self, label: &str) -> bool {
        self.entry(label).is_some_and(|entry| entry.all_deleted)
    }

    /// Whether the snapshot is a copy whose job was interrupted, so that it may lack objects although it is listed.
    pub fn is_unconfirmed(&self, label: &str) -> bool {
        self.entry(label).is_some_and(|entry| entry.unconfirmed)
    }

    /// Whether the snapshot was taken between two runs, because the archive had collected many changes.
    pub fn is_extra(&self, label: &str) -> bool {
        self.entry(label).is_some_and(|entry| entry.extra)
    }

    /// Whether retention may be running long after the newest backup.
    pub fn is_retention_late(&self) -> bool {
        self.late_retention
    }

    pub fn kept(&self) -> impl Iterator<Item = (DbId, &Kept)> {
        self.kept.iter().flat_map(|(db, all)| all.iter().map(|kept| (*db, kept)))
    }

    pub fn earlier_timings(&self) -> &[EarlierTiming] {
        &self.earlier_timings
    }

    pub fn labels(&self) -> impl Iterator<Item = &str> {
        self.snapshots.keys().map(String::as_str)
    }

    /// How many snapshots the last retention pass found that are not in this ledger but could be adopted.
    pub fn unowned(&self) -> u64 {
        self.unowned
    }

    /// Whether a metadata recovery paused the schedule and it has not been resumed since.
    pub fn is_paused_by_recovery(&self) -> bool {
        self.paused_by_recovery
    }

    fn entry(&self, label: &str) -> Option<&Entry> {
        self.snapshots.get(&label.to_owned())
    }

    /// Whether a global snapshot with this label may be on its way, so that a listing without it proves nothing.
    pub fn is_claimed(&self, label: &str) -> bool {
        self.claims.iter().any(|claimed| claimed == label)
    }

    /// At the limit, each claim replaces the last, so that the attempts of a long outage push no snapshot out of the ledger.
    pub(crate) fn claim(&mut self, label: &str, sequence: u64) {
        for replaced in self.claims.split_off(self.claims.len().min(MAX_CLAIMS - 1)) {
            self.snapshots.remove(&replaced);
        }
        self.claims.push(label.to_owned());
        self.record(label, sequence);
    }

    /// Records the snapshot of the run that was queued for `database` with this ticket.
    pub(crate) fn record_run(&mut self, label: &str, sequence: u64, database: &String, ticket: u64) {
        self.record(label, sequence);
        let is_extra = self.extra_tickets.get(database) == Some(&ticket);
        self.extra_tickets.remove(database);
        if let Some(entry) = self.snapshots.get_mut(&label.to_owned()) {
            entry.extra = is_extra;
        }
    }

    /// Records a snapshot. At the limit, evicts the oldest entry, whose snapshot then never expires unless adopted.
    pub(crate) fn record(&mut self, label: &str, sequence: u64) {
        self.snapshots
            .insert(label.to_owned(), Entry { sequence, all_deleted: false, unconfirmed: false, extra: false });
        if self.snapshots.len() > limits::MAX_LEDGER_SNAPSHOTS
            && let Some((oldest, _)) = self.snapshots.iter().min_by_key(|(_, entry)| entry.sequence)
        {
            self.snapshots.remove(&oldest.clone());
        }
    }
}
