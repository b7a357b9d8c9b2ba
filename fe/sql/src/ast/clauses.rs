//! Clauses shared by several kinds of statement.

use std::collections::BTreeMap;

/// PROPERTIES ("key" = "value", ...). Keys keep their case; the parser refuses duplicate keys.
pub type Properties = BTreeMap<String, String>;

/// WHERE / ORDER BY / LIMIT of SHOW statements, applied to the shown columns by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RowFilter {
    /// The WHERE conditions, joined by AND.
    pub conditions: Vec<RowCondition>,
    /// The ORDER BY columns, each with whether it is descending.
    pub order_by: Vec<(String, bool)>,
    pub limit: Option<u64>,
    pub offset: u64,
}

/// `column op 'value'`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowCondition {
    pub column: String,
    pub operator: RowOperator,
    pub value: String,
}

/// A comparison operator. Values compare numerically when both sides are numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowOperator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Like,
}
