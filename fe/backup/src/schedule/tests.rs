//! Timing, planning and retention against the real state machine, with a simulated clock.

mod ledgers;
mod promise;
mod reasons;
mod retention_model;

use super::destination::{Destination, Role};
use super::planner::{MAX_JOBS_PER_SCHEDULE, Planner, Step, Task};
use super::properties::{self, Options};
use super::retention::plan::{Plan, Rules};
use super::retention::{self, Period};
use super::{ownership, rotation, statement, timing};
use coffer_fe_meta::apply::apply;
use coffer_fe_meta::catalog::cluster::Access;
use coffer_fe_meta::catalog::copy::ScheduleCopies;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::job::JobError;
use coffer_fe_meta::catalog::schedule::{Schedule, ScheduleSpec, Selection, Success, Target, Timing};
use coffer_fe_meta::command::{Command, LedgerChange, NewBackup, NewRepository, Outcome, ScheduleChange};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_fe_meta::{feature_version, fixtures};
use coffer_fe_sql::ast::Properties;
use coffer_proto::ids::{DbId, JobId};
use coffer_repo::layout::{check_label, timestamp_text};
use coffer_repo::{Content, Listed, ScheduleTag, SnapshotEntry, SnapshotId, SnapshotStatus, SnapshotSummary, Tally};
use coffer_stdx::testing::seeds;
use std::collections::BTreeSet;

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

fn at(utc: &str) -> u64 {
    format!("{utc}:00Z").parse::<jiff::Timestamp>().unwrap().as_millisecond().cast_unsigned()
}

fn random(seed: &mut u64, below: u64) -> u64 {
    *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    (*seed >> 24) % below
}

fn property(key: &str, value: &str) -> Properties {
    Properties::from([(key.to_owned(), value.to_owned())])
}

/// Databases `d0`, `d1`, ... and an hourly schedule `s` for all of them, created at time 0.
fn cluster(databases: u64) -> State {
    let mut state = State { rules: feature_version::KNOWN, ..State::default() };
    for id in 0..databases {
        let sample = fixtures::database(vec![fixtures::table("t", &["t"])]);
        state.databases.insert(DbId(id), Database { id: DbId(id), name: format!("d{id}"), ..sample });
    }
    let repository = NewRepository {
        name: "r".to_owned(),
        remote_name: "r".to_owned(),
        read_only: false,
        access: Access::Local,
        location: "file:///r".to_owned(),
        properties: Properties::new(),
        now_ms: 0,
        limits: None,
    };
    apply(&mut state, &Command::CreateRepository(repository)).into_result().unwrap();
    let spec = ScheduleSpec {
        name: "s".to_owned(),
        database: None,
        repository: state.repository("r").unwrap().id,
        selection: Selection::default(),
        timing: Timing::Every { count: 1, unit: "HOUR".to_owned() },
        properties: Properties::new(),
    };
    apply(&mut state, &command(ScheduleChange::Create(Box::new(spec)), 0)).into_result().unwrap();
    state
}

fn record(state: &State) -> &Schedule {
    state.find_schedule("s").unwrap()
}

fn command(change: ScheduleChange, now_ms: u64) -> Command {
    Command::Schedule { id: "id".to_owned(), change, now_ms }
}

fn proposal(state: &State, task: &Task, now_ms: u64) -> Command {
    let change = match task.step.clone() {
        Step::Advance { revision, fire } => ScheduleChange::Advance { revision, fire },
        Step::Retain { sequence } => ScheduleChange::Retained { sequences: vec![sequence], error: None, retry: false },
        Step::Verify => {
            let spec = rotation::next_turn(record(state), now_ms, 600).unwrap();
            return Command::Verify { change: coffer_fe_meta::command::VerifyChange::Create(spec), now_ms };
        }
        Step::Start { database, ticket } if database == coffer_fe_meta::catalog::schedule::GLOBAL => {
            ScheduleChange::GlobalDone { ticket, label: "global".to_owned(), sequence: now_ms }
        }
        Step::Start { database, ticket } => {
            let backup = serde_json::json!({
                "db": state.database(&database).unwrap().id, "repository": record(state).spec.repository,
                "label": "l", "objects": [], "timestamp": "", "timeout_s": 600, "pack_prefix": "ab", "now_ms": now_ms,
            });
            ScheduleChange::Start { ticket, backup: Box::new(serde_json::from_value::<NewBackup>(backup).unwrap()) }
        }
    };
    command(change, now_ms)
}

