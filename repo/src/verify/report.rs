//! The result of a verification.

use coffer_stdx::{ErrorKind, Result};
use serde::Serialize;
use std::collections::BTreeSet;

/// Maximum number of findings in a report. Further damaged objects are only counted.
pub(super) const MAX_FINDINGS: usize = 10_000;
const MAX_PROBLEM_CHARS: usize = 400;

/// What a verification found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    /// Snapshots in scope.
    pub snapshots: u64,
    /// Number of packs that the snapshots in scope use.
    pub packs: u64,
    /// Number of packs selected for checking.
    pub checked_packs: u64,
    /// The size of the selected packs.
    pub checked_bytes: u64,
    /// Damaged objects of the snapshots in scope.
    pub damaged_objects: u64,
    /// Details of the damaged objects, up to a limit.
    pub findings: Vec<Finding>,
    /// Snapshots and archive segments in the whole repository with known damage.
    pub damaged_snapshots: u64,
    /// Warnings about steps that could not be completed.
    pub warnings: Vec<String>,
}

impl Report {
    /// Whether the result was to be recorded, and the repository refused that.
    pub fn is_unrecorded(&self) -> bool {
        self.warnings.iter().any(|warning| warning.starts_with(NOT_STORED))
    }
}

pub(crate) const NOT_STORED: &str = "The result could not be stored in the repository";

/// A damaged or missing object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The object's path, relative to the storage location.
    pub object: String,
    /// A description of the damage.
    pub problem: String,
    /// The labels of the affected snapshots, including those outside the scope.
    pub snapshots: BTreeSet<String>,
    /// The partitions that cannot be restored from the affected snapshots, as `database.table.partition`.
    pub partitions: BTreeSet<String>,
    /// Whether names were left out to bound the report's size.
    pub truncated: bool,
}

impl Finding {
    pub(super) fn summary(&self) -> String {
        format!("'{}' is damaged: {}", self.object.rsplit('/').next().unwrap_or_default(), self.problem)
    }
}

/// Separates damage, which is reported, from errors that end the verification. An outage, denied access, an archived object
/// or a newer format is no evidence of damage.
pub(super) fn damage_of<T>(result: Result<T>) -> Result<std::result::Result<T, String>> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(error) => match error.kind() {
            ErrorKind::NotFound => Ok(Err(MISSING.to_owned())),
            ErrorKind::Corrupt => Ok(Err(error.message().chars().take(MAX_PROBLEM_CHARS).collect())),
            _ => Err(error),
        },
    }
}

pub(crate) const MISSING: &str = "the object is missing";
