//! Rowsets, their files and DELETEs. Backends store these types as JSON in a tablet's metadata.

use coffer_table::Predicate;
use serde::{Deserialize, Serialize};

/// A DELETE: rows of rowsets that end before its version and match are gone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// The version it made.
    pub version: u64,
    /// Which rows.
    pub predicate: Predicate,
}

/// The rows of a run of versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rowset {
    /// First version.
    pub from: u64,
    /// Last version.
    pub to: u64,
    /// Rows in all files.
    pub rows: u64,
    /// Files, each sorted by the key columns; none for versions without rows.
    pub files: Vec<DataFile>,
    /// Without files, but there were rows: DELETEs among its versions took them all. Only its last version is empty for
    /// certain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub emptied: bool,
}

impl Rowset {
    /// Whether none of its versions added a row, so that it can be cut at any of them.
    pub fn is_vacant(&self) -> bool {
        self.files.is_empty() && !self.emptied
    }
}

/// One immutable Parquet file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataFile {
    /// Name in the tablet's directory.
    pub name: String,
    /// Length.
    pub bytes: u64,
    /// Rows.
    pub rows: u64,
    /// BLAKE3 of the bytes, hexadecimal; computed while they were written.
    pub blake3: String,
}