/// Executes everything that a new leader plans, and returns the number of jobs started.
fn lead(state: &mut State, now_ms: u64) -> usize {
    let before = state.active_jobs().count();
    while let Some(task) = Planner::default().plan(state, now_ms, 0).first() {
        let command = proposal(state, task, now_ms);
        apply(state, &command).into_result().unwrap();
    }
    state.active_jobs().count() - before
}

fn end_jobs(state: &mut State) {
    let jobs: Vec<JobId> = state.active_jobs().map(|job| job.id()).collect();
    for job in jobs {
        let error = JobError { kind: "CANCELLED".to_owned(), message: String::new() };
        apply(state, &Command::CancelJob { job, error, now_ms: 1 }).into_result().unwrap();
    }
}

#[test]
fn stalled_jobs_free_their_slots_and_give_way_to_another_repository() {
    use coffer_fe_meta::catalog::job_condition::{ConditionChange, Stall};
    let mut state = cluster(30);
    let mut started = Vec::new();
    for _ in 0..5 {
        started.push(lead(&mut state, HOUR));
        for job in state.active_jobs().map(|job| job.id()).collect::<Vec<_>>() {
            let error = JobError { kind: "UNAVAILABLE".to_owned(), message: "safe mode".to_owned() };
            let change = ConditionChange::Stall(Stall { since_ms: 1, error, awaits_backend: false });
            apply(&mut state, &Command::JobCondition { job, change }).into_result().unwrap();
        }
    }
    assert_eq!(started, [4, 4, 4, 4, 0]);

    let database = state.backups.values().next().unwrap().db_name.clone();
    let targets = [(database.clone(), Target { ticket: Some(1), ..Target::default() })].into();
    let mut other = Schedule { id: "other".to_owned(), targets, ..record(&state).clone() };
    other.spec.name = "other".to_owned();
    state.schedules.insert(other.id.clone(), other.clone());
    assert_eq!(Planner::default().plan(&state, HOUR, 0), [], "the same repository would stall again");
    let problem = crate::status::runs::problem(&state, &other, &database).unwrap();
    assert!(problem.message.starts_with("the run waits for backup job") && problem.message.ends_with("safe mode"));
    other.spec.repository.0 += 1;
    state.schedules.insert(other.id.clone(), other);
    let start = Task { schedule: "other".to_owned(), step: Step::Start { database, ticket: 1 } };
    assert_eq!(Planner::default().plan(&state, HOUR, 0), [start]);
    let job = *state.backups.keys().next().unwrap();
    let change = ConditionChange::Stall(Stall { awaits_backend: true, ..state.stall(job).unwrap().clone() });
    apply(&mut state, &Command::JobCondition { job, change }).into_result().unwrap();
    assert_eq!(Planner::default().plan(&state, HOUR, 0), [], "another repository does not help against a dead backend");
}

#[test]
fn a_stalled_run_that_gave_way_repeats_only_after_its_cleanup() {
    use coffer_fe_meta::catalog::job_condition::{ConditionChange, Stall};
    let mut state = cluster(1);
    lead(&mut state, HOUR);
    let job = state.active_jobs().next().unwrap().id();
    let error = JobError { kind: "UNAVAILABLE".to_owned(), message: "safe mode".to_owned() };
    let manual = serde_json::json!({
        "db": 0, "repository": record(&state).spec.repository,
        "label": "manual", "objects": [], "timestamp": "", "timeout_s": 600, "pack_prefix": "cd", "now_ms": HOUR,
    });
    for command in [
        Command::JobCondition {
            job,
            change: ConditionChange::Stall(Stall { since_ms: 1, error, awaits_backend: false }),
        },
        Command::CreateBackup(serde_json::from_value(manual).unwrap()),
    ] {
        apply(&mut state, &command).into_result().unwrap();
    }
    end_jobs(&mut state);
    assert_eq!(lead(&mut state, HOUR), 0);
    apply(&mut state, &Command::JobCleaned { job }).into_result().unwrap();
    assert_eq!(lead(&mut state, HOUR), 1);
}

