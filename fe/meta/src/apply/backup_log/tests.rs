//! What is logged, what counts as weakening, and what a full outbox loses.

use super::append;
use crate::apply::fixtures::Sample;
use crate::catalog::backup_log::{Entry, kind};
use crate::catalog::history::Author;
use crate::catalog::job::JobError;
use crate::catalog::notification::EventKind;
use crate::catalog::schedule::{ScheduleSpec, Selection, Timing};
use crate::command::{Command, NotificationChange, ScheduleChange};
use crate::error::ErrorKind;
use crate::limits::MAX_PENDING_LOG_ENTRIES;
use std::collections::BTreeMap;

fn entries(sample: &Sample) -> Vec<&Entry> {
    sample.state.resilience.backup_log.outboxes[&sample.repository].entries.values().collect()
}

fn by_ann(change: ScheduleChange) -> Command {
    let command = Box::new(Command::Schedule { id: "id".to_owned(), change, now_ms: 50 });
    Command::Stamped { now_ms: 50, author: Author { user: "ann".to_owned(), kind: String::new() }, command }
}

fn properties(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn hours(count: u64) -> Timing {
    Timing::Every { count, unit: "HOUR".to_owned() }
}

#[test]
fn a_policy_change_names_its_user_and_sends_an_event_if_it_weakens() {
    let set = |pairs: &[(&str, &str)]| ScheduleChange::Alter { timing: None, properties: properties(pairs) };
    let retime = |timing| ScheduleChange::Alter { timing: Some(timing), properties: BTreeMap::new() };
    for (change, weakens) in [
        (set(&[("keep_last", "6")]), true),
        (set(&[("keep_last", "8")]), false),
        (set(&[("keep_last", "")]), false),
        (set(&[("keep_last", ""), ("keep_daily", "30")]), true),
        (set(&[("keep_daily", "30")]), false),
        (set(&[("verify_every", "")]), true),
        (set(&[("verify_every", "1 DAY")]), false),
        (set(&[("drill_every", "9 DAY")]), false),
        (retime(hours(1)), false),
        (retime(hours(3)), true),
        (retime(Timing::Cron("0 0 1 1 *".to_owned())), true),
        (ScheduleChange::Pause, true),
        (ScheduleChange::Drop, true),
    ] {
        let mut sample = Sample::new();
        let (id, name, origin, events) = (String::new(), "n".to_owned(), String::new(), [EventKind::Weakened].into());
        let secrets = BTreeMap::new();
        sample.ok(&Command::Notification(NotificationChange::Create { id, name, origin, secrets, events, now_ms: 1 }));
        sample.ok(&by_ann(ScheduleChange::Create(Box::new(ScheduleSpec {
            name: "s".to_owned(),
            database: None,
            repository: sample.repository,
            selection: Selection::default(),
            timing: hours(2),
            properties: properties(&[("keep_last", "7"), ("verify_every", "7 DAY")]),
        }))));
        sample.ok(&by_ann(change.clone()));
        let logged = Vec::from_iter(entries(&sample).into_iter().map(|one| (&*one.kind, &*one.user, one.weakens)));
        assert_eq!(logged, [("POLICY", "ann", false), ("POLICY", "ann", weakens)], "{change:?}");
        let sent: usize = sample.state.notifications.hooks.values().map(|one| one.outbox.len()).sum();
        assert_eq!(sent, usize::from(weakens), "{change:?}");
    }
}

#[test]
fn a_job_is_logged_once_when_it_ends() {
    let mut sample = Sample::new();
    let job = sample.backup();
    assert!(sample.state.resilience.backup_log.outboxes.is_empty());
    let error = JobError { kind: ErrorKind::NoSpace.name().to_owned(), message: "full".to_owned() };
    for _ in 0..2 {
        crate::apply::apply(&mut sample.state, &Command::CancelJob { job, error: error.clone(), now_ms: 300 });
    }
    let logged = Vec::from_iter(entries(&sample).into_iter().map(|one| (one.job, &*one.outcome, &*one.database)));
    assert_eq!(logged, [(Some(job), "FAILED", "db")]);
}

#[test]
fn a_full_outbox_keeps_what_people_did() {
    let mut sample = Sample::new();
    let by_person = Entry { user: "ann".to_owned(), ..Entry::new(kind::DROP, "repo") };
    for entry in [by_person].into_iter().chain(vec![Entry::new(kind::BACKUP, "repo"); MAX_PENDING_LOG_ENTRIES + 1]) {
        append(&mut sample.state, [sample.repository], entry);
    }
    let kept = entries(&sample);
    assert_eq!((kept.len(), kept[0].id, kept[1].id), (MAX_PENDING_LOG_ENTRIES, 1, 4));
    assert_eq!(sample.state.resilience.backup_log.outboxes[&sample.repository].dropped, 2);
}

#[test]
fn the_golden_entries_keep_their_form() {
    let text = include_str!("../../../../../repo/tests/data/markers/entries.json");
    let entries: Vec<crate::catalog::backup_log::Entry> = serde_json::from_str(text).unwrap();
    assert_eq!(serde_json::json!(entries), serde_json::from_str::<serde_json::Value>(text).unwrap());
}
