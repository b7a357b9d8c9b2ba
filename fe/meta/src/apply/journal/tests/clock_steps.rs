//! The times of changes and backups, and what expires, under bursts and wrong clocks.

use super::*;
use crate::catalog::clock::Step;
use coffer_stdx::time::Lag;

const DAY: u64 = 24 * HOUR;
const FUTURE: u64 = START + 90 * DAY;

fn times(sample: &Sample) -> Vec<u64> {
    sample.state.changes_of(sample.db, sample.table).map(|entry| entry.at_ms).collect()
}

#[test]
fn each_commit_is_selected_by_its_time_whatever_the_clock_does() {
    for seed in 0..60_u64 {
        let (mut sample, mut true_ms, mut ahead_ms, mut random) = (started(), START + 1_000, 0, seed);
        let mut states = vec![versions(sample.table())];
        for _ in 0..30 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            true_ms += [0, 0, 1, 20_000][(random >> 40) as usize % 4];
            ahead_ms = *[0, 0, 30_000, 8 * HOUR, 90 * DAY, 400 * DAY].get((random >> 60) as usize).unwrap_or(&ahead_ms);
            let now_ms = true_ms + ahead_ms;
            assert_eq!(floor(&sample, now_ms), 1, "seed {seed}");
            load(&mut sample, "p1", now_ms);
            states.insert(0, versions(sample.table()));
            assert_eq!(times(&sample).len() + 1, states.len(), "seed {seed}");
            assert!((now_ms..now_ms + 120_000).contains(&times(&sample)[0]), "seed {seed}");
            for (at_ms, expected) in times(&sample).into_iter().zip(states.windows(2)) {
                assert_eq!([at_ms, at_ms - 1].map(|ms| past(&sample, ms, now_ms).unwrap()), expected, "seed {seed}");
            }
        }
    }
}

#[test]
fn the_present_includes_commits_while_the_clock_is_behind_the_log() {
    let mut sample = started();
    load(&mut sample, "p1", START + 300_000);
    load(&mut sample, "p1", START + 1_000);
    assert_eq!(past(&sample, START + 2_000, START + 2_000).unwrap(), versions(sample.table()));
}

fn after_lag(sample: &Sample, at_ms: u64) -> Option<u64> {
    Lag::including_time(sample.state.history.clock().lags(), at_ms)
}

#[test]
fn a_lag_is_remembered_after_its_commits_have_expired() {
    let mut sample = started();
    for now_ms in (0..=10).map(|minute| START + minute * 60_000).chain([START + 599_000]) {
        load(&mut sample, "p1", now_ms);
    }
    assert_eq!(after_lag(&sample, START + 599_500), None, "a second is no lag");
    for now_ms in [START + 310_000, START + 320_000] {
        load(&mut sample, "p1", now_ms);
    }
    let newest_ms = times(&sample)[0];
    (2..30).for_each(|step| load(&mut sample, "p1", START + step * 500_000));
    assert!(!times(&sample).contains(&newest_ms));
    let end_ms = after_lag(&sample, START + 315_000).unwrap();
    assert!((newest_ms..newest_ms + 2_000).contains(&end_ms));
    assert_eq!([START + 249_000, end_ms].map(|ms| after_lag(&sample, ms)), [None, None]);
}

fn checked_past(sample: &Sample, at_ms: u64, has_fraction: bool, now_ms: u64) -> Result<Vec<(u64, u64)>> {
    sample.state.check_no_lag(sample.db, sample.table(), at_ms, has_fraction)?;
    past(sample, at_ms, now_ms)
}

fn stepped(sample: &mut Sample, from_ms: u64, to_ms: u64, logged_ms: u64) {
    sample.ok(&stamped(logged_ms, Command::Undo(UndoChange::ClockStepped(Step { from_ms, to_ms }))));
}

