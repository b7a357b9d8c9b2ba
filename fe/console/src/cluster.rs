//! The interface through which the console reaches a frontend.

use async_trait::async_trait;
use coffer_stdx::Result;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub user: String,
    /// The address that the login came from.
    pub host: String,
    /// Identifies the account whose password was checked.
    pub account: Option<String>,
}

#[derive(Debug, Clone, Default)]
pub struct Outcome {
    pub table: Table,
    /// What SHOW WARNINGS would list.
    pub warnings: Vec<String>,
}

/// Authenticates users and runs statements for the console.
#[async_trait]
pub trait Cluster: Send + Sync + 'static {
    async fn log_in(&self, user: &str, password: &str, host: &str) -> Result<Identity>;

    /// Runs SHOW, EXPLAIN or a count for a page. The statement is not audited, because pages refresh every few seconds.
    async fn read(&self, who: &Identity, sql: &str) -> Result<Table>;

    /// Runs a statement that the operator asked for, and records it in the audit log.
    async fn execute(&self, who: &Identity, sql: &str) -> Result<Outcome>;
}

#[derive(Debug, Clone, Default)]
pub struct Table {
    columns: Vec<String>,
    rows: Vec<Vec<Option<String>>>,
    bytes: usize,
}

impl Table {
    /// Creates a result set. A `None` cell is NULL.
    pub fn new(columns: Vec<String>, rows: Vec<Vec<Option<String>>>) -> Table {
        let bytes = rows.iter().flatten().map(|cell| size_of_val(cell) + cell.as_ref().map_or(0, String::len)).sum();
        Table { columns, rows, bytes }
    }

    pub(crate) fn rows(&self) -> impl DoubleEndedIterator<Item = Row<'_>> + ExactSizeIterator {
        self.rows.iter().map(|cells| Row { columns: &self.columns, cells })
    }

    /// Roughly the memory that it takes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Row<'a> {
    columns: &'a [String],
    cells: &'a [Option<String>],
}

impl<'a> Row<'a> {
    /// A cell's text. Empty for NULL, and for a column that an older leader lacks.
    pub(crate) fn get(self, column: &str) -> &'a str {
        let at = self.columns.iter().position(|name| name == column);
        at.and_then(|at| self.cells.get(at)?.as_deref()).unwrap_or_default()
    }

    /// The first cell's text, for a statement whose column has no fixed name.
    pub(crate) fn first(self) -> &'a str {
        self.cells.first().and_then(Option::as_deref).unwrap_or_default()
    }

    /// A cell's text, or `None` if it is empty or the text `NULL`, which some statements print for missing times and
    /// messages.
    pub(crate) fn optional(self, column: &str) -> Option<&'a str> {
        Some(self.get(column)).filter(|cell| !cell.is_empty() && *cell != "NULL")
    }

    pub(crate) fn number(self, column: &str) -> Option<u64> {
        self.get(column).parse().ok()
    }
}
