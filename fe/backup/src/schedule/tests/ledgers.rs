//! What a schedule owns after an interrupted global snapshot or copy, and when its passes are due.

use super::*;
use crate::schedule::destination::{Report, Role};
use crate::schedule::steps;
use coffer_fe_meta::catalog::copy::{CopyResult, CopySpec};
use coffer_fe_meta::catalog::schedule::GLOBAL;
use coffer_fe_meta::command::{CopyEnd, Extension};
use coffer_fe_raft::duty::Agenda;
use coffer_repo::points::RecoveryPoints;

fn change(state: &mut State, change: ScheduleChange) -> Outcome {
    apply(state, &command(change, HOUR)).into_result().unwrap()
}

fn ticket(state: &mut State, database: &str) -> u64 {
    change(state, ScheduleChange::Run);
    record(state).targets[database].ticket.unwrap()
}

/// Returns the sequence number.
fn claim(state: &mut State, label: &str) -> u64 {
    let claim = LedgerChange::ClaimGlobal { ticket: ticket(state, GLOBAL), label: label.to_owned() };
    let Outcome::Created(sequence) = change(state, ScheduleChange::Ledger(claim)) else { panic!("no number") };
    sequence
}

fn finish_global(state: &mut State, label: &str) {
    let (sequence, ticket) = (claim(state, label), ticket(state, GLOBAL));
    change(state, ScheduleChange::GlobalDone { ticket, label: label.to_owned(), sequence });
}

#[test]
fn the_snapshots_of_one_run_have_different_numbers_within_one_millisecond() {
    let mut state = cluster(2);
    let start = |state: &mut State, database: &str| {
        let step = Step::Start { database: database.to_owned(), ticket: ticket(state, database) };
        let start = proposal(state, &Task { schedule: "id".to_owned(), step }, HOUR);
        apply(state, &start).into_result().unwrap();
        record(state).sequence
    };
    let numbers = [start(&mut state, "d0"), claim(&mut state, "global"), start(&mut state, "d1")];
    assert!(numbers[0] < numbers[1] && numbers[1] < numbers[2], "{numbers:?}");
}

#[test]
fn an_unreported_global_snapshot_is_owned_and_is_not_forgotten_while_it_may_arrive() {
    let mut state = cluster(1);
    let sequence = claim(&mut state, "interrupted");
    assert_eq!(ownership::after_listing(&state, record(&state), &[]), None);
    finish_global(&mut state, "repeated");
    assert!(state.ledger(record(&state)).unwrap().has("interrupted", sequence));
    let news = ownership::after_listing(&state, record(&state), &[]);
    assert!(matches!(news, Some(LedgerChange::Listed { gone, .. }) if gone == ["interrupted", "repeated"]));
}

#[test]
fn the_attempts_of_a_long_outage_do_not_fill_the_ledger() {
    let mut state = cluster(1);
    finish_global(&mut state, "before");
    for attempt in 0..100 {
        claim(&mut state, &attempt.to_string());
    }
    let labels = BTreeSet::from_iter(state.ledger(record(&state)).unwrap().labels());
    assert_eq!(labels.len(), 17);
    assert!(labels.is_superset(&["before", "0", "99"].into()), "{labels:?}");
}

/// Takes a global snapshot for each label, and ends a copy that confirms all but "expired" and "failed".
fn copy(rules: u32, labels: &[&str]) -> (State, Vec<Success>) {
    let (mut state, id) = (cluster(1), "id".to_owned());
    change(&mut state, ScheduleChange::Alter { timing: None, properties: property("copy_to", "r") });
    labels.iter().for_each(|label| finish_global(&mut state, label));
    state.rules = rules;
    let backups = state.extensions().schedule_copies[&id].pending.values().flatten().cloned().collect();
    let (source, labels) = (record(&state).spec.repository, Vec::from_iter(labels.iter().map(ToString::to_string)));
    let spec = CopySpec { source, target: source, labels: Some(labels.clone()), schedule: Some(id), timeout_s: 600 };
    apply(&mut state, &Extension::CreateCopy(spec).at(HOUR)).into_result().unwrap();
    let confirmed = labels.into_iter().filter(|label| label != "expired" && label != "failed");
    let (copied, job) = (confirmed.map(|label| (label, timestamp_text(HOUR))).collect(), JobId(state.next_id - 1));
    let (result, skipped) = (Some(CopyResult::default()), ["expired".to_owned()].into());
    let end = CopyEnd { result, copied, skipped, ..CopyEnd::default() };
    apply(&mut state, &Extension::EndCopy { job, end }.at(HOUR)).into_result().unwrap();
    (state, backups)
}

#[test]
fn a_copy_that_is_given_up_is_owned_from_feature_version_17() {
    for (rules, owned) in [(16, vec!["copied"]), (17, vec!["copied", "expired", "failed"])] {
        let (state, _) = copy(rules, &["expired", "failed", "copied"]);
        let copies = &state.extensions().schedule_copies[&"id".to_owned()];
        assert!(copies.pending.is_empty());
        assert_eq!(Vec::from_iter(copies.ledger.labels()), owned);
    }
}

#[test]
fn a_copy_that_is_given_up_expires_but_displaces_no_other() {
    let (state, backups) = copy(17, &["expired", "older", "failed", "newest"]);
    let stored = |backup: &Success| {
        let mut listed = snapshot(backup.sequence, HOUR);
        listed.summary.as_mut().unwrap().id = SnapshotId::new(&backup.label, &timestamp_text(HOUR)).unwrap();
        listed
    };
    let (copies, listed) =
        (Destination::find(&state, &"id".to_owned(), Role::Copy).unwrap(), Vec::from_iter(backups.iter().map(stored)));
    let series = retention::series::of(copies, &listed, &RecoveryPoints::of_snapshots(&listed));
    let gone = retention::expired(&series["d0"], &backups[3], &[(Period::Run, 2)], "UTC").unwrap();
    assert!(gone.iter().map(SnapshotId::label).eq(["expired"]), "{gone:?}");
}

/// A schedule whose retention is due in both repositories.
fn with_passes_due() -> State {
    let (mut state, _) = copy(17, &["copied"]);
    for key in ["keep_last", "copy_keep_last"] {
        change(&mut state, ScheduleChange::Alter { timing: None, properties: property(key, "1") });
    }
    state
}

fn starts_pass(state: &State, role: Role) -> bool {
    let started = Agenda::default().plan(HOUR, 0, |plan| steps::start_due(state, role, plan)).start;
    started.iter().any(|task| matches!(task.step, steps::Step::Retain { .. }))
}

#[test]
fn a_pass_that_learns_of_a_new_policy_after_its_report_is_repeated_in_either_repository() {
    for role in [Role::First, Role::Copy] {
        let (before, mut state) = (with_passes_due(), with_passes_due());
        let destination = Destination::find(&before, &"id".to_owned(), role).unwrap();
        for retry in [false, true] {
            apply(&mut state, &destination.record_pass(&Report { retry, ..Report::default() }, HOUR))
                .into_result()
                .unwrap();
            assert_eq!(starts_pass(&state, role), retry, "{role:?}");
        }
    }
}
