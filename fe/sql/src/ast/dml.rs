//! INSERT and DELETE.

use super::ObjectName;
use coffer_table::Predicate;

/// INSERT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Insert {
    pub table: ObjectName,
    /// Empty: all columns in order.
    pub columns: Vec<String>,
    pub label: Option<String>,
    /// The VALUES or SELECT part as text for the query engine.
    pub source: String,
}

/// DELETE.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delete {
    pub table: ObjectName,
    /// None: all.
    pub partitions: Vec<String>,
    pub predicate: Predicate,
}
