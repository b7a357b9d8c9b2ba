//! Checks random sequences of loads, DELETEs, overwrites, merges and restarts against an in-memory model, at every
//! retained version.

use super::tests::{compaction, merge_once};
use crate::scan::read::Scan;
use crate::tablet::testing::{delete, load_replacing};
use crate::tablet::{TabletMeta, TabletStore, past};
use arrow::util::display::array_value_to_string;
use coffer_proto::v1;
use coffer_table::{Aggregate, BatchBuilder, Column, ColumnType, Comparison, Condition, Model, Predicate, Schema};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const TABLET: u64 = 7;
const KEYS: i32 = 12;

/// A key, a number and an optional text.
type Row = (i32, i64, Option<String>);

fn schema(model: Model) -> Schema {
    let column = |name: &str, kind, aggregate: Option<Aggregate>| Column {
        name: name.to_owned(),
        kind,
        nullable: aggregate.is_some(),
        default: None,
        key: aggregate.is_none(),
        comment: String::new(),
        // The PRIMARY KEY table has `total` as its sequence column.
        aggregate: match model {
            Model::Primary => (name == "total").then_some(Aggregate::Sequence),
            _ => aggregate.filter(|_| model == Model::Aggregate),
        },
    };
    Schema {
        model,
        columns: vec![
            column("k", ColumnType::Int, None),
            column("total", ColumnType::BigInt, Some(Aggregate::Sum)),
            column("last", ColumnType::String, Some(Aggregate::ReplaceIfNotNull)),
        ],
        past: coffer_table::Past::default(),
    }
}

#[derive(Debug, Clone)]
enum Step {
    Load(Vec<Row>),
    Delete(Comparison, i32),
    /// Deletes the rows with smaller keys and loads new rows, in a single version.
    Replace(i32, Vec<Row>),
    Overwrite(Vec<Row>),
    Merge,
    Restart,
    /// Replaced rowsets are removed.
    Forget,
    /// Versions more than this far back expire.
    Floor(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let row = (0..=KEYS, -9_i64..=9, proptest::option::of("[a-c]"));
    let comparison = prop_oneof![Just(Comparison::Equal), Just(Comparison::Less), Just(Comparison::NotEqual)];
    prop_oneof![
        16 => proptest::collection::vec(row.clone(), 1..6).prop_map(Step::Load),
        2 => (0..=KEYS, proptest::collection::vec(row.clone(), 1..6)).prop_map(|(key, rows)| Step::Replace(key, rows)),
        1 => proptest::collection::vec(row, 0..3).prop_map(Step::Overwrite),
        2 => (comparison, 0..=KEYS).prop_map(|(comparison, key)| Step::Delete(comparison, key)),
        2 => Just(Step::Merge),
        1 => Just(Step::Restart),
        1 => Just(Step::Forget),
        3 => (0_u64..12).prop_map(Step::Floor),
    ]
}

/// The in-memory reference model of a table's rows.
#[derive(Debug, Clone)]
struct ReferenceTable {
    model: Model,
    rows: Vec<Row>,
}

impl ReferenceTable {
    fn load(&mut self, rows: &[Row]) {
        for row in rows {
            let there = self.rows.iter_mut().find(|there| there.0 == row.0);
            match (self.model, there) {
                (Model::Duplicate, _) | (_, None) => self.rows.push(row.clone()),
                (Model::Primary, Some(there)) if row.1 < there.1 => {}
                (Model::Unique | Model::Primary, Some(there)) => *there = row.clone(),
                (Model::Aggregate, Some(there)) => {
                    there.1 += row.1;
                    there.2 = row.2.clone().or(there.2.take());
                }
            }
        }
    }

    fn delete(&mut self, comparison: Comparison, key: i32) {
        self.rows.retain(|row| match comparison {
            Comparison::Equal => row.0 != key,
            Comparison::Less => row.0 >= key,
            _ => row.0 == key,
        });
    }

