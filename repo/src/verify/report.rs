//! The result of a verification.

use coffer_stdx::{ErrorKind, Result};
use serde::Serialize;
use std::collections::BTreeSet;

/// Damaged objects that a report describes. It counts the rest.
pub(super) const MAX_FINDINGS: usize = 10_000;
/// Longest description of a problem, in characters.
const MAX_PROBLEM_CHARS: usize = 400;

/// What a verification found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    /// Snapshots in scope.
    pub snapshots: u64,
    /// Packs that they use.
    pub packs: u64,
    /// The packs among them that were selected.
    pub checked_packs: u64,
    /// The size of the selected packs.
    pub checked_bytes: u64,
    /// Damaged objects of the snapshots in scope.
    pub damaged_objects: u64,
    /// Describes them, up to a limit.
    pub findings: Vec<Finding>,
    /// Snapshots in the whole repository with known damage.
    pub damaged_snapshots: u64,
    /// What could not be done.
    pub warnings: Vec<String>,
}

/// A damaged or missing object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Its path below the location.
    pub object: String,
    /// What is wrong.
    pub problem: String,
    /// The labels of the affected snapshots, including those outside the scope.
    pub snapshots: BTreeSet<String>,
    /// The partitions that cannot be restored from them, as `database.table.partition`.
    pub partitions: BTreeSet<String>,
    /// Whether names were left out to bound the report's size.
    pub truncated: bool,
}

impl Finding {
    pub(super) fn summary(&self) -> String {
        format!("'{}' is damaged: {}", self.object.rsplit('/').next().unwrap_or_default(), self.problem)
    }
}

/// Separates damage, which is reported, from outages and denied access, which end the verification.
pub(super) fn damage_of<T>(result: Result<T>) -> Result<std::result::Result<T, String>> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(error) => match error.kind() {
            ErrorKind::NotFound => Ok(Err(MISSING.to_owned())),
            // An archived object is `Invalid`, and a damaged version number is `NotSupported`.
            ErrorKind::Corrupt | ErrorKind::Invalid | ErrorKind::NotSupported => {
                Ok(Err(error.message().chars().take(MAX_PROBLEM_CHARS).collect()))
            }
            _ => Err(error),
        },
    }
}

/// The problem of an object that does not exist.
pub(super) const MISSING: &str = "the object is missing";
