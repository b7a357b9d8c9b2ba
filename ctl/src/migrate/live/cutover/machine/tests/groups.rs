//! The same simulation for three databases that are cut over together.

use super::*;
use crate::migrate::live::cutover::group::{Group, Steps};
use std::collections::BTreeMap;

type Worlds = BTreeMap<String, World>;

fn worlds(seed: u64, fault_percent: u64) -> Worlds {
    (0..3).map(|at| (format!("db{at}"), World::new(seed * 3 + at, fault_percent))).collect()
}

/// Once one database is committed, no source takes writes, and every standby has all rows.
fn tick(worlds: &mut Worlds) {
    worlds.values_mut().for_each(World::tick);
    if worlds.values().any(|world| marks::phase(&world.source).0 == Phase::Committed) {
        let is_ready =
            |one: &World| is_on(&one.source, READ_ONLY) && one.target_rows == one.source_rows + one.open_loads;
        assert!(worlds.values().all(is_ready), "{worlds:#?}");
    }
}

fn perform(step: &Step, claim: &mut Claim, world: &mut World) -> Result<()> {
    let mut pass = match step.clone() {
        Step::Resume(change) | Step::Pause(change) | Step::Prepare(change) | Step::Commit(change) => {
            return world.send(Statement::Source(change));
        }
        Step::Open(change) | Step::Release(change) => return world.send(Statement::Target(change)),
        Step::Wait | Step::Finish(_) => Pass::Done,
        Step::CatchUp => Pass::Claim,
        Step::LastPass => Pass::Drain,
    };
    while !matches!(pass, Pass::Done) {
        world.tick();
        pass.advance(claim, world)?;
    }
    Ok(())
}

/// Cuts over the databases from the one at `first` on, and is killed after `actions`.
fn run_group(worlds: &mut Worlds, id: &str, first: usize, actions: usize) -> Option<Vec<Outcome>> {
    let (mut group, mut steps) = (Group::default(), Steps::new());
    let mut claims = BTreeMap::from_iter(
        worlds.keys().skip(first).map(|name| (name.clone(), Claim::new(Role::Cutover, id.to_owned()))),
    );
    claims.keys().for_each(|name| group.add(name, id));
    for _ in 0..actions {
        tick(worlds);
        if let Some((name, step)) = steps.pop_last() {
            group.record(&name, &step, &perform(&step, claims.get_mut(&name).unwrap(), worlds.get_mut(&name).unwrap()));
        } else if group.is_over() {
            return Some(group.outcomes.into_values().collect());
        } else {
            let read = |(name, world): (&String, &mut World)| {
                let (source, target) =
                    (world.fault().map(|()| world.source.clone()), world.fault().map(|()| world.target.clone()));
                (name.clone(), Facts { source, target, overdue: false })
            };
            steps = group.next(&worlds.iter_mut().skip(first).map(read).collect());
        }
    }
    None
}

#[test]
fn all_databases_move_or_none_wherever_the_run_is_killed() {
    let mut rollbacks = 0;
    for seed in seeds(60) {
        for actions in 0..MAX_ACTIONS {
            let worlds = &mut worlds(seed, seed % 4 * 2);
            let ended = run_group(worlds, "first", 0, actions);
            if ended.iter().flatten().any(|outcome| matches!(outcome, Outcome::RolledBack(_))) {
                rollbacks += 1;
                assert!(
                    worlds.values().all(|one| !is_on(&one.source, READ_ONLY) && is_on(&one.target, STANDBY)),
                    "{worlds:#?}"
                );
            }
            run_group(worlds, "second", 0, (seed as usize + actions) % 40);
            worlds.values_mut().for_each(|world| world.fault_percent = 0);
            let moved = Some(vec![Outcome::Moved; 3]);
            assert!(["a", "b", "c"].iter().any(|id| run_group(worlds, id, 0, MAX_ACTIONS) == moved), "{worlds:#?}");
            assert!(worlds.values().all(|world| marks::is_opened(&world.target)));
            if ended.is_some() {
                break;
            }
        }
    }
    assert!(rollbacks > 0);
}

#[test]
fn a_run_without_the_coordinator_does_not_end_the_pause() {
    let killed = |actions| {
        let mut worlds = worlds(0, 0);
        run_group(&mut worlds, "dead", 0, actions);
        worlds
    };
    let mut worlds =
        (0..MAX_ACTIONS).map(killed).find(|all| marks::phase(&all["db0"].source).0 == Phase::Committed).unwrap();
    for outcome in run_group(&mut worlds, "partial", 1, MAX_ACTIONS).unwrap() {
        assert!(outcome.reason().unwrap().contains("together with database db0"), "{outcome:?}");
    }
}
