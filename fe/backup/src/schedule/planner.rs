//! Decides what the leader does next for its schedules. A new leader starts with an empty [`Planner`].

use super::rotation;
use super::timing::next_slot;
use coffer_fe_meta::catalog::schedule::Schedule;
use coffer_fe_meta::state::State;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum jobs that one schedule runs or submits at a time.
pub const MAX_JOBS_PER_SCHEDULE: usize = 4;
/// How far the clock may lag a schedule's `cursor_ms` before the cursor is moved back instead of waited for.
const MAX_CLOCK_SKEW_MS: u64 = 600_000;
const FIRST_RETRY_MS: u64 = 1_000;
const MAX_SUBMIT_RETRY_MS: u64 = 30_000;
const MAX_RETENTION_RETRY_MS: u64 = 300_000;
/// A `Retry` entry is discarded if its task is still not running this long after the retry was due.
const FORGET_RETRY_MS: u64 = 60_000;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Task {
    pub schedule: String,
    pub step: Step,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// Move the schedule's `cursor_ms` (the time up to which its run times were handled) to the time of planning.
    Advance {
        /// The schedule revision that the planner read.
        revision: u64,
        /// Whether a scheduled run time has arrived, so that a run is queued.
        fire: bool,
    },
    /// Submit a queued run.
    Start {
        database: String,
        /// Identifies the queued run; see `Target::ticket`.
        ticket: u64,
    },
    /// Run a retention pass.
    Retain {
        /// The sequence number of the newest backup awaiting retention. A newer one makes a new task without backoff.
        sequence: u64,
    },
    /// Start the schedule's next continuous verification job.
    Verify,
}

#[derive(Debug, Default)]
struct Retry {
    delay_ms: u64,
    at_ms: u64,
}

/// Plans schedule tasks, and tracks the running ones and the backoff of failed ones.
#[derive(Debug, Default)]
pub struct Planner {
    running: BTreeSet<Task>,
    retries: BTreeMap<Task, Retry>,
}

impl Planner {
    /// The tasks to start; report each with [`Planner::ended`]. `now_ms` is wall-clock time; `elapsed_ms` is monotonic.
    pub fn plan(&mut self, state: &State, now_ms: u64, elapsed_ms: u64) -> Vec<Task> {
        self.retries.retain(|task, retry| self.running.contains(task) || elapsed_ms < retry.at_ms + FORGET_RETRY_MS);
        let (mut tasks, mut queued) = (Vec::new(), Vec::new());
        for schedule in state.schedules.values() {
            let task = |step| Task { schedule: schedule.id.clone(), step };
            if !self.is_retaining(schedule) {
                let newest = schedule.pending_retention().map(|(_, success)| success.sequence).max();
                tasks.extend(newest.map(|sequence| task(Step::Retain { sequence })));
            }
            tasks.extend(rotation::is_due(state, schedule).then(|| task(Step::Verify)));
            // Start queued runs only after `Advance`, so that a newly due run merges with one that is already queued.
            if let Some(step) = advance(schedule, now_ms) {
                tasks.push(task(step));
                continue;
            }
            for (database, target) in &schedule.targets {
                if let Some(ticket) = target.ticket {
                    queued.push((target.job, task(Step::Start { database: database.clone(), ticket })));
                }
            }
        }
        tasks.retain(|task| self.is_ready(task, elapsed_ms));
        // Job ids increase, so the database whose last job is oldest goes first.
        queued.sort();
        let ready = queued.into_iter().map(|(_, task)| task).filter(|task| self.is_ready(task, elapsed_ms)).collect();
        tasks.extend(self.admit(state, ready));
        self.running.extend(tasks.iter().cloned());
        tasks
    }

    /// Record that a task has ended. Unless it is `complete`, it is planned again after a growing delay.
    pub fn ended(&mut self, task: Task, complete: bool, elapsed_ms: u64) {
        self.running.remove(&task);
        if complete {
            self.retries.remove(&task);
            return;
        }
        let longest = match task.step {
            Step::Advance { .. } | Step::Start { .. } | Step::Verify => MAX_SUBMIT_RETRY_MS,
            Step::Retain { .. } => MAX_RETENTION_RETRY_MS,
        };
        let retry = self.retries.entry(task).or_default();
        retry.delay_ms = (retry.delay_ms * 2).clamp(FIRST_RETRY_MS, longest);
        retry.at_ms = elapsed_ms + retry.delay_ms;
    }

    fn is_ready(&self, task: &Task, elapsed_ms: u64) -> bool {
        !self.running.contains(task) && self.retries.get(task).is_none_or(|retry| retry.at_ms <= elapsed_ms)
    }

    fn is_retaining(&self, schedule: &Schedule) -> bool {
        self.running.iter().any(|task| task.schedule == schedule.id && matches!(task.step, Step::Retain { .. }))
    }

    /// Keeps the `runs` whose database has no active job and whose schedule is below `MAX_JOBS_PER_SCHEDULE`.
    fn admit(&self, state: &State, mut runs: Vec<Task>) -> Vec<Task> {
        if runs.is_empty() {
            return runs;
        }
        let databases = state.active_jobs().filter_map(|job| state.databases.get(&job.database()?));
        let mut busy: BTreeSet<String> = databases.map(|database| database.name.clone()).collect();
        let mut jobs: BTreeMap<String, usize> = BTreeMap::new();
        for run in state.backups.values().filter(|job| !job.state.is_over()).filter_map(|job| job.schedule.as_ref()) {
            *jobs.entry(run.id.clone()).or_default() += 1;
        }
        for task in &self.running {
            if let Step::Start { database, .. } = &task.step {
                busy.insert(database.clone());
                *jobs.entry(task.schedule.clone()).or_default() += 1;
            }
        }
        runs.retain(|task| {
            let Step::Start { database, .. } = &task.step else { return false };
            let count = jobs.entry(task.schedule.clone()).or_default();
            let admitted = *count < MAX_JOBS_PER_SCHEDULE && busy.insert(database.clone());
            *count += usize::from(admitted);
            admitted
        });
        runs
    }
}

fn advance(schedule: &Schedule, now_ms: u64) -> Option<Step> {
    if schedule.paused {
        return None;
    }
    let fire = next_slot(schedule).is_some_and(|slot| slot <= now_ms);
    let rewind = schedule.cursor_ms.saturating_sub(now_ms) > MAX_CLOCK_SKEW_MS;
    (fire || rewind).then_some(Step::Advance { revision: schedule.revision, fire })
}
