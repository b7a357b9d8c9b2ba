//! Tests of the health model.

use super::*;
use crate::simulation::World;
use coffer_fe_meta::catalog::job::BackupState;
use coffer_fe_meta::catalog::schedule::{ScheduleSpec, Timing};
use coffer_repo::{SnapshotEntry, SnapshotStatus};

const HOUR: u64 = 3_600_000;

fn database(state: &State) -> &Database {
    state.find_database("d").unwrap()
}

fn backed_up() -> (State, Newest) {
    let mut world = World::backup();
    world.run();
    let [backup] = candidates(&world.state, database(&world.state)).try_into().unwrap();
    let (label, timestamp) = (backup.label.clone(), backup.timestamp.clone());
    let entry = SnapshotEntry { label, timestamp, status: SnapshotStatus::Complete };
    let listed = Listed { entry, summary: None, damage: None, held: false, health: Default::default() };
    (world.state, Newest { backup, listed: Ok(listed) })
}

fn status(state: &State, newest: &Newest, age_ms: u64) -> Status {
    let found = findings(state, database(state), Some(newest), newest.backup.finished_ms + age_ms);
    found.first().map_or(Status::Ok, |(status, _)| *status)
}

fn with_schedule(state: &State, newest: &Newest, unit: &str, paused: bool, selection: Selection) -> State {
    let (name, ms) = ("s".to_owned(), newest.backup.finished_ms);
    let spec = ScheduleSpec {
        name: name.clone(),
        database: None,
        repository: newest.backup.repository,
        selection,
        timing: Timing::Every { count: 1, unit: unit.to_owned() },
        properties: Default::default(),
    };
    let schedule = Schedule {
        id: name.clone(),
        spec,
        created_ms: ms,
        paused,
        origin_ms: ms,
        cursor_ms: ms,
        revision: 0,
        sequence: 0,
        targets: Default::default(),
        retention_error: None,
        rotation: Default::default(),
        verify_error: None,
    };
    let mut state = state.clone();
    state.schedules.insert(name, schedule);
    state
}

#[test]
fn a_table_in_no_backup_is_a_warning_unless_a_schedule_takes_or_excludes_it() {
    let (mut state, newest) = backed_up();
    let mut changed = database(&state).clone();
    let mut table = changed.tables.values().next().unwrap().clone();
    (table.id.0, table.name) = (9_999, "fresh".to_owned());
    for partition in table.partitions.values_mut() {
        partition.id.0 += 9_999;
    }
    changed.tables.insert(table.id, table);
    state.databases.insert(changed.id, changed);
    let [(_, text)] = findings(&state, database(&state), Some(&newest), 0).try_into().unwrap();
    assert!(text.ends_with(": fresh") && status(&state, &newest, 0) == Status::Warning, "{text}");
    for (exclude, name, expected) in [
        (false, "other", Status::Warning),
        (false, "fresh", Status::Ok),
        (true, "fresh", Status::Ok),
        (true, "other", Status::Ok),
    ] {
        let selection = Selection { exclude, named: vec![(name.to_owned(), Vec::new())], ..Selection::default() };
        assert_eq!(status(&with_schedule(&state, &newest, "DAY", false, selection), &newest, 0), expected);
    }
}

#[test]
fn a_repository_that_is_created_again_keeps_its_backups() {
    let (mut state, newest) = backed_up();
    let mut again = state.repositories[&newest.backup.repository].clone();
    again.id.0 += 9_999;
    state.repositories = Default::default();
    state.repositories.insert(again.id, again.clone());
    assert_eq!(candidates(&state, database(&state)), [Candidate { repository: again.id, ..newest.backup }]);
}

#[test]
fn a_database_without_a_backup_in_an_existing_repository_is_unprotected() {
    let (mut state, _) = backed_up();
    state.repositories = Default::default();
    assert_eq!(candidates(&state, database(&state)), []);
    assert_eq!(findings(&state, database(&state), None, 0)[0].0, Status::Unprotected);
}

#[test]
fn damage_outranks_age_and_an_unreadable_repository_is_not_ok() {
    let (state, mut newest) = backed_up();
    assert_eq!([35, 37].map(|hours| status(&state, &newest, hours * HOUR)), [Status::Ok, Status::Overdue]);
    newest.listed.as_mut().unwrap().health.data_damage = Some("a pack is missing".to_owned());
    assert_eq!(status(&state, &newest, 37 * HOUR), Status::Damaged);
    newest.listed = Err("timeout".to_owned());
    assert_eq!(status(&state, &newest, 0), Status::Unknown);
}

