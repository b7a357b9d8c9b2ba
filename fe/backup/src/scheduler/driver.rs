//! The life cycle of a job of any kind: plan, execute, wait for an event, and plan again. The driver also sits out
//! pauses, and runs the job's lease renewal and stall watchdog.
//!
//! Each job has one tokio task until it is cleaned up. It wakes when the job record changes, a task ends, a backend
//! goes up or down, or the plan's wake-up time arrives; it does not poll. A proposal is followed by the next plan at
//! once, so a job without data finishes in the time of six log entries.
//!
//! Losing leadership stops all drivers and cancels their tasks on the backends. The next leader restarts them.

use super::watchdog;
use crate::job::action::{Action, Event, Key, Task};
use crate::job::cluster_status::{Facts, Health};
use crate::job::failpoint;
use crate::job::retry_policy::with_new_keys;
use crate::job::runtime_state::Memory;
use crate::job::stall::StallDetector;
use crate::job_context::JobContext;
use crate::job_kind::{JobKind, Position};
use crate::job_lease::RETRY_AFTER;
use coffer_fe_cluster::backends::Presence;
use coffer_fe_cluster::timeouts::Timeouts;
use coffer_fe_meta::catalog::job::{BackupState, JobError, RestoreState};
use coffer_fe_meta::catalog::job_condition::{ConditionChange, Pause};
use coffer_fe_meta::command::{Command, Extension, JobChange, RestoreStep};
use coffer_fe_meta::feature_version;
use coffer_fe_meta::jobs::JobRef;
use coffer_fe_meta::state::State;
use coffer_proto::ids::JobId;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::requests::Activity;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

/// Delay before replanning after a failed proposal.
const REPLAN_AFTER: Duration = Duration::from_millis(500);
/// Renewals per lease duration.
const RENEWALS: u32 = 6;

/// Runs until the job is cleaned up.
pub(super) async fn drive(kind: Arc<dyn JobKind>, job: JobContext) -> Result<()> {
    Driver::new(Arc::clone(&kind), job.clone()).run().await;
    kind.clean_up(&job).await
}

fn empty_memory() -> Memory {
    Memory { timeouts: Timeouts::current(), ..Memory::default() }
}

/// Runs a task. If it is denied access, it is retried provided that the credentials have changed meanwhile.
async fn perform(kind: Arc<dyn JobKind>, job: JobContext, task: Task) -> Event {
    let (key, name, known) = (task.key, task.key.name_of(job.id), job.repository_properties());
    let work =
        coffer_stdx::progress::observe(kind.perform(&job, task), || job.stall_detector().answered(job.clock.now_ms()));
    let outcome = work.instrument(tracing::error_span!("task", job = job.id.0, task = name)).await;
    let outcome =
        outcome.map_err(|error| if job.repository_properties() == known { error } else { with_new_keys(error) });
    if let Err(error) = &outcome {
        tracing::warn!(job = job.id.0, task = name, %error, "a task of a job failed");
    }
    Event { key, now_ms: job.clock.now_ms(), outcome }
}

/// Takes the job's lease, and renews it until this task is aborted.
async fn keep_lease(kind: Arc<dyn JobKind>, job: JobContext) {
    let mut outcome = kind.take_lease(&job).await;
    loop {
        let mut pause = Duration::from_secs(job.context.config.repository_lease_s.get()) / RENEWALS;
        if let Err(error) = outcome {
            tracing::warn!(job = job.id.0, %error, "cannot write the job's lease to the repository");
            pause = pause.min(RETRY_AFTER);
        }
        tokio::time::sleep(pause).await;
        outcome = kind.renew_lease(&job).await;
    }
}

struct Driver {
    kind: Arc<dyn JobKind>,
    job: JobContext,
    memory: Memory,
    running: JoinSet<Event>,
    handles: HashMap<Key, AbortHandle>,
    keys: HashMap<Id, Key>,
    began_ms: u64,
    spent_ms: u64,
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.job.context.shared.board.forget(self.job.id);
    }
}

impl Driver {
    fn new(kind: Arc<dyn JobKind>, job: JobContext) -> Driver {
        let spent = |state: &State| state.job_summary(job.id).map(|job| job.used_ms);
        Driver {
            spent_ms: job.context.meta.view(spent).unwrap_or_default(),
            began_ms: job.clock.now_ms(),
            memory: empty_memory(),
            kind,
            job,
            running: JoinSet::new(),
            handles: HashMap::new(),
            keys: HashMap::new(),
        }
    }

