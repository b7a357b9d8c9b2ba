//! The statements that count the rows of one DELETE and put them back.
//!
//! The rows are those that the table had just before the DELETE and lacked just after it. The condition is not used, because
//! it may be shortened, or depend on the time or on other tables.

use crate::cluster::{Row, Table};
use crate::format;
use coffer_mysql::{quote, quote_identifier as name};

/// Types that cannot be compared as they are.
const COMPOUND_TYPES: [&str; 5] = ["array", "map", "struct", "json", "variant"];

/// The most conditions in a row, without parentheses.
const MAX_CHAIN: usize = 8;

pub(crate) struct Deletion {
    table: String,
    /// The condition for its row in `information_schema`.
    is_table: String,
    at_ms: i64,
}

/// How to recognise a row, from DESCRIBE and the table's model.
pub(crate) struct Identity {
    /// Each column's name, and whether it is compared as text.
    columns: Vec<(String, bool)>,
    /// Whether a key has only one row, so that its later version must stay.
    pub(crate) is_unique: bool,
    /// The values to insert, if an AGGREGATE KEY table has REPLACE columns, which take the live row's value.
    merged: Option<String>,
}

impl Identity {
    /// `model` is the `TABLE_MODEL` of `information_schema.tables_config`.
    pub(crate) fn of(described: &Table, model: &str) -> Identity {
        let is_unique = matches!(model, "UNIQUE_KEYS" | "PRIMARY_KEYS");
        let has_key = is_unique || model == "AGG_KEYS";
        let compared = described.rows().filter(|row| !has_key || matches!(row.get("Key"), "true" | "YES"));
        let is_compound = |kind: &str| COMPOUND_TYPES.iter().any(|start| kind.to_ascii_lowercase().starts_with(start));
        Identity {
            columns: compared.map(|row| (name(row.get("Field")), is_compound(row.get("Type")))).collect(),
            is_unique,
            merged: (!is_unique && described.rows().any(|row| row.get("Extra").starts_with("REPLACE")))
                .then(|| Vec::from_iter(described.rows().map(merged_value)).join(", ")),
        }
    }

    fn same_as(&self, alias: &str) -> String {
        let same = |(column, as_text): &(String, bool)| match as_text {
            true => format!("CAST({alias}.{column} AS STRING) <=> CAST(earlier.{column} AS STRING)"),
            false => format!("{alias}.{column} <=> earlier.{column}"),
        };
        all_of(&Vec::from_iter(self.columns.iter().map(same)))
    }

    fn absent_from(&self, table: &str, alias: &str) -> String {
        format!("NOT EXISTS (SELECT 1 FROM {table} AS {alias}\n  WHERE {})", self.same_as(alias))
    }
}

/// Joins conditions as a balanced tree, because an expression's depth is limited, and planning time grows with it.
fn all_of(conditions: &[String]) -> String {
    if conditions.len() <= MAX_CHAIN {
        return conditions.join(" AND ");
    }
    let (first, second) = conditions.split_at(conditions.len() / 2);
    format!("({}) AND ({})", all_of(first), all_of(second))
}

fn merged_value(described: Row<'_>) -> String {
    let column = name(described.get("Field"));
    match described.get("Extra") {
        "REPLACE" => format!("CASE WHEN live.__found = 1 THEN live.{column} ELSE earlier.{column} END"),
        "REPLACE_IF_NOT_NULL" => format!("coalesce(live.{column}, earlier.{column})"),
        _ => format!("earlier.{column}"),
    }
}

impl Deletion {
    pub(crate) fn new(database: &str, table: &str, at_ms: i64) -> Deletion {
        let is_table = format!("TABLE_SCHEMA = {} AND TABLE_NAME = {}", quote(database), quote(table));
        Deletion { table: format!("{}.{}", name(database), name(table)), is_table, at_ms }
    }

    /// Its history from the DELETE on, its columns, and its model.
    pub(crate) fn facts(&self) -> [String; 3] {
        let table = &self.table;
        [
            format!("SHOW HISTORY FROM {table} WHERE Time >= {}", time(self.at_ms)),
            format!("DESCRIBE {table}"),
            format!("SELECT TABLE_MODEL FROM information_schema.tables_config WHERE {}", self.is_table),
        ]
    }

    /// Keeps the INSERT from running twice. No two commits of a database have the same time.
    pub(crate) fn label(&self) -> String {
        format!("undo_delete_{}", self.at_ms)
    }

    fn before_and_after(&self) -> [String; 2] {
        [self.at_ms - 1, self.at_ms].map(|ms| format!("{} FOR TIME AS OF {}", self.table, time(ms)))
    }

    fn rows(&self, identity: &Identity, skips_live: bool) -> String {
        let [before, after] = self.before_and_after();
        let live = skips_live.then(|| format!("\nAND {}", identity.absent_from(&self.table, "live")));
        format!("FROM {before} AS earlier\nWHERE {}{}", identity.absent_from(&after, "kept"), live.unwrap_or_default())
    }

    /// `deleted` by the row counts, `found` by comparing rows, and those that are `missing` from the live table.
    pub(crate) fn counts(&self, identity: &Identity) -> String {
        let ([before, after], [found, missing]) =
            (self.before_and_after(), [false, true].map(|skips| self.rows(identity, skips)));
        format!(
            "SELECT (SELECT count(*) FROM {before}) - (SELECT count(*) FROM {after}) AS deleted, \
             (SELECT count(*) {found}) AS found, (SELECT count(*) {missing}) AS missing"
        )
    }

    pub(crate) fn put_back(&self, identity: &Identity, skips_live: bool) -> String {
        let (table, mut query) = (&self.table, format!("SELECT * {}", self.rows(identity, skips_live)));
        if let Some(values) = identity.merged.as_ref().filter(|_| !skips_live) {
            query = format!(
                "SELECT {values}\nFROM ({query}) AS earlier\nLEFT JOIN (SELECT *, 1 AS __found FROM {table}) AS live ON {}",
                identity.same_as("live")
            );
        }
        format!("INSERT INTO {table} WITH LABEL {}\n{query}", self.label())
    }
}

fn time(ms: i64) -> String {
    quote(&format!("{} UTC", format::exact_time(ms)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_conditions_are_joined_as_a_balanced_tree() {
        let joined = |count| all_of(&Vec::from_iter((1..=count).map(|at: usize| at.to_string())));
        assert_eq!(joined(3), "1 AND 2 AND 3");
        assert_eq!(joined(9), "(1 AND 2 AND 3 AND 4) AND (5 AND 6 AND 7 AND 8 AND 9)");
        assert!(joined(4_096).starts_with("(((((((((1 AND 2"));
    }
}
