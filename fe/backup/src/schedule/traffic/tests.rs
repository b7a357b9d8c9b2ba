//! The estimate against figures that were worked out on paper.

use super::change::{self, Change, Run};
use super::model::{Archive, Database, Drills, Retention, Settings};
use super::rows::{self, Inputs, Place, Traffic};
use crate::schedule::destination::Role;
use crate::schedule::policy::Period;
use crate::schedule::properties::Options;
use crate::schedule::timing::{Slots, mean_interval_ms};
use coffer_fe_meta::catalog::schedule::Timing;

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
const GB: u64 = 1 << 30;
const TB: u64 = 1 << 40;
const NOT_KNOWN: &str = "the rate of change is not known yet";

fn database(bytes: u64, daily: u64) -> Database {
    Database { bytes, change: Some(Change { bytes: daily, ms: DAY }) }
}

fn place(role: Role, policy: &[(Period, u64)]) -> Place<'_> {
    let retention = Retention { policy, is_pruned: role == Role::Copy || !policy.is_empty() };
    Place { name: if role == Role::First { "safe" } else { "offsite" }, role, retention, missing_bytes: 0 }
}

/// Daily backups of 100 GB, of which 1 GB changes a day.
fn daily(policy: &[(Period, u64)]) -> Inputs<'_> {
    Inputs {
        settings: Settings {
            interval_ms: DAY,
            full_every_runs: None,
            archive: None,
            verify_every_ms: None,
            drills: None,
            age_ms: 0,
        },
        databases: vec![database(100 * GB, GB)],
        first: place(Role::First, policy),
        second: None,
        is_paused: false,
        has_drill_limit: false,
        unreported_tablets: 0,
    }
}

/// The recommended schedule of `docs/concepts.md` with 5% of change a day, and room to drill a whole database.
fn recommended(bytes: u64) -> Inputs<'static> {
    let mut inputs = daily(&[(Period::Day, 14), (Period::Run, 24)]);
    inputs.settings.interval_ms = HOUR;
    inputs.settings.archive = Some(Archive { retention_ms: 7 * DAY, is_promised: true });
    inputs.settings.verify_every_ms = Some(7 * DAY);
    inputs.settings.drills = Some(Drills { every_ms: DAY, share: None, max_bytes: 50 * TB });
    let second = Some(place(Role::Copy, &[(Period::Day, 30)]));
    Inputs { databases: vec![database(bytes, bytes / 20)], second, ..inputs }
}

/// "repository ACTIVITY upload download" for each row, in whole `unit`s.
fn table(inputs: &Inputs<'_>, unit: u64) -> Vec<String> {
    let cell = |bytes: Option<u64>| bytes.map_or("?".to_owned(), |bytes| ((bytes + unit / 2) / unit).to_string());
    let line = |row: Traffic| {
        format!("{} {} {} {}", row.repository, row.activity, cell(row.upload_bytes), cell(row.download_bytes))
    };
    rows::of(inputs).into_iter().map(line).collect()
}

/// The first repository's row.
fn row(inputs: &Inputs<'_>, activity: &str) -> Traffic {
    rows::of(inputs).into_iter().find(|row| row.activity == activity).unwrap()
}

/// The GB that the first repository stores, as one pass that reads nothing ahead finds them.
fn stored(mut inputs: Inputs<'_>) -> u64 {
    inputs.settings.verify_every_ms = Some(inputs.settings.interval_ms);
    let passes = 30 * DAY / inputs.settings.interval_ms;
    (row(&inputs, "VERIFY").download_bytes.unwrap() / passes + GB / 2) / GB
}

