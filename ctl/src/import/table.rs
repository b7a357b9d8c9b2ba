//! A server-independent description of a source table.

use super::canonical::Kind;
use super::nested::Shape;
use coffer_mysql::quote_identifier;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    /// Doris, StarRocks and Coffer.
    Olap,
    MariaDb,
    MySql,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Product {
    Coffer,
    Doris,
    StarRocks,
    /// MariaDB or MySQL.
    Other,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Direction {
    #[default]
    Import,
    Export,
}

impl Direction {
    pub(super) fn verb(self) -> &'static str {
        match self {
            Direction::Import => "import",
            Direction::Export => "export",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Column {
    /// The name at the target.
    pub(super) name: String,
    pub(super) kind: Kind,
    /// The expression that reads the column from the source without loss.
    pub(super) select: String,
    /// The type of a nested column whose text must be converted to JSON.
    pub(super) shape: Option<Shape>,
}

/// How a value of a [`SplitKey`] is written as an SQL literal in a WHERE condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Literal {
    Integer,
    Date,
    Text,
    Hex,
}

/// A column whose ranges can split the table into chunks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SplitKey {
    pub(super) name: String,
    pub(super) literal: Literal,
    pub(super) nullable: bool,
    /// Whether no two rows have the same value.
    pub(super) unique: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Table {
    pub(super) name: String,
    pub(super) target_name: String,
    /// Whether checksums include nested strings in hex, because one side is Doris.
    pub(super) compares_hex: bool,
    /// The target's CREATE TABLE statement after the table name.
    pub(super) definition: String,
    pub(super) columns: Vec<Column>,
    /// The columns that can split the table into chunks, best first.
    pub(super) split_keys: Vec<SplitKey>,
    /// Whether the source can read a range of one of `split_keys` without scanning the whole table.
    pub(super) ranges_are_cheap: bool,
    pub(super) rows: u64,
    /// Stored size at the source, as the source estimates it.
    pub(super) bytes: u64,
    /// Every difference between the source's definition and the target's.
    pub(super) notes: Vec<String>,
}

impl Table {
    pub(super) fn create_statement(&self, database: &str) -> String {
        format!("CREATE TABLE {} {}", qualified(database, &self.target_name), self.definition)
    }

    /// The description for reading the table back from the target.
    pub(super) fn at_target(&self) -> Table {
        let mut table = Table { name: self.target_name.clone(), ..self.clone() };
        for column in &mut table.columns {
            if let Some(key) = table.split_keys.iter_mut().find(|key| quote_identifier(&key.name) == column.select) {
                key.name.clone_from(&column.name);
            }
            column.select = quote_identifier(&column.name);
            column.shape.take_if(|_| !self.compares_hex);
        }
        table
    }

    /// The `columns` header of loads.
    pub(super) fn target_columns(&self) -> String {
        self.columns.iter().map(|column| quote_identifier(&column.name)).collect::<Vec<_>>().join(", ")
    }

    pub(super) fn kinds(&self) -> Vec<Kind> {
        self.columns.iter().map(|column| column.kind).collect()
    }
}

pub(super) fn qualified(database: &str, table: &str) -> String {
    format!("{}.{}", quote_identifier(database), quote_identifier(table))
}
