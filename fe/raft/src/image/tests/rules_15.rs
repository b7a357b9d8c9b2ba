//! The golden image of feature version 15: a paused copy with its running time, and a stalled verification.

use super::*;
use coffer_fe_meta::catalog::copy::CopySpec;
use coffer_fe_meta::catalog::job::JobError;
use coffer_fe_meta::catalog::job_condition::{Activity, ConditionChange, Pause, Stall};
use coffer_fe_meta::catalog::verify::{Share, VerifyMode, VerifySpec, VerifyTarget};
use coffer_fe_meta::command::{Extension, Outcome, VerifyChange};
use coffer_fe_meta::job_summary::Kind;
use coffer_proto::ids::JobId;

fn sample_of_rules_15() -> State {
    let mut state = State { rules: feature_version::LIFE_CYCLE, ..sample() };
    let repository = state.backups.values().next().unwrap().repository;
    let copy = CopySpec { source: repository, target: repository, timeout_s: 60, ..CopySpec::default() };
    let (target, mode) = (VerifyTarget::Repository, VerifyMode::Quick);
    let verify = VerifySpec { repository, target, mode, share: Share::All, timeout_s: 60 };
    let created =
        [Extension::CreateCopy(copy).at(5), Command::Verify { change: VerifyChange::Create(verify), now_ms: 6 }];
    let [copy, verify] = created.map(|command| match apply(&mut state, &command) {
        Outcome::Created(id) => JobId(id),
        other => panic!("{other:?}"),
    });
    let error = JobError { kind: "UNAVAILABLE".to_owned(), message: "down".to_owned() };
    let stall = ConditionChange::Stall(Stall { since_ms: 7, error, awaits_backend: false });
    let pause = ConditionChange::Pause(Pause { since_ms: 8, until_ms: 9, bytes: 0, files: 0 });
    for command in [
        Command::JobTime { job: copy, used_ms: 2_000 },
        Command::JobCondition { job: copy, change: pause },
        Command::JobCondition { job: verify, change: stall },
    ] {
        let earlier = State { rules: feature_version::RECOVERY_POINTS, ..state.clone() };
        assert!(feature_version::check(&earlier, &command).is_err(), "older frontends would reject {command:?}");
        apply(&mut state, &command).into_result().unwrap();
    }
    state
}

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/golden/image-rules-15.bin");

#[test]
fn images_of_rules_15_are_read() {
    let (_, state) = read_back(&std::fs::read(PATH).unwrap()).unwrap();
    let last = |kind| state.all_jobs().filter(|job| job.kind == kind).last().map(|job| (job.activity(), job.used_ms));
    assert_eq!([Kind::Copy, Kind::Verify].map(last), [Some((Activity::Paused, 2_000)), Some((Activity::Stalled, 0))]);
    assert_eq!(state, sample_of_rules_15());
}

#[test]
#[ignore = "writes the golden file; run it only for a new format version"]
fn write_golden() {
    let mut bytes = Vec::new();
    write(&mut bytes, &meta(), &sample_of_rules_15()).unwrap();
    std::fs::write(PATH, bytes).unwrap();
}
