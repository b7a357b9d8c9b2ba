//! Databases.

use super::clauses::{Properties, RowFilter};
use coffer_fe_meta::definition::DatabaseChange;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DatabaseStatement {
    CreateDatabase {
        name: String,
        if_not_exists: bool,
        properties: Properties,
    },
    DropDatabase {
        name: String,
        if_exists: bool,
        force: bool,
    },
    RenameDatabase {
        name: String,
        to: String,
    },
    SetDatabase {
        name: String,
        properties: Properties,
    },
    /// ALTER DATABASE name {SET PROPERTIES (...) IF PROPERTIES (...) | ADD LOAD LABELS (...) [IF PROPERTIES (...)]}.
    AlterDatabaseIf {
        name: String,
        change: DatabaseChange,
        expected: Properties,
    },
    ShowDatabases {
        like: Option<String>,
    },
    ShowCreateDatabase(String),
    ShowTransactions {
        database: Option<String>,
        filter: RowFilter,
    },
}

impl DatabaseStatement {
    pub(super) fn is_show(&self) -> bool {
        match self {
            Self::CreateDatabase { .. }
            | Self::DropDatabase { .. }
            | Self::RenameDatabase { .. }
            | Self::SetDatabase { .. }
            | Self::AlterDatabaseIf { .. } => false,
            Self::ShowDatabases { .. } | Self::ShowCreateDatabase(_) | Self::ShowTransactions { .. } => true,
        }
    }
}
