//! Attached snapshots.

use super::clauses::Properties;

/// CREATE DATABASE ... FROM SNAPSHOT.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct AttachSnapshot {
    pub database: String,
    pub if_not_exists: bool,
    pub label: String,
    pub repository: String,
    pub timestamp: Option<String>,
    pub properties: Properties,
}