    /// Records transfer progress, repository outages and bad links.
    fn record_progress(&mut self, facts: &Facts) {
        for key in self.handles.keys().filter(|key| matches!(key, Key::Upload(_) | Key::Download(_))) {
            self.memory.stored(*key, self.job.context.shared.board.files_done(self.job.id, *key));
            if let Some(backend) = self.memory.tasks.get(key).and_then(|task| task.backend) {
                self.memory.stalled.record_bytes(
                    backend,
                    *key,
                    self.job.context.shared.board.bytes_done(self.job.id, *key),
                );
            }
        }
        if facts.repository_away {
            return self.memory.repository_away();
        }
        let (context, job) = (&self.job.context, self.job.id);
        let cut_off = context.meta.view(|state| Some(context.backends.cut_off(state, state.job(job)?.repository())));
        self.memory.stalled.set_cut_off(cut_off.unwrap_or_default(), facts.now_ms + self.memory.timeouts.move_after_ms);
    }

    async fn run(mut self) {
        let (kind, job) = (Arc::clone(&self.kind), self.job.clone());
        kind.prepare(&job, &mut self.memory).await;
        let activity = Activity::current();
        let _renewal = AbortOnDropHandle::new(tokio::spawn(activity.scope(keep_lease(Arc::clone(&kind), job.clone()))));
        let _watchdog = AbortOnDropHandle::new(tokio::spawn(watchdog::run(Arc::clone(&kind), job.clone())));
        let mut carrying = JoinSet::new();
        if self.memory.carried.is_tentative {
            carrying.spawn(activity.scope(async move { kind.carried(&job).await }));
        }
        let mut applied = self.job.context.meta.applied();
        let mut changes = self.job.context.backends.changes();
        let mut links = self.job.context.backends.link_changes();
        loop {
            self.pause_at_failpoint(failpoint::BEFORE).await;
            applied.borrow_and_update();
            changes.borrow_and_update();
            links.borrow_and_update();
            if let Some(pause) = self.job.context.meta.view(|state| state.holding_pause(self.job.id)) {
                self.sit_out(pause, &mut applied).await;
                continue;
            }
            let facts = self.facts();
            self.record_progress(&facts);
            self.kind.refresh(&self.job, &facts, &mut self.memory);
            let Some((actions, seen)) = self.plan(&facts) else { return self.running.shutdown().await };
            let Some(wake_ms) = self.execute(actions, seen).await else { continue };
            self.pause_at_failpoint(failpoint::BEGUN).await;
            let (meta, kind, job) = (&self.job.context.meta, &self.kind, self.job.id);
            let moved_on = move || {
                meta.view(|state| kind.position(job, state) != Some(seen) || state.holding_pause(job).is_some())
            };
            let wake_ms = wake_ms.min(self.memory.stalled.next_deadline(facts.now_ms).unwrap_or(u64::MAX));
            let sleep = Duration::from_millis(wake_ms.saturating_sub(self.job.clock.now_ms()));
            tokio::select! {
                Some(ended) = self.running.join_next_with_id(), if !self.running.is_empty() => {
                    self.ended(ended);
                    while let Some(ended) = self.running.try_join_next_with_id() {
                        self.ended(ended);
                    }
                }
                Some(carried) = carrying.join_next() => self.memory.carried = carried.unwrap_or_default(),
                () = changed(&mut applied, moved_on) => (),
                _ = changes.changed() => (),
                _ = links.changed() => (),
                () = tokio::time::sleep(sleep) => (),
            }
        }
    }

    /// Stops the job's tasks and its timeout until the pause ends or changes. Backends keep what they have transferred.
    async fn sit_out(&mut self, pause: Pause, applied: &mut tokio::sync::watch::Receiver<u64>) {
        let (meta, job) = (self.job.context.meta.clone(), self.job.id);
        self.handles.drain().for_each(|(_, handle)| handle.abort());
        self.memory.tasks.clear();
        self.job.context.shared.board.end_transfer(job);
        self.job.context.shared.board.publish(job, &self.memory, None);
        self.spent_ms += self.job.clock.now_ms().saturating_sub(self.began_ms);
        // If this leader's clock is behind that of the one that paused the job, the pause starts over.
        let left = Duration::from_millis(pause.until_ms.saturating_sub(now_ms().max(pause.since_ms)));
        let expire = async {
            tokio::time::sleep(left).await;
            let change = ConditionChange::Expire { until_ms: pause.until_ms };
            while let Err(error) = meta.propose(Command::JobCondition { job, change: change.clone() }).await {
                tracing::warn!(job = job.0, %error, "cannot end a job's expired pause");
                tokio::time::sleep(REPLAN_AFTER).await;
            }
            tracing::info!(job = job.0, "the job's pause expired");
        };
        tokio::select! {
            () = changed(applied, || meta.view(|state| state.holding_pause(job)) != Some(pause)) => (),
            () = expire => (),
        }
        self.began_ms = self.job.clock.now_ms();
        self.memory.repository_away();
        *self.job.pace_meter() = Default::default();
        *self.job.stall_detector() = StallDetector::new(self.memory.timeouts.stall_ms, self.began_ms);
    }

