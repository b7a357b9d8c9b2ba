//! Deterministic simulation of Coffer's log format, state machine and images under a minimal Raft. The network drops,
//! duplicates and reorders messages, and nodes crash during writes. Each seed gives one reproducible run.
//!
//! Every run checks that frontends apply the same entry at each index, equal prefixes give equal states, acknowledged
//! entries end up in every log, a snapshot plus the log equals the full log, and the catalog's invariants hold.

mod catalog;
mod disk;
mod node;
mod world;

use world::World;

/// The default number of runs. `COFFER_SIMULATION_SEEDS=5000..9000` selects other seeds.
const SEEDS: u64 = 1_000;
const THREADS: u64 = 2;

/// Runs the seeds and returns the totals of acknowledged changes, crashes and installed snapshots.
fn run(seeds: impl Iterator<Item = u64>) -> [u64; 3] {
    seeds.fold([0; 3], |sum, seed| {
        let done = std::panic::catch_unwind(|| World::new(seed).run());
        let done = done.unwrap_or_else(|_| panic!("it was seed {seed}"));
        [sum[0] + done.acknowledged, sum[1] + done.crashes, sum[2] + done.installed]
    })
}

#[test]
fn every_run_keeps_the_invariants() {
    let seeds = coffer_stdx::testing::seeds(SEEDS);
    let sums: Vec<[u64; 3]> = std::thread::scope(|scope| {
        let part = |nth| seeds.clone().filter(move |seed| seed % THREADS == nth);
        let threads: Vec<_> = (0..THREADS)
            .map(|nth| {
                let mine = part(nth);
                scope.spawn(move || run(mine))
            })
            .collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    let [acknowledged, crashes, snapshots] = [0, 1, 2].map(|at| sums.iter().map(|sum| sum[at]).sum::<u64>());
    let runs = seeds.end - seeds.start;
    assert!(acknowledged > 5 * runs && crashes > runs && snapshots > runs / 10, "{acknowledged} {crashes} {snapshots}");
}

#[test]
fn runs_are_deterministic() {
    assert_eq!(World::new(7).run(), World::new(7).run());
}
