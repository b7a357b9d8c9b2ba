//! `information_schema`: databases, tables, columns, keys, privileges and connections, for client tools.
//!
//! Each table is built when a statement names it, from that statement's copy of the catalog (`Pinned`).

use crate::backup_table::BackupTable;
use crate::granted::Granted;
use crate::lookup::Metadata;
use crate::scan::pin::{Pinned, PinnedTable};
use crate::system_starrocks::{partitions_meta, tables_config};
use crate::system_tables::{INFORMATION_SCHEMA, columns_of, is_about_backups, table_names};
use async_trait::async_trait;
use coffer_fe_meta::account::Scope;
use coffer_fe_meta::catalog::view::View;
use coffer_table::{Column, ColumnType, Model, calendar};
use datafusion::arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::catalog::{MemTable, SchemaProvider, TableProvider};
use datafusion::common::Result;
use std::sync::Arc;

/// The collation reported to clients. It is a binary one, because text compares bytewise.
const COLLATION: &str = "utf8mb4_0900_bin";
const CHARACTER_SET: &str = "utf8mb4";
/// The name reported for the key constraint of a table whose key is unique.
const KEY: &str = "unique_key";

#[derive(Debug)]
pub(crate) struct System {
    pinned: Pinned,
    metadata: Arc<dyn Metadata>,
    zone: String,
}

impl System {
    pub(crate) fn new(mut pinned: Pinned, metadata: Arc<dyn Metadata>, zone: &str) -> System {
        // Do not list the synthetic tables that stand for PARTITION and FOR TIME AS OF clauses.
        for tables in pinned.databases.values_mut() {
            tables.retain(|name, pinned| *name == pinned.table.name);
        }
        System { pinned, metadata, zone: zone.to_owned() }
    }
}

#[async_trait]
impl SchemaProvider for System {
    fn table_names(&self) -> Vec<String> {
        table_names().into_iter().map(str::to_owned).collect()
    }

    async fn table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>> {
        let Some(columns) = columns_of(name) else { return Ok(None) };
        if is_about_backups(name) {
            return Ok(Some(Arc::new(BackupTable::new(name, Arc::clone(&self.metadata), &self.zone))));
        }
        let rows = self.rows(name);
        let batch = batch(&columns, &rows)?;
        Ok(Some(Arc::new(MemTable::try_new(batch.schema(), vec![vec![batch]])?)))
    }

    fn table_exist(&self, name: &str) -> bool {
        columns_of(name).is_some()
    }
}

/// A row, with numbers as text. Missing trailing cells are NULL.
pub(crate) type Row = Vec<Option<String>>;

impl System {
    fn rows(&self, name: &str) -> Vec<Row> {
        let pinned = &self.pinned;
        let keyed = || self.pinned_tables().filter(|(_, table)| !table.table.schema.model.is_duplicate());
        match name {
            "schemata" => schemata(pinned),
            "tables" => tables(pinned),
            "columns" => {
                let of_tables = self.pinned_tables().flat_map(|(database, table)| columns_of_table(database, table));
                of_tables
                    .chain(pinned.views.iter().flat_map(columns_of_view))
                    .chain(columns_of_backup_tables())
                    .collect()
            }
            "views" => pinned.views.iter().map(view_row).collect(),
            "partitions" => self.pinned_tables().flat_map(|(database, table)| partitions_of(database, table)).collect(),
            "partitions_meta" => {
                self.pinned_tables().flat_map(|(database, pinned)| partitions_meta(database, &pinned.table)).collect()
            }
            "tables_config" => {
                self.pinned_tables().map(|(database, pinned)| tables_config(database, &pinned.table)).collect()
            }
            "table_constraints" => keyed().map(|(database, table)| constraint_row(database, table)).collect(),
            "key_column_usage" => keyed().flat_map(|(database, table)| key_rows(database, table)).collect(),
            "statistics" => keyed().flat_map(|(database, table)| index_rows(database, table)).collect(),
            "user_privileges" | "schema_privileges" | "table_privileges" => privileges(&pinned.grants, name),
            "processlist" => pinned.processes.clone(),
            "engines" => vec![texts(&["OLAP", "DEFAULT", "Analytical tables", "NO", "NO", "NO"])],
            "character_sets" => vec![texts(&[CHARACTER_SET, COLLATION, "UTF-8 Unicode", "4"])],
            "collations" => vec![
                texts(&[COLLATION, CHARACTER_SET, "309", "Yes", "Yes", "1", "NO PAD"]),
                texts(&["utf8mb4_general_ci", CHARACTER_SET, "45", "", "Yes", "1", "PAD SPACE"]),
            ],
            "collation_character_set_applicability" => {
                vec![texts(&[COLLATION, CHARACTER_SET]), texts(&["utf8mb4_general_ci", CHARACTER_SET])]
            }
            _ => Vec::new(),
        }
    }