    async fn pause_at_failpoint(&self, when: &str) {
        let (meta, job) = (&self.job.context.meta, self.job.id);
        failpoint::wait(&self.job.context.config.job_hold_dir, when, || {
            meta.view(|state| state.job_summary(job).map(|job| job.state))
        })
        .await;
    }

    /// Plans the next actions; `None` once the job no longer needs a driver.
    fn plan(&self, facts: &Facts) -> Option<(Vec<Action>, Position)> {
        let (context, id) = (&self.job.context, self.job.id);
        context.meta.view(|state| {
            let position = self.kind.position(id, state)?;
            let mut actions = self.kind.plan(id, state, &self.memory, facts)?;
            if let Some(Action::Propose(command)) = actions.last_mut()
                && let Command::CancelJob { error, now_ms, .. } = command
            {
                tracing::warn!(job = id.0, kind = %error.kind, error = %error.message, "a job fails");
                *command = self
                    .ending(state, error.clone(), facts)
                    .unwrap_or_else(|| state.cancellation(id, error.clone(), *now_ms));
            }
            context.shared.board.publish(id, &self.memory, self.kind.moved_bytes(id, state, &self.memory));
            Some((actions, position))
        })
    }

    /// The command that ends a job at its timeout, which tells whether it was advancing. `None` after any other failure.
    fn ending(&self, state: &State, error: JobError, facts: &Facts) -> Option<Command> {
        let job = state.job_summary(self.job.id).filter(|_| state.rules >= feature_version::LONG_JOBS)?;
        if self.memory.fatal.is_some() || error.kind != ErrorKind::Timeout.name() {
            return None;
        }
        let progress = self.job.context.shared.board.job(job.id).unwrap_or_default();
        let extent = self.kind.extent(job.id, state, &progress);
        let pace = extent.map(|extent| self.job.pace_meter().overall(extent, facts.now_ms));
        // A file that takes longer than the timeout may show no progress at all.
        let is_working =
            job.stall.is_none() && self.memory.tasks.values().any(|task| task.running && task.error.is_none());
        let pace = pace.filter(|pace| is_working || pace.bytes_per_second > 0 || job.pace.is_some());
        let change = JobChange::TimedOut { timeout_s: job.timeout_s, error, pace };
        Some(Extension::Job { job: job.id, change }.at(facts.now_ms))
    }

    fn facts(&self) -> Facts {
        let (backends, unsettled, repository, mixed) = self.job.context.meta.view(|state| {
            let committing = state.restores.get(&self.job.id).filter(|job| job.state == RestoreState::Commit);
            let backends: Vec<_> = state.backends.values().cloned().collect();
            let repository = state.job(self.job.id).map(JobRef::repository);
            (
                backends,
                committing.map_or(0, |job| state.unsettled(job)),
                repository,
                feature_version::check(state, &Command::JobTime { job: self.job.id, used_ms: 0 }).is_err(),
            )
        });
        let repository_away = repository.is_some_and(|id| self.job.context.backends.repository_fault(id).is_some());
        let health = |backend: &coffer_fe_meta::catalog::cluster::Backend| match self
            .job
            .context
            .backends
            .presence(backend.id)
        {
            Presence::Up => Health::Up,
            presence => {
                let for_ms = match presence {
                    Presence::Down { since } => since.as_millis() as u64,
                    Presence::Up | Presence::Unknown => 0,
                };
                let why = self.job.context.backends.status(backend.id).map(|status| status.error).unwrap_or_default();
                Health::Down { for_ms, cause: format!("backend {} is not alive: {why}", backend.address()) }
            }
        };
        let now_ms = self.job.clock.now_ms();
        let leaving = backends.iter().filter(|backend| backend.decommissioned).map(|backend| backend.id).collect();
        let backends = backends.iter().map(|backend| (backend.id, health(backend))).collect();
        Facts {
            now_ms,
            began_ms: self.began_ms,
            spent_ms: self.spent_ms,
            mixed,
            repository_away,
            unsettled,
            backends,
            leaving,
        }
    }