#[test]
fn the_recommended_schedule_reads_petabytes_at_50_tb() {
    // A week reads 50 + 14 * 2.5 + 7 * 2.5 = 102.5 in safe, 142.5 in offsite, and 2 * 7 * 2.5 = 35 once more in each.
    let expected = [
        "safe BACKUP 75 0",
        "safe ARCHIVE 75 0",
        "safe COPY 0 150",
        "safe VERIFY 0 589",
        "safe DRILL 0 1500",
        "safe TOTAL 150 2239",
        "offsite COPY 150 0",
        "offsite VERIFY 0 761",
        "offsite DRILL 0 1500",
        "offsite TOTAL 150 2261",
    ];
    let inputs = recommended(50 * TB);
    assert_eq!(table(&inputs, TB), expected);
    assert_eq!(
        ["BACKUP", "VERIFY", "DRILL"].map(|activity| row(&inputs, activity).assumptions),
        [
            "720 runs of 1 database with 50.000 TB; 2.500 TB change a day, measured over at least 24.0 hours",
            "4.29 passes over the 102.500 TB that retention keeps, and 150.000 TB of new data once more",
            "30 drills of each database, of up to 50.000 TB each, by the backends' free space",
        ]
    );
}

#[test]
fn the_manual_has_the_figures_of_the_settings_that_it_recommends() {
    let mut large = recommended(50 * TB);
    large.settings.archive = Some(Archive { retention_ms: 2 * DAY, is_promised: true });
    large.settings.verify_every_ms = Some(14 * DAY);
    large.settings.drills = Some(Drills { every_ms: 7 * DAY, share: None, max_bytes: TB });
    // 30 / 14 passes over 50 + 35 + 5 and over 50 + 75 + 5, and 150 of new data in each.
    assert_eq!(table(&large, TB)[3..6], ["safe VERIFY 0 343", "safe DRILL 0 4", "safe TOTAL 150 497"]);
    assert_eq!(table(&large, TB)[7..], ["offsite VERIFY 0 429", "offsite DRILL 0 4", "offsite TOTAL 150 433"]);

    let columns = [table(&recommended(100 * GB), GB), table(&recommended(50 * TB), TB), table(&large, TB)];
    let manual = include_str!("../../../../../docs/concepts.md").replace([',', '`'], "");
    for (at, line) in columns[0].iter().enumerate() {
        let cells = columns.iter().zip(["GB", "TB", "TB"]).map(|(column, unit)| {
            let figures = column[at].split(' ').skip(2).zip(["up", "down"]).filter(|(figure, _)| *figure != "0");
            Vec::from_iter(figures.map(|(figure, way)| format!("{figure} {unit} {way}"))).join(" ")
        });
        let all = Vec::from_iter(line.split(' ').take(2).map(str::to_owned).chain(cells));
        let expected = format!("| {} |", all.join(" | "));
        assert!(manual.contains(&expected), "docs/concepts.md lacks {expected}");
    }
}

#[test]
fn what_is_not_set_moves_nothing_and_says_so() {
    let inputs = daily(&[(Period::Run, 7)]);
    let expected = ["BACKUP 30 0", "ARCHIVE 0 0", "COPY 0 0", "VERIFY 0 0", "DRILL 0 0", "TOTAL 30 0"];
    assert_eq!(table(&inputs, GB), expected.map(|line| format!("safe {line}")));
    assert!(rows::of(&inputs)[1..5].iter().all(|row| row.assumptions.ends_with(" is not set")));
}

#[test]
fn full_backups_are_uploaded_and_stored_whole() {
    let with = |runs| {
        let mut inputs = daily(&[(Period::Run, 10)]);
        (inputs.settings.full_every_runs, inputs.settings.verify_every_ms) = (Some(runs), Some(10 * DAY));
        inputs
    };
    // 6 full and 24 incremental backups. 3 passes over 100 + 2 * 100 + 8, each of which reads one snapshot ahead.
    assert_eq!(table(&with(5), GB)[5], "safe TOTAL 624 1224");
    // The same over 11 * 100, which does not depend on the change.
    let unmeasured = Inputs { databases: vec![Database { bytes: 100 * GB, change: None }], ..with(1) };
    assert_eq!(table(&unmeasured, GB)[5], "safe TOTAL 3000 3600");

    let runs = |key: &str, value: &str| {
        Options::parse(&[(key.to_owned(), value.to_owned())].into()).unwrap().full_every_runs(DAY)
    };
    assert_eq!([runs("type", "full"), runs("type", "incremental"), runs("full_every", "5")], [Some(1), None, Some(5)]);
    assert_eq!(["1 HOUR", "7 DAY", "36 HOUR"].map(|value| runs("full_every", value)), [1, 7, 2].map(Some));
}

