//! What a schedule owns after an interrupted global snapshot or copy.

use super::*;
use coffer_fe_meta::catalog::copy::{CopyResult, CopySpec};
use coffer_fe_meta::catalog::schedule::GLOBAL;
use coffer_fe_meta::command::{CopyEnd, Extension};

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

#[test]
fn a_copy_that_is_given_up_is_owned_from_feature_version_17() {
    for (rules, owned) in [(16, vec!["copied"]), (17, vec!["copied", "expired", "failed"])] {
        let (mut state, labels) = (cluster(1), ["expired", "failed", "copied"].map(str::to_owned));
        change(&mut state, ScheduleChange::Alter { timing: None, properties: property("copy_to", "r") });
        labels.iter().for_each(|label| finish_global(&mut state, label));
        state.rules = rules;
        let (source, schedule) = (record(&state).spec.repository, Some("id".to_owned()));
        let spec = CopySpec { source, target: source, labels: Some(labels.to_vec()), schedule, timeout_s: 600 };
        apply(&mut state, &Extension::CreateCopy(spec).at(HOUR)).into_result().unwrap();
        let ([expired, _, copied], job) = (labels, JobId(state.next_id - 1));
        let (result, copied) = (Some(CopyResult::default()), [(copied, timestamp_text(HOUR))].into());
        let end = CopyEnd { result, copied, skipped: [expired].into(), ..CopyEnd::default() };
        apply(&mut state, &Extension::EndCopy { job, end }.at(HOUR)).into_result().unwrap();
        let copies = &state.extensions().schedule_copies[&"id".to_owned()];
        assert!(copies.pending.is_empty());
        assert_eq!(Vec::from_iter(copies.ledger.labels()), owned);
    }
}
