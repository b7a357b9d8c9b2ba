//! INDEX definitions in CREATE TABLE and ALTER TABLE: validated, stored and shown, but without effect. Pure.
//!
//! They are stored as table properties under keys that no statement can set (`index:` and a number), so the log,
//! metadata images and backups carry them automatically. Scans skip data only by key and partition range; an index
//! would speed up some queries but change no result.

use crate::properties::BLOOM_FILTER_COLUMNS;
use crate::text::quoted;
use coffer_ddl::properties::{INDEX_PREFIX as PREFIX, ORDER_BY};
use coffer_fe_meta::error::{Error, Result, number};
use coffer_fe_meta::limits;
use coffer_fe_sql::ast::{Index, Properties};
use coffer_mysql::quote_identifier;
use coffer_table::Schema;
use std::collections::BTreeMap;

pub use coffer_ddl::properties::index_definitions;

/// Validates index definitions and encodes them, in order, as table properties.
pub fn kept(indexes: &[Index], schema: &Schema) -> Result<Properties> {
    if indexes.len() > limits::MAX_INDEXES {
        return Err(Error::limit(format!("a table has at most {} indexes", limits::MAX_INDEXES)));
    }
    let mut kept = Properties::new();
    for (at, index) in indexes.iter().enumerate() {
        let name = &index.name;
        if indexes[..at].iter().any(|other| other.name.eq_ignore_ascii_case(name)) {
            return Err(Error::invalid(format!("Duplicate key name '{name}'")).numbered(number::DUPLICATE_INDEX));
        }
        for column in &index.columns {
            if schema.index_of(column).is_none() {
                return Err(Error::invalid(format!(
                    "Column does not exist in table. invalid column: {column}, index '{name}'"
                ))
                .numbered(number::KEY_COLUMN_NOT_THERE));
            }
        }
        let written = written(index);
        if written.len() > limits::MAX_TEXT_BYTES {
            return Err(Error::limit(format!(
                "the definition of index '{name}' is too long: the limit is {} bytes",
                limits::MAX_TEXT_BYTES
            )));
        }
        kept.insert(format!("{PREFIX}{at:03}"), written);
    }
    Ok(kept)
}

/// Formats an index definition so that it can be parsed again.
fn written(index: &Index) -> String {
    let columns: Vec<String> = index.columns.iter().map(|name| quote_identifier(name)).collect();
    let mut out = format!("INDEX {} ({})", quote_identifier(&index.name), columns.join(", "));
    if let Some(kind) = index.kind {
        out.push_str(&format!(" USING {kind}"));
    }
    if !index.properties.is_empty() {
        let pairs: Vec<String> =
            index.properties.iter().map(|(key, value)| format!("{} = {}", quoted(key), quoted(value))).collect();
        out.push_str(&format!(" PROPERTIES({})", pairs.join(", ")));
    }
    if !index.comment.is_empty() {
        out.push_str(&format!(" COMMENT {}", quoted(&index.comment)));
    }
    out
}

/// Parses the stored index definitions, each with its property key.
pub fn read(properties: &BTreeMap<String, String>) -> Vec<(String, Index)> {
    let written = properties.iter().filter(|(key, _)| key.starts_with(PREFIX));
    // Ignoring parse errors loses nothing, because text written by this module always parses.
    written.filter_map(|(key, text)| Some((key.clone(), coffer_fe_sql::index(text).ok()?))).collect()
}

/// The properties that hold index definitions.
pub fn only(properties: &BTreeMap<String, String>) -> Properties {
    let indexes = properties.iter().filter(|(key, _)| key.starts_with(PREFIX));
    indexes.map(|(key, text)| (key.clone(), text.clone())).collect()
}

/// The property changes that turn `before` into `after`. An empty value removes a key.
pub fn difference(before: &Properties, after: &Properties) -> Properties {
    let gone = before.keys().filter(|key| !after.contains_key(*key)).map(|key| (key.clone(), String::new()));
    let new = after.iter().filter(|(key, value)| before.get(*key) != Some(value));
    gone.chain(new.map(|(key, value)| (key.clone(), value.clone()))).collect()
}