#[test]
fn every_way_to_fail_has_its_cause_and_is_not_ok() {
    use coffer_fe_meta::catalog::job::JobError;
    let (state, newest) = backed_up();
    let assessed = |state: &State, faults: &BTreeMap<RepositoryId, String>| {
        let observed = Observed {
            unreadable: Unreadable::default(),
            newest: Some(newest.clone()),
            gone: Vec::new(),
            lost_globals: &BTreeSet::new(),
            recorded: &BTreeMap::new(),
            faults,
            now_ms: newest.backup.finished_ms,
        };
        let health = assess(state, database(state), observed);
        (health.status(), health.causes().into_iter().collect::<Vec<_>>())
    };
    assert_eq!(assessed(&state, &BTreeMap::new()), (Status::Ok, vec![]));
    for (kind, cause) in [
        ("NO_SPACE", Cause::Unwritable),
        ("DENIED", Cause::Unwritable),
        ("TIMEOUT", Cause::Failing),
        ("CANCELLED", Cause::Cancelled),
    ] {
        let mut state = state.clone();
        let mut job = state.backups.values().next().unwrap().clone();
        (job.id.0, job.state) = (job.id.0 + 1, BackupState::Cancelled);
        job.error = Some(JobError { kind: kind.to_owned(), message: String::new() });
        state.backups.insert(job.id, job);
        assert_eq!(assessed(&state, &BTreeMap::new()), (Status::Warning, vec![cause]), "{kind}");
    }
    let faults = BTreeMap::from([(newest.backup.repository, "no such bucket".to_owned())]);
    let scheduled = |paused| with_schedule(&state, &newest, "DAY", paused, Selection::default());
    assert_eq!(assessed(&scheduled(false), &faults), (Status::Warning, vec![Cause::Unwritable]));
    assert_eq!(assessed(&scheduled(true), &faults), (Status::Ok, vec![Cause::Paused]));
}

#[test]
fn a_snapshot_limits_the_loss_only_if_it_is_intact_and_in_the_past() {
    let (state, newest) = backed_up();
    let loss_ms = |taken_ms: u64, change: fn(&mut Result<Listed, String>)| {
        let mut newest = newest.clone();
        newest.listed.as_mut().unwrap().summary = Some(coffer_repo::SnapshotSummary {
            id: coffer_repo::SnapshotId::new(&newest.backup.label, &newest.backup.timestamp).unwrap(),
            database: "d".to_owned(),
            database_properties: BTreeMap::new(),
            database_id: 0,
            cluster_id: String::new(),
            backup_time_ms: taken_ms,
            content: coffer_repo::Content::All,
            incremental: false,
            partial: false,
            new_bytes: 0,
            reused_bytes: 0,
            schedule: None,
        });
        change(&mut newest.listed);
        let (lost_globals, faults) = (&BTreeSet::new(), &BTreeMap::new());
        let observed = Observed {
            unreadable: Unreadable::default(),
            newest: Some(newest),
            gone: Vec::new(),
            lost_globals,
            recorded: &BTreeMap::new(),
            faults,
            now_ms: 3 * HOUR,
        };
        let health = assess(&state, database(&state), observed);
        crate::status::unsaved::of(&state, database(&state), &health, 3 * HOUR).map(|unsaved| unsaved.age_ms)
    };
    assert_eq!(loss_ms(HOUR, |_| ()), Some(2 * HOUR));
    assert_eq!(loss_ms(4 * HOUR, |_| ()), None);
    assert_eq!(loss_ms(HOUR, |listed| *listed = Err("unmounted".to_owned())), None);
    assert_eq!(
        loss_ms(HOUR, |listed| listed.as_mut().unwrap().damage = Some(coffer_stdx::Error::corrupt("cut"))),
        None
    );
}

#[test]
fn a_later_backup_is_the_newest_even_if_the_clock_went_back() {
    let (mut state, first) = backed_up();
    let mut later = state.backups.values().next().unwrap().clone();
    (later.id.0, later.label, later.times.finished) =
        (later.id.0 + 1, "later".to_owned(), first.backup.finished_ms - 1);
    state.backups.insert(later.id, later);
    let labels = Vec::from_iter(candidates(&state, database(&state)).into_iter().map(|backup| backup.label));
    assert_eq!(labels, ["later", &first.backup.label]);
}

