//! Examples of the retention rules, and random histories judged by a model that compares every pair of snapshots.

use super::*;
use coffer_repo::PartitionSummary;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const DAY_MS: u64 = 86_400_000;
/// Monday, 2 March 2026.
const START_MS: u64 = 1_772_409_600_000;

#[derive(Debug)]
struct Snapshot {
    label: String,
    extent: Extent,
    time_ms: u64,
    is_sound: bool,
    has_data: bool,
    tables: Vec<TableSummary>,
}

/// `tables` is written like "orders:a,b users:u". A leading "*" marks a backup of the whole database.
fn snapshot(day: f64, tables: &str) -> Snapshot {
    let partition = |name: &str| PartitionSummary { id: 0, name: name.to_owned(), version: 2, tablets: 1 };
    let table = |text: &str| {
        let (name, partitions) = text.split_once(':').unwrap();
        TableSummary {
            id: 0,
            name: name.to_owned(),
            partitions: partitions.split_terminator(',').map(partition).collect(),
        }
    };
    let extent = if tables.starts_with('*') { Extent::WholeDatabase } else { Extent::Unknown };
    let tables = tables.trim_start_matches('*').split_whitespace().map(table).collect();
    Snapshot {
        label: day.to_string(),
        extent,
        time_ms: START_MS + (day * DAY_MS as f64) as u64,
        is_sound: true,
        has_data: true,
        tables,
    }
}

fn policy(rules: &[(Period, u32)], release_after_days: Option<u64>) -> Policy {
    let release_after_ms = release_after_days.map(|days| days * DAY_MS);
    Policy { rules: rules.to_vec(), release_after_ms, zone: TimeZone::UTC, now_ms: START_MS + 100 * DAY_MS }
}

fn decisions(series: &[Snapshot], policy: &Policy) -> Vec<Decision> {
    let candidates = series.iter().map(|Snapshot { label, extent, time_ms, is_sound, has_data, tables }| Candidate {
        backup: (label, ""),
        meta: tables.is_empty().then_some("functions"),
        extent: *extent,
        time_ms: *time_ms,
        is_sound: *is_sound,
        has_data: *has_data,
        tables,
    });
    decide(&Vec::from_iter(candidates), policy)
}

fn kept(series: &[Snapshot], policy: &Policy) -> Vec<usize> {
    let decided = decisions(series, policy).into_iter().enumerate();
    decided.filter(|(_, decision)| matches!(decision, Decision::Keep(_))).map(|(at, _)| at).collect()
}

#[test]
fn rules_keep_each_table_of_a_period() {
    let nightly: Vec<_> = (0..40).map(|day| snapshot(f64::from(day), "t:p")).collect();
    assert_eq!(kept(&nightly, &policy(&[(Period::Snapshot, 2), (Period::Week, 3)], None)), [27, 34, 38, 39]);
    assert_eq!(kept(&nightly, &policy(&[(Period::Month, 5)], None)), [29, 39]);
    assert_eq!(kept(&nightly, &policy(&[(Period::Year, 5)], None)), [39]);
    let by_table = [(0.1, "a:p"), (0.2, "b:p"), (1.1, "a:p"), (1.2, "a:p"), (1.3, "b:p"), (2.1, "a:p"), (2.2, "b:p")];
    let by_table = by_table.map(|(day, tables)| snapshot(day, tables));
    assert_eq!(kept(&by_table, &policy(&[(Period::Day, 2)], None)), [3, 4, 5, 6]);
    assert_eq!(kept(&by_table, &policy(&[(Period::Hour, 3)], None)), [1, 2, 3, 4, 5, 6]);
    let at_noon = [(0.1, "t:a,b,c"), (0.5, "t:c"), (1.1, "t:a,b,c"), (1.4, "t:c"), (1.5, "t:c"), (2.1, "t:a,b,c")];
    assert_eq!(
        kept(&at_noon.map(|(day, tables)| snapshot(day, tables)), &policy(&[(Period::Day, 3)], None)),
        [0, 1, 2, 4, 5]
    );
    let late = [snapshot(0.5, "t:p"), snapshot(0.9, "t:p")];
    let shanghai = Policy { zone: TimeZone::fixed(jiff::tz::offset(8)), ..policy(&[(Period::Day, 2)], None) };
    assert_eq!((kept(&late, &policy(&[(Period::Day, 2)], None)), kept(&late, &shanghai)), (vec![1], vec![0, 1]));
}

#[test]
fn only_sound_snapshots_with_rows_and_a_past_date_take_the_place_of_others() {
    let old = || [snapshot(0.0, "t:p"), snapshot(1.0, "t:p")].into_iter();
    let unsound = Snapshot { is_sound: false, ..snapshot(2.0, "t:p") };
    for newest in [unsound, Snapshot { has_data: false, ..snapshot(2.0, "t:p") }, snapshot(200.0, "t:p")] {
        let series: Vec<_> = old().chain([newest]).collect();
        for rules in [&[][..], &[(Period::Snapshot, 1)]] {
            assert_eq!(kept(&series, &policy(rules, Some(1))), [1, 2], "{series:?}");
        }
    }
}

