//! The verification planner: lists packs, has backends check them, then rechecks failed ones and records the result.

use crate::job::action::{Action, Key, Task};
use crate::job::cluster_status::Facts;
use crate::job::common::{self, Allowance, TASKS_PER_BACKEND};
use crate::job::runtime_state::{Memory, Readiness};
use crate::job::verify_state::Listing;
use coffer_fe_meta::catalog::verify::{Checkpoint, VerifyJob, VerifyState};
use coffer_fe_meta::command::{Command, VerifyChange};
use coffer_proto::ids::BackendId;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// A checkpoint is written once this many more bytes have been checked, or a hundredth of the job if that is more.
const CHECKPOINT_BYTES: u64 = 1 << 30;
/// Maximum failed packs in a checkpoint. Beyond that none is written, and a new leader resumes from the last one.
const MAX_RECORDED_SUSPECTS: usize = 10_000;

/// The next actions of a job that is not over.
pub fn plan(job: &VerifyJob, memory: &Memory, facts: &Facts) -> Vec<Action> {
    let propose = |change| vec![Action::Propose(Command::Verify { change, now_ms: facts.now_ms })];
    if let Some(result) = memory.verifying.result.as_ref().filter(|_| memory.fatal.is_none()) {
        return propose(VerifyChange::Finish { job: job.id, result: result.clone() });
    }
    // The next job of a schedule continues from the last checkpoint.
    if let Some(listing) = &memory.verifying.listing
        && memory.fatal.is_none()
        && facts.now_ms >= facts.deadline(job.spec.timeout_s)
        && job.schedule().is_some()
        && let Some(checkpoint) = checkpoint(job, listing, memory, 0)
    {
        return propose(VerifyChange::Checkpoint { job: job.id, checkpoint });
    }
    let allowance = Allowance { job: job.id, timeout_s: job.spec.timeout_s, used_ms: job.used_ms };
    let mut actions = match common::supervise(allowance, || format!("verify job {}", job.id), memory, facts) {
        ControlFlow::Break(proposal) => return proposal,
        ControlFlow::Continue(wake) => wake,
    };
    let here = |key| Task { key, backend: None, tablets: Vec::new() };
    let Some(listing) = &memory.verifying.listing else {
        let from = job.checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.position);
        common::start(memory, facts, here(Key::Inventory(from)), &mut actions);
        return actions;
    };
    if let Some(checkpoint) = checkpoint(job, listing, memory, CHECKPOINT_BYTES.max(listing.total_bytes / 100)) {
        return propose(VerifyChange::Checkpoint { job: job.id, checkpoint });
    }
    if memory.verifying.checked.len() < listing.batches.len() {
        check(listing, memory, facts, &mut actions);
    } else {
        common::start(memory, facts, here(listing.next.map_or(Key::Conclude, Key::Inventory)), &mut actions);
    }
    actions
}

/// The checkpoint to write, if `min_bytes` have been checked since the last one.
fn checkpoint(job: &VerifyJob, listing: &Listing, memory: &Memory, min_bytes: u64) -> Option<Checkpoint> {
    let Some(known) = &job.checkpoint else {
        let (total_bytes, committed_ms) = (listing.total_bytes, listing.committed_ms);
        return Some(Checkpoint { total_bytes, committed_ms, ..Checkpoint::default() });
    };
    if job.state == VerifyState::Pending {
        // It continues another job, and has a narrower share.
        return Some(Checkpoint {
            checked_bytes: listing.skipped_bytes,
            total_bytes: listing.total_bytes,
            ..known.clone()
        });
    }
    let verifying = &memory.verifying;
    let leading = (0..).zip(&listing.batches).take_while(|(number, _)| verifying.checked.contains(number));
    let (last, bytes) = leading.fold((None, 0), |(_, bytes), (_, batch)| (Some(batch.last), bytes + batch.bytes));
    let (position, checked_bytes) = (last?.checked_add(1)?, listing.skipped_bytes + bytes);
    let is_due = position > known.position
        && checked_bytes.saturating_sub(known.checked_bytes) >= min_bytes
        && known.suspects.len() + verifying.suspects.len() <= MAX_RECORDED_SUSPECTS;
    is_due.then(|| Checkpoint {
        position,
        suspects: &known.suspects | &verifying.suspects,
        checked_bytes,
        total_bytes: listing.total_bytes,
        committed_ms: known.committed_ms,
    })
}

/// Starts batches in order on the least busy backends. A batch that failed goes to another backend if there is one.
fn check(listing: &Listing, memory: &Memory, facts: &Facts, actions: &mut Vec<Action>) {
    let live = facts.backends.keys().copied().filter(|backend| facts.up(*backend));
    let mut load: BTreeMap<BackendId, usize> = live.map(|backend| (backend, 0)).collect();
    load.extend(memory.running_by_backend().into_iter().filter(|(backend, _)| facts.up(*backend)));
    if !load.keys().all(|backend| memory.stalled.is_cut_off(*backend)) {
        load.retain(|backend, _| !memory.stalled.is_cut_off(*backend));
    }
    for number in (0..listing.batches.len() as u32).filter(|number| !memory.verifying.checked.contains(number)) {
        let key = Key::Check(number);
        match memory.readiness(key, facts.now_ms) {
            Readiness::Ready => {}
            Readiness::After(at) => {
                actions.push(Action::WakeAt(at));
                continue;
            }
            Readiness::Running | Readiness::Done => continue,
        }
        let failed_on = memory.tasks.get(&key).and_then(|task| task.backend).filter(|_| load.len() > 1);
        let free =
            load.iter_mut().filter(|(backend, count)| **count < TASKS_PER_BACKEND && Some(**backend) != failed_on);
        match free.min_by_key(|(_, count)| **count) {
            Some((backend, count)) => {
                *count += 1;
                actions.push(Action::Start(Task { key, backend: Some(*backend), tablets: Vec::new() }));
            }
            None if failed_on.is_none() => return,
            None => {}
        }
    }
}

#[cfg(test)]
mod tests;