#[test]
fn cron_slots_follow_the_zone_through_daylight_saving_changes() {
    // Berlin's clocks change at 01:00 UTC after both start times. `slots` are the run times in minutes after the start.
    let (spring, autumn) = ("2024-03-30T23:59", "2024-10-26T23:59");
    for (cron, zone, start, slots) in [
        ("30 2 * * *", "Europe/Berlin", spring, [61, 1_471, 2_911]),
        ("0,30 2,3 * * *", "Europe/Berlin", spring, [61, 91, 1_441]),
        ("0 * * * *", "Europe/Berlin", spring, [1, 61, 121]),
        ("30 2 * * *", "Europe/Berlin", autumn, [31, 1_531, 2_971]),
        ("30 2 * * *", "Europe/Berlin", "2024-10-27T01:10", [1_460, 2_900, 4_340]),
        ("0 * * * *", "Europe/Berlin", autumn, [1, 61, 121]),
        ("*/30 * * * *", "Europe/Berlin", "2024-10-27T00:30", [30, 60, 90]),
        ("@daily", "+08:00", spring, [961, 2_401, 3_841]),
    ] {
        let mut schedule = record(&cluster(0)).clone();
        schedule.spec.timing = Timing::Cron(cron.to_owned());
        schedule.spec.properties = property("time_zone", zone);
        schedule.cursor_ms = at(start);
        for minutes in slots {
            schedule.cursor_ms = timing::next_slot(&schedule).unwrap();
            assert_eq!(schedule.cursor_ms, at(start) + minutes * MINUTE, "{cron} from {start}");
        }
    }
}

#[test]
fn bad_timings_and_properties_are_refused() {
    for cron in ["", "* * *", "61 * * * *", "*/0 * * * *", "0 0 30 2 *", "0 0 0 1 1 * 2030", "@reboot", "* * * * é"] {
        assert!(timing::check(&Timing::Cron(cron.to_owned()), DAY).is_err(), "{cron}");
    }
    timing::check(&Timing::Cron("0 0 29 2 *".to_owned()), DAY).unwrap();
    for cron in ["*/90 * * * *", "0 1,0-23/36 * * *", "*/61 * * * * *"] {
        assert!(
            timing::check(&Timing::Cron(cron.to_owned()), DAY).unwrap_err().to_string().contains("EVERY"),
            "{cron}"
        );
    }
    for count in [0, 1_000, u64::MAX] {
        assert!(timing::check(&Timing::Every { count, unit: "WEEK".to_owned() }, DAY).is_err());
    }
    for key in ["keep_last", "keep_yearly", "full_every", "timeout", "type", "time_zone", "colour"] {
        for value in ["", "0", "-1", "1.5", "0d", "7 moons", "99999999999999999999"] {
            assert!(properties::for_create(&property(key, value)).unwrap_err().message().contains(key), "{value}");
        }
        assert_eq!(properties::for_alter(&property(key, "")).is_ok(), key != "colour");
    }
    assert_eq!(properties::for_create(&property("KEEP_Last", " 3 ")).unwrap(), property("keep_last", "3"));
}

#[test]
fn full_every_counts_runs_or_time() {
    for (value, incrementals, now_ms, full) in [
        ("3", 1, 0, false),
        ("3", 2, 0, true),
        ("7d", 99, 106 * DAY, false),
        ("7 DAY", 0, 107 * DAY - 900, true),
        ("7d", 0, DAY, true),
    ] {
        let options = Options::parse(&property("full_every", value)).unwrap();
        let target = Target { incrementals, full_ms: Some(100 * DAY), ..Target::default() };
        assert_eq!(options.needs_full(&target, now_ms), full, "{value} {incrementals} {now_ms}");
        assert!(options.needs_full(&Target::default(), now_ms));
    }
    assert!(!Options::default().needs_full(&Target::default(), 0));
}

#[test]
fn labels_are_valid_for_any_name() {
    assert_eq!(statement::label("s", "shop", at("2026-03-01T14:00"), 255), "s_shop_20260301T140000Z_000000ff");
    for name in ["a".repeat(64), "库".repeat(64), format!("a{}", "𠀀".repeat(63)), "a/b c".to_owned()] {
        let label = statement::label(&name, &name, DAY, u32::MAX);
        check_label(&label).unwrap();
        assert!(label.starts_with(&statement::label_part(&name)));
    }
}

