//! Records in the metadata how fast a job advances, when it stalls, and when it makes progress again.

use crate::context::Context;
use crate::job::action::Key;
use crate::job::common::{TASKS_PER_BACKEND, WHOLE_JOB};
use crate::job::lease::is_active;
use crate::job::limits::lowest_rate;
use crate::job::progress::{JobProgress, ProgressBoard, TaskProgress};
use crate::job::stall::{Surroundings, Verdict};
use crate::job_context::JobContext;
use crate::job_kind::{JobKind, Transfer};
use coffer_fe_cluster::backends::Backends;
use coffer_fe_cluster::protection;
use coffer_fe_meta::catalog::cluster::{Access, Repository};
use coffer_fe_meta::catalog::job::JobError;
use coffer_fe_meta::catalog::job_condition::{ConditionChange, Stall};
use coffer_fe_meta::catalog::long_jobs::Pace;
use coffer_fe_meta::command::{Command, Extension, JobChange};
use coffer_fe_meta::feature_version;
use coffer_fe_meta::jobs::JobRef;
use coffer_fe_meta::state::State;
use coffer_stdx::Error;
use coffer_stdx::time::now_ms;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The most bytes that one task transfers without reporting them: 16 packs in flight, with 4 MiB buffered for each.
const UNREPORTED_BYTES: u64 = 64 << 20;

/// How long a copy, verification or drill may be silent without an error. Each compares metadata or rows for long
/// stretches, which report no progress.
const COMPARING_MS: u64 = 3_600_000;

/// Runs until the job ends.
pub(super) async fn run(kind: Arc<dyn JobKind>, runner: JobContext) {
    let job = runner.id;
    while runner.context.meta.view(|state| is_active(state, job)) {
        tokio::time::sleep(POLL_INTERVAL).await;
        if let Some(pace) = runner.context.meta.view(|state| next_pace(&*kind, &runner, state))
            && let Err(error) = runner.context.propose(Extension::Job { job, change: JobChange::Pace(pace) }).await
        {
            tracing::debug!(job = job.0, %error, "cannot record a job's pace");
        }
        let Some(change) = runner.context.meta.view(|state| next_change(&*kind, &runner, state)) else { continue };
        match &change {
            ConditionChange::Stall(stall) => tracing::warn!(job = job.0, error = stall.error.message, "job stalled"),
            _ => tracing::info!(job = job.0, "a stalled job makes progress again"),
        }
        if let Err(error) = runner.context.meta.propose(Command::JobCondition { job, change }).await {
            tracing::debug!(job = job.0, %error, "cannot record a job's condition");
        }
    }
}

fn next_pace(kind: &dyn JobKind, runner: &JobContext, state: &State) -> Option<Pace> {
    let id = runner.id;
    if state.rules < feature_version::LONG_JOBS || !is_active(state, id) || state.holding_pause(id).is_some() {
        return None;
    }
    let extent = kind.extent(id, state, &runner.context.shared.board.job(id)?)?;
    runner.pace_meter().observe(extent, runner.clock.now_ms())
}

fn next_change(kind: &dyn JobKind, runner: &JobContext, state: &State) -> Option<ConditionChange> {
    let id = runner.id;
    let job = state.job_summary(id).filter(|job| job.is_active && state.holding_pause(id).is_none())?;
    feature_version::check(state, &Command::JobCondition { job: id, change: ConditionChange::Progress }).ok()?;
    if let Some(delegate) = kind.delegate(id, state) {
        runner.stall_detector().succeeded(WHOLE_JOB, runner.clock.now_ms());
        return match (job.stall, state.stall(delegate)) {
            (None, Some(stall)) => Some(ConditionChange::Stall(stall.clone())),
            (Some(_), None) => Some(ConditionChange::Progress),
            _ => None,
        };
    }
    let (backends, progress) = (&runner.context.backends, runner.context.shared.board.job(id)?);
    let dead = awaited_dead_backend(backends, state, &progress);
    let awaits_backend = dead.is_some();
    let mut surroundings = match kind.transfer(id, state, &progress) {
        Some(transfer) => surroundings(&runner.context, state, state.job(id)?, &transfer, &progress)?,
        None => Surroundings { report_lag_ms: COMPARING_MS, ..Surroundings::default() },
    };
    let outage =
        job.repositories().find_map(|id| backends.repository_fault(id)).filter(|_| kind.needs_repository(id, state));
    surroundings.fault = dead.or(outage.map(|fault| Error::unavailable(fault.message)));
    let clock_ms = runner.clock.now_ms();
    let verdict = runner.stall_detector().verdict(&surroundings, clock_ms);
    // Messages name changing objects, so only another kind of stall is worth a log entry.
    let is_known = |error: &Error| {
        state
            .stall(id)
            .is_some_and(|known| known.error.kind == error.kind().name() && known.awaits_backend == awaits_backend)
    };
    match verdict {
        Verdict::Undecided => None,
        Verdict::Progressing => state.stall(id).map(|_| ConditionChange::Progress),
        Verdict::Stalled { error, .. } if is_known(&error) => None,
        Verdict::Stalled { since_ms, error } => Some(ConditionChange::Stall(Stall {
            since_ms: now_ms().saturating_sub(clock_ms.saturating_sub(since_ms)),
            error: JobError::from(&error),
            awaits_backend,
        })),
    }
}

