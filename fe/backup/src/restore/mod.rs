//! RESTORE. [`submit`] turns a statement into a job, [`plan`] decides its steps without I/O, clock or randomness, and
//! `kind` runs them.
//!
//! PENDING -> SNAPSHOTING -> DOWNLOAD -> DOWNLOADING -> COMMIT -> COMMITTING -> FINISHED, or CANCELLED up to COMMIT.
//!
//! In DOWNLOADING, one replica of each new tablet downloads it into the job's directory and the others copy it
//! (`early_copies`). In COMMIT, backends move the tablets into place; the job claims them, but they are not yet readable. Meanwhile the data
//! being replaced accepts no commits, and its committed loads become visible. One log entry then switches the catalog
//! (COMMITTING), so readers see either the old tables or the new ones, which are readable at once. The replaced tablets
//! lose their claim and are dropped.
//!
//! If a disk or a backend fails in between, the job returns from COMMIT to DOWNLOADING and downloads the lost tablets again.
//!
//! Download tasks depend only on the job record (`placement`), so all leaders number them alike. A lost backend's
//! replicas move to others (`lost_backend`). A crash before the switch leaves the old data intact, and the next leader
//! repeats the tasks that are not recorded as done.

mod damage;
mod early_copies;
pub(crate) mod kind;
mod lost_backend;
pub mod misdated;
mod rebuild;
pub mod submit;
pub(crate) mod tasks;

use crate::job::action::{Action, Key, Task};
use crate::job::cluster_status::Facts;
use crate::job::common::{self, Allowance};
use crate::job::placement::Placement;
pub use crate::job::placement::{Part, parts};
use crate::job::runtime_state::{Memory, Readiness};
use coffer_fe_meta::catalog::job::{RestoreJob, RestoreState};
use coffer_fe_meta::command::{Command, RestoreStep};
use coffer_proto::ids::BackendId;
use std::ops::ControlFlow;

/// After this many failures of a download, the other replicas stop waiting for it and read the repository themselves.
const READER_FAILURES: u32 = 3;

pub fn plan(job: &RestoreJob, memory: &Memory, facts: &Facts) -> Vec<Action> {
    if job.state.is_over() {
        return clean_up(job, memory, facts);
    }
    // The catalog has been switched, so nothing can fail any more.
    if job.state == RestoreState::Committing {
        return advance(job, facts, RestoreStep::Finished);
    }
    let allowance = Allowance { job: job.id, timeout_s: job.timeout_s, used_ms: job.used_ms };
    let mut wake =
        match common::supervise(allowance, || format!("restore job with label: {}", job.label), memory, facts) {
            ControlFlow::Break(proposal) => return proposal,
            ControlFlow::Continue(wake) => wake,
        };
    let placement = memory.placement.of(job);
    if let Some(actions) = lost_backend::replace(job, memory, &placement, facts, &mut wake) {
        return actions;
    }
    let mut actions = match &job.state {
        RestoreState::Pending => advance(job, facts, RestoreStep::Snapshoting),
        RestoreState::Snapshoting => {
            run_on_all_backends(job, memory, &placement, facts, Key::Prepare, RestoreStep::Download)
        }
        RestoreState::Download => advance(job, facts, RestoreStep::Downloading),
        RestoreState::Downloading { done } => download(job, done, memory, &placement, facts),
        RestoreState::Commit => {
            if (1..).zip(&placement.parts).any(|(number, part)| is_lost(memory, number, part)) {
                return back_to_downloading(job, memory, &placement);
            }
            let actions = run_on_all_backends(job, memory, &placement, facts, Key::Activate, RestoreStep::Committing);
            // Wait for previously committed loads to become visible, so that the replaced data can be recovered. The
            // wait is bounded: a slower load is missing backends, which may be the reason for the restore. Its
            // partitions then go to the recycle bin with the load still pending, and the job reports that.
            let settled_by = on_leader_clock(job.times.transfer_finished, facts) + memory.timeouts.settle_ms;
            let switches = matches!(actions.first(), Some(Action::Propose(_)));
            if switches && facts.unsettled > 0 && facts.now_ms < settled_by {
                vec![Action::WakeAt(settled_by)]
            } else {
                actions
            }
        }
        RestoreState::Committing | RestoreState::Finished | RestoreState::Cancelled => Vec::new(),
    };
    if !matches!(actions.first(), Some(Action::Propose(_))) {
        actions.extend(wake);
    }
    actions
}

/// Returns `at_ms` if this leader recorded it, otherwise the time when this leader took over the job.
fn on_leader_clock(at_ms: u64, facts: &Facts) -> u64 {
    if (facts.began_ms..=facts.now_ms).contains(&at_ms) { at_ms } else { facts.began_ms }
}

fn advance(job: &RestoreJob, facts: &Facts, to: RestoreStep) -> Vec<Action> {
    let from = job.state.name().to_owned();
    vec![Action::Propose(Command::AdvanceRestore { job: job.id, from, to, now_ms: facts.now_ms })]
}