#[test]
fn missed_slots_collapse_and_the_schedule_survives_clock_jumps() {
    let mut state = cluster(1);
    for (now_ms, jobs) in [
        (HOUR - 1, 0),
        (HOUR, 1),
        (HOUR - MINUTE, 0),
        (HOUR, 0),
        (9 * HOUR, 1),
        (9 * HOUR + 1, 0),
        (9_000 * DAY, 1),
        (9 * HOUR + MINUTE, 0),
        (10 * HOUR, 1),
    ] {
        assert_eq!(lead(&mut state, now_ms), jobs, "at {now_ms}");
        end_jobs(&mut state);
    }
    apply(&mut state, &command(ScheduleChange::Pause, 10 * HOUR));
    assert_eq!(lead(&mut state, DAY), 0);
    apply(&mut state, &command(ScheduleChange::Resume, DAY));
    assert_eq!((lead(&mut state, DAY), lead(&mut state, DAY + HOUR)), (0, 1));
}

#[test]
fn each_slot_runs_once_despite_lost_late_and_repeated_proposals() {
    for seed in seeds(200) {
        let (mut state, mut rng, mut sent) = (cluster(1), seed, Vec::new());
        for slot in 1..=10 {
            let mut jobs = 0;
            for _ in 0..random(&mut rng, 20) {
                // Each iteration has a new leader with a skewed clock.
                let now_ms = slot * HOUR - MINUTE + random(&mut rng, 5 * MINUTE);
                for task in Planner::default().plan(&state, now_ms, 0) {
                    sent.push(proposal(&state, &task, now_ms));
                }
                if let Some(command) = sent.iter().rev().nth(random(&mut rng, 6) as usize) {
                    jobs += usize::from(matches!(apply(&mut state, command), Outcome::Created(_)));
                    end_jobs(&mut state);
                }
            }
            assert_eq!(jobs + lead(&mut state, slot * HOUR + 5 * MINUTE), 1, "seed {seed}, slot {slot}");
            end_jobs(&mut state);
        }
    }
}

#[test]
fn databases_take_turns_within_the_job_limit() {
    let mut state = cluster(10);
    for slot in 1..=3 {
        assert_eq!(lead(&mut state, slot * HOUR), MAX_JOBS_PER_SCHEDULE);
        end_jobs(&mut state);
    }
    assert_eq!(state.backups.values().map(|job| job.db).collect::<BTreeSet<_>>().len(), 10);
}

#[test]
fn retention_waits_up_to_a_minute_for_the_rest_of_a_long_run() {
    let is_due = |databases, finished_ms, now_ms| {
        let mut state = cluster(databases);
        apply(&mut state, &command(ScheduleChange::Run, 0)).into_result().unwrap();
        let target = state.schedules.get_mut(&"id".to_owned()).unwrap().targets.get_mut("d0").unwrap();
        target.success = Some(Success { had_tables: true, label: "l".to_owned(), sequence: 1, finished_ms });
        (target.ticket, target.retention_pending) = (None, true);
        Planner::default().plan(&state, now_ms, 0).iter().any(|task| matches!(task.step, Step::Retain { .. }))
    };
    assert!(!is_due(10, 1_000, 60_999));
    assert!(is_due(10, 1_000, 61_000));
    assert!(is_due(10, DAY, 1_000), "the clock was set back");
    assert!(is_due(4, 1_000, 1_000), "the run is about to end");
}

#[test]
fn a_failed_submit_backs_off_and_lets_other_databases_run() {
    let mut state = cluster(5);
    apply(&mut state, &command(ScheduleChange::Run, 0));
    let mut planner = Planner::default();
    let failing = planner.plan(&state, 0, 0).remove(0);
    planner.ended(failing.clone(), false, 0);
    let fifth = planner.plan(&state, 0, 999).remove(0);
    assert_ne!(fifth, failing);
    planner.ended(fifth, false, 999);
    assert_eq!(planner.plan(&state, 0, 1_000), [failing]);
}