#[test]
fn a_good_newest_backup_hides_no_other_trouble() {
    let (state, newest) = backed_up();
    let causes = |state: &State, newest: Option<&Newest>, gone: &[Candidate]| {
        let observed = Observed {
            unreadable: Unreadable::default(),
            newest: newest.cloned(),
            gone: gone.to_vec(),
            lost_globals: &BTreeSet::new(),
            recorded: &BTreeMap::new(),
            faults: &BTreeMap::new(),
            now_ms: 0,
        };
        Vec::from_iter(assess(state, database(state), observed).causes())
    };
    assert_eq!(causes(&state, Some(&newest), &candidates(&state, database(&state))), [Cause::Incomplete]);
    let mut state = with_schedule(&state, &newest, "DAY", false, Selection::default());
    assert_eq!(causes(&state, None, &[]), [Cause::Overdue, Cause::Unprotected]);

    let mut second = state.repositories[&newest.backup.repository].clone();
    second.id.0 += 9_999;
    let schedule = state.schedules.values_mut().next().unwrap();
    schedule.spec.repository = second.id;
    schedule.retention_error = Some(coffer_fe_meta::catalog::schedule::Failure { at_ms: 0, message: String::new() });
    state.repository_health.entry(second.id).or_default().damaged_snapshots = 1;
    state.repositories.insert(second.id, second);
    assert_eq!(causes(&state, Some(&newest), &[]), [Cause::Damaged, Cause::Failing]);
}

#[test]
fn a_failed_global_snapshot_is_a_warning() {
    let (state, newest) = backed_up();
    let mut state = with_schedule(&state, &newest, "DAY", false, Selection::default());
    let target = state.schedules.values_mut().next().unwrap().targets.entry(String::new()).or_default();
    target.error = Some(coffer_fe_meta::catalog::schedule::Failure { at_ms: 0, message: "no key".to_owned() });
    let found = findings(&state, database(&state), Some(&newest), 0);
    assert_eq!(found, [(Status::Warning, "Schedule s took no global snapshot: no key".to_owned())]);
}

#[test]
fn an_active_schedule_sets_the_deadline() {
    let (state, newest) = backed_up();
    let scheduled = |unit, paused| with_schedule(&state, &newest, unit, paused, Selection::default());
    assert_eq!(status(&scheduled("HOUR", false), &newest, HOUR * 5 / 4), Status::Ok);
    assert_eq!(status(&scheduled("HOUR", false), &newest, 2 * HOUR), Status::Overdue);
    assert_eq!(status(&scheduled("HOUR", true), &newest, 2 * HOUR), Status::Ok);
    assert_eq!(status(&scheduled("WEEK", false), &newest, 100 * HOUR), Status::Ok);
}

#[test]
fn a_long_clock_jump_is_a_warning_until_it_is_corrected() {
    use coffer_fe_meta::command::{Command, UndoChange};
    let (mut state, _) = backed_up();
    let warning = vec![(Status::Warning, Some(Cause::Clock))];
    for (now_ms, expected) in [(HOUR, vec![]), (2_000 * HOUR, warning), (HOUR + 9, vec![(Status::Ok, None)])] {
        let command = Box::new(Command::Undo(UndoChange::Expire));
        coffer_fe_meta::apply::apply(&mut state, &Command::Stamped { now_ms, author: Default::default(), command });
        assert_eq!(Vec::from_iter(clock_steps(&state, now_ms).map(|found| (found.status, found.cause))), expected);
    }
}

#[test]
fn a_new_interval_raises_no_alarm_and_clears_none() {
    use coffer_fe_meta::command::{Command, ScheduleChange};
    const MINUTE: u64 = 60_000;
    let (state, newest) = backed_up();
    // The minutes after an hourly backup at which the interval is changed, and after which the backup is overdue.
    for (changes, deadline) in [(&[30][..], 36), (&[30, 33], 39), (&[30, 35], 36), (&[120], 120), (&[9; 8], 9)] {
        let mut state = with_schedule(&state, &newest, "HOUR", false, Selection::default());
        state.rules = coffer_fe_meta::feature_version::KNOWN;
        state.ledgers.insert("s".to_owned(), Default::default());
        for (minute, (count, unit)) in changes.iter().zip([(4, "MINUTE"), (240, "SECOND")].into_iter().cycle()) {
            let change = ScheduleChange::Alter {
                timing: Some(Timing::Every { count, unit: unit.to_owned() }),
                properties: BTreeMap::new(),
            };
            let now_ms = newest.backup.finished_ms + minute * MINUTE;
            coffer_fe_meta::apply::apply(&mut state, &Command::Schedule { id: "s".to_owned(), change, now_ms });
        }
        assert_eq!(status(&state, &newest, deadline * MINUTE + 2_000), Status::Overdue, "{changes:?}");
        if changes.last() < Some(&deadline) {
            assert_eq!(status(&state, &newest, deadline * MINUTE - 2_000), Status::Ok, "{changes:?}");
        }
    }
}
