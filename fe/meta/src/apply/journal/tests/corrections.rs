//! What the log remembers of a corrected clock, until every repository has its markers.

use super::*;
use crate::apply::fixtures::new_repository;
use crate::catalog::copy::{CopyResult, CopySpec, ScheduleCopies};
use crate::command::{CopyEnd, Extension};
use coffer_proto::ids::RepositoryId;
use coffer_stdx::snapshot_keys::LOG_ID;

fn readings(sample: &mut Sample, hours: &[u64]) {
    hours.iter().for_each(|hour| expire(sample, hour * HOUR));
}

fn lacks(sample: &Sample, repository: RepositoryId) -> usize {
    sample.state.history.corrections().unmarked_in(repository).len()
}

fn mark(sample: &mut Sample, repository: RepositoryId) {
    let round = sample.state.history.corrections().round(repository);
    sample.ok(&Command::Undo(UndoChange::MarkersStored { repository, round, is_final: true }));
}

#[test]
fn a_correction_is_remembered_until_a_listing_from_after_the_last_one_is_logged() {
    let mut sample = started();
    let repository = sample.repository;
    readings(&mut sample, &[105, 100, 1_000]);
    assert_eq!((sample.state.history.clock().correction, lacks(&sample, repository)), (None, 1));
    let round = sample.state.history.corrections().round(repository);
    readings(&mut sample, &[2_000, 1_000]);
    sample.ok(&Command::Undo(UndoChange::MarkersStored { repository, round, is_final: true }));
    assert_eq!(lacks(&sample, repository), 2);
    let round = sample.state.history.corrections().round(repository);
    assert!(sample.state.history.corrections().is_unchecked(repository));
    sample.ok(&Command::Undo(UndoChange::MarkersStored { repository, round, is_final: false }));
    assert_eq!((sample.state.history.corrections().is_unchecked(repository), lacks(&sample, repository)), (false, 2));
    mark(&mut sample, repository);
    let added = RepositoryId(sample.create(&Command::CreateRepository(new_repository("added"))));
    assert_eq!([repository, added].map(|id| lacks(&sample, id)), [0, 2]);
}

/// The log knows nothing of a copy by `cofferctl`.
#[test]
fn the_others_are_due_again_when_a_repository_that_may_have_lacked_markers_gets_them_or_is_dropped() {
    let mut sample = started();
    let (early, late) =
        (sample.repository, RepositoryId(sample.create(&Command::CreateRepository(new_repository("late")))));
    let miss = Command::Undo(UndoChange::MarkersMissing { repository: late });
    sample.ok(&miss);
    assert_eq!(*sample.state.history.corrections(), Default::default());
    readings(&mut sample, &[105, 100]);
    let added = RepositoryId(sample.create(&Command::CreateRepository(new_repository("added"))));
    [early, late, added].into_iter().for_each(|id| mark(&mut sample, id));
    assert_eq!([early, late, added].map(|id| lacks(&sample, id)), [0, 0, 0]);
    // The listing that follows may be overtaken by the end of another one.
    for is_overtaken in [false, true] {
        sample.ok(&miss);
        let round = sample.state.history.corrections().round(late);
        sample.ok(&miss);
        assert_eq!([early, late].map(|id| lacks(&sample, id)), [0, 1]);
        if is_overtaken {
            sample.ok(&Command::Undo(UndoChange::MarkersMissing { repository: early }));
            mark(&mut sample, early);
        }
        sample.ok(&Command::Undo(UndoChange::MarkersStored { repository: late, round, is_final: true }));
        assert_eq!([early, late].map(|id| lacks(&sample, id)), [1, usize::from(is_overtaken)]);
        [early, late].into_iter().for_each(|id| mark(&mut sample, id));
    }
    let unmarked = RepositoryId(sample.create(&Command::CreateRepository(new_repository("unmarked"))));
    let lacks_after = [late, unmarked].map(|repository| {
        sample.ok(&Command::DropRepository { repository, leave: false });
        lacks(&sample, early)
    });
    assert_eq!(lacks_after, [0, 1]);
}

#[test]
fn a_step_that_proves_nothing_or_precedes_version_20_is_not_remembered() {
    for (rules, hours) in [(20, &[90][..]), (20, &[200, 199]), (19, &[105, 100])] {
        let mut sample = started();
        sample.state.rules = rules;
        readings(&mut sample, hours);
        assert_eq!(lacks(&sample, sample.repository), 0, "{hours:?}");
    }
}

/// The clock is right at minute 6,000, and by the last reading again. In between, it dates a commit too early.
#[test]
fn a_clock_that_was_behind_leaves_a_lag_unless_it_leaves_a_correction() {
    let cases = [
        (&[5_881, 6_001][..], None),
        (&[5_881, 6_007], Some(5_881)),
        (&[5_941, 5_881, 6_001], Some(5_941)),
        (&[5_941, 5_881, 5_941, 6_001], Some(5_941)),
        (&[6_120, 5_941, 6_001], Some(5_941)),
    ];
    for (minutes, wrong_minute) in cases {
        let mut sample = started();
        minutes.iter().for_each(|minute| expire(&mut sample, minute * 60_000));
        let advised = coffer_stdx::time::Lag::excluding_time(sample.state.history.clock().lags(), START - 60_000);
        assert_eq!(advised.is_some(), wrong_minute.is_some(), "{minutes:?}");
        assert!(advised.zip(wrong_minute).is_none_or(|(ms, minute)| ms < minute * 60_000), "{minutes:?}");
        assert!(advised.is_some() || lacks(&sample, sample.repository) == 1);
    }
}