#[test]
fn verification_turns_cover_all_positions_once_per_period_and_a_cancelled_one_is_repeated() {
    use coffer_fe_meta::catalog::verify::{Checkpoint, Share, VerifyResult};
    use coffer_fe_meta::command::VerifyChange;
    let (mut state, mut next, mut completed) = (cluster(0), 0, Vec::new());
    apply(&mut state, &command(ScheduleChange::Alter { timing: None, properties: property("verify_every", "4h") }, 0));
    for slot in 1..=12 {
        assert_eq!(lead(&mut state, slot * HOUR), 1);
        let job = state.verifications.values().next_back().unwrap().clone();
        let Share::Turn { first, last, .. } = job.spec.share else { panic!("{job:?}") };
        assert_eq!(first, next, "slot {slot}");
        if slot == 6 {
            end_jobs(&mut state);
            assert!(record(&state).has_failed());
            continue;
        }
        let checkpoint = Checkpoint { committed_ms: slot, ..Checkpoint::default() };
        let finish = VerifyChange::Finish { job: job.id, result: VerifyResult::default() };
        for change in [VerifyChange::Checkpoint { job: job.id, checkpoint }, finish] {
            apply(&mut state, &Command::Verify { change, now_ms: slot * HOUR }).into_result().unwrap();
        }
        assert!(!record(&state).has_failed());
        completed.extend(state.verifications[&job.id].completed_cycle().map(|cycle| (cycle.committed_ms, slot)));
        next = last.wrapping_add(1);
    }
    assert_eq!(completed, [(1, 4), (5, 8), (9, 12)]);
    state.schedules.values_mut().for_each(|schedule| schedule.rotation.position = 7);
    assert_eq!(lead(&mut state, 20 * HOUR), 1);
    let after_a_pause = state.verifications.values().next_back().unwrap().spec.share;
    assert!(matches!(after_a_pause, Share::Turn { first: 0, last: u64::MAX, .. }));
}

#[test]
fn a_copy_that_has_caught_up_is_verified_only_after_the_run() {
    let (mut state, mut copies) = (cluster(2), ScheduleCopies::default());
    apply(&mut state, &command(ScheduleChange::Alter { timing: None, properties: property("verify_every", "4h") }, 0));
    let earlier = Success { had_tables: true, label: "l".to_owned(), sequence: 1, finished_ms: 0 };
    for db in state.databases.keys() {
        copies.newest.insert(*db, (earlier.clone(), String::new()));
    }
    copies.rotation.backups = 1;
    let is_due = |state: &State| {
        rotation::is_due(Destination {
            role: Role::Copy,
            copies: Some(&copies),
            ..Destination::first(state, record(state))
        })
    };
    assert_eq!(lead(&mut state, HOUR), 2);
    assert!(!is_due(&state));
    end_jobs(&mut state);
    assert!(is_due(&state));
}

/// A snapshot of `d0` whose label is its sequence number.
fn snapshot(sequence: u64, time_ms: u64) -> Listed {
    let (label, timestamp) = (sequence.to_string(), timestamp_text(time_ms));
    let summary = SnapshotSummary {
        id: SnapshotId::new(&label, &timestamp).unwrap(),
        database: "d0".to_owned(),
        database_id: 0,
        cluster_id: String::new(),
        backup_time_ms: time_ms,
        content: Content::All,
        incremental: true,
        new_bytes: 0,
        reused_bytes: 0,
        schedule: Some(ScheduleTag { id: "id".to_owned(), name: "s".to_owned(), sequence }),
        partial: false,
        database_properties: Default::default(),
    };
    let entry = SnapshotEntry { label, timestamp, status: SnapshotStatus::Complete };
    Listed { entry, summary: Some(summary), damage: None, held: false, health: Default::default() }
}

fn adopt(state: &mut State, snapshots: Vec<(String, u64)>) {
    let change = ScheduleChange::Ledger(LedgerChange::Adopt(snapshots));
    apply(state, &Command::Schedule { id: "id".to_owned(), change, now_ms: 0 }).into_result().unwrap();
}

#[test]
fn only_recorded_snapshots_are_owned_and_other_clusters_need_a_pattern() {
    let mut state = cluster(1);
    let mut listed: Vec<Listed> = (1..6).map(|sequence| snapshot(sequence, DAY)).collect();
    listed[2].summary.as_mut().unwrap().cluster_id = "lost".to_owned();
    listed[3].summary.as_mut().unwrap().schedule.as_mut().unwrap().name = "s_other".to_owned();
    listed[4].summary.as_mut().unwrap().schedule = None;
    adopt(&mut state, vec![("1".to_owned(), 1), ("dropped".to_owned(), 9)]);
    assert_eq!(retention::series(&state, record(&state), listed.clone())["d0"].len(), 1);
    let adoptable = |pattern| -> Vec<u64> {
        ownership::adoptable(&state, record(&state), &listed, pattern)
            .into_iter()
            .map(|(_, sequence)| sequence)
            .collect()
    };
    assert_eq!([None, Some("%"), Some("3")].map(adoptable), [vec![2], vec![2, 3], vec![3]]);
    let news = ownership::after_listing(&state, record(&state), &listed);
    assert!(matches!(news, Some(LedgerChange::Listed { gone, .. }) if gone == ["dropped"]));
}