/// The clock is wrong for about half an hour, which may begin with an outage. It is set, and corrected, in one step or two.
#[test]
fn time_travel_has_the_commits_made_by_a_true_time_or_names_times_on_both_sides_of_them() {
    for seed in 0..96_u64 {
        let error_ms = [70_000, 90_000, 300_000, 570_000, -70_000, -90_000, -300_000, -570_000_i64][seed as usize % 8];
        let wrong = 700 + seed * 3..2_400 + seed * 5;
        let outage = wrong.start - if error_ms > 0 && seed / 8 % 2 == 0 { 200 } else { 0 }..wrong.start;
        let halves = if error_ms.abs() < 300_000 { [(0, 0); 3] } else { [(0, 0), (400, 0), (0, 400)] };
        let (slow_start, slow_end) = halves[seed as usize / 16 % 3];
        let whole = wrong.start + slow_start..wrong.end - slow_end;
        let (mut sample, mut made, mut now_ms, mut looked) = (started(), Vec::new(), START, 0);
        for second in (1..3_600).filter(|second| !outage.contains(second)) {
            let (true_ms, before_ms) = (START + second * 1_000, now_ms);
            let shares = i64::from(wrong.contains(&second)) + i64::from(whole.contains(&second));
            now_ms = true_ms.saturating_add_signed(error_ms / 2 * shares);
            let is_restart = !outage.is_empty() && second == outage.end;
            if let Some(step) = Step::between(before_ms, 1_000, now_ms).filter(|_| !is_restart) {
                stepped(&mut sample, step.from_ms, step.to_ms, now_ms);
                looked = second;
            }
            if second % (47 + seed * 3) == 0 {
                load(&mut sample, "p1", now_ms);
                made.push((true_ms + 500, versions(sample.table())));
                looked = second;
            } else if second >= looked + 60 {
                let clock = sample.state.history.clock();
                if clock.needs_tick(now_ms) || clock.has_unknown_lag(now_ms) {
                    expire(&mut sample, now_ms);
                }
                assert!(
                    !sample.state.history.clock().has_unknown_lag(now_ms),
                    "the leader would log its time for ever"
                );
                looked = second;
            }
        }
        let mut refused = 0;
        for (at_ms, expected) in made {
            let (mut fewest, mut most) = (at_ms, at_ms);
            if let Err(error) = checked_past(&sample, at_ms, false, now_ms) {
                let named = |ms: &u64| error.to_string().contains(&format!("\"{}\"", crate::history::exact_time(*ms)));
                for advised_ms in times(&sample).into_iter().flat_map(|ms| [ms - 1, ms]).filter(named) {
                    checked_past(&sample, advised_ms, true, now_ms).unwrap();
                    assert!(advised_ms.abs_diff(at_ms) <= error_ms.unsigned_abs() + 245_000, "seed {seed}");
                    (fewest, most) = (fewest.min(advised_ms), most.max(advised_ms));
                }
                refused += 1;
            }
            let [fewest, most] = [fewest, most].map(|ms| past(&sample, ms, now_ms).unwrap());
            assert!((fewest..=most).contains(&expected), "seed {seed}, {} ms", at_ms - START);
        }
        assert!(refused > 0, "seed {seed}");
    }
}

#[test]
fn only_a_time_with_a_fraction_stands_for_the_change_that_carries_it() {
    let mut sample = started();
    for now_ms in [START + 30_999, START + 40_000, START + 10_000, START + 90_000] {
        load(&mut sample, "p1", now_ms);
    }
    let results = [true, false].map(|has_fraction| checked_past(&sample, START + 30_999, has_fraction, START + 90_000));
    assert_eq!(results.map(|result| result.is_ok()), [true, false]);
}

#[test]
fn a_time_from_before_a_small_step_back_never_has_a_later_commit() {
    let mut sample = started();
    load(&mut sample, "p1", START + 1_000);
    let before = versions(sample.table());
    stepped(&mut sample, START + 50_000, START + 20_000, START + 20_000);
    load(&mut sample, "p1", START + 25_000);
    assert_eq!(past(&sample, START + 45_000, START + 90_000).unwrap(), before);
    assert!(checked_past(&sample, START + 45_000, false, START + 90_000).is_err(), "the clock showed it twice");
}

#[test]
fn a_commit_between_a_step_back_and_its_report_puts_the_times_before_the_step_in_doubt() {
    let mut sample = started();
    load(&mut sample, "p1", START + 10_000);
    stepped(&mut sample, START + 40_000, START + 10_500, START + 10_600);
    assert!(checked_past(&sample, START + 39_000, false, START + 90_000).is_err());
}

