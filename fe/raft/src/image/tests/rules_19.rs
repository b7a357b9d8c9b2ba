//! The golden image of feature version 19: the pace of a job, and what interrupted jobs have left.

use super::*;
use coffer_fe_meta::catalog::job::{BackupState, JobError, UploadPart};
use coffer_fe_meta::catalog::long_jobs::Pace;
use coffer_fe_meta::command::{Extension, JobChange};

fn sample_with_leftovers() -> State {
    let mut state = State { rules: feature_version::LONG_JOBS, ..sample() };
    let (first, backend) = (state.backups.values().next().unwrap().clone(), *state.backends.keys().next().unwrap());
    let parts = BTreeMap::from([(1, UploadPart { backend, tablets: Vec::new(), done: None })]);
    state.backups.get_mut(&first.id).unwrap().state = BackupState::Uploading { parts };
    let change = |state: &mut State, job, change| {
        apply(state, &Extension::Job { job, change }.at(300)).into_result().unwrap();
    };
    let error = JobError { kind: "TIMEOUT".to_owned(), message: "late".to_owned() };
    change(&mut state, first.id, JobChange::TimedOut { timeout_s: 600, error, pace: Some(Pace::new(3, 10, 1)) });
    change(&mut state, first.id, JobChange::Saved { bytes: 2, newest_ms: 250 });
    let next = NewBackup { label: "next".to_owned(), ..backup(first.db, first.repository) };
    let next = coffer_proto::ids::JobId(created(&mut state, &Command::CreateBackup(next)));
    change(&mut state, next, JobChange::Pace(Pace::new(4, 10, 1)));
    let (db, repository) = (first.db, first.repository);
    let downloads = serde_json::json!({
        "db": db, "repository": repository, "since_ms": 5, "is_discarded": true, "missing_bytes": 6,
        "work": { "Downloads": { "source_cluster": 7, "replicas": { "8": [backend] } } },
    });
    let slow = serde_json::json!({ "max_positions": 9, "max_added_bytes": 11, "pass_ms": 10 });
    let long_jobs = &mut state.resilience.long_jobs;
    long_jobs.leftovers.insert(coffer_proto::ids::JobId(1), serde_json::from_value(downloads).unwrap());
    long_jobs.slow_passes.insert("id".to_owned(), [(repository, serde_json::from_value(slow).unwrap())].into());
    state
}

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/golden/image-rules-19.bin");

#[test]
fn images_of_rules_19_are_read() {
    let (_, state) = read_back(&std::fs::read(PATH).unwrap()).unwrap();
    let long_jobs = &state.extensions().long_jobs;
    assert_eq!((long_jobs.paces.len(), long_jobs.leftovers.len(), long_jobs.slow_passes.len()), (1, 2, 1));
    assert_eq!(state, sample_with_leftovers());
}

#[test]
#[ignore = "writes the golden file; run it only for a new format version"]
fn write_golden() {
    let mut bytes = Vec::new();
    write(&mut bytes, &meta(), &sample_with_leftovers()).unwrap();
    std::fs::write(PATH, bytes).unwrap();
}
