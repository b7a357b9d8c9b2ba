//! The history of a table's column changes. ALTER TABLE does not rewrite files, so each column records its name in the
//! files and its value in files that predate it.
//!
//! A stored name is never reused within a table: a column that takes the name of a dropped one is stored under another
//! name, so old data is never read as the new column. Stored names depend only on the statements, so two tables with
//! the same ALTER history can exchange files.

use super::{Column, Schema};
use crate::types::ColumnType;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The change history of a table's columns.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Past {
    /// Number of column changes; 0 means that every file has the current columns.
    #[serde(default)]
    pub changes: u32,
    /// When ALTER TABLE last changed the columns or indexes, in milliseconds since 1970.
    #[serde(default)]
    pub changed_ms: u64,
    /// The history of each changed column, by lower-case name. Other columns are in every file under their own name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub columns: BTreeMap<String, PastColumn>,
    /// The stored names of dropped columns, in lower case.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub retired: BTreeSet<String>,
}

/// The change history of one column.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastColumn {
    /// The column's name in files, if it differs from its current name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored: Option<String>,
    /// Set if the column was added to an existing table, so that older files lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub added: Option<Added>,
    /// The earlier types of a widened SUM column, narrowest first; see [`crate::widened_sum`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub summed_as: Vec<ColumnType>,
}

/// The value of an added column in rows that predate it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Added {
    /// The value, written as in a load file; `None` is NULL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
}

impl Past {
    /// Whether the table was never altered.
    pub fn is_none(&self) -> bool {
        *self == Past::default()
    }

    /// A fingerprint of the history that differs after every schema change.
    pub fn seen(&self) -> (u32, u64) {
        (self.changes, self.changed_ms)
    }

    /// Whether the columns in files may differ from the table's.
    pub fn is_in_files(&self) -> bool {
        self.changes > 0
    }
}

impl Schema {
    /// The name of a column in files.
    pub fn stored_name<'a>(&'a self, column: &'a str) -> &'a str {
        let past = self.past.columns.get(&column.to_ascii_lowercase());
        past.and_then(|past| past.stored.as_deref()).unwrap_or(column)
    }

    /// A column's value in files that lack it; `None` if all files have the column.
    pub fn added(&self, column: &str) -> Option<&Added> {
        self.past.columns.get(&column.to_ascii_lowercase())?.added.as_ref()
    }

    /// The text of a column's value in files that lack it; `None` if all files have the column or the value is NULL.
    pub fn added_text_mut(&mut self, column: &str) -> Option<&mut String> {
        self.past.columns.get_mut(&column.to_ascii_lowercase())?.added.as_mut()?.value.as_mut()
    }

    /// Insert a new column at position `at`. Existing rows get `value`.
    pub fn add_column(&mut self, column: Column, at: usize, value: Option<String>) {
        let stored = self.free_name(&column.name);
        let past = PastColumn { stored, added: Some(Added { value }), summed_as: Vec::new() };
        self.past.columns.insert(column.name.to_ascii_lowercase(), past);
        self.columns.insert(at, column);
    }

    /// Drop a column; its data in files is never read again.
    pub fn drop_column(&mut self, at: usize) {
        let name = self.columns.remove(at).name;
        self.past.retired.insert(self.stored_name(&name).to_ascii_lowercase());
        self.past.columns.remove(&name.to_ascii_lowercase());
    }

    /// Rename a column.
    pub fn rename_column(&mut self, at: usize, to: &str) {
        let name = std::mem::replace(&mut self.columns[at].name, to.to_owned());
        let stored = self.stored_name(&name).to_owned();
        let mut past = self.past.columns.remove(&name.to_ascii_lowercase()).unwrap_or_default();
        past.stored = (!stored.eq_ignore_ascii_case(to)).then_some(stored);
        if past != PastColumn::default() {
            self.past.columns.insert(to.to_ascii_lowercase(), past);
        }
    }

    /// The earlier types of a widened SUM column, narrowest first.
    pub fn summed_as(&self, column: &str) -> &[ColumnType] {
        self.past.columns.get(&column.to_ascii_lowercase()).map_or(&[], |past| &past.summed_as)
    }

    /// Whether any SUM column was widened.
    pub fn has_widened_sums(&self) -> bool {
        self.past.columns.values().any(|past| !past.summed_as.is_empty())
    }

