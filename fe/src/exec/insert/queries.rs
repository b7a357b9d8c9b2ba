//! Builds the queries that UPDATE and DELETE run. No I/O.
//!
//! The statement's expressions are inserted in parentheses, with a line break before the closing one in case they end
//! in a comment.

use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::error::{Error, Result, unknown_column};
use coffer_fe_sql::ast::{Assignment, Selection};
use coffer_mysql::quote_identifier;
use coffer_table::Column;

/// The table that a statement changes, as defined in the metadata that the statement read.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    pub(super) database: &'a str,
    pub(super) table: &'a Table,
}

/// A query, and the columns of the table that it supplies.
pub(super) struct Query {
    pub(super) columns: Vec<String>,
    pub(super) text: String,
}

impl<'a> Target<'a> {
    pub(super) fn keys(self) -> &'a [Column] {
        &self.table.schema.columns[..self.table.schema.key_count()]
    }

    fn name(self, partitions: &[String]) -> String {
        let name = format!("{}.{}", quote_identifier(self.database), quote_identifier(&self.table.name));
        if partitions.is_empty() || self.table.partition_columns.is_empty() {
            return name;
        }
        format!(
            "{name} PARTITION ({})",
            partitions.iter().map(|name| quote_identifier(name)).collect::<Vec<_>>().join(", ")
        )
    }

    /// `FROM ... WHERE ...` for the selected rows.
    fn selected(self, rows: &Selection) -> String {
        let alias = rows.alias.as_ref().map_or_else(String::new, |alias| format!(" AS {}", quote_identifier(alias)));
        let joined = rows.joined.as_ref().map_or_else(String::new, |tables| format!(", {tables}\n"));
        format!("FROM {}{alias}{joined} WHERE ({}\n)", self.name(&rows.partitions), rows.condition)
    }

    fn column(self, rows: &Selection, column: &Column) -> String {
        qualified(rows.alias.as_ref().unwrap_or(&self.table.name), column)
    }

    /// The query for the distinct keys of the selected rows.
    pub(super) fn selected_keys(self, rows: &Selection) -> String {
        let distinct = if rows.joined.is_some() { "DISTINCT " } else { "" };
        format!(
            "SELECT {distinct}{} {}",
            numbered(self.keys().iter().map(|key| self.column(rows, key))),
            self.selected(rows)
        )
    }

    /// The query for all columns of the rows for which the condition is true, or else of the others. It yields each row once.
    pub(super) fn whole_rows(self, rows: &Selection, are_selected: bool) -> String {
        let condition = match &rows.joined {
            Some(tables) => format!("EXISTS (SELECT 1 FROM {tables}\n WHERE ({}\n))", rows.condition),
            None => rows.condition.clone(),
        };
        let condition = if are_selected { condition } else { format!("({condition}\n) IS NOT TRUE") };
        let columns = numbered(self.table.schema.columns.iter().map(|column| self.column(rows, column)));
        format!("SELECT {columns} {}", self.selected(&Selection { joined: None, condition, ..rows.clone() }))
    }

    pub(super) fn count(self, partitions: &[String]) -> String {
        format!("SELECT count(*) FROM {}", self.name(partitions))
    }

    /// The query for the selected rows with their new values.
    pub(super) fn updated(self, rows: &Selection, assignments: &[Assignment]) -> Result<Query> {
        let schema = &self.table.schema;
        // `None` leaves a column out, which gives it its default.
        let unchanged = |column: &Column| (!column.updates_to_now() || column.key).then(|| self.column(rows, column));
        let mut values: Vec<Option<String>> = schema.columns.iter().map(unchanged).collect();
        let mut assigned = vec![false; values.len()];
        for Assignment { column: name, value } in assignments {
            let at = schema.index_of(name).ok_or_else(|| unknown_column(name, &self.table.name))?;
            if schema.columns[at].key {
                return Err(Error::invalid(format!(
                    "Only value columns can be updated, and '{name}' is a key column: INSERT the new rows and DELETE the old ones"
                )));
            }
            if std::mem::replace(&mut assigned[at], true) {
                return Err(Error::invalid(format!("Column '{name}' specified twice")).numbered(super::COLUMN_TWICE));
            }
            values[at] = value.as_ref().map(|value| format!("({value}\n)"));
        }
        let supplied =
            schema.columns.iter().zip(values).filter_map(|(column, value)| Some((column.name.clone(), value?)));
        let (columns, values): (Vec<String>, Vec<String>) = supplied.unzip();
        Ok(Query { columns, text: format!("SELECT {} {}", numbered(values.into_iter()), self.selected(rows)) })
    }
}

fn qualified(table: &str, column: &Column) -> String {
    format!("{}.{}", quote_identifier(table), quote_identifier(&column.name))
}

fn numbered(values: impl Iterator<Item = String>) -> String {
    values.enumerate().map(|(at, value)| format!("{value} AS c{at}")).collect::<Vec<_>>().join(", ")
}
