//! What ALTER TABLE did to the columns of a table. Files stay as they were written, so a column remembers under which name
//! they hold it, and what it is in files that are older than it.
//!
//! A name in files is never used twice in a table: a column that takes the name of a dropped one is stored under another, so
//! that nothing of the old one is ever read as the new one. These names follow from the statements alone: two tables that
//! went through the same ones can exchange their files.

use super::{Column, Schema};
use crate::types::ColumnType;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The past of all columns of a table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Past {
    /// How often columns were changed; 0: every file has them as they are.
    #[serde(default)]
    pub changes: u32,
    /// When ALTER TABLE last changed them or the indexes, milliseconds since 1970.
    #[serde(default)]
    pub changed_ms: u64,
    /// By name in lower case; a column that is not here is in every file, under its name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub columns: BTreeMap<String, PastColumn>,
    /// Names in files, in lower case, of columns that are no more.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub retired: BTreeSet<String>,
}

/// The past of one column.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastColumn {
    /// Its name in files, where that is another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored: Option<String>,
    /// It came to a table that was there: older files do not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub added: Option<Added>,
    /// The earlier types of a widened SUM column, narrowest first; see [`crate::widened_sum`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub summed_as: Vec<ColumnType>,
}

/// What a column is in rows that are older than it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Added {
    /// As text in the form a load file would have; `None`: NULL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
}

impl Past {
    /// Whether nothing ever happened.
    pub fn is_none(&self) -> bool {
        *self == Past::default()
    }

    /// What is another after every change.
    pub fn seen(&self) -> (u32, u64) {
        (self.changes, self.changed_ms)
    }

    /// Whether files may have other columns than the table.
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

    /// What a column is in files that do not have it; `None`: all have it.
    pub fn added(&self, column: &str) -> Option<&Added> {
        self.past.columns.get(&column.to_ascii_lowercase())?.added.as_ref()
    }

    /// The text of what a column is in files that do not have it; `None`: all have it, or it is NULL there.
    pub fn added_text_mut(&mut self, column: &str) -> Option<&mut String> {
        self.past.columns.get_mut(&column.to_ascii_lowercase())?.added.as_mut()?.value.as_mut()
    }

    /// Put a new column at this position. Rows that are there have `value`.
    pub fn add_column(&mut self, column: Column, at: usize, value: Option<String>) {
        let stored = self.free_name(&column.name);
        let past = PastColumn { stored, added: Some(Added { value }), summed_as: Vec::new() };
        self.past.columns.insert(column.name.to_ascii_lowercase(), past);
        self.columns.insert(at, column);
    }

    /// Take a column away; what files hold of it is never read again.
    pub fn drop_column(&mut self, at: usize) {
        let name = self.columns.remove(at).name;
        self.past.retired.insert(self.stored_name(&name).to_ascii_lowercase());
        self.past.columns.remove(&name.to_ascii_lowercase());
    }

    /// Give a column another name.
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

    /// A name that no file of the table has, unless that is the column's own.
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

    /// The first column that files of `other` have otherwise than files of this table, when both have the same columns.
    pub fn stored_otherwise(&self, other: &Schema) -> Option<&str> {
        let differs = |name: &str| {
            let added = self.added(name).zip(other.added(name));
            !self.stored_name(name).eq_ignore_ascii_case(other.stored_name(name))
                || added.is_some_and(|(here, there)| here != there)
                || (other.past.is_in_files() && self.summed_as(name) != other.summed_as(name))
        };
        self.columns.iter().map(|column| column.name.as_str()).find(|name| differs(name))
    }

    /// Files of `other`, which has the same columns and stores none otherwise, become files of this table.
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
    fn a_name_in_files_is_never_used_twice() {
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
    fn a_column_that_gets_its_name_back_has_no_past() {
        let mut one = schema(&["k", "v"]);
        one.rename_column(1, "w");
        assert_eq!(one.past.columns.len(), 1);
        one.rename_column(1, "V");
        assert!(one.past.columns.is_empty());
    }

    #[test]
    fn tables_take_each_others_files_when_they_store_columns_alike() {
        let (mut here, mut there) = (schema(&["k", "v"]), schema(&["k"]));
        add(&mut there, "v", "7");
        there.past.changes = 4;
        // Every file here has the column; those that come may lack it.
        assert_eq!((here.stored_otherwise(&there), there.stored_otherwise(&here)), (None, None));
        here.take_files_of(&there);
        assert_eq!((here.added("v").unwrap().value.as_deref(), here.past.changes), (Some("7"), 5));
        let mut other = schema(&["k"]);
        add(&mut other, "v", "8");
        assert_eq!(here.stored_otherwise(&other), Some("v"));
        let mut again = schema(&["k", "v"]);
        again.drop_column(1);
        add(&mut again, "v", "7");
        assert_eq!(here.stored_otherwise(&again), Some("v"));
        // What was dropped there is not taken for something new here.
        let (mut plain, mut dropped) = (schema(&["k"]), schema(&["k", "x"]));
        dropped.drop_column(1);
        dropped.past.changes = 1;
        plain.take_files_of(&dropped);
        add(&mut plain, "x", "1");
        assert_eq!(plain.stored_name("x"), "x#2");
    }
}