#[test]
fn a_pass_takes_a_whole_number_of_runs() {
    let verified = |period_ms| {
        let mut inputs = daily(&[(Period::Run, 10)]);
        inputs.settings.verify_every_ms = Some(period_ms);
        table(&inputs, GB).swap_remove(3)
    };
    // Each run reads all 110 GB, and so nothing ahead.
    assert_eq!([verified(HOUR), verified(47 * HOUR)], ["safe VERIFY 0 3300"; 2]);
    assert_eq!(verified(2 * DAY), "safe VERIFY 0 1680");
}

#[test]
fn a_pass_in_which_everything_changes_reads_one_snapshot_ahead_and_keeps_it() {
    let mut inputs = Inputs { databases: vec![database(90 * GB, 20 * GB)], ..daily(&[(Period::Run, 10)]) };
    inputs.settings.verify_every_ms = Some(30 * DAY);
    // 90 + 10 * 20 by the rule, 90 more for 20 of the 30 days, and 90 ahead.
    assert_eq!(table(&inputs, GB)[3], "safe VERIFY 0 440");
}

#[test]
fn a_repository_stores_the_changes_that_its_rules_reach() {
    assert_eq!(stored(daily(&[(Period::Hour, 5)])), 105, "a period has at most one run");
    assert_eq!(stored(daily(&[(Period::Week, 4), (Period::Day, 14)])), 128);
    // Each of the two years adds a whole snapshot, and not 365 GB.
    assert_eq!(stored(daily(&[(Period::Year, 2)])), 300);

    let archived = |policy: &'static [(Period, u64)], days: u64, is_promised| {
        let mut inputs = daily(policy);
        inputs.settings.archive = Some(Archive { retention_ms: days * DAY, is_promised });
        inputs.settings.age_ms = 85 * DAY;
        inputs
    };
    assert_eq!(stored(archived(&[(Period::Run, 2)], 35, false)), 100 + 2 + 2);
    assert_eq!(stored(archived(&[(Period::Run, 2)], 10, true)), 100 + 15 + 15);
    assert_eq!(stored(archived(&[(Period::Run, 50)], 35, false)), 100 + 50 + 35);
    // Without rules, the first repository is never pruned, but a copy's archive is.
    assert_eq!(stored(archived(&[], 10, true)), 100 + 100 + 100);
    assert_eq!(stored(Inputs { first: place(Role::Copy, &[]), ..archived(&[], 10, true) }), 100 + 100 + 10);
}

#[test]
fn the_limit_of_a_drill_applies_to_each_of_a_thousand_databases() {
    let mut inputs = daily(&[]);
    inputs.databases = [vec![database(GB, 0); 999], vec![database(TB, 0)]].concat();
    inputs.settings.drills = Some(Drills { every_ms: 10 * DAY, share: None, max_bytes: 101 * GB });
    assert_eq!(table(&inputs, GB)[4], "safe DRILL 0 3300");
}

#[test]
fn an_unknown_change_is_no_zero() {
    let mut inputs = recommended(70 * GB);
    (inputs.databases[0].change, inputs.first.missing_bytes, inputs.is_paused) = (None, 70 * GB, true);
    let expected = ["BACKUP ? 0", "ARCHIVE ? 0", "COPY 0 ?", "VERIFY 0 ?", "DRILL 0 2100", "TOTAL ? ?"];
    assert_eq!(table(&inputs, GB)[..6], expected.map(|line| format!("safe {line}")));
    assert!(rows::of(&inputs).iter().all(|row| row.assumptions.starts_with(NOT_KNOWN) == (row.activity != "DRILL")));
    assert!(row(&inputs, "VERIFY").assumptions.contains("at least 300.000 GB"));
    let total = row(&inputs, "TOTAL").assumptions;
    assert!(total.contains("paused") && total.contains("the first backup moves another 70.000 GB"), "{total}");

    inputs.databases.clear();
    assert_eq!(row(&inputs, "BACKUP").upload_bytes, None);
}

