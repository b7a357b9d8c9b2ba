//! `FROM t PARTITION (p) WITH (version = 9, after_version = 5)`: reads a range of a partition's versions.

use coffer_stdx::{Error, Result};
use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Versions {
    /// Only the rows loaded after this version; 0 for all.
    pub(crate) after: u64,
    /// The newest version to read, instead of the visible one.
    pub(crate) upto: Option<u64>,
}

impl Versions {
    /// Parses `version` and `after_version` from a table's `WITH (...)` hints. Other hints are ignored.
    pub(crate) fn of(hints: &[Expr]) -> Result<Versions> {
        let mut versions = Versions::default();
        for hint in hints {
            let Expr::BinaryOp { left, op: BinaryOperator::Eq, right } = hint else { continue };
            let number = || {
                let wrong = |_| Error::invalid(format!("{left} must be a version number, not {right}"));
                right.to_string().parse::<u64>().map_err(wrong)
            };
            match left.to_string().to_ascii_lowercase().as_str() {
                "version" => versions.upto = Some(number()?),
                "after_version" => versions.after = number()?,
                _ => {}
            }
        }
        Ok(versions)
    }
}