/// Runs a task on every backend that holds files, then advances the job. Waits for backends that are down.
fn run_on_all_backends(
    job: &RestoreJob,
    memory: &Memory,
    placement: &Placement,
    facts: &Facts,
    key: impl Fn(BackendId) -> Key,
    then: RestoreStep,
) -> Vec<Action> {
    let mut open = placement.by_backend.iter().filter(|(backend, _)| !memory.done.contains(&key(**backend))).peekable();
    if open.peek().is_none() {
        return advance(job, facts, then);
    }
    let mut actions = Vec::new();
    for (backend, tablets) in open.filter(|(backend, _)| facts.up(**backend)) {
        let key = key(*backend);
        let tablets = || Task { key, backend: Some(*backend), tablets: tablets.clone() };
        common::start_with(memory, facts, key, tablets, &mut actions);
    }
    actions
}

fn download(job: &RestoreJob, done: &[u32], memory: &Memory, placement: &Placement, facts: &Facts) -> Vec<Action> {
    let news: Vec<u32> = memory.downloaded.keys().filter(|part| done.binary_search(part).is_err()).copied().collect();
    if !news.is_empty() {
        let counted = news.iter().filter(|_| job.options.transfer.is_some());
        let bytes = counted.map(|part| memory.restored.get(part).copied().unwrap_or_default()).collect();
        return vec![Action::Propose(Command::DownloadDone { job: job.id, parts: news, bytes })];
    }
    let serves = |task: u32| done.binary_search(&task).is_ok() && facts.up(placement.backend(task));
    let bringing = |task: u32| {
        let fails_alone = memory.failures(Key::Download(task)) >= READER_FAILURES && !facts.repository_away;
        facts.up(placement.backend(task)) && !fails_alone && !memory.stalled.is_cut_off(placement.backend(task))
    };
    // An activation that began before the job returned from COMMIT would miss the tablets that its backend gets now.
    let activations = memory.tasks.iter().filter(|(key, task)| matches!(key, Key::Activate(_)) && task.running);
    let mut actions = Vec::from_iter(activations.map(|(key, _)| Action::Stop(*key)));
    let mut running = memory.running_by_backend();
    let mut open = false;
    for (number, part) in (1..).zip(&placement.parts) {
        let key = Key::Download(number);
        if part.void {
            // Also stop a task that is not running, so that its error is no longer shown.
            if memory.tasks.contains_key(&key) {
                actions.push(Action::Stop(key));
            }
            continue;
        }
        if done.binary_search(&number).is_ok() {
            continue;
        }
        open = true;
        if !facts.up(part.backend) {
            continue;
        }
        // A backend that cannot reach the repository copies from the other replicas, once they have the files.
        if memory.stalled.is_cut_off(part.backend)
            && !placement.is_covered(number, serves)
            && placement.is_covered(number, |other| serves(other) || bringing(other))
        {
            actions.extend(memory.tasks.contains_key(&key).then_some(Action::Stop(key)));
            continue;
        }
        let running = running.entry(part.backend).or_default();
        let ready = memory.readiness(key, facts.now_ms) == Readiness::Ready;
        if ready && (*running >= common::TASKS_PER_BACKEND || placement.waits(number, serves, bringing)) {
            continue;
        }
        *running += usize::from(ready);
        let task = || Task { key, backend: Some(part.backend), tablets: part.tablets.clone() };
        common::start_with(memory, facts, key, task, &mut actions);
    }
    if open { actions } else { advance(job, facts, RestoreStep::Commit) }
}

/// Whether a finished download must be repeated, because its backend lost tablets before moving them into place.
fn is_lost(memory: &Memory, number: u32, part: &Part) -> bool {
    !part.void && memory.again.contains(&number)
}

/// Leaves COMMIT, so that the tables accept loads again. Repeated downloads skip what is still present.
fn back_to_downloading(job: &RestoreJob, memory: &Memory, placement: &Placement) -> Vec<Action> {
    let done = (1..).zip(&placement.parts).filter(|(number, part)| !is_lost(memory, *number, part));
    vec![Action::Propose(Command::DownloadAgain { job: job.id, done: done.map(|(number, _)| number).collect() })]
}

/// Cleans up an ended job: stops tasks and removes its files from the backends. Tablets that a cancelled job already
/// moved into place no longer belong to any job or table, so they get dropped.
fn clean_up(job: &RestoreJob, memory: &Memory, facts: &Facts) -> Vec<Action> {
    let mut actions = Vec::new();
    if job.cleaned {
        return actions;
    }
    let clear = common::stop_tasks(memory, &mut actions);
    let purge_at = on_leader_clock(job.times.finished, facts) + memory.timeouts.purge_after_ms;
    if !job.purged.is_empty() && facts.now_ms < purge_at {
        actions.push(Action::WakeAt(purge_at));
        return actions;
    }
    let released = common::release(memory, facts, &mut actions);
    if clear && released {
        return vec![Action::Propose(Command::JobCleaned { job: job.id })];
    }
    actions
}

#[cfg(test)]
mod tests;
