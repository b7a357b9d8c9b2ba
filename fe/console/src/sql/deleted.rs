//! The statements that count the rows of one DELETE and put them back.
//!
//! The rows are those that the table had just before the DELETE and lacked just after it. The condition is not used, because
//! it may be shortened, or depend on the time or on other tables.

use crate::cluster::Table;
use crate::format;
use coffer_mysql::{quote, quote_identifier as name};

/// Types that cannot be compared as they are.
const COMPOUND_TYPES: [&str; 5] = ["array", "map", "struct", "json", "variant"];

pub(crate) struct Deletion {
    table: String,
    at_ms: i64,
}

/// How to recognise a row, from DESCRIBE and SHOW CREATE TABLE.
pub(crate) struct Identity {
    /// Each column's name, and whether it is compared as text.
    columns: Vec<(String, bool)>,
    /// Whether a row that is put back would overwrite a later version of its key.
    pub(crate) replaces: bool,
}

impl Identity {
    pub(crate) fn of(described: &Table, definition: &str) -> Identity {
        let is = |model: &str| definition.lines().any(|line| line.starts_with(model));
        let is_unique = is("UNIQUE KEY") || is("PRIMARY KEY");
        let has_key = is_unique || is("AGGREGATE KEY");
        let compared = described.rows().filter(|row| !has_key || matches!(row.get("Key"), "true" | "YES"));
        let is_compound = |kind: &str| COMPOUND_TYPES.iter().any(|start| kind.to_ascii_lowercase().starts_with(start));
        Identity {
            columns: compared.map(|row| (name(row.get("Field")), is_compound(row.get("Type")))).collect(),
            replaces: is_unique || has_key && described.rows().any(|row| row.get("Extra").starts_with("REPLACE")),
        }
    }

    fn absent_from(&self, table: &str, alias: &str) -> String {
        let same = |(column, as_text): &(String, bool)| match as_text {
            true => format!("CAST({alias}.{column} AS STRING) <=> CAST(earlier.{column} AS STRING)"),
            false => format!("{alias}.{column} <=> earlier.{column}"),
        };
        format!(
            "NOT EXISTS (SELECT 1 FROM {table} AS {alias}\n  WHERE {})",
            Vec::from_iter(self.columns.iter().map(same)).join(" AND ")
        )
    }
}

impl Deletion {
    pub(crate) fn new(database: &str, table: &str, at_ms: i64) -> Deletion {
        Deletion { table: format!("{}.{}", name(database), name(table)), at_ms }
    }

    /// Its history from the DELETE on, its columns, and its definition.
    pub(crate) fn facts(&self) -> [String; 3] {
        let table = &self.table;
        [
            format!("SHOW HISTORY FROM {table} WHERE Time >= {}", time(self.at_ms)),
            format!("DESCRIBE {table}"),
            format!("SHOW CREATE TABLE {table}"),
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

    /// `deleted` by the row counts, `found` by comparing rows, and the `missing` ones that [`Deletion::put_back`] inserts.
    pub(crate) fn counts(&self, identity: &Identity) -> String {
        let [before, after] = self.before_and_after();
        let missing =
            identity.replaces.then(|| format!(", (SELECT count(*) {}) AS missing", self.rows(identity, true)));
        format!(
            "SELECT (SELECT count(*) FROM {before}) - (SELECT count(*) FROM {after}) AS deleted, (SELECT count(*) {}) AS found{}",
            self.rows(identity, false),
            missing.unwrap_or_default()
        )
    }

    pub(crate) fn put_back(&self, identity: &Identity) -> String {
        format!(
            "INSERT INTO {} WITH LABEL {}\nSELECT * {}",
            self.table,
            self.label(),
            self.rows(identity, identity.replaces)
        )
    }
}

fn time(ms: i64) -> String {
    quote(&format!("{} UTC", format::exact_time(ms)))
}
