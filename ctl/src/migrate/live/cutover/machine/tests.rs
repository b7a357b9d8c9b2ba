//! A seeded simulation of two clusters, a writer, a `--follow` process, and cutovers that are killed, overlap and lose
//! messages. There is no state file, so a killed cutover leaves nothing behind but its statements in flight.

mod groups;

use super::*;
use crate::migrate::database::{READ_ONLY, STANDBY_OWNER, STANDBY_SNAPSHOT, of};
use crate::migrate::live::marks::Claim;
use coffer_stdx::testing::seeds;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// Upper bound on the number of actions in a run.
const MAX_ACTIONS: usize = 5_000;

#[derive(Debug, Clone)]
enum Statement {
    Source(Change),
    Target(Change),
    Restore { owner: String, rows: u64 },
}

/// The simulated clusters. Only row counts are modelled: the source only appends, so equal counts mean equal rows.
#[derive(Debug, Default)]
struct World {
    seed: u64,
    draws: u64,
    /// The probability of each kind of fault, in percent.
    fault_percent: u64,
    source: Properties,
    target: Properties,
    source_rows: u64,
    target_rows: u64,
    open_loads: u64,
    in_flight: Vec<Statement>,
    runs: u32,
}

fn apply(properties: &mut Properties, change: &Change) -> Result<()> {
    if change.expected.iter().any(|(key, value)| get(properties, key) != value) {
        return Err(Error::conflict("a property has another value"));
    }
    properties.extend(change.set.clone());
    properties.retain(|_, value| !value.is_empty());
    Ok(())
}

impl World {
    fn new(seed: u64, fault_percent: u64) -> World {
        let mut world = World { seed, fault_percent, ..World::default() };
        let adopt = marks::adopt(&world.target, "cluster", "migration");
        apply(&mut world.target, &adopt).unwrap();
        world
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.draws += 1;
        BuildHasherDefault::<DefaultHasher>::default().hash_one((self.seed, self.draws)) % 100 < percent
    }

    fn fault(&mut self) -> Result<()> {
        if self.chance(self.fault_percent) { Err(Error::unavailable("no answer")) } else { Ok(()) }
    }

    fn execute(&mut self, statement: &Statement) -> Result<()> {
        match statement {
            Statement::Source(change) => apply(&mut self.source, change)?,
            Statement::Target(change) => apply(&mut self.target, change)?,
            Statement::Restore { owner, rows }
                if is_on(&self.target, STANDBY) && get(&self.target, STANDBY_OWNER) == owner =>
            {
                assert!(*rows >= self.target_rows, "the standby went back in time: {self:?}");
                self.target_rows = *rows;
                self.target.insert(STANDBY_SNAPSHOT.to_owned(), format!("rows_{rows}"));
            }
            Statement::Restore { .. } => return Err(Error::conflict("not the owner")),
        }
        self.check();
        Ok(())
    }

    /// Send a statement. The request or the reply may be lost or delayed.
    fn send(&mut self, statement: Statement) -> Result<()> {
        self.fault()?;
        if let Err(error) = self.fault() {
            self.in_flight.push(statement);
            return Err(error);
        }
        self.execute(&statement)?;
        self.fault()
    }

    fn check(&self) {
        if !is_on(&self.target, STANDBY) {
            assert!(is_on(&self.source, READ_ONLY), "both sides are writable: {self:?}");
            assert_eq!((self.target_rows, self.open_loads), (self.source_rows, 0), "rows were lost: {self:?}");
        }
    }

    /// Advances time by one step: loads may start and commit, and delayed statements may arrive, in any order.
    fn tick(&mut self) {
        if !is_on(&self.source, READ_ONLY) && self.chance(60) {
            self.open_loads += 1;
        }
        if self.open_loads > 0 && self.chance(60) {
            (self.open_loads, self.source_rows) = (self.open_loads - 1, self.source_rows + 1);
        }
        for statement in std::mem::take(&mut self.in_flight) {
            if self.chance(10) {
                let _ = self.execute(&statement);
            } else {
                self.in_flight.push(statement);
            }
        }
        self.check();
    }