#[test]
fn a_time_that_the_clock_shows_again_is_refused_while_it_is_still_behind_the_log() {
    let mut sample = started();
    load(&mut sample, "p1", START + 50_000);
    stepped(&mut sample, START + 50_500, START + 5_000, START + 5_000);
    load(&mut sample, "p1", START + 6_000);
    assert!(checked_past(&sample, START + 20_000, false, START + 30_000).is_err());
}

#[test]
fn a_clock_that_is_behind_only_briefly_is_reported_also_a_day_after_another_step() {
    let (mut sample, now_ms) = (started(), START + DAY - 10_000);
    stepped(&mut sample, START + 1_000, START - 100_000, START - 100_000);
    (0..1_440).for_each(|minute| expire(&mut sample, START + minute * 60_000));
    stepped(&mut sample, now_ms, now_ms - 300_000, now_ms - 300_000);
    load(&mut sample, "p1", now_ms - 270_000);
    stepped(&mut sample, now_ms - 255_000, now_ms + 45_000, now_ms + 45_000);
    assert!(checked_past(&sample, now_ms + 15_000, false, now_ms + 50_000).is_err());
}

#[test]
fn a_step_is_what_the_monotonic_clock_does_not_explain() {
    let step =
        |elapsed_ms, after_ms| Step::between(50_000, elapsed_ms, after_ms).map(|step| (step.from_ms, step.to_ms));
    assert_eq!([step(1_000, 51_000), step(30_000, 80_000), step(30_000, 51_000)], [None; 3]);
    assert_eq!([step(1_000, 60_000), step(1_000, 40_000)], [Some((51_000, 60_000)), Some((50_000, 40_000))]);
}

#[test]
fn a_report_of_a_step_back_never_causes_a_jump_or_a_setback() {
    let (from_ms, small_ms, large_ms) = (START + 50_000, START + 20_000, START - HOUR);
    for (to_ms, logged_ms) in [(large_ms, large_ms), (small_ms, large_ms), (small_ms, FUTURE)] {
        let (mut reported, mut unreported) = (started(), started());
        stepped(&mut reported, from_ms, to_ms, logged_ms);
        expire(&mut unreported, logged_ms);
        assert_eq!(reported.state.history.clock(), unreported.state.history.clock());
    }
}

#[test]
fn a_second_step_back_does_not_hide_commits_that_are_dated_too_early() {
    let mut sample = started();
    expire(&mut sample, START + 60_000);
    stepped(&mut sample, START + 100_000, START - 200_000, START - 200_000);
    (-2..4).for_each(|minute| expire(&mut sample, START.saturating_add_signed(minute * 60_000)));
    load(&mut sample, "p1", START + 200_000);
    expire(&mut sample, START + 520_000);
    stepped(&mut sample, START + 530_000, START + 400_000, START + 400_000);
    load(&mut sample, "p1", START + 401_000);
    let refusal = checked_past(&sample, START + 402_000, false, START + 403_000).unwrap_err();
    assert!(refusal.to_string().contains("may have been behind"), "{refusal}");
}

#[test]
fn steps_back_to_one_time_add_up() {
    let mut sample = started();
    stepped(&mut sample, START + 1_000, START + 501_000, START + 501_000);
    let wrong_ms = START + 510_000;
    load(&mut sample, "p1", wrong_ms);
    (9..=20).for_each(|minute| expire(&mut sample, START + minute * 60_000));
    (0..5).for_each(|_| stepped(&mut sample, START + 1_230_000, START + 1_130_000, START + 1_130_000));
    assert!(after_lag(&sample, wrong_ms - 500_000).is_some_and(|later_ms| later_ms >= wrong_ms));
}

#[test]
fn small_steps_back_put_the_time_since_a_gap_in_doubt_once_they_add_up_to_over_a_minute() {
    let mut sample = started();
    stepped(&mut sample, START + 1_000, START + 201_000, START + 201_000);
    let wrong_ms = START + 210_000;
    load(&mut sample, "p1", wrong_ms);
    (4..=20).for_each(|minute| expire(&mut sample, START + minute * 60_000));
    for number in 0..4 {
        assert_eq!(after_lag(&sample, wrong_ms).is_some(), number > 1);
        let to_ms = START + 1_180_000 + number * 2_000;
        stepped(&mut sample, to_ms + 50_000, to_ms, to_ms);
    }
    assert!(after_lag(&sample, wrong_ms - 200_000).is_some_and(|later_ms| later_ms >= wrong_ms));
}

