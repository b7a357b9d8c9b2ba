//! Tombstones hide the same rows at every version, whichever rowsets were merged.

use super::changed_tests::read;
use super::merge;
use super::tests::compaction;
use crate::scan::read::Scan;
use crate::tablet::testing::{load, schema};
use crate::tablet::{LoadWriter, TabletMeta, rowset};
use arrow::array::{ArrayRef, Int32Array, RecordBatch};
use coffer_proto::v1;
use coffer_rowset::{Directory, ReadPlan, tombstone};
use coffer_table::{Aggregate, Column, ColumnType, Model, Schema};
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, Clone, Copy)]
struct Change {
    id: i32,
    value: i32,
    deletes: bool,
}

const DELETE: Change = Change { id: 1, value: 1, deletes: true };

fn table(has_sequence: bool) -> Schema {
    let mut table = Schema { model: Model::Unique, ..schema() };
    table.columns[1] =
        Column { aggregate: has_sequence.then_some(Aggregate::Sequence), ..Column::new("v", ColumnType::Int) };
    table
}

fn batch(change: &Change) -> RecordBatch {
    let columns = [change.id, change.value].map(|value| Arc::new(Int32Array::from(vec![value])) as ArrayRef);
    let row = RecordBatch::try_new(table(false).arrow(), columns.to_vec()).unwrap();
    tombstone::trim(tombstone::attach(&row, vec![change.deletes]).unwrap())
}

fn change() -> impl Strategy<Value = Change> {
    (0..4, 0..5, any::<bool>()).prop_map(|(id, value, deletes)| Change { id, value, deletes })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]
    #[test]
    fn reads_agree_with_a_model(has_sequence: bool, steps in vec((vec(change(), 1..5), 0..5_usize), 1..9)) {
        let dir = tempfile::tempdir().unwrap();
        let (compaction, table) = (compaction(dir.path()), table(has_sequence));
        let (mut latest, mut versions) = (BTreeMap::<i32, Change>::new(), Vec::<Vec<String>>::new());
        for (version, (changes, first)) in (2..).zip(steps) {
            load(&compaction.store, 7, version, &table, &changes.iter().map(batch).collect::<Vec<_>>());
            for change in changes {
                if !has_sequence || latest.get(&change.id).is_none_or(|old| old.value <= change.value) {
                    latest.insert(change.id, change);
                }
            }
            let live = latest.values().filter(|row| !row.deletes);
            versions.push(live.map(|row| format!("{},{}", row.id, row.value)).collect());
            merge::chosen_by(&compaction, 7, |meta, _| (first + 2 <= meta.rowsets.len()).then_some(first..first + 2)).unwrap();
            for (version, rows) in (2..).zip(&versions) {
                prop_assert_eq!(&read(&compaction.store, version, &table, &["id", "v"]), rows);
                prop_assert_eq!(read(&compaction.store, version, &table, &[]).len(), rows.len());
            }
        }
    }
}

#[test]
fn a_merge_with_the_oldest_rows_drops_tombstones_unless_there_is_a_sequence_column() {
    for has_sequence in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (compaction, table) = (compaction(dir.path()), table(has_sequence));
        load(&compaction.store, 7, 2, &table, &[batch(&Change { deletes: false, ..DELETE })]);
        load(&compaction.store, 7, 3, &table, &[batch(&DELETE)]);
        let tablets = vec![v1::TabletVersion { tablet_id: 7, version: 3 }];
        let changes = v1::ScanTicket { table_id: 1, tablets, after_version: 2, ..Default::default() };
        assert!(Scan::open(&compaction.store, &changes).unwrap_err().message().contains("is a DELETE"));
        assert!(merge::chosen_by(&compaction, 7, |_, _| Some(0..2)).unwrap());
        assert_eq!(compaction.store.find(7).unwrap().meta().rows(), u64::from(has_sequence));
    }
}

/// A tablet's metadata in format 2. Never change it.
const GOLDEN: &[u8] = include_bytes!("../../tests/data/tombstones.meta");

#[test]
fn tombstones_are_stored_in_a_form_that_earlier_releases_refuse() {
    let golden = TabletMeta::decode(GOLDEN).unwrap();
    assert_eq!((golden.encode().unwrap().as_slice(), GOLDEN[8]), (GOLDEN, 2));
    assert_eq!(golden.deletes, [tombstone::marker()]);
    for (deletes, format) in [(false, 1), (true, 2)] {
        let dir = tempfile::tempdir().unwrap();
        let (store, table) = (compaction(dir.path()).store, table(false));
        let mut writer = LoadWriter::begin(&store, 100).unwrap();
        let staged = writer.dir(7).unwrap();
        let file = rowset::write_file(&staged, &table, &[batch(&Change { deletes, ..DELETE })]).unwrap();
        writer.add(7, file.clone());
        writer.finish().unwrap();
        let manifest = std::fs::read(store.disks()[0].layout().staged_manifest(100)).unwrap();
        let meta = TabletMeta::empty(7, 1, 2, table.clone()).next(vec![file]);
        assert_eq!((manifest[8], meta.encode().unwrap()[8]), (format, format));
        let unmarked = ReadPlan::build(Arc::new(Directory(staged)), &table, &[], &[0, 1], table.arrow(), None).unwrap();
        assert_eq!(unmarked.read(&meta.rowsets, None).next().unwrap().is_err(), deletes, "a read without the marker");
    }
}
