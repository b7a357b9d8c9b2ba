//! Tests for added, dropped, renamed and widened columns: files stay unchanged, and reads and merges follow the current
//! schema.

use super::tests::{compaction, merge_once};
use crate::scan::read::Scan;
use crate::tablet::pinned::Pinned;
use crate::tablet::testing::{batch, delete, load, schema};
use crate::tablet::{Tablet, TabletStore};
use arrow::array::{ArrayRef, Int32Array, RecordBatch, StringArray};
use arrow::util::display::array_value_to_string;
use coffer_proto::v1::{self, scan_comparison, scan_condition, scan_value};
use coffer_table::value::read_value;
use coffer_table::{Column, ColumnType, Comparison, Condition, Predicate, Schema};
use std::sync::Arc;

/// Reads `columns` of the rows at `version`, using `schema`, in scan order.
pub(super) fn read(store: &Arc<TabletStore>, version: u64, schema: &Schema, columns: &[&str]) -> Vec<String> {
    read_where(store, version, schema, columns, None)
}

fn equals(column: &str, value: i128) -> Option<v1::ScanCondition> {
    let value = v1::ScanValue { kind: Some(scan_value::Kind::Whole(value.to_le_bytes().to_vec().into())) };
    let compare = v1::ScanComparison {
        column: column.to_owned(),
        operator: v1::ScanOperator::Equal.into(),
        with: Some(scan_comparison::With::Value(value)),
    };
    Some(v1::ScanCondition { kind: Some(scan_condition::Kind::Compare(compare)) })
}

fn read_where(
    store: &Arc<TabletStore>,
    version: u64,
    schema: &Schema,
    columns: &[&str],
    condition: Option<v1::ScanCondition>,
) -> Vec<String> {
    let ticket = v1::ScanTicket {
        table_id: 1,
        tablets: vec![v1::TabletVersion { tablet_id: 7, version }],
        columns: columns.iter().map(|name| (*name).to_owned()).collect(),
        schema: if schema.past.is_none() { String::new() } else { serde_json::to_string(schema).unwrap() },
        condition,
        narrow: true,
        ..v1::ScanTicket::default()
    };
    let mut scan = Scan::open(store, &ticket).unwrap();
    let mut rows = Vec::new();
    while let Some(batch) = scan.next_batch().unwrap() {
        let value = |array: &ArrayRef, row| array_value_to_string(array, row).unwrap();
        rows.extend((0..batch.num_rows()).map(|row| {
            let values: Vec<String> = batch.columns().iter().map(|array| value(array, row)).collect();
            values.join(",")
        }));
    }
    rows.sort();
    rows
}

fn changed(schema: &Schema, change: impl FnOnce(&mut Schema)) -> Schema {
    let mut next = schema.clone();
    change(&mut next);
    next.past.changes += 1;
    next
}

fn files(tablet: &Arc<Tablet>, store: &Arc<TabletStore>) -> Vec<Vec<String>> {
    let (meta, pin) = tablet.pin_current();
    let origin = Pinned::origin(store, pin);
    meta.files().map(|file| coffer_rowset::columns_of(&*origin, file).unwrap()).collect()
}

#[test]
fn files_of_any_age_are_read_with_the_current_schema() {
    let dir = tempfile::tempdir().unwrap();
    let compaction = compaction(dir.path());
    let store = &compaction.store;
    let first = schema();
    (2..=9).for_each(|version| load(store, 7, version, &first, &[batch(&[version as i32])]));

    // Add a column: old rows get its default, and reading only that column still returns them.
    let added = changed(&first, |schema| {
        schema.add_column(Column::new("n", ColumnType::Int), 1, Some("7".to_owned()));
    });
    assert_eq!(read(store, 3, &added, &["id", "n", "name"]), ["2,7,n2", "3,7,n3"]);
    assert_eq!(read(store, 9, &added, &["n"]), ["7"; 8]);
    assert_eq!(read(store, 3, &first, &["id", "name"]), ["2,n2", "3,n3"]);

    // The next load includes the column, and so does the merged rowset.
    let arrays: Vec<ArrayRef> = vec![
        Arc::new(Int32Array::from(vec![10])),
        Arc::new(Int32Array::from(vec![70])),
        Arc::new(StringArray::from(vec!["x"])),
    ];
    load(store, 7, 10, &added, &[RecordBatch::try_new(added.arrow(), arrays).unwrap()]);
    let tablet = store.tablet(7).unwrap();
    assert_eq!(tablet.meta().schema, added);
    assert!(merge_once(&compaction, 7).unwrap());
    let merged = files(&tablet, store);
    assert!(merged.contains(&vec!["id".to_owned(), "n".to_owned(), "name".to_owned()]), "{merged:?}");

    // Widen the new column, drop and re-add another, and rename one.
    let last = changed(&added, |schema| {
        schema.columns[1].kind = ColumnType::BigInt;
        schema.drop_column(2);
        schema.add_column(Column::new("name", ColumnType::String), 2, None);
        schema.rename_column(1, "m");
    });
    let expected: Vec<String> =
        std::iter::once("10,70,".to_owned()).chain((2..=9).map(|id| format!("{id},7,"))).collect();
    assert_eq!(read(store, 10, &last, &["id", "m", "name"]), expected);

    // Conditions use the current columns, regardless of each file's schema.
    let found = |schema, columns: &[&str], condition| read_where(store, 10, schema, columns, condition);
    assert_eq!(found(&last, &["m", "id"], equals("id", 3)), ["7,3"]);
    assert_eq!(found(&last, &["id"], equals("m", 70)), ["10"], "converted");
    assert_eq!(found(&last, &["name"], equals("M", 7)).len(), 8, "constant in older files");
    assert_eq!(found(&last, &[], equals("m", 7)).len(), 8);
    assert_eq!(found(&added, &["id"], equals("n", 70)), ["10"]);
    let null = v1::ScanCondition { kind: Some(scan_condition::Kind::IsNull("name".to_owned())) };
    assert_eq!(found(&last, &["id"], Some(null)).len(), 9, "not the dropped one of that name");
}

