//! LOAD LABEL, CANCEL LOAD and SHOW LOAD.

use super::{ObjectName, Properties, RepositoryAccess, RowCondition, RowFilter};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoadStatement {
    /// LOAD LABEL [db.]label (DATA INFILE ...) WITH ...
    Submit(Box<BrokerLoad>),
    /// CANCEL LOAD [FROM db] WHERE conditions on LABEL and STATE.
    Cancel { database: Option<String>, conditions: Vec<RowCondition> },
    /// SHOW LOAD [FROM db] [WHERE ...] [ORDER BY ...] [LIMIT ...].
    Show { database: Option<String>, filter: RowFilter },
}

impl LoadStatement {
    pub fn is_show(&self) -> bool {
        matches!(self, Self::Show { .. })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerLoad {
    pub label: ObjectName,
    /// The target table, in the label's database.
    pub table: String,
    pub groups: Vec<FileGroup>,
    /// How to access the files. `None` for `WITH BROKER` without a name, which reads any storage directly.
    pub access: Option<RepositoryAccess>,
    /// The properties after WITH, credentials included.
    pub storage: Properties,
    pub properties: Properties,
    pub comment: String,
}

/// One DATA INFILE clause.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileGroup {
    pub paths: Vec<String>,
    /// The target partitions; empty means all.
    pub partitions: Vec<String>,
    /// The files' columns; empty means the table's columns.
    pub columns: Vec<String>,
    pub path_columns: Vec<String>,
    /// The SET clause, as pairs of a column and the text of its expression.
    pub mappings: Vec<(String, String)>,
    /// The text of WHERE.
    pub filter: Option<String>,
    /// The PROPERTIES, plus the format, compression and separator clauses, keyed by their stream load option names.
    pub properties: Properties,
}
