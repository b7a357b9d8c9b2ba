//! The golden image of the findings of wrong rows in feature version 17: a drill's, and two from a repository's marks.

use super::*;
use coffer_fe_meta::catalog::drill::{Drill, WrongSnapshot};
use coffer_fe_meta::catalog::verify::{Share, VerifyMode, VerifySpec, VerifyTarget};
use coffer_fe_meta::command::{EvidenceChange, Extension};
use coffer_proto::ids::JobId;

const DROPPED: DbId = DbId(7);

fn sample_with_wrong_rows() -> State {
    let (mut state, now_ms) = (State { rules: feature_version::CLAIMS, ..sample() }, 300);
    let backup = state.backups.values().next().unwrap().clone();
    let (repository, target) = (backup.repository, VerifyTarget::Snapshot { label: "s".into(), timestamp: None });
    let spec = VerifySpec { repository, target, mode: VerifyMode::Full, share: Share::All, timeout_s: 600 };
    let (mut drill, mut found) = (Drill::default(), WrongSnapshot::default());
    (drill.db, drill.backup_job, drill.timestamp) = (Some(backup.db), Some(backup.id), "2026".into());
    let job = JobId(created(&mut state, &Extension::CreateDrill { spec, drill: drill.clone() }.at(now_ms)));
    (found.label, found.timestamp, found.identity, found.is_marked) = ("s".into(), "2026".into(), "a/b".into(), true);
    (drill.wrong_snapshot, drill.has_rechecked_database) = (Some(found), true);
    drill.dated_later.insert(("ahead".into(), "2100".into()));
    let marks = [state.cluster_id.clone(), "lost".to_owned()].map(|cluster_id| {
        let (label, timestamp) = ("m".into(), "2025".into());
        Extension::Evidence(EvidenceChange::WrongRows { repository, cluster_id, db: DROPPED, label, timestamp })
    });
    for change in [Extension::DrillProgress { job, drill }].into_iter().chain(marks) {
        apply(&mut state, &change.at(now_ms)).into_result().unwrap();
    }
    state
}

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/golden/image-wrong-rows.bin");

#[test]
fn images_with_wrong_rows_are_read() {
    let (_, state) = read_back(&std::fs::read(PATH).unwrap()).unwrap();
    assert!(state.found_wrong_rows(state.backups.values().next().unwrap().db) && state.found_wrong_rows(DROPPED));
    assert_eq!(state.extensions().wrong_snapshots[0].identity, "a/b");
    assert_eq!(Vec::from_iter(state.extensions().sources_with_wrong_rows()), [(&"lost".to_owned(), 7)]);
    assert_eq!(state, sample_with_wrong_rows());
}

#[test]
#[ignore = "writes the golden file; run it only for a new format version"]
fn write_golden() {
    let mut bytes = Vec::new();
    write(&mut bytes, &meta(), &sample_with_wrong_rows()).unwrap();
    std::fs::write(PATH, bytes).unwrap();
}