#[test]
fn a_merge_of_older_rowsets_alone_has_their_columns() {
    let dir = tempfile::tempdir().unwrap();
    let compaction = compaction(dir.path());
    let store = &compaction.store;
    let first = schema();
    (2..=9).for_each(|version| load(store, 7, version, &first, &[batch(&[version as i32])]));
    let added = changed(&first, |schema| {
        schema.add_column(Column::new("n", ColumnType::Int), 2, Some("7".to_owned()));
    });
    let tablet = store.tablet(7).unwrap();
    let mut meta = (*tablet.meta()).clone();
    meta.schema = added.clone();
    tablet.replace(meta);
    assert!(merge_once(&compaction, 7).unwrap());
    assert_eq!(files(&tablet, store), [["id", "name"]]);
    assert_eq!(read(store, 9, &added, &["n"]), ["7"; 8]);
}

const PRICE: ColumnType = ColumnType::Decimal { precision: 6, scale: 2 };
const WIDE_PRICE: ColumnType = ColumnType::Decimal { precision: 10, scale: 4 };

/// A schema with the key `id` and the column `price`.
fn priced(id: ColumnType, price: ColumnType) -> Schema {
    Schema { columns: vec![Column { key: true, ..Column::new("id", id) }, Column::new("price", price)], ..schema() }
}

fn row(schema: &Schema, values: [&str; 2]) -> RecordBatch {
    let arrays = schema.columns.iter().zip(values).map(|(column, text)| read_value(column, text).unwrap());
    RecordBatch::try_new(schema.arrow(), arrays.collect()).unwrap()
}

#[test]
fn a_merge_keeps_the_types_of_its_inputs_and_applies_deletes_in_the_current_ones() {
    let dir = tempfile::tempdir().unwrap();
    let compaction = compaction(dir.path());
    let (store, first) = (&compaction.store, priced(ColumnType::Int, PRICE));
    (2..=8).for_each(|version| load(store, 7, version, &first, &[row(&first, [&version.to_string(), "1.25"])]));
    let wide = changed(&priced(ColumnType::BigInt, WIDE_PRICE), |_| {});
    let values = ["3", "5000000000"].map(str::to_owned).into();
    let condition = Condition { column: "id".to_owned(), comparison: Comparison::NotIn, values };
    delete(store, 7, 9, &wide, Predicate { conditions: vec![condition] });
    assert!(merge_once(&compaction, 7).unwrap());
    let (meta, pin) = store.tablet(7).unwrap().pin_current();
    let origin = Pinned::origin(store, pin);
    let is_wider: Vec<bool> =
        meta.files().map(|file| coffer_rowset::has_wider_column(&*origin, file, &first).unwrap()).collect();
    assert_eq!((is_wider, &meta.schema), (vec![false], &wide));
    assert_eq!(read(store, 9, &wide, &["id", "price"]), ["3,1.2500"]);
}

/// Creates a tablet with the schema `table` and one file written with the schema `file`.
fn mismatched(store: &Arc<TabletStore>, table: &Schema, file: &Schema, price: &str) {
    load(store, 7, 2, file, &[row(file, ["1", price])]);
    let tablet = store.tablet(7).unwrap();
    tablet.replace(crate::tablet::TabletMeta { schema: table.clone(), ..(*tablet.meta()).clone() });
}

#[test]
fn a_scan_narrows_the_wider_files_that_an_old_restore_left() {
    let dir = tempfile::tempdir().unwrap();
    let (store, table) = (&compaction(dir.path()).store, priced(ColumnType::Int, PRICE));
    mismatched(store, &table, &priced(ColumnType::BigInt, WIDE_PRICE), "1.25");
    assert_eq!(read(store, 2, &table, &["id", "price"]), ["1,1.25"]);
    assert_eq!(read_where(store, 2, &table, &["price"], equals("price", 125)), ["1.25"]);
    assert!(read_where(store, 2, &table, &["id"], equals("price", 12_500)).is_empty());
}

#[test]
fn a_scan_refuses_a_file_that_does_not_fit_its_table() {
    for (stored, price, text) in
        [(WIDE_PRICE, "1.2501", "cannot hold"), (ColumnType::String, "1.25", "but its type is")]
    {
        let dir = tempfile::tempdir().unwrap();
        let store = &compaction(dir.path()).store;
        mismatched(store, &priced(ColumnType::Int, PRICE), &priced(ColumnType::Int, stored), price);
        let tablets = vec![v1::TabletVersion { tablet_id: 7, version: 2 }];
        let ticket = v1::ScanTicket { table_id: 1, tablets, columns: vec!["price".to_owned()], ..Default::default() };
        let error = Scan::open(store, &ticket).unwrap().next_batch().unwrap_err();
        assert!(error.message().contains(text), "{error}");
    }
}