    fn pinned_tables(&self) -> impl Iterator<Item = (&str, &PinnedTable)> {
        let databases = self.pinned.databases.iter();
        databases.flat_map(|(database, tables)| tables.values().map(move |table| (database.as_str(), table)))
    }
}

fn text(value: impl Into<String>) -> Option<String> {
    Some(value.into())
}

fn texts(values: &[&str]) -> Row {
    values.iter().map(|value| text(*value)).collect()
}

fn schemata(pinned: &Pinned) -> Vec<Row> {
    let names = pinned.databases.keys().map(String::as_str).chain([INFORMATION_SCHEMA]);
    let row = |name| vec![text("def"), text(name), text(CHARACTER_SET), text(COLLATION), None, text("NO")];
    names.map(row).collect()
}

/// The key columns, with their 1-based positions, of a table whose key is unique.
fn key_columns<'a>(table: &'a PinnedTable) -> impl Iterator<Item = (String, &'a Column)> + use<'a> {
    let columns = table.table.schema.columns.iter().take_while(|column| column.key);
    columns.enumerate().map(|(at, column)| ((at + 1).to_string(), column))
}

fn constraint_row(database: &str, table: &PinnedTable) -> Row {
    texts(&["def", database, KEY, database, &table.table.name, "UNIQUE", "YES"])
}

fn key_rows(database: &str, table: &PinnedTable) -> Vec<Row> {
    let name = table.table.name.as_str();
    let row =
        |(at, column): (String, &Column)| texts(&["def", database, KEY, "def", database, name, &column.name, &at]);
    key_columns(table).map(row).collect()
}

fn index_rows(database: &str, table: &PinnedTable) -> Vec<Row> {
    let name = table.table.name.as_str();
    let row = |(at, column): (String, &Column)| {
        let mut row = texts(&["def", database, name, "0", database, KEY, &at, &column.name, "A"]);
        row.extend([None, None, None, text(if column.nullable { "YES" } else { "" })]);
        row.extend(texts(&["SORTED", "", "", "YES"]));
        row
    };
    key_columns(table).map(row).collect()
}

/// Rows of `user_privileges`, `schema_privileges` or `table_privileges`, as selected by `table`.
fn privileges(grants: &[Granted], table: &str) -> Vec<Row> {
    let row = |granted: &Granted| {
        let place = match (&granted.on, table) {
            (Scope::Global, "user_privileges") => vec![],
            (Scope::Database(database), "schema_privileges") => vec![text(database)],
            (Scope::Table(database, name), "table_privileges") => vec![text(database), text(name)],
            _ => return None,
        };
        let mut row = vec![text(&granted.to), text("def")];
        row.extend(place);
        row.extend([text(granted.privilege.name()), text(if granted.grantable { "YES" } else { "NO" })]);
        Some(row)
    };
    grants.iter().filter_map(row).collect()
}

fn tables(pinned: &Pinned) -> Vec<Row> {
    let mut rows = Vec::new();
    for (database, tables) in &pinned.databases {
        for table in tables.values() {
            let table = &table.table;
            let created = i64::try_from(table.created_ms.saturating_mul(1_000)).unwrap_or_default();
            let mut row = vec![None; 21];
            row[..5].clone_from_slice(&[
                text("def"),
                text(database),
                text(&table.name),
                text("BASE TABLE"),
                text("OLAP"),
            ]);
            row[14] = Some(calendar::format_datetime(created, 0));
            row[17] = text(COLLATION);
            row[20] = text(&table.comment);
            rows.push(row);
        }
    }
    for (database, view) in &pinned.views {
        let created = i64::try_from(view.created_ms.saturating_mul(1_000)).unwrap_or_default();
        let mut row = vec![None; 21];
        row[..5].clone_from_slice(&[text("def"), text(database), text(&view.name), text("VIEW"), None]);
        row[14] = Some(calendar::format_datetime(created, 0));
        row[17] = text(COLLATION);
        row[20] = text(&view.comment);
        rows.push(row);
    }
    for name in table_names() {
        let mut row = vec![None; 21];
        row[..4].clone_from_slice(&[text("def"), text(INFORMATION_SCHEMA), text(name), text("SYSTEM VIEW")]);
        row[20] = text("");
        rows.push(row);
    }
    rows
}

fn columns_of_table<'a>(database: &'a str, table: &'a PinnedTable) -> impl Iterator<Item = Row> + 'a {
    let columns = table.table.schema.columns.iter().enumerate();
    columns.map(move |(at, column)| column_row(database, &table.table.name, at + 1, Some(&table.table.schema), column))
}

fn columns_of_view((database, view): &(String, View)) -> Vec<Row> {
    let columns = view.columns.iter().enumerate();
    columns.map(|(at, column)| column_row(database, &view.name, at + 1, None, column)).collect()
}

/// Query builders such as Grafana's read these.
fn columns_of_backup_tables() -> impl Iterator<Item = Row> {
    table_names().into_iter().filter(|table| is_about_backups(table)).flat_map(|table| {
        BackupTable::columns(table)
            .enumerate()
            .map(|(at, column)| column_row(INFORMATION_SCHEMA, table, at + 1, None, &column))
    })
}

fn view_row((database, view): &(String, View)) -> Row {
    vec![
        text("def"),
        text(database),
        text(&view.name),
        text(&view.query),
        text("NONE"),
        text("NO"),
        text("root@%"),
        text("DEFINER"),
        text(CHARACTER_SET),
        text(COLLATION),
    ]
}

fn partitions_of(database: &str, table: &PinnedTable) -> Vec<Row> {
    let table = &table.table;
    let kinds = table.partition_kinds();
    let method = match (table.partition_columns.is_empty(), table.partitioning.list) {
        (true, _) => None,
        (false, true) => text("LIST"),
        (false, false) => text("RANGE"),
    };
    let mut rows = Vec::with_capacity(table.partitions.len());
    for (at, partition) in table.partitions.values().enumerate() {
        let updated = i64::try_from(partition.visible_ms.saturating_mul(1_000)).unwrap_or_default();
        let mut row = vec![None; 25];
        row[..4].clone_from_slice(&[text("def"), text(database), text(&table.name), text(&partition.name)]);
        row[5] = Some((at + 1).to_string());
        row[7].clone_from(&method);
        row[9] = method.as_ref().map(|_| table.partition_columns.join(", "));
        row[11] = partition.range.as_ref().map(|range| range.format(&kinds));
        row[19] = Some(calendar::format_datetime(updated, 0));
        row[22] = text("");
        rows.push(row);
    }
    rows
}

/// A row of `information_schema.columns`. `schema` is the table's schema, or `None` for a view.
fn column_row(
    database: &str,
    table: &str,
    position: usize,
    schema: Option<&coffer_table::Schema>,
    column: &Column,
) -> Row {
    let aggregate = schema.and_then(|schema| schema.aggregate(position - 1));
    let is_text = column.kind.max_bytes();
    let bytes = if let ColumnType::Binary { length } = column.kind { Some(length) } else { is_text };
    let (precision, scale, fraction) = match column.kind {
        ColumnType::Boolean | ColumnType::TinyInt => (Some(3), Some(0), None),
        ColumnType::SmallInt => (Some(5), Some(0), None),
        ColumnType::Int => (Some(10), Some(0), None),
        ColumnType::BigInt => (Some(19), Some(0), None),
        ColumnType::LargeInt => (Some(38), Some(0), None),
        ColumnType::Float => (Some(12), None, None),
        ColumnType::Double => (Some(22), None, None),
        ColumnType::Decimal { precision, scale } => (Some(precision), Some(scale), None),
        ColumnType::DateTime { scale } => (None, None, Some(scale)),
        _ => (None, None, None),
    };
    let full = column.kind.to_string();
    let name = full.split(['(', '<']).next().unwrap_or_default();
    // Types that MySQL lacks are reported as the nearest MySQL type.
    let name = match column.kind {
        ColumnType::String => "text",
        ColumnType::Boolean => "tinyint",
        ColumnType::LargeInt => "decimal",
        _ => name,
    };
    let whole = |number: Option<u8>| number.map(|number| number.to_string());
    vec![
        text("def"),
        text(database),
        text(table),
        text(&column.name),
        Some(position.to_string()),
        column.default.clone().filter(|_| column.auto_increment().is_none()),
        text(if column.nullable { "YES" } else { "NO" }),
        text(name),
        bytes.map(|bytes| bytes.to_string()),
        bytes.map(|bytes| bytes.to_string()),
        whole(precision),
        whole(scale),
        whole(fraction),
        is_text.map(|_| CHARACTER_SET.to_owned()),
        is_text.map(|_| COLLATION.to_owned()),
        text(&full),
        text(schema.filter(|_| column.key).map_or("", |schema| key_of(schema.model))),
        text(match column.auto_increment() {
            Some(_) => "auto_increment".to_owned(),
            None => aggregate.map_or_else(String::new, |aggregate| aggregate.to_string()),
        }),
        text("select,insert"),
        text(&column.comment),
        text(""),
        None,
    ]
}

/// The COLUMN_KEY value for key columns of this table model.
fn key_of(model: Model) -> &'static str {
    match model {
        Model::Duplicate => "DUP",
        Model::Aggregate => "AGG",
        Model::Unique => "UNI",
        Model::Primary => "PRI",
    }
}