/// Removes the indexes that use the dropped column `name`, and removes it from the ORDER BY and bloom filter lists.
pub fn forget_column(properties: &mut Properties, name: &str) {
    for (key, index) in read(properties) {
        if index.columns.iter().any(|column| column.eq_ignore_ascii_case(name)) {
            properties.remove(&key);
        }
    }
    column_lists(properties, |column| (!column.eq_ignore_ascii_case(name)).then(|| column.to_owned()));
}

/// Renames a column in the index definitions that use it.
pub fn rename_column(properties: &mut Properties, name: &str, to: &str) -> Result<()> {
    let renamed = |column: &str| if column.eq_ignore_ascii_case(name) { to.to_owned() } else { column.to_owned() };
    for (key, mut index) in read(properties) {
        index.columns = index.columns.iter().map(|column| renamed(column)).collect();
        let written = written(&index);
        if written.len() > limits::MAX_TEXT_BYTES {
            return Err(Error::limit(format!(
                "the definition of index '{}' is too long: the limit is {} bytes",
                index.name,
                limits::MAX_TEXT_BYTES
            )));
        }
        properties.insert(key, written);
    }
    column_lists(properties, |column| Some(renamed(column)));
    Ok(())
}

/// Renames or removes columns in ORDER BY and in the bloom filter column list.
fn column_lists(properties: &mut Properties, change: impl Fn(&str) -> Option<String>) {
    let sorted =
        properties.remove(ORDER_BY).and_then(|list| coffer_fe_sql::column_list(&list).ok()).unwrap_or_default();
    let sorted: Vec<String> = sorted.iter().filter_map(|name| Some(quote_identifier(&change(name)?))).collect();
    if !sorted.is_empty() {
        properties.insert(ORDER_BY.to_owned(), sorted.join(", "));
    }
    let Some(listed) = properties.get(BLOOM_FILTER_COLUMNS) else { return };
    let left: Vec<String> = listed.split(',').map(str::trim).filter_map(change).collect();
    if left.is_empty() {
        properties.remove(BLOOM_FILTER_COLUMNS);
    } else {
        properties.insert(BLOOM_FILTER_COLUMNS.to_owned(), left.join(", "));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_table::{Column, ColumnType, Model};

    fn index(name: &str, columns: &[&str]) -> Index {
        Index {
            name: name.to_owned(),
            columns: columns.iter().map(|column| (*column).to_owned()).collect(),
            kind: None,
            properties: Properties::new(),
            comment: String::new(),
        }
    }

    fn keep(indexes: &[Index]) -> Result<Properties> {
        let columns = ["k", "v"].map(|name| Column::new(name, ColumnType::Int)).to_vec();
        kept(indexes, &Schema { columns, model: Model::Duplicate, past: coffer_table::Past::default() })
    }

    #[test]
    fn definitions_keep_their_order_and_are_separate_from_other_properties() {
        let properties = Properties::from([("parser".to_owned(), "a\"b".to_owned())]);
        let full = Index { kind: Some("INVERTED"), properties, comment: "it's".to_owned(), ..index("z", &["k", "V"]) };
        let mut kept = keep(&[full, index("a", &["v"])]).unwrap();
        kept.insert("replication_num".to_owned(), "1".to_owned());
        let (indexes, others) = index_definitions(&kept);
        let first = "INDEX `z` (`k`, `V`) USING INVERTED PROPERTIES(\"parser\" = \"a\\\"b\") COMMENT \"it's\"";
        assert_eq!(indexes, [first, "INDEX `a` (`v`)"]);
        assert_eq!((others.len(), others[0].0.as_str()), (1, "replication_num"));
    }

    #[test]
    fn invalid_indexes_are_refused() {
        assert_eq!(keep(&[index("a", &["k"]), index("A", &["v"])]).unwrap_err().message(), "Duplicate key name 'A'");
        assert!(keep(&[index("a", &["x"])]).unwrap_err().message().contains("invalid column: x, index 'a'"));
        let long = Index { comment: "x".repeat(limits::MAX_TEXT_BYTES), ..index("a", &["k"]) };
        assert!(keep(&[long]).unwrap_err().message().contains("too long"));
        let many: Vec<Index> = (0..=limits::MAX_INDEXES).map(|n| index(&n.to_string(), &["k"])).collect();
        assert!(keep(&many).is_err());
        assert!(keep(&many[1..]).is_ok());
    }
}
