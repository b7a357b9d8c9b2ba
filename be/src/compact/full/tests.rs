//! After a compaction on demand and the expiry of history, no file of the tablet has a deleted value.

use super::compact;
use crate::compact::changed_tests::read;
use crate::compact::tests::compaction;
use crate::scan::deleted;
use crate::tablet::testing::{batch, delete, load, schema};
use coffer_proto::v1;
use coffer_table::{Comparison, Condition, Model, Predicate, Schema};
use std::time::Duration;

const ERASED: i32 = 987_654_321;

#[test]
fn deleted_rows_and_their_conditions_go() {
    for model in [Model::Duplicate, Model::Unique] {
        let dir = tempfile::tempdir().unwrap();
        let (compaction, table) = (compaction(dir.path()), Schema { model, ..schema() });
        let (store, wanted) = (&compaction.store, v1::TabletVersion { tablet_id: 7, version: 4 });
        load(store, 7, 2, &table, &[batch(&[1, ERASED])]);
        let condition =
            Condition { column: "id".to_owned(), comparison: Comparison::Equal, values: vec![ERASED.to_string()] };
        delete(store, 7, 3, &table, Predicate { conditions: vec![condition] });
        load(store, 7, 4, &table, &[batch(&[2])]);
        let stored =
            || deleted::find(store, wanted, true).map(|one| (one.has_deletes, one.rows, one.history_files)).unwrap();
        assert_eq!(stored(), (true, 1, 0));
        compact(&compaction, wanted).unwrap();
        assert_eq!((stored(), read(store, 2, &table, &["id"]).len()), ((false, 0, 2), 2));

        let tablet = store.find(7).unwrap();
        tablet.forget_replaced(Duration::ZERO, u64::MAX).unwrap();
        tablet.erase_spent_deletes().unwrap();
        assert_eq!((stored(), read(store, 4, &table, &["id"])), ((false, 0, 0), vec!["1".to_owned(), "2".to_owned()]));
        for file in std::fs::read_dir(tablet.dir()).unwrap().map(|entry| entry.unwrap().path()) {
            assert!(!String::from_utf8_lossy(&std::fs::read(&file).unwrap()).contains(&ERASED.to_string()), "{file:?}");
        }
        assert!(compact(&compaction, v1::TabletVersion { version: 5, ..wanted }).is_err(), "the replica is behind");
    }
}
