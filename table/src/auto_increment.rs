//! AUTO_INCREMENT: rows that have NULL in the column get ids that the frontend has reserved.
//!
//! The column's `default` is `AUTO_INCREMENT(start)`. Ids are unique and increasing within a load, and may have gaps.

use crate::schema::{Column, Schema};
use crate::types::ColumnType;
use arrow::array::Int64Array;
use coffer_stdx::Error;

const PREFIX: &str = "AUTO_INCREMENT(";

/// The `default` of an AUTO_INCREMENT column.
pub fn default_text(start: u64) -> String {
    format!("{PREFIX}{start})")
}

/// Replaces the NULLs in `values` with consecutive ids, starting at `first`.
pub fn fill(values: &Int64Array, first: i64) -> Int64Array {
    let mut ids = first..=i64::MAX;
    values.iter().map(|value| value.or_else(|| ids.next())).collect()
}

/// The error for a load whose explicit ids fall within the range of ids that it generated for other rows.
pub fn collision() -> Error {
    Error::invalid(
        "the load supplies AUTO_INCREMENT ids in the range that it generated for other rows, so one row could replace another; \
         load the rows that have ids first, and the others afterwards",
    )
}

impl Column {
    /// The first id, if this is an AUTO_INCREMENT column.
    pub fn auto_increment(&self) -> Option<u64> {
        let default = self.default.as_ref().filter(|_| self.kind == ColumnType::BigInt)?;
        default.strip_prefix(PREFIX)?.strip_suffix(')')?.parse().ok()
    }
}

impl Schema {
    /// The position of the AUTO_INCREMENT column.
    pub fn auto_increment(&self) -> Option<usize> {
        self.columns.iter().position(|column| column.auto_increment().is_some())
    }

    /// The schema of a load's input rows, in which the AUTO_INCREMENT column may be NULL or missing.
    pub fn for_input(&self) -> Schema {
        let mut input = self.clone();
        if let Some(at) = self.auto_increment() {
            (input.columns[at].nullable, input.columns[at].default) = (true, None);
        }
        input
    }
}
