//! Tests of which culprit a symptom gets.

use super::*;
use crate::simulation::World;
use crate::status::coverage::{Finding, Observed, assess};
use crate::status::newest::DamagedSnapshot;
use crate::status::origin::Origin;
use coffer_fe_meta::apply::apply;
use coffer_fe_meta::catalog::schedule::{ScheduleSpec, Selection, Timing};
use coffer_fe_meta::command::{Command, ScheduleChange};
use coffer_fe_sql::ast::{ScheduleStatement, Statement};
use coffer_proto::ids::RepositoryId;
use coffer_repo::verdict::DamageKind;
use coffer_stdx::Error;

/// A cluster with a backup of database `d`, and 99 more databases like it.
fn cluster() -> (State, RepositoryId) {
    let mut world = World::backup();
    world.run();
    let mut state = world.state;
    let first = state.find_database("d").unwrap().clone();
    for number in 1..100 {
        let mut other = first.clone();
        (other.id, other.name) = (DbId(1_000_000 + number), format!("d{number}"));
        state.databases.insert(other.id, other);
    }
    let repository = *state.repositories.keys().next().unwrap();
    (state, repository)
}

/// The problems if every database has these findings.
fn listed(state: &State, findings: &[(Cause, Origin)], outages: &Outages) -> Vec<Problem> {
    let health = state.databases.values().map(|database| {
        let observed = Observed {
            newest: None,
            gone: Vec::new(),
            lost_globals: &BTreeSet::new(),
            recorded: &BTreeMap::new(),
            faults: &BTreeMap::new(),
            unreadable: Default::default(),
            now_ms: 1,
        };
        let mut health = assess(state, database, observed);
        health.findings =
            findings.iter().map(|(cause, origin)| Finding::warning(*cause, origin.clone(), "Text. More")).collect();
        (database.id, health)
    });
    list(state, &health.collect(), outages, 1)
}

fn kinds(problems: &[Problem]) -> Vec<&str> {
    problems.iter().map(|problem| problem.kind).collect()
}

#[test]
fn every_cause_of_every_database_is_in_one_problem() {
    let (state, _) = cluster();
    assert!(listed(&state, &[], &Outages::default()).is_empty());
    for cause in Cause::all() {
        let [problem] = listed(&state, &[(cause, Origin::Database)], &Outages::default()).try_into().unwrap();
        assert!(state.databases.keys().all(|db| problem.explains(*db, cause)), "{problem:?}");
        assert_eq!((problem.summary.as_str(), problem.databases.len()), ("Text", state.databases.len()));
    }
}

#[test]
fn an_outage_takes_the_failures_that_it_explains_but_hides_no_damage_or_missing_rows() {
    let (state, repository) = cluster();
    let findings = [
        (Cause::Failing, Origin::Backup(repository)),
        (Cause::Unreadable, Origin::Repository(repository)),
        (Cause::Damaged, Origin::Damage(repository)),
        (Cause::SetAside, Origin::Database),
    ];
    let outages = Outages { repositories: [(repository, Error::not_found("It is gone"))].into(), ..Outages::default() };
    let problems = listed(&state, &findings, &outages);
    assert_eq!(kinds(&problems), ["ROWS", "REPOSITORY", "DAMAGE"]);
    assert_eq!((problems[1].summary.as_str(), problems[1].causes.len()), ("It is gone", 2));
    assert_eq!(kinds(&listed(&state, &findings[..1], &Outages::default())), ["BACKUPS"]);
    assert_eq!(kinds(&listed(&state, &[], &outages)), ["REPOSITORY"]);
}

#[test]
fn damage_names_its_snapshots_and_is_repaired_before_the_drill_that_it_failed() {
    let (state, repository) = cluster();
    let snapshot = |label: &str, kind| DamagedSnapshot {
        label: label.to_owned(),
        database: Some("d".to_owned()),
        problem: String::new(),
        kind,
    };
    let damaged = [(repository, vec![snapshot("a`b", DamageKind::RecordedPack), snapshot("c", DamageKind::LostInfo)])];
    let findings = [(Cause::Failing, Origin::Drill(repository)), (Cause::Damaged, Origin::Damage(repository))];
    let [problem] =
        listed(&state, &findings, &Outages { damaged: damaged.into(), ..Outages::default() }).try_into().unwrap();
    assert_eq!(problem.summary, "2 damaged snapshot(s): a`b of database d, c of database d");
    assert_eq!(Vec::from_iter(&problem.databases), ["d"]);
    let [repair, drill] = &problem.steps[..] else { panic!("{problem:?}") };
    assert!(repair.starts_with("REPAIR SNAPSHOT `a``b` ON") && drill.contains("\"restore\""), "{problem:?}");
}

/// A real cluster needs minutes to measure a pass, so this test gives the state machine its result.
#[test]
fn the_step_for_a_slow_verification_works() {
    let (mut state, repository) = cluster();
    state.rules = coffer_fe_meta::feature_version::KNOWN;
    let change = |state: &mut State, change| {
        apply(state, &Command::Schedule { id: "id".to_owned(), change, now_ms: 1 }).into_result().unwrap();
    };
    let spec = ScheduleSpec {
        name: "s".to_owned(),
        database: None,
        repository,
        selection: Selection::default(),
        timing: Timing::Every { count: 1, unit: "DAY".to_owned() },
        properties: [("verify_every".to_owned(), "1 DAY".to_owned())].into(),
    };
    change(&mut state, ScheduleChange::Create(Box::new(spec)));
    let pass = serde_json::json!({"max_positions": 1, "max_added_bytes": 1, "pass_ms": 10 * 86_400_000});
    state
        .resilience
        .long_jobs
        .slow_passes
        .insert("id".to_owned(), [(repository, serde_json::from_value(pass).unwrap())].into());
    let problems = |state: &State| {
        let found = crate::status::pace::slow_passes(state, state.find_schedule("s").unwrap());
        listed(state, &Vec::from_iter(found.map(|one| (one.cause.unwrap(), one.origin))), &Outages::default())
    };
    let [problem] = problems(&state).try_into().unwrap();
    assert_eq!(Vec::from_iter(problem.causes.iter().map(|cause| cause.name())), ["SLOW"]);
    let [step] = &problem.steps[..] else { panic!("{problem:?}") };
    let Ok(Statement::Schedule(ScheduleStatement::Alter { properties, .. })) = coffer_fe_sql::parse(step) else {
        panic!("{step}")
    };
    let properties = crate::schedule::properties::for_alter(&properties).unwrap();
    change(&mut state, ScheduleChange::Alter { timing: None, properties });
    assert!(problems(&state).is_empty());
}
