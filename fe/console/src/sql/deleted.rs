//! The statements that count the rows of one DELETE and put them back.
//!
//! The rows are those that the table had just before the DELETE and lacked just after it. The condition is not used, because
//! it may be shortened, or depend on the time or on other tables.

use crate::cluster::{Row, Table};
use crate::format;
use coffer_mysql::{quote, quote_identifier as name};

/// Types that cannot be compared as they are.
const COMPOUND_TYPES: [&str; 5] = ["array", "map", "struct", "json", "variant"];

/// Longer chains of conditions are put in parentheses, so that a wide table stays within the limit of an expression's depth.
const MAX_CHAIN: usize = 64;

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
        let all = Vec::from_iter(self.columns.iter().map(same));
        if all.len() <= MAX_CHAIN {
            return all.join(" AND ");
        }
        Vec::from_iter(all.chunks(MAX_CHAIN).map(|chain| format!("({})", chain.join(" AND ")))).join(" AND ")
    }

    fn absent_from(&self, table: &str, alias: &str) -> String {
        format!("NOT EXISTS (SELECT 1 FROM {table} AS {alias}\n  WHERE {})", self.same_as(alias))
    }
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
    fn the_widest_table_is_compared_in_short_chains() {
        let columns = Vec::from_iter((0..4_096).map(|at| (format!("c{at}"), false)));
        let condition = Identity { columns, is_unique: false, merged: None }.same_as("live");
        let chains = Vec::from_iter(condition.split(") AND (").map(|chain| chain.matches("<=>").count()));
        assert_eq!(chains, [64; 64]);
    }
}
