//! Statements that change rows.

use super::{CreateTable, ObjectName};
use coffer_table::Predicate;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Insert {
    pub table: ObjectName,
    /// The target columns; empty means all columns in order.
    pub columns: Vec<String>,
    pub label: Option<String>,
    /// The VALUES or SELECT part as text for the query engine.
    pub source: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delete {
    pub table: ObjectName,
    /// The selected partitions; empty means all.
    pub partitions: Vec<String>,
    pub predicate: Predicate,
    /// For each condition of `predicate`, whether one of its values is written without quotes.
    pub unquoted: Vec<bool>,
}

/// A statement that computes rows with a query and commits them as one transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rewrite {
    /// UPDATE table SET ... [FROM ...] WHERE condition.
    Update { rows: Selection, assignments: Vec<Assignment> },
    /// A DELETE whose condition is too complex for a [`Delete`].
    Delete(Selection),
    /// INSERT OVERWRITE.
    Overwrite { insert: Insert, scope: OverwriteScope },
    /// CREATE TABLE name [(columns)] ... AS query. `create` has no columns.
    CreateAs { create: CreateTable, columns: Vec<String>, query: String },
}

impl Rewrite {
    /// The table that is written.
    pub fn table(&self) -> &ObjectName {
        match self {
            Rewrite::Update { rows, .. } | Rewrite::Delete(rows) => &rows.table,
            Rewrite::Overwrite { insert, .. } => &insert.table,
            Rewrite::CreateAs { create, .. } => &create.table,
        }
    }
}

/// The rows that UPDATE or DELETE acts on. Expressions are text for the query engine, with balanced brackets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    pub table: ObjectName,
    pub alias: Option<String>,
    /// The selected partitions; empty means all.
    pub partitions: Vec<String>,
    /// The tables of FROM or USING.
    pub joined: Option<String>,
    pub condition: String,
}

/// `column = expression`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    pub column: String,
    /// The expression's text; `None` for DEFAULT.
    pub value: Option<String>,
}

/// The partitions that INSERT OVERWRITE replaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OverwriteScope {
    Table,
    /// PARTITION (names).
    Named(Vec<String>),
    /// PARTITION (*): the partitions that receive rows.
    Written,
}
