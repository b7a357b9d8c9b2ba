//! What the log remembers of a corrected clock.

use super::*;
use coffer_stdx::snapshot_keys::LOG_ID;

fn readings(sample: &mut Sample, hours: &[u64]) {
    hours.iter().for_each(|hour| expire(sample, hour * HOUR));
}

/// The clock is right at hour 100. Only the last step back undoes half of the jump.
#[test]
fn a_correction_is_remembered_with_the_highest_time_that_the_clock_has_shown() {
    let mut sample = started();
    readings(&mut sample, &[200, 190, 100, 1_000]);
    let remembered =
        Vec::from_iter(sample.state.history.corrections().iter().map(|one| (one.right_until_ms, one.highest_ms)));
    assert_eq!((sample.state.history.clock().correction, remembered), (None, vec![(Some(START), 200 * HOUR)]));
}

/// The metadata may be from before a correction that the repositories have a marker for.
#[test]
fn snapshots_have_log_ids_after_a_recovery() {
    let mut sample = started();
    crate::apply::begin_epoch(&mut sample.state, START);
    assert!(sample.state.needs_log_ids());
}

#[test]
fn a_step_that_proves_nothing_or_precedes_version_20_is_not_remembered() {
    for (rules, hours) in [(20, &[90][..]), (20, &[200, 199]), (19, &[105, 100])] {
        let mut sample = started();
        sample.state.rules = rules;
        readings(&mut sample, hours);
        assert_eq!(sample.state.history.corrections(), [], "{hours:?}");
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
        assert!(advised.is_some() || sample.state.history.corrections().len() == 1);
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
        ("with the error, and one as long as the error after it", &[6_200, 6_205, 6_225, 6_206], 6_205),
    ];
    for (shutdown, minutes, dated) in cases {
        let mut sample = started();
        minutes.iter().for_each(|minute| expire(&mut sample, minute * 60_000));
        let lags = sample.state.history.clock().repository_lags();
        let advised = coffer_stdx::time::Lag::including_time(&lags, (dated - 20) * 60_000);
        assert!(advised.is_some_and(|ms| ms >= dated * 60_000), "{shutdown}: {lags:?}");
    }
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
        let correction = &sample.state.history.corrections()[0];
        let is_suspect = [before, during, after, job.0].map(|id| correction.ids.contains(&id));
        assert_eq!(is_suspect, [wrong_hour > 100, true, false, false]);
        assert_eq!(correction.right_until_ms, (wrong_hour > 100).then_some(START));
        assert_eq!(correction.highest_ms, wrong_hour * HOUR);
    }
}
