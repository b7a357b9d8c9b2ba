//! What the plans of all kinds of job share: ending one, and cleaning up after its end. Pure.

use crate::job::action::{Action, Key, Task};
use crate::job::cluster_status::Facts;
use crate::job::runtime_state::{Memory, Readiness};
use coffer_fe_meta::catalog::job::JobError;
use coffer_fe_meta::command::Command;
use coffer_proto::ids::{BackendId, JobId};
use coffer_stdx::Error;

/// Tasks of one job that run on one backend at a time.
pub(crate) const TASKS_PER_BACKEND: usize = 4;

/// A leader writes down for the first time after so long how much of its timeout a job used up; what ends sooner needs none.
const FIRST_TALLY_MS: u64 = 1_000;
/// Between two such entries at most.
const TALLY_EVERY_MS: u64 = 300_000;

/// Write down how long the job runs, or say when that is due: when it ran as long again as is written down. So a leader that
/// is lost takes at most half of its time with it, however soon that is, and a job ends also where leaders change often.
pub(crate) fn tally(job: JobId, written_ms: u64, facts: &Facts) -> Action {
    let here = facts.now_ms.saturating_sub(facts.began_ms);
    let written_here = written_ms.saturating_sub(facts.spent_ms);
    let due = written_here + written_here.clamp(FIRST_TALLY_MS, TALLY_EVERY_MS);
    if facts.mixed {
        return Action::WakeAt(facts.now_ms + TALLY_EVERY_MS);
    }
    if here < due {
        return Action::WakeAt(facts.began_ms + due);
    }
    Action::Propose(Command::JobTime { job, used_ms: facts.spent_ms + here })
}

/// Give a job up for this reason.
pub(crate) fn cancel(job: JobId, error: &Error, now_ms: u64) -> Vec<Action> {
    let error = JobError { kind: error.kind().name().to_owned(), message: error.message().to_owned() };
    vec![Action::Propose(Command::CancelJob { job, error, now_ms })]
}

/// The timeout of a job, with what held it up: TaskErrMsg ends with the job.
pub(crate) fn too_late(text: String, memory: &Memory) -> Error {
    let last = memory.tasks.values().filter(|task| task.error.is_some()).max_by_key(|task| task.retry_at);
    match last.and_then(|task| task.error.as_ref()) {
        Some(error) => Error::timeout(format!("{text}; the last error of a task was: {error}")),
        None => Error::timeout(text),
    }
}

/// Start a task if it may start, or say when.
pub(crate) fn start(memory: &Memory, facts: &Facts, task: Task, actions: &mut Vec<Action>) {
    start_with(memory, facts, task.key, || task, actions);
}

/// The same for a task that is made only when it starts.
pub(crate) fn start_with(
    memory: &Memory,
    facts: &Facts,
    key: Key,
    task: impl FnOnce() -> Task,
    actions: &mut Vec<Action>,
) {
    match memory.readiness(key, facts.now_ms) {
        Readiness::Ready => actions.push(Action::Start(task())),
        Readiness::After(at) => actions.push(Action::WakeAt(at)),
        Readiness::Running | Readiness::Done => {}
    }
}

/// Start one task on each of these backends. True when all are done.
pub(crate) fn on_each(
    memory: &Memory,
    facts: &Facts,
    tasks: impl IntoIterator<Item = Task>,
    actions: &mut Vec<Action>,
) -> bool {
    let mut all = true;
    for task in tasks {
        all &= memory.done.contains(&task.key);
        start(memory, facts, task, actions);
    }
    all
}

/// Stop every task that is not part of cleaning up. What this frontend writes itself is awaited instead: a write that was
/// sent may still happen, and must not happen after its leftovers were removed. True when none is left.
pub(crate) fn stop_others(memory: &Memory, actions: &mut Vec<Action>) -> bool {
    let mut clear = true;
    for (key, task) in &memory.tasks {
        match key {
            Key::Release(_) | Key::Leftovers => {}
            Key::Meta | Key::Info if task.running => clear = false,
            Key::Meta
            | Key::Info
            | Key::Snapshot(_)
            | Key::Upload(_)
            | Key::Unlink(_)
            | Key::Prepare(_)
            | Key::Download(_)
            | Key::Activate(_)
            | Key::Inventory(_)
            | Key::Check(_)
            | Key::Conclude => actions.push(Action::Stop(*key)),
        }
    }
    clear
}

/// Release the job on every backend that is there; the others are released when they come back. True when done.
pub(crate) fn release(memory: &Memory, facts: &Facts, actions: &mut Vec<Action>) -> bool {
    let there: Vec<BackendId> = facts.backends.keys().copied().filter(|backend| facts.up(*backend)).collect();
    let task = |backend| Task { key: Key::Release(backend), backend: Some(backend), tablets: Vec::new() };
    on_each(memory, facts, there.into_iter().map(task), actions)
}
