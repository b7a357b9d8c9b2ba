//! Sessions, connections and MySQL client compatibility.

use super::ObjectName;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionStatement {
    Use(String),
    /// SET of session variables, NAMES or autocommit, as pairs of name and value.
    Set(Vec<(String, String)>),
    /// BEGIN, COMMIT, ROLLBACK or START TRANSACTION. They have no effect, because every statement autocommits.
    Transaction,
    /// LOCK TABLES table {READ | WRITE} [, ...]: accepted; nothing is locked.
    LockTables(Vec<TableLock>),
    UnlockTables,
    /// KILL [CONNECTION | QUERY] number.
    Kill {
        connection: u32,
        query_only: bool,
    },
    /// HELP topic. An empty topic shows the table of contents.
    Help(String),
    ShowVariables {
        like: Option<String>,
    },
    ShowStatus {
        like: Option<String>,
    },
    ShowWarnings,
    ShowErrors,
    /// SHOW PROCESSLIST; FULL shows whole statements.
    ShowProcessList {
        full: bool,
    },
    ShowEngines,
    ShowCollation,
    ShowCharacterSet,
    /// SHOW of triggers, events, routines and similar objects. Returns an empty result for client tools.
    ShowEmpty {
        columns: Vec<String>,
    },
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