    fn new_id(&mut self) -> String {
        self.runs += 1;
        format!("run{}", self.runs)
    }
}

/// The next statement of a simulated backup-and-restore pass.
#[derive(Debug)]
enum Pass {
    Drain,
    Claim,
    Backup { owner: String },
    Restore { owner: String, rows: u64 },
    Done,
}

impl Pass {
    fn advance(&mut self, claim: &mut Claim, world: &mut World) -> Result<()> {
        *self = match std::mem::replace(self, Pass::Done) {
            Pass::Drain if world.open_loads > 0 => world.fault().map(|()| Pass::Drain)?,
            Pass::Drain => Pass::Claim,
            Pass::Claim if claim.obstacle(&world.target).is_some() => return Err(Error::cancelled("taken over")),
            Pass::Claim => {
                let owner = claim.next_owner();
                world.send(Statement::Target(marks::set_owner(&world.target, &owner)))?;
                claim.held = true;
                Pass::Backup { owner }
            }
            Pass::Backup { owner } => Pass::Restore { owner, rows: world.source_rows },
            Pass::Restore { owner, rows } => world.send(Statement::Restore { owner, rows }).map(|()| Pass::Done)?,
            Pass::Done => Pass::Claim,
        };
        Ok(())
    }
}

struct Run {
    machine: Cutover,
    claim: Claim,
    /// The step that `machine` chose last. The clusters may change before the step is executed.
    step: Option<Step>,
    pass: Pass,
    paused: bool,
}

impl Run {
    fn new(world: &mut World) -> Run {
        let id = world.new_id();
        let claim = Claim::new(Role::Cutover, id.clone());
        Run { machine: Cutover::new(id), claim, step: None, pass: Pass::Done, paused: false }
    }

    /// Reads both clusters to choose a step, or executes one statement. Returns the outcome once the cutover ends.
    fn act(&mut self, world: &mut World) -> Option<Outcome> {
        let Some(step) = self.step.take() else {
            let source = world.fault().map(|()| world.source.clone());
            world.tick();
            let target = world.fault().map(|()| world.target.clone());
            let step = self.machine.next(&Facts { source, target, overdue: self.paused && world.fault().is_err() });
            self.paused |= matches!(step, Step::Pause(_));
            self.pass = if step == Step::LastPass { Pass::Drain } else { Pass::Claim };
            self.step = Some(step);
            return None;
        };
        let result = match &step {
            Step::Finish(outcome) => return Some(outcome.clone()),
            Step::Wait => Ok(()),
            Step::Resume(change) | Step::Pause(change) | Step::Prepare(change) | Step::Commit(change) => {
                world.send(Statement::Source(change.clone()))
            }
            Step::Open(change) | Step::Release(change) => world.send(Statement::Target(change.clone())),
            // The simulated pass skips the row comparison, so the protocol alone must uphold the invariants.
            Step::CatchUp | Step::LastPass => match self.pass.advance(&mut self.claim, world) {
                Ok(()) if !matches!(self.pass, Pass::Done) => {
                    self.step = Some(step);
                    return None;
                }
                ended => ended,
            },
        };
        self.machine.record(&step, &result);
        None
    }
}

/// Runs a cutover concurrently with a `--follow` process and `rival`, and kills the cutover after `actions` actions.
fn run(world: &mut World, actions: usize, mut rival: Option<Run>) -> Option<Outcome> {
    let mut run = Run::new(world);
    let (mut follower, mut pass) = (Claim::new(Role::Follower, world.new_id()), Pass::Done);
    for _ in 0..actions {
        world.tick();
        if world.chance(30) {
            let _ = pass.advance(&mut follower, world);
        }
        if world.chance(70) && rival.as_mut().and_then(|rival| rival.act(world)).is_some() {
            rival = None;
        }
        if let Some(outcome) = run.act(world) {
            assert!(outcome != Outcome::Moved || marks::is_opened(&world.target), "{world:?}");
            return Some(outcome);
        }
    }
    None
}