#[test]
fn a_small_new_database_does_not_hide_the_estimate_for_the_others() {
    let mut inputs = daily(&[]);
    inputs.databases.push(Database { bytes: 11 * GB, change: None });
    let backups = row(&inputs, "BACKUP");
    assert_eq!(backups.upload_bytes, Some(30 * GB));
    assert!(backups.assumptions.contains("the change of 1 database with 11.000 GB is left out"), "{backups:?}");
    inputs.databases[1].bytes = 12 * GB;
    assert_eq!(row(&inputs, "BACKUP").upload_bytes, None);
}

/// An incremental backup that began a second after this hour.
fn run(hour: u64, new_bytes: u64) -> Run {
    Run { time_ms: hour * HOUR + 1_000, new_bytes: Some(new_bytes), previous_ms: None }
}

/// The bytes and minutes that count of an hourly schedule whose timing was set at hour 10.
fn measured(runs: &[Run]) -> Option<(u64, u64)> {
    let slots = Slots { timing: &Timing::Cron("0 * * * *".to_owned()), zone: "UTC", origin_ms: 10 * HOUR };
    change::measure(runs, slots, HOUR).map(|Change { bytes, ms }| (bytes, ms / MINUTE))
}

#[test]
fn only_the_newest_consecutive_runs_measure_the_change() {
    assert_eq!([measured(&[]), measured(&[run(20, 900)])], [None; 2], "a first backup uploads everything");
    assert_eq!(measured(&[run(21, 0), run(20, 900)]), Some((0, 60)));
    assert_eq!(measured(&[run(73, 1), run(72, 2), run(71, 4), run(47, 8), run(23, 16)]), Some((3, 120)));
    assert_eq!(measured(&[run(11, 1), run(10, 2), run(9, 4), run(8, 8)]), Some((1, 60)), "the timing was another");
    let full = Run { new_bytes: None, ..run(22, 0) };
    assert_eq!(measured(&[run(23, 1), full, run(21, 4), run(20, 900)]), Some((5, 120)));
    assert_eq!(measured(&[full, run(21, 900)]), None);
    let by_hand = Run { time_ms: 20 * HOUR + MINUTE, ..run(0, 0) };
    assert_eq!(measured(&[by_hand, run(20, 900)]), None);
    assert_eq!(measured(&Vec::from_iter((10..900).rev().map(|hour| run(hour, 1)))), Some((168, 168 * 60)));
}

#[test]
fn a_run_counts_for_the_time_since_the_one_before_it_even_if_that_has_expired() {
    let after = |minutes: u64, run: Run| Run { previous_ms: Some(run.time_ms - minutes * MINUTE), ..run };
    assert_eq!(measured(&[run(47, 5), run(23, 900)]), None, "after an expiry or after a pause?");
    assert_eq!(measured(&[after(60, run(47, 5)), after(60, run(23, 7))]), Some((5, 60)));
    assert_eq!(measured(&[after(1_440, run(47, 5)), run(23, 900)]), Some((5, 1_440)));
    // The archive has asked for a snapshot every 20 minutes.
    assert_eq!(measured(&[after(20, run(22, 1)), after(20, run(21, 2)), run(20, 4)]), Some((3, 40)));
    assert_eq!(measured(&[run(20, 1), run(21, 2)]), None, "the clock went back");
}

#[test]
fn a_cron_expression_has_a_mean_interval() {
    let mean = |text: &str| mean_interval_ms(&Timing::Cron(text.to_owned()), 20_000 * DAY + 5 * HOUR).unwrap();
    assert_eq!(["* * * * * *", "0 * * * *", "30 2 * * *", "@weekly"].map(mean), [1_000, HOUR, DAY, 7 * DAY]);
    assert_eq!(mean("*/30 9-12 * * MON-FRI"), 7 * DAY / 40);
    assert_eq!([mean("0 0 1 * *") / DAY, mean("0 0 29 2 *") / DAY], [30, 1_456]);
    assert_eq!(mean_interval_ms(&Timing::Every { count: 90, unit: "MINUTE".to_owned() }, 0).unwrap(), 90 * MINUTE);
}