/// The clock is 20 minutes ahead for a commit at the given minute. The other jumps are shutdowns.
#[test]
fn a_shutdown_does_not_hide_that_the_clock_was_ahead() {
    let cases = [
        ("with the error", &[6_200, 6_180][..], 6_200),
        ("after the error", &[6_020, 6_025, 6_200, 6_180], 6_025),
        ("a short one after it", &[6_020, 6_025, 6_060, 6_040], 6_025),
        ("with the error and after it", &[6_200, 6_205, 6_240, 6_220], 6_205),
    ];
    for (shutdown, minutes, dated) in cases {
        let mut sample = started();
        minutes.iter().for_each(|minute| expire(&mut sample, minute * 60_000));
        let lags = sample.state.history.clock().repository_lags();
        let advised = coffer_stdx::time::Lag::including_time(&lags, (dated - 20) * 60_000);
        assert!(advised.is_some_and(|ms| ms >= dated * 60_000), "{shutdown}: {lags:?}");
    }
    let mut sample = started();
    [6_200, 6_205, 6_225, 6_206].iter().for_each(|minute| expire(&mut sample, minute * 60_000));
    assert_eq!(sample.state.history.clock().repository_lags(), [], "the step has the size of the last jump");
}

/// A repository may not have its marker yet, and holds the times that it covers whatever the clock does next.
#[test]
fn a_large_step_back_keeps_the_later_lags_for_the_repositories() {
    let (setback, correction) = ([6_005, 6_004, 5_900], [6_200, 6_199, 6_001]);
    for [highest, behind, last] in [setback, correction] {
        let mut sample = started();
        [highest, behind].iter().for_each(|minute| expire(&mut sample, minute * 60_000));
        let lags = sample.state.history.clock().lags().to_vec();
        expire(&mut sample, last * 60_000);
        let clock = sample.state.history.clock();
        assert_eq!((lags.len(), clock.lags(), clock.repository_lags()), (1, &[][..], lags), "{last}");
    }
}

/// A global snapshot has the cluster's next id as its log id.
#[test]
fn the_ids_of_a_correction_tell_the_snapshots_under_the_wrong_clock_from_later_ones() {
    for wrong_hour in [105, 95] {
        let mut sample = started();
        assert!(!sample.state.needs_log_ids());
        let before = sample.state.next_id;
        readings(&mut sample, &[wrong_hour]);
        let during = sample.state.next_id;
        assert_eq!(sample.state.needs_log_ids(), wrong_hour < 100);
        readings(&mut sample, &[100]);
        let (after, job) = (sample.state.next_id, sample.backup());
        assert_eq!(sample.state.backups[&job].db_properties[LOG_ID], job.to_string());
        let correction = &sample.state.history.corrections().all()[0];
        let is_suspect = [before, during, after, job.0].map(|id| correction.ids.contains(&id));
        assert_eq!(is_suspect, [wrong_hour > 100, true, false, false]);
        assert_eq!(correction.right_until_ms, (wrong_hour > 100).then_some(START));
    }
}

#[test]
fn a_copy_that_may_not_have_brought_the_markers_makes_them_due_in_its_target() {
    let cases = [(true, true), (false, true), (true, false)];
    for ((was_marked, is_finished), is_scheduled) in cases.into_iter().flat_map(|one| [(one, false), (one, true)]) {
        let mut sample = started();
        let target = RepositoryId(sample.create(&Command::CreateRepository(new_repository("target"))));
        let source = sample.repository;
        readings(&mut sample, &[105, 100]);
        mark(&mut sample, target);
        if was_marked {
            mark(&mut sample, source);
        }
        let schedule = is_scheduled.then(|| "s".to_owned());
        let copies = ScheduleCopies { target: "target".to_owned(), ..ScheduleCopies::default() };
        sample.state.resilience.schedule_copies.insert("s".to_owned(), copies);
        let spec = CopySpec { source, target, schedule, timeout_s: 60, ..CopySpec::default() };
        let job = JobId(sample.create(&Extension::CreateCopy(spec).at(START)));
        mark(&mut sample, source);
        mark(&mut sample, target);
        let end = CopyEnd { result: is_finished.then(CopyResult::default), ..CopyEnd::default() };
        let rounds = |sample: &Sample| [source, target].map(|id| sample.state.history.corrections().round(id));
        let before = rounds(&sample);
        sample.ok(&Extension::EndCopy { job, end }.at(START));
        assert_eq!(rounds(&sample), [before[0], before[1] + u64::from(!(was_marked && is_finished))]);
        assert_eq!(lacks(&sample, target) == 0, was_marked && is_finished, "{is_scheduled}");
    }
}
