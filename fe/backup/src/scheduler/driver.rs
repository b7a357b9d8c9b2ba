//! The life cycle of a job of any kind: plan, execute, wait for an event, and plan again. The driver also sits out
//! pauses, and runs the job's lease renewal and stall watchdog.
//!
//! Each job has one tokio task until it is cleaned up. It wakes when the job record changes, a task ends, a backend
//! goes up or down, or the plan's wake-up time arrives; it does not poll. A proposal is followed by the next plan at
//! once, so a job without data finishes in the time of six log entries.
//!
//! Losing leadership stops all drivers and cancels their tasks on the backends. The next leader restarts them.

use super::runner::Runner;
use super::watchdog;
use crate::backup::snapshot;
use crate::job::action::{Action, Event, Key};
use crate::job::cluster_status::{Facts, Health};
use crate::job::runtime_state::Memory;
use crate::job::stall::StallDetector;
use crate::job::{common, failpoint};
use crate::{backup, restore, verify};
use coffer_fe_cluster::backends::Presence;
use coffer_fe_meta::catalog::job::{BackupJob, BackupState, JobError, RestoreState, UploadPart};
use coffer_fe_meta::catalog::job_condition::{ConditionChange, Pause};
use coffer_fe_meta::command::{Command, RestoreStep};
use coffer_fe_meta::feature_version;
use coffer_fe_meta::job_summary::Kind;
use coffer_fe_meta::jobs::JobRef;
use coffer_fe_meta::state::State;
use coffer_proto::ids::JobId;
use coffer_stdx::error::Reason;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use std::collections::HashMap;
use std::time::Duration;
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};
use tokio_util::task::AbortOnDropHandle;

/// Delay before replanning after a failed proposal.
const REPLAN_AFTER: Duration = Duration::from_millis(500);

/// Runs until the job is cleaned up.
pub(super) async fn drive(runner: Runner, job: JobId) -> Result<()> {
    Driver::new(runner.clone(), job).run().await;
    runner.clean_up(job).await
}

/// A summary of a job record, compared to detect changes that need a new plan: state, progress count, cleanup flag.
type Stamp = (u8, usize, bool);

fn stamp(state: &State, job: JobId) -> Option<Stamp> {
    let Some(record) = state.job(job) else { return state.job_summary(job).map(|copy| (0, 0, !copy.is_active)) };
    match record {
        JobRef::Backup(job) => {
            let done = match &job.state {
                BackupState::Uploading { parts } => {
                    parts.values().filter(|part| part.done.is_some()).count() + parts.len()
                }
                _ => 0,
            };
            Some((job.state.step(), done, job.cleaned))
        }
        JobRef::Restore(job) => {
            let done = match &job.state {
                RestoreState::Downloading { done } => done.len(),
                RestoreState::Commit => state.unsettled(job),
                _ => 0,
            };
            Some((job.state.step(), done + job.moves.len(), job.cleaned))
        }
        JobRef::Verify(job) => Some((job.state as u8, 0, job.is_over())),
    }
}

struct Driver {
    runner: Runner,
    job: JobId,
    memory: Memory,
    running: JoinSet<Event>,
    handles: HashMap<Key, AbortHandle>,
    keys: HashMap<Id, Key>,
    began_ms: u64,
    spent_ms: u64,
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.runner.context.board.forget(self.job);
    }
}

impl Driver {
    fn new(runner: Runner, job: JobId) -> Driver {
        let spent = |state: &State| state.job_summary(job).map(|job| job.used_ms);
        Driver {
            spent_ms: runner.context.meta.view(spent).unwrap_or_default(),
            began_ms: runner.clock.now_ms(),
            memory: runner.new_memory(),
            runner,
            job,
            running: JoinSet::new(),
            handles: HashMap::new(),
            keys: HashMap::new(),
        }
    }

    /// Fails a backup whose metadata would be too large to restore, before any work starts. The check visits all
    /// objects, so it runs once, on a blocking thread and outside the catalog lock.
    async fn check(&mut self) {
        let pending = |job: &&BackupJob| job.state == BackupState::Pending;
        let found = self.runner.context.meta.view(|state| state.backups.get(&self.job).filter(pending).cloned());
        let Some(job) = found else { return };
        let checked = tokio::task::spawn_blocking(move || snapshot::check_size(&job)).await;
        let ended = |error| Error::bug(format!("the check of the job's objects ended without a result: {error}"));
        self.memory.fatal = checked.map_err(ended).and_then(|size| size).err();
    }

