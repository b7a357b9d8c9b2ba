//! Databases.

use super::clauses::{Properties, RowFilter};
use coffer_fe_meta::definition::DatabaseChange;

/// A statement about databases.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DatabaseStatement {
    /// CREATE DATABASE [IF NOT EXISTS].
    CreateDatabase { name: String, if_not_exists: bool, properties: Properties },
    /// DROP DATABASE [IF EXISTS] name [FORCE].
    DropDatabase { name: String, if_exists: bool, force: bool },
    /// ALTER DATABASE name RENAME other.
    RenameDatabase { name: String, to: String },
    /// ALTER DATABASE name SET PROPERTIES (...).
    SetDatabase { name: String, properties: Properties },
    /// ALTER DATABASE name {SET PROPERTIES (...) IF PROPERTIES (...) | ADD LOAD LABELS (...) [IF PROPERTIES (...)]}.
    AlterDatabaseIf { name: String, change: DatabaseChange, expected: Properties },
    /// SHOW DATABASES [LIKE 'x'].
    ShowDatabases { like: Option<String> },
    /// SHOW CREATE DATABASE db.
    ShowCreateDatabase(String),
    /// SHOW TRANSACTION [FROM db] [WHERE ...].
    ShowTransactions { database: Option<String>, filter: RowFilter },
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