fn batch(columns: &[&str], rows: &[Row]) -> Result<RecordBatch> {
    let fields: Vec<Field> = columns
        .iter()
        .map(|column| match column.strip_suffix('#') {
            Some(name) => Field::new(name, DataType::Int64, true),
            None => Field::new(*column, DataType::Utf8, true),
        })
        .collect();
    let schema: SchemaRef = Arc::new(Schema::new(fields));
    let arrays = columns.iter().enumerate().map(|(at, column)| -> ArrayRef {
        let cells = rows.iter().map(|row| row.get(at).and_then(Option::as_deref));
        if column.ends_with('#') {
            Arc::new(cells.map(|cell| cell.and_then(|cell| cell.parse::<i64>().ok())).collect::<Int64Array>())
        } else {
            Arc::new(cells.collect::<StringArray>())
        }
    });
    Ok(RecordBatch::try_new(schema, arrays.collect())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_fit_their_table_columns() {
        let column = Column {
            name: "c".to_owned(),
            kind: ColumnType::Decimal { precision: 9, scale: 2 },
            nullable: true,
            default: None,
            key: false,
            comment: String::new(),
            aggregate: None,
        };
        let schema = coffer_table::Schema {
            columns: vec![column.clone()],
            model: Model::Duplicate,
            past: coffer_table::Past::default(),
        };
        let wide = |table| columns_of(table).unwrap().len();
        assert_eq!(column_row("d", "t", 1, Some(&schema), &column).len(), wide("columns"));
        let rows = tables(&Pinned::default());
        assert!(rows.len() == table_names().len() && rows.iter().all(|row| row.len() == wide("tables")));
        assert!(schemata(&Pinned::default()).iter().all(|row| row.len() == wide("schemata")));
    }

    #[test]
    fn numeric_columns_have_a_numeric_type() {
        let rows = vec![vec![Some("x".to_owned()), Some("7".to_owned())], vec![None, None]];
        let batch = batch(&["A", "B#"], &rows).unwrap();
        assert_eq!(batch.schema().field(1).name(), "B");
        assert_eq!(
            batch.column(1).as_ref(),
            &Int64Array::from(vec![Some(7), None]) as &dyn datafusion::arrow::array::Array
        );
    }
}
