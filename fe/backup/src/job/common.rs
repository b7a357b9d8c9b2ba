//! Planning shared by all job kinds: failure, running time and timeout, starting tasks, and cleanup. Pure.

use crate::job::action::{Action, Key, Task};
use crate::job::cluster_status::Facts;
use crate::job::runtime_state::{Memory, Readiness};
use coffer_fe_meta::catalog::job::JobError;
use coffer_fe_meta::command::Command;
use coffer_fe_meta::job_summary::JobSummary;
use coffer_proto::ids::{BackendId, JobId};
use coffer_stdx::Error;
use std::ops::ControlFlow;

pub(crate) const TASKS_PER_BACKEND: usize = 4;

/// Delay before a leader first records a job's elapsed time. Shorter jobs need no such log entry.
const FIRST_ELAPSED_RECORD_MS: u64 = 1_000;
/// Maximum interval between records of a job's elapsed time.
const MAX_ELAPSED_RECORD_INTERVAL_MS: u64 = 300_000;

/// The key of the task of a job that has only one, such as a copy or a drill. The released `Key` cannot get a variant for it.
pub(crate) const WHOLE_JOB: Key = Key::Conclude;

/// The time that a job may run.
pub(crate) struct Allowance {
    pub(crate) job: JobId,
    pub(crate) timeout_s: u64,
    /// As recorded in the log.
    pub(crate) used_ms: u64,
}

/// The first step in the plan of every active job. It breaks with a proposal that fails the job or records its running
/// time, or continues with the wake-ups for those. `name` starts the timeout's message.
pub(crate) fn supervise(
    Allowance { job, timeout_s, used_ms }: Allowance,
    name: impl FnOnce() -> String,
    memory: &Memory,
    facts: &Facts,
) -> ControlFlow<Vec<Action>, Vec<Action>> {
    if let Some(error) = &memory.fatal {
        return ControlFlow::Break(cancel(job, error, facts.now_ms));
    }
    let deadline = facts.deadline(timeout_s);
    if facts.now_ms >= deadline {
        let error = timeout_error(format!("{} did not end within {timeout_s} s", name()), memory);
        return ControlFlow::Break(cancel(job, &error, facts.now_ms));
    }
    match record_elapsed(job, used_ms, facts) {
        record @ Action::Propose(_) => ControlFlow::Break(vec![record]),
        wake => ControlFlow::Continue(vec![Action::WakeAt(deadline), wake]),
    }
}

/// The planner of an active copy or drill. Its task resumes from what is stored, and proposes the job's end itself.
pub(crate) fn plan_whole_job(job: &JobSummary<'_>, memory: &Memory, facts: &Facts) -> Vec<Action> {
    let allowance = Allowance { job: job.id, timeout_s: job.timeout_s, used_ms: job.used_ms };
    let mut actions = match supervise(allowance, || format!("{} job {}", job.kind.name(), job.id), memory, facts) {
        ControlFlow::Break(proposal) => return proposal,
        ControlFlow::Continue(wake) => wake,
    };
    start(memory, facts, Task { key: WHOLE_JOB, backend: None, tablets: Vec::new() }, &mut actions);
    actions
}

/// Records the job's elapsed time whenever its time under this leader has doubled, or else schedules a wake-up. A
/// failover thus loses at most half of the last leader's time, so jobs time out even under frequent leader changes.
fn record_elapsed(job: JobId, written_ms: u64, facts: &Facts) -> Action {
    let here = facts.now_ms.saturating_sub(facts.began_ms);
    let written_here = written_ms.saturating_sub(facts.spent_ms);
    let due = written_here + written_here.clamp(FIRST_ELAPSED_RECORD_MS, MAX_ELAPSED_RECORD_INTERVAL_MS);
    if facts.mixed {
        return Action::WakeAt(facts.now_ms + MAX_ELAPSED_RECORD_INTERVAL_MS);
    }
    if here < due {
        return Action::WakeAt(facts.began_ms + due);
    }
    Action::Propose(Command::JobTime { job, used_ms: facts.spent_ms + here })
}

pub(crate) fn cancel(job: JobId, error: &Error, now_ms: u64) -> Vec<Action> {
    vec![Action::Propose(Command::CancelJob { job, error: JobError::from(error), now_ms })]
}

/// Builds a job's timeout error. It includes the last task error, because TaskErrMsg is cleared when the job ends.
fn timeout_error(text: String, memory: &Memory) -> Error {
    let last = memory.tasks.values().filter(|task| task.error.is_some()).max_by_key(|task| task.retry_at);
    match last.and_then(|task| task.error.as_ref()) {
        Some(error) => Error::timeout(error.message()).while_doing(&format!("{text}; the last error of a task was")),
        None => Error::timeout(text),
    }
}

/// Starts a task if it is ready, or schedules a wake-up for its retry.
pub(crate) fn start(memory: &Memory, facts: &Facts, task: Task, actions: &mut Vec<Action>) {
    start_with(memory, facts, task.key, || task, actions);
}

/// Like [`start`], but builds the task only if it starts.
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

/// Starts each task on its backend. Returns true when all are done.
pub(crate) fn start_all(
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

/// Stops all tasks except cleanup, and returns true once none is left. Running `__meta` and `__info` writes are awaited
/// instead, because they must not complete after the cleanup has deleted the job's objects.
pub(crate) fn stop_tasks(memory: &Memory, actions: &mut Vec<Action>) -> bool {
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

/// Removes the job's files from all live backends (down ones are cleaned when they return). Returns true when done.
pub(crate) fn release(memory: &Memory, facts: &Facts, actions: &mut Vec<Action>) -> bool {
    let there: Vec<BackendId> = facts.backends.keys().copied().filter(|backend| facts.up(*backend)).collect();
    let task = |backend| Task { key: Key::Release(backend), backend: Some(backend), tablets: Vec::new() };
    start_all(memory, facts, there.into_iter().map(task), actions)
}
