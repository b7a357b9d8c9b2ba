//! The golden image of feature version 17: a schedule that has claimed a global snapshot.

use super::*;
use coffer_fe_meta::command::LedgerChange;

fn sample_of_rules_17() -> State {
    let mut state = State { rules: feature_version::CLAIMS, ..sample() };
    let spec = ScheduleSpec {
        name: "s".to_owned(),
        database: None,
        repository: state.backups.values().next().unwrap().repository,
        selection: Selection::default(),
        timing: Timing::Cron("0 * * * *".to_owned()),
        properties: BTreeMap::new(),
    };
    let claim = ScheduleChange::Ledger(LedgerChange::ClaimGlobal { ticket: 1, label: "g".to_owned() });
    let changes = [ScheduleChange::Create(Box::new(spec)), ScheduleChange::Run, claim];
    let commands = changes.map(|change| Command::Schedule { id: "a1".to_owned(), change, now_ms: 300 });
    let earlier = State { rules: feature_version::LOSSES, ..state.clone() };
    assert!(feature_version::check(&earlier, &commands[2]).is_err(), "older frontends would reject a claim");
    for command in &commands {
        apply(&mut state, command).into_result().unwrap();
    }
    state
}

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/golden/image-rules-17.bin");

#[test]
fn images_of_rules_17_are_read() {
    let (_, state) = read_back(&std::fs::read(PATH).unwrap()).unwrap();
    let ledger = state.ledger(state.find_schedule("s").unwrap()).unwrap();
    assert!(ledger.is_claimed("g") && ledger.has("g", 300));
    assert_eq!(state, sample_of_rules_17());
}

#[test]
#[ignore = "writes the golden file; run it only for a new format version"]
fn write_golden() {
    let mut bytes = Vec::new();
    write(&mut bytes, &meta(), &sample_of_rules_17()).unwrap();
    std::fs::write(PATH, bytes).unwrap();
}
