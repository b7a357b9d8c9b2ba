//! The result of a statement.

use coffer_fe_query::QueryStream;

#[derive(Debug)]
pub enum Answer {
    Done(Done),
    /// A small result set of text, such as that of SHOW.
    Rows(RowSet),
    Stream(QueryStream),
}

/// The result of a statement that returns no rows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Done {
    /// Rows written or removed.
    pub affected: u64,
    /// Warnings that SHOW WARNINGS returns afterwards.
    pub warnings: Vec<String>,
    /// The human-readable line shown below `Query OK`.
    pub info: String,
}

impl Answer {
    /// `Query OK, 0 rows affected`.
    pub fn ok() -> Answer {
        Answer::Done(Done::default())
    }

    pub fn warned(warning: impl Into<String>) -> Answer {
        Answer::Done(Done { warnings: vec![warning.into()], ..Done::default() })
    }

    /// `Query OK, <affected> rows affected`, with an info line.
    pub fn affected(affected: u64, info: impl Into<String>) -> Answer {
        Answer::Done(Done { affected, warnings: Vec::new(), info: info.into() })
    }
}

/// Named columns and rows of text; `None` is SQL NULL.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RowSet {
    pub columns: Vec<String>,
    /// The rows, each with one cell per column.
    pub rows: Vec<Vec<Option<String>>>,
}

impl RowSet {
    pub fn new<S: Into<String>>(columns: impl IntoIterator<Item = S>) -> RowSet {
        RowSet { columns: columns.into_iter().map(Into::into).collect(), rows: Vec::new() }
    }

    /// Add a row without NULLs.
    pub fn push<S: Into<String>>(&mut self, row: impl IntoIterator<Item = S>) {
        self.rows.push(row.into_iter().map(|cell| Some(cell.into())).collect());
    }
}
