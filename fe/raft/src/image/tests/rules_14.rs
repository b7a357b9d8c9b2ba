//! The golden image of feature version 14: clock steps, a burst of changes, and a loss with its event.

use super::*;
use coffer_fe_meta::catalog::ledger::Kept;
use coffer_fe_meta::catalog::notification::EventKind;
use coffer_fe_meta::command::{LedgerChange, NotificationChange};
use coffer_fe_meta::definition::Definition;

fn sample_of_rules_14() -> State {
    let (mut state, text) = (State { rules: feature_version::RECOVERY_POINTS, ..sample() }, str::to_owned);
    let job = state.backups.values().next().unwrap().clone();
    let mut run = |command| apply(&mut state, &command).into_result().unwrap();
    for (step, hours) in [50, 10, 2_000, 12, 12].into_iter().enumerate() {
        let properties = BTreeMap::from([(text("history_retention"), format!("{} DAY", step + 1))]);
        let command = Box::new(Command::Define(Definition::SetDatabase { db: job.db, properties }));
        run(Command::Stamped { now_ms: hours * 3_600_000, author: Default::default(), command });
    }
    run(Command::Notification(NotificationChange::Create {
        id: text("n1"),
        name: text("n"),
        origin: text("http://h"),
        secrets: BTreeMap::new(),
        events: [EventKind::Shrunk].into(),
        now_ms: 300,
    }));
    let spec = ScheduleSpec {
        name: text("s"),
        database: None,
        repository: job.repository,
        selection: Selection::default(),
        timing: Timing::Cron(text("0 * * * *")),
        properties: BTreeMap::from([(text("keep_after_loss"), text("2 DAY"))]),
    };
    let mut kept = Kept::default();
    (kept.label, kept.reason, kept.age_ms) = (text("before"), text("why"), 5);
    kept.loss = Some(Default::default());
    let losses =
        ScheduleChange::Ledger(LedgerChange::Losses { job: job.id, kept: vec![kept], news: Some(text("why")) });
    for change in [ScheduleChange::Create(Box::new(spec)), losses.clone(), losses] {
        run(Command::Schedule { id: text("a1"), change, now_ms: 300 });
    }
    state
}

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/golden/image-rules-14.bin");

#[test]
fn images_of_rules_14_are_read() {
    let (_, state) = read_back(&std::fs::read(PATH).unwrap()).unwrap();
    let clock = state.history.clock();
    assert!(clock.jumps.len() == 1 && clock.correction.is_some() && clock.issued_ms == 12 * 3_600_000 + 1);
    assert_eq!(state.notifications.find("n").unwrap().outbox.len(), 1, "a repeated report sends no second event");
    assert_eq!(state, sample_of_rules_14());
}

#[test]
#[ignore = "writes the golden file; run it only for a new format version"]
fn write_golden() {
    let mut bytes = Vec::new();
    write(&mut bytes, &meta(), &sample_of_rules_14()).unwrap();
    std::fs::write(PATH, bytes).unwrap();
}
