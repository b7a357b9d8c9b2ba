//! Runs the planner against simulated backends, with failing tasks and leader changes.

use super::*;
use crate::job::action::{Event, Fact};
use crate::job::cluster_status::Health;
use crate::job::verify_state::Batch;
use coffer_fe_meta::apply::apply;
use coffer_fe_meta::catalog::verify::{Share, VerifyMode, VerifyResult, VerifySpec, VerifyState, VerifyTarget};
use coffer_fe_meta::command::Outcome;
use coffer_fe_meta::state::State;
use coffer_proto::ids::JobId;
use coffer_stdx::Error;
use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// Each pack is its own batch, and its position equals its number. Every seventh pack is damaged.
const PACKS: u64 = 60;
const PACKS_PER_INVENTORY: u64 = 25;
const PACK_BYTES: u64 = 1 << 30;
/// A backend that can never reach the repository.
const CUT_OFF: BackendId = BackendId(3);

fn submitted() -> (State, JobId) {
    let mut state = crate::simulation::World::restore(false).state;
    let repository = *state.repositories.keys().next().unwrap();
    let (target, mode) = (VerifyTarget::Repository, VerifyMode::Full);
    let change = VerifyChange::Create(VerifySpec { repository, target, mode, share: Share::All, timeout_s: 1 << 30 });
    let Outcome::Created(id) = apply(&mut state, &Command::Verify { change, now_ms: 0 }) else { panic!("refused") };
    (state, JobId(id))
}

fn perform(task: &Task, job: &VerifyJob, memory: &Memory, reads: &mut u64) -> Result<Fact, Error> {
    match task.key {
        Key::Inventory(from) => {
            let end = PACKS.min(from + PACKS_PER_INVENTORY);
            Ok(Fact::Listed(Listing {
                batches: (from..end).map(|last| Batch { last, bytes: PACK_BYTES }).collect(),
                next: (end < PACKS).then_some(end),
                total_bytes: PACKS * PACK_BYTES,
                skipped_bytes: from * PACK_BYTES,
                committed_ms: 1,
            }))
        }
        Key::Check(_) if task.backend == Some(CUT_OFF) => Err(Error::unavailable("no route")),
        Key::Check(number) => {
            *reads += 1;
            let pack = memory.verifying.listing.as_ref().unwrap().batches[number as usize].last;
            Ok(Fact::Checked(pack.is_multiple_of(7).then(|| pack.to_string()).into_iter().collect()))
        }
        Key::Conclude => {
            let suspects: BTreeSet<String> = &job.checkpoint.as_ref().unwrap().suspects | &memory.verifying.suspects;
            Ok(Fact::Concluded(VerifyResult { damaged_objects: suspects.len() as u64, ..VerifyResult::default() }))
        }
        other => panic!("{other} is no task of a verification"),
    }
}

/// Returns the job at its end, and how many packs were read.
fn simulate(seed: u64, leader_changes: bool) -> (VerifyJob, u64) {
    let ((mut state, id), mut memory, mut running, mut reads) = (submitted(), Memory::default(), Vec::new(), 0);
    let backends = (1..=3).map(|id| (BackendId(id), Health::Up)).collect();
    let mut facts = Facts { backends, ..Facts::default() };
    for step in 0..100_000_u64 {
        let random = BuildHasherDefault::<DefaultHasher>::default().hash_one((seed, step));
        let job = state.verifications[&id].clone();
        if job.is_over() {
            return (job, reads);
        }
        for action in plan(&job, &memory, &facts) {
            match action {
                Action::Propose(command) => drop(apply(&mut state, &command).into_result().unwrap()),
                Action::Start(task) => {
                    memory.started(&task);
                    running.push(task);
                }
                Action::Stop(_) | Action::WakeAt(_) => {}
            }
        }
        assert!(facts.backends.keys().all(|backend| memory.running_on(*backend) <= TASKS_PER_BACKEND));
        facts.now_ms += 200;
        if leader_changes && random.is_multiple_of(40) {
            (memory, running) = (Memory::default(), Vec::new());
            (facts.began_ms, facts.spent_ms) = (facts.now_ms, job.used_ms);
        } else if !running.is_empty() {
            let task = running.swap_remove((random >> 8) as usize % running.len());
            let outcome = perform(&task, &state.verifications[&id], &memory, &mut reads);
            memory.observe(Event { key: task.key, now_ms: facts.now_ms, outcome });
        }
    }
    panic!("seed {seed} did not end");
}

#[test]
fn every_damaged_pack_is_found_across_failures_and_leader_changes() {
    for seed in coffer_stdx::testing::seeds(100) {
        for leader_changes in [false, true] {
            let (job, reads) = simulate(seed, leader_changes);
            assert_eq!(job.state, VerifyState::Finished, "seed {seed}: {:?}", job.error);
            assert_eq!(job.result.unwrap().damaged_objects, PACKS.div_ceil(7), "seed {seed}");
            assert!(if leader_changes { reads >= PACKS } else { reads == PACKS }, "seed {seed}: {reads}");
        }
    }
}

#[test]
fn a_job_ends_at_its_timeout_or_on_a_permanent_error() {
    let (state, id) = submitted();
    let cause =
        |memory: &Memory, now_ms| match &plan(&state.verifications[&id], memory, &Facts { now_ms, ..Facts::default() })
            [..]
        {
            [Action::Propose(Command::CancelJob { error, .. })] => error.message.clone(),
            other => panic!("{other:?}"),
        };
    let mut memory = Memory::default();
    assert!(cause(&memory, u64::MAX / 2).contains("did not end within"));
    memory.started(&Task { key: Key::Inventory(0), backend: None, tablets: Vec::new() });
    memory.observe(Event { key: Key::Inventory(0), now_ms: 0, outcome: Err(Error::denied("wrong key")) });
    assert_eq!(cause(&memory, 0), "wrong key");
}