fn expired(listed: &[Listed], sequence: u64, policy: &[(Period, u64)], zone: &str) -> Result<Vec<u64>> {
    let mut state = cluster(2);
    let tags = listed.iter().filter_map(|one| one.summary.as_ref()?.schedule.as_ref());
    adopt(&mut state, tags.filter(|tag| tag.id == "id").map(|tag| (tag.sequence.to_string(), tag.sequence)).collect());
    let series = retention::series(&state, record(&state), listed.to_vec());
    let success = Success { had_tables: true, label: sequence.to_string(), sequence, finished_ms: 0 };
    let ids = retention::expired(&series["d0"], &success, policy, zone)?;
    Ok(ids.iter().map(|id| id.label().parse().unwrap()).collect())
}

/// The plan after the run whose label and sequence number are `sequence`.
fn plan(
    series: &[retention::Candidate],
    sequence: u64,
    policy: &[(Period, u64)],
    tally: &Tally,
    keep_after_loss_ms: u64,
) -> Plan {
    let newest = &Success { had_tables: true, label: sequence.to_string(), sequence, finished_ms: 0 };
    Plan::new(series, Rules { newest, policy, zone: "UTC", tally, keep_after_loss_ms })
}

#[test]
fn retention_counts_periods_that_have_a_snapshot() {
    // 3 March 2024 was a Sunday.
    let times = [
        "2020-06-01T00:00",
        "2024-01-10T00:00",
        "2024-03-03T10:00",
        "2024-03-03T20:00",
        "2024-03-04T09:00",
        "2024-03-04T09:30",
    ];
    let listed: Vec<Listed> = (0..).zip(times).map(|(sequence, time)| snapshot(sequence, at(time))).collect();
    for (policy, zone, gone) in [
        (vec![], "UTC", vec![]),
        (vec![(Period::Run, 2)], "UTC", vec![0_u64, 1, 2, 3]),
        (vec![(Period::Hour, 3)], "UTC", vec![0, 1, 4]),
        (vec![(Period::Day, 3)], "UTC", vec![0, 2, 4]),
        (vec![(Period::Day, 3)], "Asia/Shanghai", vec![0, 3, 4]),
        (vec![(Period::Week, 2)], "UTC", vec![0, 1, 2, 4]),
        (vec![(Period::Month, 2)], "UTC", vec![0, 2, 3, 4]),
        (vec![(Period::Year, 2), (Period::Run, 2)], "UTC", vec![1, 2, 3]),
    ] {
        assert_eq!(expired(&listed, 5, &policy, zone).unwrap(), gone, "{policy:?} {zone}");
    }
}

#[test]
fn retention_expires_only_its_own_older_snapshots_after_an_intact_one() {
    let mut listed: Vec<Listed> = (0..9).map(|sequence| snapshot(sequence, DAY)).collect();
    listed[0].held = true;
    listed[1].summary.as_mut().unwrap().schedule = None;
    listed[2].summary.as_mut().unwrap().schedule.as_mut().unwrap().id = "namesake".to_owned();
    listed[3].summary.as_mut().unwrap().database_id = 1;
    listed[4].damage = Some(Error::corrupt("bad info"));
    // Snapshot 5 was taken before the database was recreated, and snapshot 6 before it was renamed.
    listed[5].summary.as_mut().unwrap().database_id = 99;
    listed[6].summary.as_mut().unwrap().database = "old".to_owned();
    assert_eq!(expired(&listed, 7, &[(Period::Run, 1)], "UTC").unwrap(), [5, 6]);
    for unusable in [4, 9] {
        assert!(expired(&listed, unusable, &[(Period::Run, 1)], "UTC").is_err());
    }
}