    /// Executes the actions. Returns the time by which to plan again, or `None` to plan at once.
    async fn execute(&mut self, actions: Vec<Action>, seen: Position) -> Option<u64> {
        let mut wake = self.job.clock.now_ms() + 3_600_000;
        let mut proposed = false;
        for action in actions {
            match action {
                Action::Propose(command) => {
                    proposed = true;
                    log_command(self.job.id, &command);
                    let cleaned = ends_cleanup(&command);
                    if cleaned || finishes(&command) {
                        self.kind.release_lease(&self.job).await;
                    }
                    if let Err(error) = self.job.context.meta.propose(command).await {
                        self.on_proposal_failed(&error, seen).await;
                        return None;
                    }
                    if cleaned {
                        // Forget the finished tasks, so that a repeated cleanup (`Command::Sweep`) reruns them.
                        self.memory = empty_memory();
                    }
                }
                Action::Start(task) => {
                    self.memory.started(&task);
                    let key = task.key;
                    let work = perform(Arc::clone(&self.kind), self.job.clone(), task);
                    let handle = self.running.spawn(Activity::current().scope(work));
                    self.keys.insert(handle.id(), key);
                    self.handles.insert(key, handle);
                }
                Action::Stop(key) => {
                    if let Some(handle) = self.handles.remove(&key) {
                        handle.abort();
                    }
                    self.memory.stopped(key);
                }
                Action::WakeAt(at) => wake = wake.min(at),
            }
        }
        // Publish started tasks now, because the next plan may not come until a long transfer ends.
        self.job.context.shared.board.publish(self.job.id, &self.memory, None);
        (!proposed).then_some(wake)
    }

    /// Handles a failed proposal. If the record has changed, for example by CANCEL, the next plan deals with it.
    /// Otherwise a permanent error fails the job.
    async fn on_proposal_failed(&mut self, error: &Error, seen: Position) {
        let moved_on = self.job.context.meta.view(|state| self.kind.position(self.job.id, state)) != Some(seen);
        tracing::warn!(job = self.job.id.0, %error, moved_on, "cannot record a job's state change");
        if moved_on {
            return;
        }
        if !error.kind().is_transient() && error.kind() != ErrorKind::Cancelled {
            self.memory.fatal.get_or_insert_with(|| error.clone());
        }
        tokio::time::sleep(REPLAN_AFTER).await;
    }

    fn ended(&mut self, ended: Result<(Id, Event), JoinError>) {
        let (id, outcome) = match ended {
            Ok((id, event)) => (id, Ok(event)),
            Err(error) => (error.id(), Err(error)),
        };
        let Some(key) = self.keys.remove(&id) else { return };
        // Ignore the result of a task that was stopped, even if a new task with the same key is running.
        if self.handles.get(&key).is_none_or(|handle| handle.id() != id) {
            return;
        }
        self.handles.remove(&key);
        self.memory.stored(key, self.job.context.shared.board.files_done(self.job.id, key));
        let event = outcome.unwrap_or_else(|error| Event {
            key,
            now_ms: self.job.clock.now_ms(),
            outcome: Err(Error::bug(format!("task {key} ended without a result: {error}"))),
        });
        let now_ms = event.now_ms;
        self.memory.observe(event);
        match self.memory.tasks.get(&key).and_then(|task| task.error.as_ref()) {
            Some(error) => self.job.stall_detector().failed(error, now_ms),
            None => self.job.stall_detector().succeeded(key, now_ms),
        }
    }
}

fn ends_cleanup(command: &Command) -> bool {
    match command {
        Command::Resilience { change, .. } => matches!(**change, Extension::Job { change: JobChange::Continue, .. }),
        command => matches!(command, Command::JobCleaned { .. }),
    }
}

fn finishes(command: &Command) -> bool {
    matches!(
        command,
        Command::AdvanceBackup { to: BackupState::Finished, .. }
            | Command::AdvanceRestore { to: RestoreStep::Finished, .. }
    )
}

fn log_command(job: JobId, command: &Command) {
    match command {
        Command::AdvanceBackup { from, to, .. } => tracing::info!(job = job.0, %from, to = to.name(), "backup goes on"),
        Command::AdvanceRestore { from, to, .. } => tracing::info!(job = job.0, %from, ?to, "restore goes on"),
        Command::JobCleaned { .. } => tracing::info!(job = job.0, "job cleanup finished"),
        other => tracing::debug!(job = job.0, ?other, "a job records progress"),
    }
}

/// Waits until `differs` returns true after log entries were applied.
async fn changed(applied: &mut tokio::sync::watch::Receiver<u64>, differs: impl Fn() -> bool) {
    loop {
        if applied.changed().await.is_err() {
            // The state machine is gone; shutdown follows.
            std::future::pending::<()>().await;
        }
        if differs() {
            return;
        }
    }
}

#[cfg(test)]
mod tests;
