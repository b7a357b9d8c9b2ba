//! Rowsets, their files and DELETEs. Backends store these types as JSON in a tablet's metadata.

use coffer_table::Predicate;
use serde::{Deserialize, Serialize};

/// A DELETE. It removes the matching rows of rowsets that end before its version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// The version that the DELETE created.
    pub version: u64,
    pub predicate: Predicate,
}

/// The rows of a range of versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rowset {
    /// First version.
    pub from: u64,
    /// Last version.
    pub to: u64,
    pub rows: u64,
    /// Files, each sorted by the key columns; none for versions without rows.
    pub files: Vec<DataFile>,
    /// Whether the rowset has no files because DELETEs within its range removed all its rows. If so, it may have had
    /// rows at any version before `to`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub emptied: bool,
}

impl Rowset {
    /// Whether no version in the rowset added a row, so that it can be split at any version.
    pub fn is_vacant(&self) -> bool {
        self.files.is_empty() && !self.emptied
    }
}

/// One immutable Parquet file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataFile {
    /// Name in the tablet's directory.
    pub name: String,
    pub bytes: u64,
    pub rows: u64,
    /// BLAKE3 of the bytes, hexadecimal; computed while they were written.
    pub blake3: String,
}
