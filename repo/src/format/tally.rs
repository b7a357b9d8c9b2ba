//! The row counts in a scheduled snapshot's `__info_`, and the losses that they have revealed. Only retention uses them.

use serde::{Deserialize, Serialize};

/// What a schedule knew about a database's rows when it took a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Tally {
    /// The rows of each partition after DELETEs and key merges, in the order of the info's tables and partitions.
    /// `None` if they could not be counted. A large number may be an estimate.
    pub rows: Vec<Option<u64>>,
    /// If a count is missing: the earlier snapshot that the next one is compared with instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub baseline: Option<Run>,
    /// The recent losses, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<Loss>,
}

/// Identifies a scheduled snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Run {
    /// Its label.
    pub label: String,
    /// The sequence number in its schedule tag.
    pub sequence: u64,
}

/// A table that vanished or lost more than half of its rows between two runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Loss {
    /// The table's latest name.
    pub table: String,
    /// The last snapshot before the loss.
    pub before: Run,
    /// The table's rows in that snapshot.
    pub rows_before: u64,
    /// Its rows in the next one; `None` if it had vanished.
    pub rows_after: Option<u64>,
    /// The time since the run that found the loss.
    pub age_ms: u64,
}
