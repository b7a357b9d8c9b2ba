//! Sessions, connections and MySQL client compatibility.

use super::ObjectName;

/// A statement about sessions, connections and MySQL client compatibility.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionStatement {
    /// USE db.
    Use(String),
    /// SET ...: session variables, NAMES, autocommit. Accepted and remembered where known.
    Set(Vec<(String, String)>),
    /// BEGIN, COMMIT, ROLLBACK, START TRANSACTION: accepted; every statement commits by itself.
    Transaction,
    /// LOCK TABLES table {READ | WRITE} [, ...]: accepted; nothing is locked.
    LockTables(Vec<TableLock>),
    /// UNLOCK TABLES.
    UnlockTables,
    /// KILL [CONNECTION | QUERY] number.
    Kill { connection: u32, query_only: bool },
    /// HELP topic; empty for the contents.
    Help(String),
    /// SHOW VARIABLES.
    ShowVariables { like: Option<String> },
    /// SHOW STATUS.
    ShowStatus { like: Option<String> },
    /// SHOW WARNINGS.
    ShowWarnings,
    /// SHOW ERRORS.
    ShowErrors,
    /// SHOW PROCESSLIST; FULL shows whole statements.
    ShowProcessList { full: bool },
    /// SHOW ENGINES.
    ShowEngines,
    /// SHOW COLLATION.
    ShowCollation,
    /// SHOW CHARACTER SET.
    ShowCharacterSet,
    /// Index, keys, triggers, events, routines and the like: empty sets for tools that ask.
    ShowEmpty { columns: Vec<String> },
}

impl SessionStatement {
    pub(super) fn is_show(&self) -> bool {
        match self {
            Self::Use(_)
            | Self::Set(_)
            | Self::Transaction
            | Self::LockTables(_)
            | Self::UnlockTables
            | Self::Kill { .. }
            | Self::Help(_) => false,
            Self::ShowVariables { .. }
            | Self::ShowStatus { .. }
            | Self::ShowWarnings
            | Self::ShowErrors
            | Self::ShowProcessList { .. }
            | Self::ShowEngines
            | Self::ShowCollation
            | Self::ShowCharacterSet
            | Self::ShowEmpty { .. } => true,
        }
    }
}

/// `table [AS alias] {READ [LOCAL] | [LOW_PRIORITY] WRITE}`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableLock {
    pub table: ObjectName,
    pub write: bool,
}
