//! Builds the queries that UPDATE and DELETE run. No I/O.
//!
//! The statement's expressions are inserted in parentheses, with a line break before the closing one in case they end
//! in a comment.

use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::error::{Error, Result, unknown_column};
use coffer_fe_sql::ast::{Assignment, Selection};
use coffer_mysql::{quote, quote_identifier};
use coffer_table::{Column, ColumnType, Comparison, Condition, Predicate, Schema};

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

    pub(super) fn matching(self, partitions: &[String], predicate: &Predicate) -> String {
        format!("SELECT * FROM {} WHERE {}", self.name(partitions), condition_sql(predicate, &self.table.schema))
    }

    /// The query for the rows of these partitions that are not selected.
    pub(super) fn unselected(self, partitions: &[String], rows: &Selection) -> String {
        let equal = |(at, key): (usize, &Column)| {
            format!("{} {} selected.c{at}", qualified("kept", key), if key.nullable { "<=>" } else { "=" })
        };
        format!(
            "SELECT {} FROM {} AS kept LEFT ANTI JOIN ({}) AS selected ON {}",
            numbered(self.table.schema.columns.iter().map(|column| qualified("kept", column))),
            self.name(partitions),
            self.selected_keys(rows),
            self.keys().iter().enumerate().map(equal).collect::<Vec<_>>().join(" AND ")
        )
    }
}

fn qualified(table: &str, column: &Column) -> String {
    format!("{}.{}", quote_identifier(table), quote_identifier(&column.name))
}

fn numbered(values: impl Iterator<Item = String>) -> String {
    values.enumerate().map(|(at, value)| format!("{value} AS c{at}")).collect::<Vec<_>>().join(", ")
}

pub(in crate::exec) fn condition_sql(predicate: &Predicate, schema: &Schema) -> String {
    let one = |condition: &Condition| {
        let kind = schema.index_of(&condition.column).map(|at| schema.columns[at].kind);
        let values = condition.values.iter().map(|value| literal(kind, value)).collect::<Vec<_>>().join(", ");
        let test = match condition.comparison {
            Comparison::Equal => format!("= {values}"),
            Comparison::NotEqual => format!("!= {values}"),
            Comparison::Less => format!("< {values}"),
            Comparison::LessOrEqual => format!("<= {values}"),
            Comparison::Greater => format!("> {values}"),
            Comparison::GreaterOrEqual => format!(">= {values}"),
            Comparison::In => format!("IN ({values})"),
            Comparison::NotIn => format!("NOT IN ({values})"),
            Comparison::IsNull => "IS NULL".to_owned(),
            Comparison::IsNotNull => "IS NOT NULL".to_owned(),
        };
        format!("{} {test}", quote_identifier(&condition.column))
    };
    predicate.conditions.iter().map(one).collect::<Vec<_>>().join(" AND ")
}

/// Formats `value` as an SQL literal of type `kind`. Numbers stay unquoted, so that they are compared exactly.
fn literal(kind: Option<ColumnType>, value: &str) -> String {
    let is_number = value.parse::<f64>().is_ok_and(f64::is_finite);
    let is_truth = value.eq_ignore_ascii_case("true") || value.eq_ignore_ascii_case("false");
    match kind {
        Some(ColumnType::Boolean) if value == "0" || value == "1" => (value == "1").to_string(),
        Some(kind) if (kind.is_numeric() || kind == ColumnType::Boolean) && (is_number || is_truth) => value.to_owned(),
        _ => quote(value),
    }
}
