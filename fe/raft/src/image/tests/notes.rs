//! The golden image of the notes of feature version 17: the conditions of a visible and of an open statement, and an export.

use super::*;
use coffer_fe_meta::catalog::history::Author;
use coffer_fe_meta::command::{Extension, Note};
use coffer_proto::ids::TransactionId;

fn sample_with_notes() -> State {
    let (mut state, now_ms) = (State { rules: feature_version::CLAIMS, ..sample() }, 300);
    let load = state.transactions.values().next().unwrap().clone();
    let (db, table, transaction) = (load.db, load.table, load.id);
    let partitions = state.databases[&db].tables[&table].partitions.keys().copied().collect();
    let open = created(
        &mut state,
        &Command::BeginTransaction { label: "open".to_owned(), db, table, now_ms, deadline_ms: 1_000 },
    );
    let condition =
        |transaction, text: &str| Extension::Note(Note::Condition { transaction, text: text.to_owned() }).at(now_ms);
    for command in [
        condition(transaction, "k = 1"),
        condition(TransactionId(open), "k = 2"),
        Command::CommitTransaction { transaction, partitions, rows: 1, tablets: vec![], missed: vec![], now_ms },
        Command::MakeVisible { transaction, now_ms },
        Extension::Note(Note::MetadataExported).at(now_ms),
    ] {
        apply(&mut state, &Command::Stamped { now_ms, author: Author::default(), command: Box::new(command) })
            .into_result()
            .unwrap();
    }
    state
}

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/golden/image-notes.bin");

#[test]
fn images_with_notes_are_read() {
    let (_, state) = read_back(&std::fs::read(PATH).unwrap()).unwrap();
    let load = state.transactions.values().next().unwrap();
    assert_eq!(state.changes_of(load.db, load.table).next().unwrap().condition, "k = 1");
    assert_eq!(state.extensions().exported_ms, Some(300));
    assert_eq!(state, sample_with_notes());
}

#[test]
#[ignore = "writes the golden file; run it only for a new format version"]
fn write_golden() {
    let mut bytes = Vec::new();
    write(&mut bytes, &meta(), &sample_with_notes()).unwrap();
    std::fs::write(PATH, bytes).unwrap();
}