#[test]
fn the_age_option_releases_dropped_partitions_but_no_table_and_no_base_of_partition_backups() {
    let sliding = [snapshot(0.0, "t:a,b,c"), snapshot(90.0, "t:b,c,d"), snapshot(99.0, "*t:c,d,e")];
    let reason = Reason::Partition { table: "t".to_owned(), partition: "a".to_owned(), is_dropped: true };
    assert_eq!(decisions(&sliding, &policy(&[], None))[0], Decision::Keep(reason));
    assert_eq!(kept(&sliding, &policy(&[], Some(30))), [1, 2]);
    assert_eq!(kept(&sliding, &policy(&[], Some(10))), [2]);
    let partial = [snapshot(0.0, "t:a,b,c"), snapshot(1.0, "t:d"), snapshot(2.0, "t:e")];
    assert_eq!(kept(&partial, &policy(&[], Some(1))), [0, 1, 2]);
    let single = [snapshot(0.0, "t:b"), snapshot(1.0, "t:c"), snapshot(2.0, "t:d")];
    assert_eq!(kept(&single, &policy(&[], Some(1))), [0, 1, 2]);
    let damaged = Snapshot { is_sound: false, ..snapshot(90.0, "t:a,b,c,d") };
    let after_damage = [snapshot(0.0, "t:a,b,c,d"), damaged, snapshot(97.0, "*t:c,d")];
    assert_eq!(kept(&after_damage, &policy(&[], Some(90))), [0, 1, 2]);
    let released = Replaced { by: [2].into(), released: vec!["t.a".to_owned(), "t.b".to_owned()] };
    assert_eq!(decisions(&after_damage, &policy(&[], Some(5)))[0], Decision::Replace(released));
    let definitions = Snapshot { has_data: false, ..snapshot(95.0, "t:a,b,c,d") };
    let after_definitions = [snapshot(0.0, "t:a,b,c,d"), definitions, snapshot(99.0, "*t:b,c,d")];
    assert_eq!(kept(&after_definitions, &policy(&[], Some(90))), [0, 1, 2]);
    assert_eq!(kept(&after_definitions, &policy(&[], Some(3))), [2]);
    let other_table = [snapshot(0.0, "t:a u:a"), snapshot(1.0, "*t:a")];
    assert_eq!(decisions(&other_table, &policy(&[], Some(1)))[0], Decision::Keep(Reason::Table("u".to_owned())));
}

#[test]
fn a_partition_that_came_back_after_the_whole_backup_is_not_released() {
    let series = [snapshot(0.0, "*t:a"), snapshot(1.0, "t:b"), snapshot(2.0, "t:a")];
    assert_eq!(kept(&series, &policy(&[], Some(1))), [1, 2]);
}

#[test]
fn a_released_table_keeps_only_its_last_snapshot() {
    let series = [snapshot(0.0, "t:a u:a"), snapshot(1.0, "t:a u:a"), snapshot(2.0, "*t:a"), snapshot(3.0, "t:a")];
    assert_eq!(kept(&series, &policy(&[(Period::Day, 2)], None)), [0, 1, 2, 3]);
    assert_eq!(kept(&series, &policy(&[(Period::Day, 2)], Some(30))), [1, 2, 3]);
}

#[test]
fn two_copies_of_a_backup_count_once() {
    let series = [0.0, 1.0, 2.0, 2.0].map(|day| snapshot(day, "t:p"));
    assert_eq!(kept(&series, &policy(&[(Period::Snapshot, 2)], None)), [1, 3]);
}

fn random_snapshot(random: &mut StdRng, day: u32) -> Snapshot {
    let mut tables = String::new();
    for table in ["a", "b", "c"] {
        let partitions: String = ["1,", "2,", "3,", "4,"].into_iter().filter(|_| random.random_bool(0.7)).collect();
        tables.extend(random.random_bool(0.7).then(|| format!("{table}:{partitions} ")));
    }
    Snapshot {
        is_sound: random.random_bool(0.8),
        has_data: random.random_bool(0.9),
        ..snapshot(f64::from(day), &tables)
    }
}

/// Each table, and each partition with rows. A snapshot without tables holds other objects, such as functions.
fn holdings(one: &Snapshot) -> Vec<String> {
    let partitions = one.tables.iter().filter(|_| one.has_data);
    let partitions = partitions
        .flat_map(|table| table.partitions.iter().map(|partition| format!("{}.{}", table.name, partition.name)));
    let tables = one.tables.iter().map(|table| table.name.clone());
    tables.chain(partitions).chain(one.tables.is_empty().then(|| "functions".to_owned())).collect()
}

#[test]
fn exactly_those_go_whose_every_table_and_partition_has_a_later_sound_snapshot() {
    for seed in coffer_stdx::testing::seeds(500) {
        let random = &mut StdRng::seed_from_u64(seed);
        let series: Vec<_> = (0..random.random_range(1..12)).map(|day| random_snapshot(random, day)).collect();
        let last = random.random_range(0..3);
        let rules = Vec::from_iter((last > 0).then_some((Period::Snapshot, last)));
        let decided = decisions(&series, &policy(&rules, None));
        for (at, one) in series.iter().enumerate() {
            let later = || series.iter().enumerate().skip(at + 1).filter(|(_, other)| other.is_sound);
            let newest_with =
                |name: &String| later().rfind(|(_, other)| holdings(other).contains(name)).map(|(at, _)| at);
            let has_tables = series.iter().any(|other| !other.tables.is_empty());
            let is_recent =
                later().filter(|(_, other)| other.has_data && other.tables.is_empty() != has_tables).count()
                    < last as usize;
            let replacing: Option<BTreeSet<usize>> = holdings(one).iter().map(newest_with).collect();
            match replacing.filter(|_| !is_recent) {
                Some(by) => {
                    assert!(by.iter().all(|other| matches!(decided[*other], Decision::Keep(_))), "seed {seed}, {at}");
                    assert_eq!(
                        decided[at],
                        Decision::Replace(Replaced { by, released: Vec::new() }),
                        "seed {seed}, {at}"
                    );
                }
                None => assert!(matches!(decided[at], Decision::Keep(_)), "seed {seed}, {at}"),
            }
        }
    }
}
