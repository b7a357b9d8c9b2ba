//! The golden image of feature version 16: log entries, lost tablets, the copy of an archive, and a moved schedule.

use super::*;
use coffer_fe_meta::catalog::backup_log::{Entry, kind};
use coffer_fe_meta::catalog::copy::ScheduleCopies;
use coffer_fe_meta::catalog::schedule::Moved;
use coffer_fe_meta::command::{Extension, LogChange, LostChange};
use serde_json::json;

fn sample_of_rules_16() -> State {
    let mut state = State { rules: feature_version::LOSSES, ..sample() };
    let job = state.backups.values().next().unwrap().clone();
    let (db, repository, table) = (job.db, job.repository, &job.tables[0]);
    let (partition, tablet) = table.tablets().next().unwrap();
    let entry = Entry::new(kind::DROP, "r");
    for change in [
        Extension::Log(LogChange::Begin { key: "k".to_owned(), repository, entry: entry.clone() }),
        Extension::Log(LogChange::End { key: String::new(), repository, entry: Some(entry) }),
        Extension::Lost(LostChange::Found { db, tablets: [tablet.id].into() }),
    ] {
        let (command, earlier) = (change.at(5), State { rules: feature_version::LIFE_CYCLE, ..state.clone() });
        assert!(feature_version::check(&earlier, &command).is_err(), "older frontends would reject {command:?}");
        apply(&mut state, &command).into_result().unwrap();
    }
    let anchor = json!({"position": 1, "at_ms": 2, "job": 3, "database": "d", "label": "s", "timestamp": "t", "pack_prefix": "ab"});
    let segment = json!({"anchor": anchor, "position": 4, "until_ms": 5, "number": 6, "checksum": "c", "items": 7});
    let extensions = &mut state.resilience;
    let rebuild = json!({"table": table.id, "partition": partition.id, "tablet": tablet.id, "source": 80, "version": 4, "is_exact": false, "new_id": 90});
    extensions.lost.rebuilds.insert(job.id, vec![parse(rebuild)]);
    extensions.lost.replaced.insert(tablet.id, parse(json!({"db": db, "table": "t", "job": 8, "returned": [1, 9]})));
    extensions.lost.broken_archives.insert(db, parse(segment.clone()));
    let archive = json!({"wanted": segment, "copied": null, "behind_ms": 5, "error": null});
    let (mut copies, mut moved) = (ScheduleCopies::default(), Moved::default());
    copies.archives.insert(db, parse(archive));
    moved.copies = Some(Default::default());
    extensions.schedule_copies.insert("a1".to_owned(), copies);
    extensions.moved.insert("a1".to_owned(), moved);
    state
}

fn parse<T: serde::de::DeserializeOwned>(value: serde_json::Value) -> T {
    serde_json::from_value(value).unwrap()
}

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/golden/image-rules-16.bin");

#[test]
fn images_of_rules_16_are_read() {
    let (_, state) = read_back(&std::fs::read(PATH).unwrap()).unwrap();
    let (log, lost) = (&state.extensions().backup_log, &state.extensions().lost);
    assert_eq!([log.outboxes.len(), log.unfinished.len(), lost.tablets.len(), lost.replaced.len()], [1; 4]);
    assert_eq!(state, sample_of_rules_16());
}

#[test]
#[ignore = "writes the golden file; run it only for a new format version"]
fn write_golden() {
    let mut bytes = Vec::new();
    write(&mut bytes, &meta(), &sample_of_rules_16()).unwrap();
    std::fs::write(PATH, bytes).unwrap();
}