/// Whether every task is a transfer that has not begun, on a backend that runs a full set for jobs that are not stalled.
fn is_queued(board: &ProgressBoard, state: &State, job: JobRef<'_>, progress: &JobProgress) -> bool {
    let is_waiting = |(key, task): (&Key, &TaskProgress)| {
        matches!(key, Key::Upload(_) | Key::Download(_)) && task.running && task.progress == Default::default()
    };
    if progress.tasks.is_empty() || !progress.tasks.iter().all(is_waiting) {
        return false;
    }
    let healthy = state.active_jobs().filter(|other| other.kind() == job.kind() && state.stall(other.id()).is_none());
    let tasks = healthy.filter_map(|other| board.job(other.id())).flat_map(|other| other.tasks.into_values());
    let busy: Vec<_> = tasks.filter(|task| task.running && task.progress.bytes_total > 0).collect();
    let busy_on = |backend| busy.iter().filter(|task| task.backend == backend).count();
    progress.tasks.values().all(|task| busy_on(task.backend) >= TASKS_PER_BACKEND)
}

/// An error that names a dead backend with a task of the job, or any dead backend if the job has no task at all.
fn awaited_dead_backend(backends: &Backends, state: &State, progress: &JobProgress) -> Option<Error> {
    let is_awaited =
        |backend| progress.tasks.is_empty() || progress.tasks.values().any(|task| task.backend == Some(backend));
    let mut dead = state.backends.keys().filter(|backend| !backends.alive(**backend) && is_awaited(**backend));
    let status = dead.find_map(|backend| backends.status(*backend))?;
    Some(Error::unavailable(format!("Backend {} is not alive; start it. {}", status.address, status.error)))
}

fn surroundings(
    context: &Context,
    state: &State,
    job: JobRef<'_>,
    transfer: &Transfer,
    progress: &JobProgress,
) -> Option<Surroundings> {
    let repository = state.repositories.get(&job.repository())?;
    let running = || progress.tasks.iter().filter(|(_, task)| task.running);
    // With Object Lock, the commit makes requests for every pack.
    let locks = repository.properties.contains_key(protection::LOCK_RETENTION);
    let is_unmetered = |key: &Key| {
        matches!(key, Key::Snapshot(_) | Key::Prepare(_) | Key::Activate(_)) || (locks && *key == Key::Info)
    };
    let unreported = transfer.bytes.min(UNREPORTED_BYTES * running().count() as u64);
    let shares_limit = |other: &Repository| {
        other.id == repository.id || (matches!(other.access, Access::Broker(_)) && other.access == repository.access)
    };
    let repositories = state.active_jobs().filter_map(|other| state.repositories.get(&other.repository()));
    let sharing = repositories.filter(|other| shares_limit(other)).count() as u64;
    let lag = |rate| unreported.saturating_mul(sharing * 1_000) / rate;
    Some(Surroundings {
        fault: None,
        report_lag_ms: lowest_rate(state, repository, transfer.limit, now_ms())
            .map_or(0, lag)
            .saturating_add(transfer.silent_ms),
        is_queued: is_queued(&context.shared.board, state, job, progress),
        is_unmetered: running().any(|(key, _)| is_unmetered(key)),
    })
}
