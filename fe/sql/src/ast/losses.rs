//! RESTORE LOST TABLETS, the statements for set-aside rows, ADMIN COMPACT TABLE and SHOW DELETED ROWS.

use super::{ObjectName, Properties};

#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct RestoreLostTablets {
    pub explain: bool,
    pub repository: String,
    /// `None` for all databases.
    pub database: Option<String>,
    pub properties: Properties,
}

/// A table, or some of its partitions.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct TablePartitions {
    pub table: ObjectName,
    /// Empty for all.
    pub partitions: Vec<String>,
}

/// Whose set-aside rows a statement means. With neither field, all.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct SetAsideScope {
    pub database: Option<String>,
    pub table: Option<ObjectName>,
}