#[test]
fn empty_and_damaged_snapshots_do_not_push_out_good_ones() {
    let mut listed: Vec<Listed> = (0..6).map(|sequence| snapshot(sequence, DAY)).collect();
    let gone = |listed: &[Listed]| expired(listed, 5, &[(Period::Run, 2)], "UTC");
    listed[..3].iter_mut().for_each(|one| one.summary.as_mut().unwrap().reused_bytes = 1);
    assert_eq!(gone(&listed).unwrap(), [0, 1, 3]);
    listed[2].health.data_damage = Some("a pack is damaged".to_owned());
    listed[4].health.metadata_damage = Some("a manifest is damaged".to_owned());
    assert_eq!(gone(&listed).unwrap(), [0, 2]);
    listed[5].health = listed[2].health.clone();
    assert!(gone(&listed).unwrap_err().message().contains("older ones were kept"));
}

/// Steps of the clock cut the runs into stretches, and times alone cannot show which stretch was right. So each may keep
/// what the policy would keep of it alone, and its first run, which the step may have caused. Once the newest stretch
/// fills the policy without its first run, nothing older stays.
#[test]
fn retention_keeps_its_counts_whatever_the_clock_does() {
    for seed in seeds(100) {
        let (mut rng, mut now_ms, mut listed) = (seed, DAY, Vec::new());
        // The day of each run, and the first run of each stretch.
        let (mut days, mut starts) = (Vec::new(), vec![0]);
        for run in 0..60 {
            now_ms += 7 * HOUR;
            if run < 40 && random(&mut rng, 5) == 0 {
                now_ms = random(&mut rng, 30_000) * DAY;
                starts.push(run);
            }
            days.push(now_ms / DAY);
            listed.push(snapshot(run as u64, now_ms));
            let gone = expired(&listed, run as u64, &[(Period::Run, 3), (Period::Day, 5)], "UTC").unwrap();
            assert!(gone.iter().all(|old| old + 3 <= run as u64), "seed {seed}");
            listed.retain(|one| !gone.contains(&one.entry.label.parse::<u64>().unwrap()));
            let kept: Vec<usize> = listed.iter().map(|one| one.entry.label.parse().unwrap()).collect();
            let count_days = |days: &[u64]| BTreeSet::from_iter(days).len();
            let kept_days: Vec<u64> = kept.iter().map(|one| days[*one]).collect();
            assert!(count_days(&kept_days) >= count_days(&days).min(5), "seed {seed}");

            for one in kept.iter().copied().filter(|one| !starts.contains(one)) {
                let later = &days[one + 1..starts.iter().copied().find(|start| *start > one).unwrap_or(run + 1)];
                let is_selected = later.len() < 3 || (count_days(later) < 5 && !later.contains(&days[one]));
                assert!(is_selected, "seed {seed}: after run {run}, {one} is among {kept:?}; steps at {starts:?}");
            }
            let newest = *starts.last().unwrap();
            if count_days(&days[newest + 1..]) >= 5 {
                assert!(kept[0] > newest && kept.len() <= 7, "seed {seed}: after run {run}, {kept:?}");
            }
        }
    }
}

#[test]
fn the_last_whole_snapshot_outlasts_those_that_lack_tablets() {
    // From run 4 on a partition is left out, and before run 6 its table is renamed.
    let run = |sequence: u64| {
        let (mut one, table) = (snapshot(sequence, sequence * HOUR), if sequence < 6 { "t" } else { "renamed" });
        let summary = one.summary.as_mut().unwrap();
        summary.partial = sequence >= 4;
        summary.database_properties.insert("_lost_partitions".to_owned(), format!(r#"{{"{table}":["p1"]}}"#));
        one
    };
    let listed: Vec<Listed> = (1..=8).map(run).collect();
    assert_eq!(expired(&listed, 8, &[(Period::Run, 2)], "UTC").unwrap(), [1, 2, 4, 6]);
}

#[test]
fn inherited_snapshots_that_a_fast_clock_has_numbered_do_not_push_out_newer_ones() {
    // Runs 1 to 3 lie between the recovery and ADOPT SNAPSHOTS, which makes the numbers continue after 102.
    let runs = [(100, 1), (101, 2), (102, 3), (1, 4), (2, 5), (3, 6), (103, 7)];
    let mut listed = runs.map(|(sequence, day)| snapshot(sequence, day * DAY));
    listed[..3].iter_mut().for_each(|one| one.summary.as_mut().unwrap().cluster_id = "lost".to_owned());
    for period in [Period::Run, Period::Day] {
        let gone = expired(&listed, 103, &[(period, 3)], "UTC").unwrap();
        assert!(!gone.contains(&2) && !gone.contains(&3) && !gone.is_empty(), "{gone:?}");
    }
}
