//! Checks that no interleaving loses a finished snapshot, and that one does if deletion intents are disabled.

use crate::simulation::scheduler::{self, Step};
use crate::simulation::world::{Event, Violation, World};
use std::collections::BTreeMap;

/// Every `Event` must occur if at least this many seeds run. A replay may run fewer.
const SEEDS_FOR_COVERAGE: u64 = 100;
const EVENTS: [Event; 16] = [
    Event::Carried,
    Event::SharedLayer,
    Event::ReusedByHash,
    Event::ReusedByRange,
    Event::ReusedAcrossClusters,
    Event::CommitRefused,
    Event::CommitRepeated,
    Event::LeaseExpired,
    Event::Withdrawn,
    Event::Restored,
    Event::Held,
    Event::Dropped,
    Event::Expired,
    Event::DropRefused,
    Event::Pruned,
    Event::Crashed,
];

struct Run {
    seed: u64,
    steps: Vec<Step>,
    events: BTreeMap<Event, u64>,
    violations: Vec<(Violation, String)>,
}

impl Run {
    /// Simulates one seed on a store that lists the `hidden` folders as empty.
    fn of(seed: u64, hidden: &'static [&'static str]) -> Run {
        let world = World::new(seed);
        world.observer.bucket().hidden = hidden;
        Run::in_world(seed, world)
    }

    fn in_world(seed: u64, world: World) -> Run {
        let steps = scheduler::run(&world);
        world.finish();
        Run { seed, steps, events: world.events.into_inner(), violations: world.violations.into_inner() }
    }

    fn trace(&self) -> String {
        self.steps.iter().map(Step::to_string).collect::<Vec<_>>().join("\n")
    }

    fn assert_safe(&self) {
        let Run { seed, violations, .. } = self;
        assert!(
            violations.is_empty(),
            "{}\n{violations:#?}\nReplay with COFFER_SIMULATION_SEEDS={seed}..{}",
            self.trace(),
            seed + 1
        );
    }
}

#[test]
fn finished_snapshots_survive_any_interleaving() {
    let (mut events, mut runs, mut requests) = (BTreeMap::<Event, u64>::new(), 0, 0);
    for seed in coffer_stdx::testing::seeds(1_000) {
        let run = Run::of(seed, &[]);
        run.assert_safe();
        runs += 1;
        requests += run.steps.len();
        for (event, count) in run.events {
            *events.entry(event).or_default() += count;
        }
    }
    println!("{runs} seeds, {requests} scheduled requests: {events:?}");
    if runs >= SEEDS_FOR_COVERAGE {
        for event in EVENTS {
            assert!(events.get(&event).is_some_and(|count| *count > 0), "{event:?} never occurred");
        }
    }
}

#[test]
fn finished_snapshots_survive_on_storage_that_fills_up() {
    let (mut runs, mut drops) = (0, 0);
    for seed in coffer_stdx::testing::seeds(1_000) {
        let world = World::new(seed);
        world.fills_up.set(true);
        let run = Run::in_world(seed, world);
        run.assert_safe();
        runs += 1;
        drops += run.events.get(&Event::DroppedWhileFull).unwrap_or(&0);
    }
    println!("{runs} seeds, {drops} drops on full storage");
    assert!(runs < SEEDS_FOR_COVERAGE || drops > 0);
}

#[test]
fn a_seed_replays_exactly() {
    for seed in 0..30 {
        assert_eq!(Run::of(seed, &[]).trace(), Run::of(seed, &[]).trace(), "seed {seed}");
    }
}

/// Describes the first seed that loses a snapshot if the `hidden` folders list as empty, and passes otherwise.
fn first_loss(hidden: &'static [&'static str]) -> String {
    for seed in 0..1_000 {
        for (violation, detail) in Run::of(seed, hidden).violations {
            if violation == Violation::SnapshotLost {
                Run::of(seed, &[]).assert_safe();
                return format!("seed {seed} loses snapshot {detail}");
            }
        }
    }
    panic!("no seed loses a snapshot with {hidden:?} hidden, so the simulation does not test that protection");
}

#[test]
fn a_snapshot_is_lost_without_deletion_intents() {
    println!("{}", first_loss(&["deleting"]));
}

#[test]
fn finished_copies_survive_drops_and_prunes_on_both_sides() {
    let (mut runs, mut copied, mut refused) = (0, 0, 0);
    for seed in coffer_stdx::testing::seeds(600) {
        let run = Run::in_world(seed, World::new(seed).with_copies());
        run.assert_safe();
        runs += 1;
        copied += run.events.get(&Event::Copied).unwrap_or(&0);
        refused += run.events.get(&Event::CopyRefused).unwrap_or(&0);
    }
    println!("{runs} seeds, {copied} copies, {refused} refused");
    assert!(runs < SEEDS_FOR_COVERAGE || copied > 0 && refused > 0);
}

#[test]
fn a_copy_is_lost_without_deletion_intents() {
    assert!((0..600).any(|seed| {
        let world = World::new(seed).with_copies();
        world.observer.bucket().hidden = &["deleting"];
        Run::in_world(seed, world).violations.iter().any(|(violation, _)| *violation == Violation::CopyLost)
    }));
}
