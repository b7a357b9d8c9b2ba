//! The golden image of feature version 13: a schedule that was recovered, its copies, and a drill.

use super::*;
use coffer_fe_meta::catalog::cluster_recovery::{Provenance, Takeover};
use coffer_fe_meta::catalog::copy::{CopyResult, CopySpec};
use coffer_fe_meta::catalog::drill::Drill;
use coffer_fe_meta::catalog::verify::{Share, VerifyMode, VerifySpec, VerifyTarget};
use coffer_fe_meta::command::{CopyEnd, Extension, GlobalRestore, RestoredSchedule, VerifyChange};
use coffer_proto::ids::JobId;

fn sample_of_rules_13() -> State {
    let (mut state, text, now_ms) = (State { rules: feature_version::RESILIENCE, ..sample() }, str::to_owned, 300);
    let run = |state: &mut State, change| {
        apply(state, &Command::Resilience { change: Box::new(change), now_ms }).into_result().unwrap();
        JobId(state.next_id - 1)
    };
    let job = std::mem::take(&mut state.backups).into_values().next().unwrap();
    let (repository, properties) = (job.repository, BTreeMap::from([(text("copy_to"), job.repository_name.clone())]));
    let spec = ScheduleSpec {
        name: text("s"),
        database: None,
        repository,
        selection: Selection::default(),
        timing: Timing::Cron(text("0 * * * *")),
        properties,
    };
    let schedules = vec![RestoredSchedule { id: text("a1"), repository: job.repository_name, spec }];
    let takeover = Takeover { schedule_id: text("a0"), global_ms: 200, recovered_ms: now_ms, is_active: false };
    let (restore, takeovers) =
        (GlobalRestore { schedules, ..GlobalRestore::default() }, [(text("a1"), takeover)].into());
    run(&mut state, Extension::RecoverCluster { restore, takeovers, predecessors: [(text("lost"), 220)].into() });
    state.resilience.recovered.insert(job.db, Provenance { cluster_id: text("lost"), database_id: 7, at_ms: 210 });
    for ticket in [1, 2] {
        for change in
            [ScheduleChange::Run, ScheduleChange::GlobalDone { ticket, label: format!("g{ticket}"), sequence: ticket }]
        {
            apply(&mut state, &Command::Schedule { id: text("a1"), change, now_ms }).into_result().unwrap();
        }
    }
    let spec = CopySpec {
        source: repository,
        target: repository,
        labels: Some(vec![text("g1")]),
        schedule: Some(text("a1")),
        timeout_s: 9,
    };
    let copy = run(&mut state, Extension::CreateCopy(spec));
    let end = CopyEnd {
        result: Some(CopyResult::default()),
        copied: [(text("g1"), job.timestamp)].into(),
        ..CopyEnd::default()
    };
    run(&mut state, Extension::EndCopy { job: copy, end });
    let change = Extension::SetGlobalVariable { name: text("show_dialect"), value: text("starrocks") };
    apply(&mut state, &Command::Resilience { change: Box::new(change), now_ms }).into_result().unwrap();
    let (target, mut drill) = (VerifyTarget::Snapshot { label: job.label, timestamp: None }, Drill::default());
    (drill.db, drill.bytes, drill.snapshot_bytes, drill.restore_ms) = (Some(job.db), 10, 40, 7);
    let spec = VerifySpec { repository, target, mode: VerifyMode::Full, share: Share::All, timeout_s: 9 };
    let change = VerifyChange::Finish {
        job: run(&mut state, Extension::CreateDrill { spec, drill }),
        result: Default::default(),
    };
    apply(&mut state, &Command::Verify { change, now_ms }).into_result().unwrap();
    state
}

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/golden/image-rules-13.bin");

#[test]
fn images_of_rules_13_are_read() {
    let (_, state) = read_back(&std::fs::read(PATH).unwrap()).unwrap();
    let copies = state.resilience.schedule_copies.values().next().unwrap();
    assert!(copies.ledger.has("g1", 1) && copies.pending.values().flatten().map(|backup| &backup.label).eq(["g2"]));
    assert_eq!(state.resilience.drilled.values().flatten().next().unwrap().1.recovery_ms, Some(28));
    assert_eq!(state, sample_of_rules_13());
}

#[test]
#[ignore = "writes the golden file; run it only for a new format version"]
fn write_golden() {
    let mut bytes = Vec::new();
    write(&mut bytes, &meta(), &sample_of_rules_13()).unwrap();
    std::fs::write(PATH, bytes).unwrap();
}
