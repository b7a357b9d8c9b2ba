//! Decides what the leader does next for its schedules. A new leader starts with an empty [`Planner`].

use super::rotation;
use super::timing::next_slot;
use coffer_fe_meta::catalog::clock::MAX_SKEW_MS;
use coffer_fe_meta::catalog::job_condition::Activity;
use coffer_fe_meta::catalog::schedule::{Schedule, Target};
use coffer_fe_meta::job_control::Claim;
use coffer_fe_meta::jobs::JobRef;
use coffer_fe_meta::state::State;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum jobs that one schedule runs or submits at a time, not counting stalled and paused ones.
pub const MAX_JOBS_PER_SCHEDULE: usize = 4;
/// Maximum jobs of one schedule, including stalled and paused ones. Each keeps hard links on the backends.
const MAX_JOBS_WITH_HALTED: usize = 16;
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
                if let Some(ticket) = target.ticket.filter(|_| !awaits_cleanup(state, target)) {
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

    /// Keeps the `runs` whose database is free, or has a backup that gives way, and whose schedule has a free slot.
    fn admit(&self, state: &State, mut runs: Vec<Task>) -> Vec<Task> {
        if runs.is_empty() {
            return runs;
        }
        let active: BTreeMap<&str, JobRef<'_>> = state
            .active_jobs()
            .filter_map(|job| Some((state.databases.get(&job.database()?)?.name.as_str(), job)))
            .collect();
        let mut slots: BTreeMap<String, Slots> = BTreeMap::new();
        for job in state.backups.values().filter(|job| !job.state.is_over()) {
            let Some(run) = &job.schedule else { continue };
            let slots = slots.entry(run.id.clone()).or_default();
            match state.job_activity(JobRef::Backup(job)) {
                Activity::Running => slots.running += 1,
                _ => slots.halted += 1,
            }
        }
        let mut starting = BTreeSet::new();
        for task in &self.running {
            if let Step::Start { database, .. } = &task.step {
                starting.insert(database.clone());
                slots.entry(task.schedule.clone()).or_default().running += 1;
            }
        }
        runs.retain(|task| {
            let Step::Start { database, .. } = &task.step else { return false };
            let schedule = state.schedules.get(&task.schedule);
            let is_free = active
                .get(database.as_str())
                .is_none_or(|job| schedule.is_some_and(|schedule| gives_way(state, *job, schedule)));
            let slots = slots.entry(task.schedule.clone()).or_default();
            let admitted = is_free && slots.has_room() && starting.insert(database.clone());
            slots.running += usize::from(admitted);
            admitted
        });
        runs
    }
}

/// Whether the last job stalled, gave way, and has not yet been removed from its repository. A new one would stall too,
/// and such jobs would pile up for as long as the outage lasts.
fn awaits_cleanup(state: &State, target: &Target) -> bool {
    let job = target.job.filter(|job| state.stall(*job).is_some()).and_then(|job| state.job(job));
    job.is_some_and(JobRef::is_cleaning_repository)
}

/// The active jobs of one schedule.
#[derive(Debug, Default)]
struct Slots {
    running: usize,
    /// Stalled or paused.
    halted: usize,
}

impl Slots {
    fn has_room(&self) -> bool {
        self.running < MAX_JOBS_PER_SCHEDULE && self.running + self.halted < MAX_JOBS_WITH_HALTED
    }
}

/// Whether `job` is a stalled scheduled backup that a run of `schedule` should replace. A run that needs the same
/// repository or dead backend would stall too, and the uploaded data would be lost for nothing.
pub(crate) fn gives_way(state: &State, job: JobRef<'_>, schedule: &Schedule) -> bool {
    schedule.spec.repository != job.repository()
        && state.stall(job.id()).is_some_and(|stall| !stall.awaits_backend)
        && matches!(job, JobRef::Backup(backup) if state.yields(backup, Claim::Routine))
}

fn advance(schedule: &Schedule, now_ms: u64) -> Option<Step> {
    if schedule.paused {
        return None;
    }
    let fire = next_slot(schedule).is_some_and(|slot| slot <= now_ms);
    let rewind = schedule.cursor_ms.saturating_sub(now_ms) > MAX_SKEW_MS;
    (fire || rewind).then_some(Step::Advance { revision: schedule.revision, fire })
}