/// Turns faults off, and asserts that running the command again completes the cutover.
fn finish(mut world: World) {
    world.fault_percent = 0;
    // A delayed statement from a killed cutover may still abort an attempt, so allow three.
    let moved = (0..3).any(|_| run(&mut world, MAX_ACTIONS, None) == Some(Outcome::Moved));
    assert!(moved, "{world:?}");
    for statement in std::mem::take(&mut world.in_flight) {
        let _ = world.execute(&statement);
    }
    assert!(marks::is_opened(&world.target), "{world:?}");
}

#[test]
fn a_run_that_is_killed_at_any_step_is_finished_by_the_next() {
    for seed in seeds(150) {
        for actions in 0.. {
            let mut world = World::new(seed, seed % 4 * 5);
            let ended = run(&mut world, actions, None);
            // The rerun is killed too.
            run(&mut world, (seed as usize + actions) % 30, None);
            finish(world);
            if ended.is_some() {
                break;
            }
        }
    }
}

#[test]
fn a_rollback_leaves_the_source_writable_whatever_arrives_later() {
    let mut rollbacks = 0;
    for seed in seeds(2_000) {
        let mut world = World::new(seed, 20);
        if let Some(Outcome::RolledBack(_)) = run(&mut world, MAX_ACTIONS, None) {
            rollbacks += 1;
            for statement in std::mem::take(&mut world.in_flight) {
                let _ = world.execute(&statement);
            }
            assert!(!is_on(&world.source, READ_ONLY) && is_on(&world.target, STANDBY), "{world:?}");
        }
        finish(world);
    }
    assert!(rollbacks > 0);
}

#[test]
fn overlapping_runs_never_open_both_sides() {
    for seed in seeds(3_000) {
        let mut world = World::new(seed, seed % 3 * 5);
        let mut rival = Run::new(&mut world);
        for _ in 0..seed % 29 {
            world.tick();
            rival.act(&mut world);
        }
        run(&mut world, MAX_ACTIONS, Some(rival)).expect("a run ends");
        finish(world);
    }
}

/// A `World` in which a cutover was killed right after it made the source read-only.
fn paused(source: Properties) -> World {
    let mut world = World { source, ..World::new(0, 0) };
    let pause = marks::pause(&world.source, "dead");
    apply(&mut world.source, &pause).unwrap();
    world
}

#[test]
fn the_pause_of_a_dead_run_ends_only_once_the_target_is_seen_and_keeps_an_earlier_read_only() {
    for before in [Properties::new(), of(&[(READ_ONLY, "true")])] {
        let mut world = paused(before.clone());
        let facts = Facts { source: Ok(world.source.clone()), target: Err(Error::unavailable("down")), overdue: false };
        let mut machine = Cutover::new("new".to_owned());
        assert_eq!(machine.next(&facts), Step::Wait);
        let facts = Facts { target: Ok(world.target.clone()), ..facts };
        let Step::Resume(change) = machine.next(&facts) else { panic!("no resume") };
        apply(&mut world.source, &change).unwrap();
        assert_eq!(world.source.get(READ_ONLY), before.get(READ_ONLY));
    }
}

#[test]
fn a_promoted_target_keeps_the_source_paused_and_is_no_success() {
    let mut world = paused(Properties::new());
    let promote = marks::open(&world.target, marks::BY_PROMOTION);
    apply(&mut world.target, &promote).unwrap();
    let facts = Facts { source: Ok(world.source), target: Ok(world.target), overdue: false };
    assert!(matches!(Cutover::new("new".to_owned()).next(&facts), Step::Finish(Outcome::Unfinished(_))));
}