    /// An unused stored name for a new column, or `None` if `name` itself is unused.
    fn free_name(&self, name: &str) -> Option<String> {
        let taken = |name: &str| {
            self.past.retired.contains(&name.to_ascii_lowercase())
                || self.columns.iter().any(|column| self.stored_name(&column.name).eq_ignore_ascii_case(name))
        };
        if !taken(name) {
            return None;
        }
        (2..).map(|number| format!("{name}#{number}")).find(|name| !taken(name))
    }

    /// The first column whose stored form differs in `other`, which must have the same columns.
    pub fn first_storage_mismatch(&self, other: &Schema) -> Option<&str> {
        let differs = |name: &str| {
            let added = self.added(name).zip(other.added(name));
            !self.stored_name(name).eq_ignore_ascii_case(other.stored_name(name))
                || added.is_some_and(|(here, there)| here != there)
                || (other.past.is_in_files() && self.summed_as(name) != other.summed_as(name))
        };
        self.columns.iter().map(|column| column.name.as_str()).find(|name| differs(name))
    }

    /// Merge the column history of `other` into this schema, so that this table can read the files of `other`. Both
    /// schemas must have the same columns, stored in the same way.
    pub fn take_files_of(&mut self, other: &Schema) {
        if !other.past.is_in_files() {
            return;
        }
        for column in &self.columns {
            if let (None, Some(added)) = (self.added(&column.name), other.added(&column.name)) {
                let added = Some(added.clone());
                self.past.columns.entry(column.name.to_ascii_lowercase()).or_default().added = added;
            }
        }
        self.past.retired.extend(other.past.retired.iter().cloned());
        self.past.changes = self.past.changes.max(other.past.changes) + 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Model;
    use crate::types::ColumnType;

    fn schema(names: &[&str]) -> Schema {
        let columns = names.iter().map(|name| Column::new(name, ColumnType::Int)).collect();
        Schema { columns, model: Model::Duplicate, past: Past::default() }
    }

    fn add(schema: &mut Schema, name: &str, value: &str) {
        let at = schema.columns.len();
        schema.add_column(Column::new(name, ColumnType::Int), at, Some(value.to_owned()));
    }

    #[test]
    fn a_stored_name_is_never_reused() {
        let mut one = schema(&["k", "v"]);
        assert_eq!((one.stored_name("V"), one.added("v")), ("V", None));
        one.drop_column(1);
        add(&mut one, "V", "1");
        assert_eq!(one.stored_name("v"), "V#2");
        one.drop_column(1);
        add(&mut one, "v", "2");
        assert_eq!(one.stored_name("v"), "v#3");
        one.rename_column(1, "w");
        assert_eq!((one.stored_name("w"), one.added("W").unwrap().value.as_deref()), ("v#3", Some("2")));
        one.rename_column(0, "key");
        add(&mut one, "k", "3");
        assert_eq!((one.stored_name("key"), one.stored_name("k")), ("k", "k#2"));
        add(&mut one, "new", "4");
        assert_eq!(one.stored_name("new"), "new");
    }

    #[test]
    fn renaming_a_column_back_clears_its_history() {
        let mut one = schema(&["k", "v"]);
        one.rename_column(1, "w");
        assert_eq!(one.past.columns.len(), 1);
        one.rename_column(1, "V");
        assert!(one.past.columns.is_empty());
    }

    #[test]
    fn tables_with_the_same_stored_columns_can_exchange_files() {
        let (mut here, mut there) = (schema(&["k", "v"]), schema(&["k"]));
        add(&mut there, "v", "7");
        there.past.changes = 4;
        // All of this table's files have the column; the incoming files may lack it.
        assert_eq!((here.first_storage_mismatch(&there), there.first_storage_mismatch(&here)), (None, None));
        here.take_files_of(&there);
        assert_eq!((here.added("v").unwrap().value.as_deref(), here.past.changes), (Some("7"), 5));
        let mut other = schema(&["k"]);
        add(&mut other, "v", "8");
        assert_eq!(here.first_storage_mismatch(&other), Some("v"));
        let mut again = schema(&["k", "v"]);
        again.drop_column(1);
        add(&mut again, "v", "7");
        assert_eq!(here.first_storage_mismatch(&again), Some("v"));
        // A column dropped in the other table must not be mistaken for a new column here.
        let (mut plain, mut dropped) = (schema(&["k"]), schema(&["k", "x"]));
        dropped.drop_column(1);
        dropped.past.changes = 1;
        plain.take_files_of(&dropped);
        add(&mut plain, "x", "1");
        assert_eq!(plain.stored_name("x"), "x#2");
    }
}
