//! Key models: what happens to rows with equal keys.
//!
//! DUPLICATE keeps them all. UNIQUE and PRIMARY keep the last, or the one with the largest sequence value. AGGREGATE
//! combines them into one row, using each value column's [`Aggregate`]. "Last" means by version, then by row order
//! within a load.

use crate::types::ColumnType;
use serde::{Deserialize, Serialize};
use std::fmt;

/// What a table does with rows that have equal keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Model {
    /// All rows are kept.
    #[default]
    Duplicate,
    /// Rows with equal keys are aggregated into one.
    Aggregate,
    /// The last row with each key is kept.
    Unique,
    /// StarRocks' form of [`Model::Unique`]. Key columns are NOT NULL.
    Primary,
}

impl Model {
    /// Whether rows with equal keys are all kept.
    pub fn is_duplicate(&self) -> bool {
        *self == Model::Duplicate
    }

    /// Whether a row replaces the earlier row with its key.
    pub fn replaces_rows(&self) -> bool {
        matches!(self, Model::Unique | Model::Primary)
    }
}

/// Prints the keyword that precedes `KEY`, as in `AGGREGATE KEY`.
impl fmt::Display for Model {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Model::Duplicate => "DUPLICATE",
            Model::Aggregate => "AGGREGATE",
            Model::Unique => "UNIQUE",
            Model::Primary => "PRIMARY",
        })
    }
}

/// How a value column is aggregated over rows with equal keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Aggregate {
    /// The sum, ignoring NULLs. It wraps on overflow, so that the merge order does not matter; only the last digits of
    /// floating point sums depend on that order.
    Sum,
    /// The minimum, ignoring NULLs.
    Min,
    /// The maximum, ignoring NULLs.
    Max,
    /// The last value, even if it is NULL.
    Replace,
    /// The last value that is not NULL.
    ReplaceIfNotNull,
    /// The sequence column of a UNIQUE or PRIMARY KEY table: the row with the largest value is kept. NULL is the
    /// smallest.
    Sequence,
}

impl Aggregate {
    /// The aggregates that CREATE TABLE accepts after a column type, by keyword.
    pub const NAMED: [(&'static str, Aggregate); 5] = [
        ("SUM", Aggregate::Sum),
        ("MIN", Aggregate::Min),
        ("MAX", Aggregate::Max),
        ("REPLACE", Aggregate::Replace),
        ("REPLACE_IF_NOT_NULL", Aggregate::ReplaceIfNotNull),
    ];

    /// Whether this aggregate supports columns of type `kind`.
    pub fn takes(self, kind: ColumnType) -> bool {
        match self {
            Aggregate::Sum => kind.is_numeric(),
            Aggregate::Min | Aggregate::Max => kind.is_ordered(),
            Aggregate::Replace | Aggregate::ReplaceIfNotNull => true,
            Aggregate::Sequence => kind.is_range_key(),
        }
    }
}

/// Prints the keyword used in CREATE TABLE.
impl fmt::Display for Aggregate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Aggregate::NAMED.iter().find(|(_, known)| known == self).map_or("SEQUENCE", |(name, _)| *name);
        f.write_str(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_types() {
        assert_eq!(Aggregate::ReplaceIfNotNull.to_string(), "REPLACE_IF_NOT_NULL");
        assert_eq!(Model::Unique.to_string(), "UNIQUE");
        assert!(Aggregate::Sum.takes(ColumnType::Decimal { precision: 5, scale: 1 }));
        assert!(!Aggregate::Sum.takes(ColumnType::Date) && Aggregate::Max.takes(ColumnType::Date));
        assert_eq!(serde_json::to_string(&Aggregate::ReplaceIfNotNull).unwrap(), "\"replace_if_not_null\"");
    }
}