    /// Records transfer progress and repository outages.
    fn record_progress(&mut self, facts: &Facts) {
        if facts.repository_away {
            self.memory.repository_away();
        }
        for key in self.handles.keys().filter(|key| matches!(key, Key::Upload(_) | Key::Download(_))) {
            self.memory.stored(*key, self.runner.context.board.files_done(self.job, *key));
        }
    }

    async fn run(mut self) {
        self.check().await;
        let _renewal = AbortOnDropHandle::new(tokio::spawn(self.runner.clone().keep_lease(self.job)));
        let _watchdog = AbortOnDropHandle::new(tokio::spawn(watchdog::run(self.runner.clone(), self.job)));
        self.memory.carried = self.runner.tentatively_carried(self.job);
        let mut carrying = JoinSet::new();
        if self.memory.carried.is_tentative {
            carrying.spawn(self.runner.clone().carried(self.job));
        }
        let mut applied = self.runner.context.meta.applied();
        let mut changes = self.runner.context.backends.changes();
        loop {
            self.pause_at_failpoint(failpoint::BEFORE).await;
            applied.borrow_and_update();
            changes.borrow_and_update();
            if let Some(pause) = self.runner.context.meta.view(|state| state.holding_pause(self.job)) {
                self.sit_out(pause, &mut applied).await;
                continue;
            }
            let facts = self.facts();
            self.record_progress(&facts);
            let Some((actions, seen)) = self.plan(&facts) else { return self.running.shutdown().await };
            let Some(wake_ms) = self.execute(actions, seen).await else { continue };
            self.pause_at_failpoint(failpoint::BEGUN).await;
            let (meta, job) = (self.runner.context.meta.clone(), self.job);
            let moved_on =
                move || meta.view(|state| stamp(state, job) != Some(seen) || state.holding_pause(job).is_some());
            let sleep = Duration::from_millis(wake_ms.saturating_sub(self.runner.clock.now_ms()));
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
                () = tokio::time::sleep(sleep) => (),
            }
        }
    }

    /// Stops the job's tasks and its timeout until the pause ends or changes. Backends keep what they have transferred.
    async fn sit_out(&mut self, pause: Pause, applied: &mut tokio::sync::watch::Receiver<u64>) {
        let (meta, job) = (self.runner.context.meta.clone(), self.job);
        self.handles.drain().for_each(|(_, handle)| handle.abort());
        self.memory.tasks.clear();
        self.runner.context.board.end_transfer(job);
        self.runner.context.board.publish(job, &self.memory, None);
        self.spent_ms += self.runner.clock.now_ms().saturating_sub(self.began_ms);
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
        self.began_ms = self.runner.clock.now_ms();
        self.memory.repository_away();
        *self.runner.stall_detector() = StallDetector::new(self.memory.timeouts.stall_ms, self.began_ms);
    }

    async fn pause_at_failpoint(&self, when: &str) {
        let (meta, job) = (&self.runner.context.meta, self.job);
        failpoint::wait(&self.runner.context.config.job_hold_dir, when, || {
            meta.view(|state| state.job_summary(job).map(|job| job.state))
        })
        .await;
    }

    /// Plans the next actions; `None` once the job no longer needs a driver.
    fn plan(&self, facts: &Facts) -> Option<(Vec<Action>, Stamp)> {
        self.runner.context.meta.view(|state| {
            let summary = state.job_summary(self.job)?;
            let (mut actions, moved) = match state.job(self.job).filter(|_| summary.kind != Kind::Drill) {
                None => (summary.is_active.then(|| common::plan_whole_job(&summary, &self.memory, facts))?, None),
                Some(job) if job.is_cleaned() => return None,
                Some(JobRef::Backup(job)) => {
                    let moved = match &job.state {
                        BackupState::Uploading { parts } => {
                            // Count finished uploads whether or not they are recorded yet.
                            let done = |(number, part): (&u32, &UploadPart)| {
                                part.done.as_ref().or(self.memory.uploaded.get(number)).map(|done| done.data_bytes)
                            };
                            Some(parts.iter().filter_map(done).sum())
                        }
                        _ => None,
                    };
                    (backup::plan(job, &self.memory, facts), moved)
                }
                Some(JobRef::Restore(job)) => {
                    let moved = matches!(job.state, RestoreState::Downloading { .. })
                        .then(|| self.memory.downloaded.values().sum());
                    (restore::plan(job, &self.memory, facts), moved)
                }
                Some(JobRef::Verify(job)) => (verify::plan(job, &self.memory, facts), None),
            };
            if let [Action::Propose(Command::CancelJob { error, now_ms, .. })] = &actions[..] {
                actions = self.failure(state, error.clone(), *now_ms);
            }
            self.runner.context.board.publish(self.job, &self.memory, moved);
            Some((actions, stamp(state, self.job)?))
        })
    }

    /// The proposals that end the job with `error`, after recording the damage that it has found.
    fn failure(&self, state: &State, mut error: JobError, now_ms: u64) -> Vec<Action> {
        let damage = self.memory.fatal.as_ref().filter(|fatal| fatal.reason() == Some(Reason::SnapshotDamaged));
        // A drill tells a damaged snapshot from other failures of its restore by this kind.
        if damage.is_some() && state.job_summary(self.job).is_some_and(|job| job.parent.is_some()) {
            ErrorKind::Corrupt.name().clone_into(&mut error.kind);
        }
        tracing::warn!(job = self.job.0, kind = %error.kind, error = %error.message, "a job fails");
        let found = damage.and_then(|damage| verify::unrecorded::of_failure(state, self.job, damage));
        found.into_iter().chain([state.cancellation(self.job, error, now_ms)]).map(Action::Propose).collect()
    }

    fn facts(&self) -> Facts {
        let (backends, unsettled, repository, mixed) = self.runner.context.meta.view(|state| {
            let committing = state.restores.get(&self.job).filter(|job| job.state == RestoreState::Commit);
            let backends: Vec<_> = state.backends.values().cloned().collect();
            let repository = state.job(self.job).map(JobRef::repository);
            (
                backends,
                committing.map_or(0, |job| state.unsettled(job)),
                repository,
                feature_version::check(state, &Command::JobTime { job: self.job, used_ms: 0 }).is_err(),
            )
        });
        let repository_away = repository.is_some_and(|id| self.runner.context.backends.repository_fault(id).is_some());
        let health = |backend: &coffer_fe_meta::catalog::cluster::Backend| match self
            .runner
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
                let why =
                    self.runner.context.backends.status(backend.id).map(|status| status.error).unwrap_or_default();
                Health::Down { for_ms, cause: format!("backend {} is not alive: {why}", backend.address()) }
            }
        };
        let now_ms = self.runner.clock.now_ms();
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
    async fn execute(&mut self, actions: Vec<Action>, seen: Stamp) -> Option<u64> {
        let mut wake = self.runner.clock.now_ms() + 3_600_000;
        let mut proposed = false;
        for action in actions {
            match action {
                Action::Propose(command) => {
                    proposed = true;
                    log_command(self.job, &command);
                    let cleaned = matches!(command, Command::JobCleaned { .. });
                    if cleaned || finishes(&command) {
                        // Release the lease first: once FINISHED is visible, any cluster may drop the snapshot.
                        self.runner.release_lease(self.job).await;
                    }
                    if let Err(error) = self.runner.context.meta.propose(command).await {
                        self.on_proposal_failed(&error, seen).await;
                        return None;
                    }
                    if cleaned {
                        // Forget the finished tasks, so that a repeated cleanup (`Command::Sweep`) reruns them.
                        self.memory = self.runner.new_memory();
                    }
                }
                Action::Start(task) => {
                    self.memory.started(&task);
                    let key = task.key;
                    let handle = self.running.spawn(self.runner.clone().perform(self.job, task));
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
        self.runner.context.board.publish(self.job, &self.memory, None);
        (!proposed).then_some(wake)
    }

    /// Handles a failed proposal. If the record has changed, for example by CANCEL, the next plan deals with it.
    /// Otherwise a permanent error fails the job.
    async fn on_proposal_failed(&mut self, error: &Error, seen: Stamp) {
        let moved_on = self.runner.context.meta.view(|state| stamp(state, self.job)) != Some(seen);
        tracing::warn!(job = self.job.0, %error, moved_on, "cannot record a job's state change");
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
        self.memory.stored(key, self.runner.context.board.files_done(self.job, key));
        let event = outcome.unwrap_or_else(|error| Event {
            key,
            now_ms: self.runner.clock.now_ms(),
            outcome: Err(Error::bug(format!("task {key} ended without a result: {error}"))),
        });
        let now_ms = event.now_ms;
        self.memory.observe(event);
        match self.memory.tasks.get(&key).and_then(|task| task.error.as_ref()) {
            Some(error) => self.runner.stall_detector().failed(error, now_ms),
            None => self.runner.stall_detector().succeeded(key, now_ms),
        }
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
