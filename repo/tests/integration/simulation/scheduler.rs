//! Interleaves the actors of one seed request by request, and injects pauses, outages and crashes.
//!
//! Time passes in rounds. Actors that are awake run in the same round, and the clock advances when all are paused or idle.

use crate::simulation::job::LEASE_MS;
use crate::simulation::store::{Client, Outcome, Request, Target, Verb, Waiting};
use crate::simulation::task::Task;
use crate::simulation::world::{CLUSTERS, Event, Operation, World};
use std::fmt;

const ACTORS: usize = 2 * CLUSTERS;
const OPERATIONS_PER_ACTOR: usize = 2;
/// Simulated time per scheduler round, chosen so that a lease survives a pause of one round, but not of two.
const ROUND_MS: u64 = LEASE_MS * 2 / 3;
const MAX_PAUSE_ROUNDS: usize = 4;
/// Step limit that detects endless loops. A seed normally takes a few hundred requests.
const MAX_STEPS: usize = 20_000;

pub(crate) struct Step {
    round: usize,
    actor: usize,
    operation: Operation,
    request: Request,
    outcome: Outcome,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Step { round, actor, operation, request, outcome } = self;
        write!(f, "round {round} actor {actor} {operation:?}: {request} -> {outcome:?}")
    }
}

/// Returns n such that 1 in n requests of this kind is preceded by a pause. Pauses are most likely before requests that
/// act on an earlier check, which the pause can make stale.
fn pause_odds(request: &Request) -> usize {
    match (request.verb, request.target) {
        (Verb::Put, Target::Info) | (Verb::Delete, Target::Pack) => 2,
        (Verb::Delete, Target::Info) | (Verb::Put, Target::Intent | Target::Marker) => 4,
        (Verb::Get, Target::Pack) => 6,
        (Verb::Get | Verb::Stat | Verb::List, _) | (_, Target::ClockProbe) => 200,
        (Verb::Put | Verb::Delete, _) => 12,
    }
}

fn choose_outcome(world: &World, request: &Request) -> Outcome {
    let fault_odds = match (request.verb, request.target) {
        (Verb::Put, Target::Info) => 6,
        (Verb::Put | Verb::Delete, _) => 40,
        _ => 400,
    };
    if !world.one_in(fault_odds) {
        return Outcome::Succeed;
    }
    // Always crash on a `__drop_` marker: errors are reported in path order, and its random name would break replay.
    let crashes = request.target == Target::Marker || !world.one_in(3);
    match (crashes, world.one_in(2)) {
        (true, true) => Outcome::CrashBefore,
        (true, false) => Outcome::CrashAfter,
        (false, true) => Outcome::FailBefore,
        (false, false) => Outcome::FailAfter,
    }
}

/// A simulated client that runs one operation at a time for its cluster.
struct Actor<'a> {
    number: usize,
    world: &'a World,
    client: &'a Client,
    operations_left: usize,
    /// The round in which the actor resumes.
    wake_round: usize,
    running: Option<(Operation, Task<'a>)>,
    paused_before: Option<Waiting>,
    recovery: Option<Operation>,
}

impl<'a> Actor<'a> {
    fn new(number: usize, world: &'a World, client: &'a Client) -> Actor<'a> {
        let (operations_left, wakes) = (OPERATIONS_PER_ACTOR, world.pick(MAX_PAUSE_ROUNDS));
        Actor {
            number,
            world,
            client,
            operations_left,
            wake_round: wakes,
            running: None,
            paused_before: None,
            recovery: None,
        }
    }

    fn has_work(&self) -> bool {
        self.running.is_some() || self.recovery.is_some() || self.operations_left > 0
    }

    fn is_ready(&self, round: usize) -> bool {
        self.wake_round <= round && self.has_work()
    }

    fn start(&mut self) {
        let (world, cluster) = (self.world, self.number % CLUSTERS);
        let operation = self.recovery.take().unwrap_or_else(|| {
            self.operations_left -= 1;
            world.next_operation(cluster)
        });
        let mut task = Task::new(world.perform(self.client, cluster, operation));
        assert!(!task.advance(), "{operation:?} made no request");
        self.running = Some((operation, task));
    }

    /// Picks the outcome of one request, or pauses before it and returns `None`.
    fn step(&mut self, round: usize) -> Option<Step> {
        let world = self.world;
        if self.running.is_none() {
            self.start();
        }
        let resumes = self.paused_before.is_some();
        let waiting = self.paused_before.take().unwrap_or_else(|| self.client.next_request(|count| world.pick(count)));
        if !resumes && world.one_in(pause_odds(&waiting.request)) {
            self.wake_round = round + 1 + world.pick(MAX_PAUSE_ROUNDS);
            self.paused_before = Some(waiting);
            return None;
        }
        let Waiting { request, reply } = waiting;
        let outcome = choose_outcome(world, &request);
        reply.send(outcome).unwrap();
        let (operation, mut task) = self.running.take().unwrap();
        let crashed = matches!(outcome, Outcome::CrashBefore | Outcome::CrashAfter);
        if task.advance() || crashed {
            world.count(Event::Crashed, crashed);
            self.recovery = if crashed { world.recovery(operation) } else { None };
            self.wake_round = round + world.pick(MAX_PAUSE_ROUNDS);
        } else {
            self.running = Some((operation, task));
        }
        Some(Step { round, actor: self.number, operation, request, outcome })
    }
}

/// Runs all actors to their end and returns the trace.
pub(crate) fn run(world: &World) -> Vec<Step> {
    let clients: Vec<Client> = (0..ACTORS).map(|_| world.observer.scheduled()).collect();
    let mut actors: Vec<Actor<'_>> =
        clients.iter().enumerate().map(|(number, client)| Actor::new(number, world, client)).collect();
    // Vary the burst length by seed: some races need frequent switches, others need one actor to get far ahead.
    let longest_burst = [2, 8, 40][world.pick(3)];
    let (mut trace, mut round) = (Vec::new(), 0);
    while actors.iter().any(Actor::has_work) {
        let ready: Vec<usize> = (0..ACTORS).filter(|number| actors[*number].is_ready(round)).collect();
        if ready.is_empty() {
            round += 1;
            world.observer.bucket().now_ms += ROUND_MS;
            continue;
        }
        world.vary_quota();
        let actor = &mut actors[ready[world.pick(ready.len())]];
        for _ in 0..=world.pick(longest_burst) {
            trace.extend(actor.step(round));
            if !actor.is_ready(round) {
                break;
            }
        }
        assert!(trace.len() < MAX_STEPS, "the operations did not end within {MAX_STEPS} requests");
    }
    trace
}