#[test]
fn steps_forward_in_quick_succession_add_up() {
    let mut sample = started();
    stepped(&mut sample, START + 1_000, START - 303_000, START - 303_000);
    (-4..10).for_each(|minute| expire(&mut sample, START.saturating_add_signed(minute * 60_000)));
    stepped(&mut sample, START + 541_000, START + 841_000, START + 841_000);
    stepped(&mut sample, START + 842_000, START + 846_000, START + 846_000);
    let earlier_ms = Lag::excluding_time(sample.state.history.clock().lags(), START + 400_000);
    assert!(earlier_ms.is_some_and(|ms| ms < START + 400_000 - 304_000), "{earlier_ms:?}");
}

#[test]
fn outages_alone_put_no_time_in_doubt() {
    let mut sample = started();
    (1..50).for_each(|step| expire(&mut sample, START + step * step * 20_000));
    assert_eq!(sample.state.history.clock().lags(), []);
}

#[test]
fn no_lag_is_forgotten_when_there_are_too_many() {
    let mut sample = started();
    let hours = || (1..400).map(|hour| START + hour * HOUR);
    for now_ms in hours().flat_map(|ms| [ms, ms - 5_000]) {
        expire(&mut sample, now_ms);
    }
    assert_eq!(sample.state.history.clock().lags().len(), 256);
    assert!(hours().all(|ms| after_lag(&sample, ms - 3_000).is_some_and(|later_ms| later_ms > ms)));
    assert_eq!(after_lag(&sample, START + 390 * HOUR + 1), None);
}

#[test]
fn a_backup_lies_strictly_between_the_commits_of_its_millisecond() {
    let mut sample = started();
    load(&mut sample, "p1", START);
    let job = JobId(sample.create(&stamped(START, Command::CreateBackup(sample.new_backup()))));
    load(&mut sample, "p1", START);
    assert_eq!((times(&sample), sample.state.backups[&job].times.created), (vec![START + 2, START], START + 1));
    let sample = archiving();
    let anchor = archive(&sample).unwrap().newest_anchor().unwrap();
    assert_eq!(sample.state.backups[&anchor.job].times.created, anchor.at_ms);
}

#[test]
fn a_correction_redates_the_journal_and_the_recycle_bin_and_ends_the_timeline() {
    let mut sample = archiving();
    load(&mut sample, "p1", START + 10);
    truncate(&mut sample, FUTURE);
    load(&mut sample, "p1", FUTURE + 1_000);
    truncate(&mut sample, START + 9_000);
    assert_eq!(times(&sample), [9_000, 8_999, 7_999, 10].map(|ms| START + ms));
    assert!(sample.state.bin.values().map(|entry| entry.dropped_ms).eq([START + 7_999, START + 9_000]));
    assert!(archive(&sample).unwrap().gap.is_some() && sample.state.history.clock.jumps.is_empty());
}

#[test]
fn a_long_shutdown_counts_after_a_day() {
    let mut sample = started();
    retain(&mut sample, "30 DAY", START);
    load(&mut sample, "p1", START + 10);
    assert_eq!(sample.state.history.clock.undisturbed_ms(FUTURE), START + 10);
    expire(&mut sample, FUTURE);
    for (now_ms, expected) in [(FUTURE + 23 * HOUR, 1), (FUTURE + 25 * HOUR, 2)] {
        idle(&mut sample, now_ms);
        assert_eq!(floor(&sample, now_ms), expected);
    }
}

#[test]
fn times_that_a_slow_clock_skipped_are_refused() {
    let mut sample = started();
    load(&mut sample, "p1", START - DAY);
    expire(&mut sample, START + 5_000);
    assert!(past(&sample, START, START + 5_000).is_err());
}

#[test]
fn after_a_future_run_a_backup_leaves_the_next_number_to_the_global_snapshot() {
    let mut sample = archiving();
    sample.state.backups.clear();
    sample.state.schedules.values_mut().for_each(|one| (one.sequence, one.spec.database) = (FUTURE, None));
    for change in [ScheduleChange::Run, ScheduleChange::Start { ticket: 2, backup: Box::new(sample.new_backup()) }] {
        sample.ok(&Command::Schedule { id: "s".to_owned(), change, now_ms: START });
    }
    assert_eq!(sample.state.find_schedule("s").unwrap().sequence, FUTURE + 2);
}
