//! The golden image of feature version 20: a standby's comparisons, the rotation of scheduled drills, an account's default
//! variables, a table's origin, and a correction and a lag of the clock.

use super::migrations::sample_with_standby;
use super::*;
use coffer_fe_meta::account::AccountName;
use coffer_fe_meta::catalog::migration::Comparison;
use coffer_fe_meta::command::{Command, Extension, MigrationChange, UndoChange};
use coffer_stdx::time::Lag;

fn sample_with_comparisons() -> State {
    let mut state = sample_with_standby();
    let (standby, mut found) = (state.database("empty").unwrap(), Comparison::default());
    let (db, partition) = (standby.id, *standby.tables.values().next().unwrap().partitions.keys().next().unwrap());
    (found.key, found.version, found.differences) = ("70-ab".to_owned(), 1, "rows".to_owned());
    let compared = Extension::Migration(MigrationChange::Compared { db, partitions: vec![(partition, found)] }).at(700);
    state.rules = feature_version::LONG_JOBS;
    assert!(feature_version::check(&state, &compared).is_err(), "older frontends would reject it");
    state.rules = feature_version::COMPARISONS;
    apply(&mut state, &compared).into_result().unwrap();
    let round = serde_json::json!({ "drills": 2, "bytes": 3, "snapshot_bytes": 9, "began_ms": 4, "ended_ms": 5 });
    let record = serde_json::json!({
        "passed_ms": 5, "failed_timestamp": "", "had_wrong_rows": false, "next": 6,
        "rotation": { "next_bucket": 7, "batch_bytes": 8, "oversized_bytes": 1, "round": round, "last_round": round },
    });
    let repository = state.repository("r").unwrap().id;
    state.resilience.drilled.insert(db, [(repository, serde_json::from_value(record).unwrap())].into());
    let (account, name) = (AccountName::from_key("root"), "show_dialect".to_owned());
    let dialect = Extension::SetAccountVariable { account, name, value: Some("doris_exact".to_owned()) };
    apply(&mut state, &dialect.at(710)).into_result().unwrap();
    let table = *state.databases[&db].tables.keys().next().unwrap();
    state.resilience.table_origins.insert(table, u64::MAX - 1);
    for now_ms in [29_000, 9_000_000, 30_000, 300_000, 170_000, 400_000] {
        let command = Box::new(Command::Undo(UndoChange::Expire));
        apply(&mut state, &Command::Stamped { now_ms, author: Default::default(), command }).into_result().unwrap();
    }
    state
}

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/golden/image-rules-20.bin");

#[test]
fn images_of_rules_20_are_read() {
    let (_, state) = read_back(&std::fs::read(PATH).unwrap()).unwrap();
    let db = state.database("empty").unwrap().id;
    let compared =
        state.extensions().migrations.standbys[&db].partitions.values().find_map(|one| one.compared.as_ref());
    assert_eq!(compared.unwrap().differences, "rows");
    assert_eq!(state.extensions().drilled[&db].values().next().unwrap().rotation.next_bucket, 7);
    assert_eq!(
        state.history.clock().lags(),
        [Lag::late(50_000, 300_000, 250_000), Lag::early(170_000, 400_000, 100_000)]
    );
    let correction = &state.history.corrections()[0];
    assert_eq!((correction.corrected_ms, correction.highest_ms), (30_000, 9_000_000));
    assert_eq!(state, sample_with_comparisons());
}

#[test]
#[ignore = "writes the golden file; run it only for a new format version"]
fn write_golden() {
    let mut bytes = Vec::new();
    write(&mut bytes, &meta(), &sample_with_comparisons()).unwrap();
    std::fs::write(PATH, bytes).unwrap();
}