    fn sorted(&self) -> Vec<Row> {
        let mut rows = self.rows.clone();
        rows.sort_unstable();
        rows
    }
}

fn write(store: &Arc<TabletStore>, schema: &Schema, version: u64, rows: &[Row], remove: Option<Predicate>) {
    if rows.is_empty() {
        return delete(store, TABLET, version, schema, remove.unwrap());
    }
    let mut builder = BatchBuilder::new(schema);
    for (key, total, last) in rows {
        builder.push(0, Some(key.to_string().as_bytes())).unwrap();
        builder.push(1, Some(total.to_string().as_bytes())).unwrap();
        builder.push(2, last.as_deref().map(str::as_bytes)).unwrap();
        builder.end_row();
    }
    load_replacing(store, TABLET, version, schema, &[builder.finish().unwrap()], remove);
}

fn predicate(comparison: Comparison, key: i32) -> Predicate {
    Predicate { conditions: vec![Condition { column: "k".to_owned(), comparison, values: vec![key.to_string()] }] }
}

fn read(store: &Arc<TabletStore>, version: u64) -> Vec<Row> {
    let ticket = v1::ScanTicket {
        table_id: 1,
        tablets: vec![v1::TabletVersion { tablet_id: TABLET, version }],
        columns: ["k", "total", "last"].map(str::to_owned).to_vec(),
        ..v1::ScanTicket::default()
    };
    let mut scan = Scan::open(store, &ticket).unwrap();
    let mut rows = Vec::new();
    while let Some(batch) = scan.next_batch().unwrap() {
        let value = |at: usize, row| array_value_to_string(batch.column(at), row).unwrap();
        let row = |row| {
            let last = batch.column(2).is_valid(row).then(|| value(2, row));
            (value(0, row).parse().unwrap(), value(1, row).parse().unwrap(), last)
        };
        rows.extend((0..batch.num_rows()).map(row));
    }
    rows.sort_unstable();
    rows
}

/// The row count from a scan without columns.
fn count(store: &Arc<TabletStore>, version: u64) -> usize {
    let tablets = vec![v1::TabletVersion { tablet_id: TABLET, version }];
    let ticket = v1::ScanTicket { table_id: 1, tablets, ..v1::ScanTicket::default() };
    let mut scan = Scan::open(store, &ticket).unwrap();
    let mut rows = 0;
    while let Some(batch) = scan.next_batch().unwrap() {
        rows += batch.num_rows();
    }
    rows
}

fn rowsets(store: &Arc<TabletStore>) -> usize {
    let meta: Arc<TabletMeta> = store.tablet(TABLET).unwrap().meta();
    meta.rowsets.len()
}

fn raise_floor(backend: &super::Compaction, floor: u64) {
    let tablet = backend.store.tablet(TABLET).unwrap();
    loop {
        tablet.forget_replaced(Duration::ZERO, floor).unwrap();
        if !super::merge::of_history(backend, &tablet, floor).unwrap() {
            return;
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_tablet_matches_the_model_under_any_merge_order(
        model in prop_oneof![Just(Model::Duplicate), Just(Model::Aggregate), Just(Model::Unique), Just(Model::Primary)],
        steps in proptest::collection::vec(step(), 20..70),
    ) {
        let dir = tempfile::tempdir().unwrap();
        let schema = schema(model);
        let mut backend = compaction(dir.path());
        let mut plain = ReferenceTable { model, rows: Vec::new() };
        plain.load(&[(0, 1, None)]);
        let mut version = 2;
        write(&backend.store, &schema, version, &plain.rows, None);
        // The expected rows at each version that is still readable.
        let mut kept: BTreeMap<u64, ReferenceTable> = BTreeMap::from([(version, plain.clone())]);
        for step in steps {
            match step {
                Step::Load(rows) => {
                    version += 1;
                    write(&backend.store, &schema, version, &rows, None);
                    plain.load(&rows);
                }
                Step::Delete(comparison, key) => {
                    version += 1;
                    delete(&backend.store, TABLET, version, &schema, predicate(comparison, key));
                    plain.delete(comparison, key);
                }
                Step::Replace(key, rows) => {
                    version += 1;
                    write(&backend.store, &schema, version, &rows, Some(predicate(Comparison::Less, key)));
                    plain.delete(Comparison::Less, key);
                    plain.load(&rows);
                }
                Step::Overwrite(rows) => {
                    version += 1;
                    write(&backend.store, &schema, version, &rows, Some(Predicate::ALL));
                    prop_assert_eq!(rowsets(&backend.store), 1);
                    plain.rows.clear();
                    plain.load(&rows);
                }
                Step::Merge => {
                    let before = rowsets(&backend.store);
                    let merged = merge_once(&backend, TABLET).unwrap();
                    prop_assert_eq!(merged, rowsets(&backend.store) < before);
                }
                Step::Restart => {
                    drop(backend);
                    backend = compaction(dir.path());
                    prop_assert!(backend.store.bad_tablets().is_empty());
                }
                Step::Forget => {
                    backend.store.tablet(TABLET).unwrap().forget_replaced(Duration::ZERO, u64::MAX).unwrap();
                    kept.clear();
                }
                Step::Floor(back) => {
                    kept.retain(|kept, _| kept + back >= version);
                    let floor = *kept.keys().next().unwrap();
                    raise_floor(&backend, floor);
                    let tablet = backend.store.tablet(TABLET).unwrap();
                    past::commits(&tablet.meta(), &tablet.replaced_rowsets(), floor, version, true).unwrap();
                    for (version, then) in &kept {
                        prop_assert_eq!(read(&backend.store, *version), then.sorted(), "version {}", version);
                    }
                }
            }
            kept.insert(version, plain.clone());
            prop_assert_eq!(read(&backend.store, version), plain.sorted());
            prop_assert_eq!(count(&backend.store, version), plain.rows.len());
        }
        for (version, then) in kept {
            prop_assert_eq!(read(&backend.store, version), then.sorted(), "version {}", version);
        }
        while merge_once(&backend, TABLET).unwrap() {}
        prop_assert_eq!(read(&backend.store, version), plain.sorted());
    }
}

#[test]
fn history_costs_the_commits_of_its_window_and_one_copy() {
    let dir = tempfile::tempdir().unwrap();
    let (schema, backend) = (schema(Model::Duplicate), compaction(dir.path()));
    for version in 2..200 {
        write(&backend.store, &schema, version, &[(1, 1, None)], None);
        while merge_once(&backend, TABLET).unwrap() {}
        raise_floor(&backend, version.saturating_sub(30).max(1));
        let replaced = backend.store.tablet(TABLET).unwrap().replaced_rowsets();
        assert!(replaced.iter().map(|rowset| rowset.rows).sum::<u64>() < version, "version {version}");
        assert!(replaced.len() < 70, "version {version}: {} rowsets", replaced.len());
    }
    assert_eq!(count(&backend.store, 169), 168);
}

#[test]
fn a_torn_append_to_the_list_of_replaced_rowsets_loses_no_version() {
    let (dir, schema) = (tempfile::tempdir().unwrap(), schema(Model::Duplicate));
    for versions in [2..6, 6..10] {
        let backend = compaction(dir.path());
        for version in versions {
            write(&backend.store, &schema, version, &[(1, version as i64, None)], Some(Predicate::ALL));
        }
        let list = backend.store.tablet(TABLET).unwrap().file_path("replaced");
        let bytes = std::fs::read(&list).unwrap();
        std::fs::write(list, [&bytes[..], &bytes[..30]].concat()).unwrap();
    }
    let backend = compaction(dir.path());
    (2..10).for_each(|version| assert_eq!(read(&backend.store, version), [(1, version as i64, None)]));
}
