//! SHOW INDEX and SHOW ALTER TABLE COLUMN. ALTER TABLE is synchronous, so every change shown is complete.

use crate::exec::answer::RowSet;
use crate::exec::filter;
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::error::Result;
use coffer_fe_meta::state::State;
use coffer_fe_schema::indexes::read as read_indexes;
use coffer_fe_schema::text::{quoted, time};
use coffer_fe_sql::ast::{ObjectName, RowFilter};

const INDEX_COLUMNS: [&str; 13] = [
    "Table",
    "Non_unique",
    "Key_name",
    "Seq_in_index",
    "Column_name",
    "Collation",
    "Cardinality",
    "Sub_part",
    "Packed",
    "Null",
    "Index_type",
    "Comment",
    "Properties",
];
const DEFAULT_INDEX_KIND: &str = "INVERTED";

/// SHOW INDEX. Views and unknown tables, which client tools probe in every database, yield no rows instead of an error.
pub(in crate::exec) fn indexes(
    state: &State,
    name: &ObjectName,
    current: Option<&str>,
    wanted: &RowFilter,
) -> Result<RowSet> {
    let mut set = RowSet::new(INDEX_COLUMNS);
    let database = name.database.as_deref().or(current).and_then(|name| state.find_database(name));
    if let Some(table) = database.and_then(|database| database.table(&name.name)) {
        index_rows(table).into_iter().for_each(|row| set.push(row));
    }
    filter::apply(set, wanted)
}

fn index_rows(table: &Table) -> Vec<[String; 13]> {
    let row = |(_, index): (String, coffer_fe_sql::ast::Index)| {
        let pairs = index.properties.iter().map(|(key, value)| format!("{} = {}", quoted(key), quoted(value)));
        let pairs: Vec<String> = pairs.collect();
        let none = String::new;
        [
            table.name.clone(),
            none(),
            index.name,
            none(),
            index.columns.join(","),
            none(),
            none(),
            none(),
            none(),
            none(),
            index.kind.unwrap_or(DEFAULT_INDEX_KIND).to_owned(),
            index.comment,
            if pairs.is_empty() { none() } else { format!("({})", pairs.join(", ")) },
        ]
    };
    read_indexes(&table.properties).into_iter().map(row).collect()
}

/// Rows of SHOW PROC `/dbs/<db>/<table>/indexes`.
pub(super) fn index_ids(table: &Table) -> RowSet {
    let mut set = RowSet::new(["TableName", "IndexId", "KeyName", "ColumnName", "IndexType", "Comment"]);
    for (number, (_, index)) in (1..).zip(read_indexes(&table.properties)) {
        let id = format!("{}{number:03}", table.id);
        let kind = index.kind.unwrap_or(DEFAULT_INDEX_KIND).to_owned();
        set.push([table.name.clone(), id, index.name, index.columns.join(","), kind, index.comment]);
    }
    set
}

/// SHOW ALTER TABLE COLUMN: the last change of each table.
pub(in crate::exec) fn column_changes(
    state: &State,
    given: Option<&str>,
    current: Option<&str>,
    sees: impl Fn(&str, &str) -> bool,
    wanted: &RowFilter,
) -> Result<RowSet> {
    let mut set = RowSet::new([
        "JobId",
        "TableName",
        "CreateTime",
        "FinishTime",
        "IndexName",
        "IndexId",
        "OriginIndexId",
        "SchemaVersion",
        "TransactionId",
        "State",
        "Msg",
        "Progress",
        "Timeout",
    ]);
    let database = state.database_or_current(given, current)?;
    for table in database.tables.values().filter(|table| sees(&database.name, &table.name)) {
        let past = &table.schema.past;
        if past.changed_ms == 0 {
            continue;
        }
        let (id, when) = (table.id.to_string(), time(past.changed_ms));
        let fixed = |text: &str| text.to_owned();
        set.push([
            id.clone(),
            table.name.clone(),
            when.clone(),
            when,
            table.name.clone(),
            id.clone(),
            id,
            format!("{}:0", past.changes),
            fixed("-1"),
            fixed("FINISHED"),
            String::new(),
            fixed("NULL"),
            fixed("86400"),
        ]);
    }
    filter::apply(set, wanted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::sample;

    fn all() -> RowFilter {
        RowFilter::default()
    }

    #[test]
    fn indexes_are_shown_as_tools_expect_them() {
        let mut state = sample::state();
        let name = |table: &str| ObjectName { database: Some("db".to_owned()), name: table.to_owned() };
        let database = state.databases.values_mut().find(|database| database.name == "db").unwrap();
        let table = database.tables.values_mut().find(|table| table.name == "t").unwrap();
        let written = "INDEX `i` (`v`) USING NGRAM_BF PROPERTIES(\"gram_size\" = \"3\") COMMENT \"c\"";
        table.properties.insert("index:000".to_owned(), written.to_owned());
        table.schema.past.changed_ms = 1_709_168_523_999;
        let id = table.id;
        let set = indexes(&state, &name("t"), None, &all()).unwrap();
        let cell = |at: usize| set.rows[0][at].clone().unwrap();
        assert_eq!((set.rows.len(), cell(2), cell(4), cell(10)), (1, "i".into(), "v".into(), "NGRAM_BF".into()));
        assert_eq!(cell(12), "(\"gram_size\" = \"3\")");
        for other in ["plain", "x"] {
            assert!(indexes(&state, &name(other), None, &all()).unwrap().rows.is_empty());
        }
        let set = column_changes(&state, None, Some("db"), |_, _| true, &all()).unwrap();
        assert_eq!((set.rows.len(), set.rows[0][9].as_deref()), (1, Some("FINISHED")));
        assert!(column_changes(&state, None, Some("db"), |_, _| false, &all()).unwrap().rows.is_empty());
        let (_, table) = state.table(&name("t"), None).unwrap();
        assert_eq!(index_ids(table).rows[0][1], Some(format!("{id}001")));
    }
}
