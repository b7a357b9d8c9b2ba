//! The planner of schedules: decides which steps the leader starts next, for first repositories and copies alike. Pure.

use super::destination::{Destination, Due, Role};
use super::timing::next_slot;
use super::{copies, rotation};
use crate::job::lease::is_active;
use coffer_fe_meta::catalog::clock::MAX_SKEW_MS;
use coffer_fe_meta::catalog::job_condition::Activity;
use coffer_fe_meta::catalog::schedule::{Schedule, Target};
use coffer_fe_meta::job_control::Claim;
use coffer_fe_meta::jobs::JobRef;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::Plan;
use coffer_stdx::retry::Policy;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum jobs that one schedule runs or submits at a time, not counting stalled and paused ones.
pub const MAX_JOBS_PER_SCHEDULE: usize = 4;
/// Maximum jobs of one schedule, including stalled and paused ones. Each keeps hard links on the backends.
const MAX_JOBS_WITH_HALTED: usize = 16;
/// Maximum concurrent retention passes in the repositories that schedules back up to. Passes in `copy_to` repositories
/// do not count.
const MAX_RETENTION_PASSES: usize = 4;
/// While a run has many databases to go, their retention waits this long to share a pass, which lists the repository.
const RETENTION_DELAY_MS: u64 = 60_000;
/// The same for each database, if that is longer.
const DELAY_PER_DATABASE_MS: u64 = 500;
/// A copy waits for the rest of a run only while its backups arrive at least this often.
const ARRIVAL_INTERVAL_MS: u64 = 5_000;
/// How long retention waits at most for a running verification.
const VERIFICATION_WAIT_MS: u64 = 300_000;
/// How long after a backup's timeout its successor starts, and how long it waits at most for that job's cleanup.
const CONTINUE_AFTER_MS: u64 = 15_000;
const CLEANUP_WAIT_MS: u64 = 120_000;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Task {
    /// The schedule's id.
    pub(crate) schedule: String,
    pub(crate) step: Step,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    /// Move the schedule's `cursor_ms` (the time up to which its run times were handled) to the time of planning.
    Advance {
        /// The schedule revision that the planner read.
        revision: u64,
        /// Whether a scheduled run time has arrived, so that a run is queued.
        fire: bool,
    },
    /// Submit the run that is queued with this ticket.
    Start { database: String, ticket: u64 },
    /// Start a COPY job for the backups that the second repository lacks.
    Copy,
    /// Run a retention pass. A new `revision` makes a new task, which has no backoff.
    Retain { revision: u64 },
    /// Start the next continuous verification job.
    Verify,
}

pub(crate) fn backoff(task: &Task) -> Policy {
    let max_ms = if matches!(task.step, Step::Retain { .. }) { 300_000 } else { 30_000 };
    Policy { attempts: u32::MAX, first_ms: 1_000, max_ms }
}

/// Starts what is due in each schedule's repository with this `role`. The `plan` has the tasks of that role only.
pub(crate) fn start_due(state: &State, role: Role, plan: &mut Plan<'_, Task>) {
    let all = state.schedules.keys().filter_map(|id| Destination::find(state, id, role));
    let mut available = Vec::from_iter(all.filter(|one| one.is_available()));
    for one in available.iter().filter(|one| rotation::is_due(**one)) {
        plan.start(Task { schedule: one.schedule.id.clone(), step: Step::Verify });
    }
    // Recovered metadata may be old, so nothing is deleted or copied before the operator resumes the schedule.
    available.retain(|one| state.ledger(one.schedule).is_none_or(|ledger| !ledger.is_paused_by_recovery()));
    // A pass over a copy must start between two COPY jobs, so it cannot wait for a slot. Those jobs are limited instead.
    start_retention(&available, if role == Role::Copy { usize::MAX } else { MAX_RETENTION_PASSES }, plan);
    if role == Role::Copy { start_copies(state, &available, plan) } else { start_runs(state, plan) }
}

fn start_runs(state: &State, plan: &mut Plan<'_, Task>) {
    let mut queued = Vec::new();
    for schedule in state.schedules.values() {
        let task = |step| Task { schedule: schedule.id.clone(), step };
        // Start queued runs only after `Advance`, so that a newly due run merges with one that is already queued.
        if let Some(step) = advance(schedule, plan) {
            plan.start(task(step));
            continue;
        }
        for (database, target) in &schedule.targets {
            if let Some(ticket) = target
                .ticket
                .filter(|_| !awaits_cleanup(state, target) && !awaits_predecessor(state, schedule, target, plan))
            {
                queued.push((target.job, task(Step::Start { database: database.clone(), ticket })));
            }
        }
    }
    // Job ids increase, so the database whose last job is oldest goes first.
    queued.sort();
    let ready = queued.into_iter().map(|(_, task)| task).filter(|task| plan.is_ready(task)).collect();
    admit(state, plan, ready).into_iter().for_each(|task| plan.start(task));
}

/// The schedules that are running a retention pass or starting a copy. The two exclude each other.
fn occupied(plan: &Plan<'_, Task>) -> BTreeSet<String> {
    let tasks = plan.running().filter(|task| matches!(task.step, Step::Retain { .. } | Step::Copy));
    tasks.map(|task| task.schedule.clone()).collect()
}

/// Starts at most one pass per destination, the one that has waited longest first.
fn start_retention(destinations: &[Destination<'_>], slots: usize, plan: &mut Plan<'_, Task>) {
    let (occupied, mut due) = (occupied(plan), Vec::new());
    for one in destinations.iter().filter(|one| !occupied.contains(&one.schedule.id)) {
        let Some(Due { revision, since_ms }) = one.retention_due() else { continue };
        let task = Task { schedule: one.schedule.id.clone(), step: Step::Retain { revision } };
        if plan.is_ready(&task) && !awaits_run(*one, since_ms, plan) && !awaits_verification(*one, plan) {
            due.push((plan.started_ms(&task), since_ms, task));
        }
    }
    due.sort();
    due.into_iter().take(slots.saturating_sub(occupied.len())).for_each(|(.., task)| plan.start(task));
}

fn start_copies(state: &State, destinations: &[Destination<'_>], plan: &mut Plan<'_, Task>) {
    let (occupied, mut due) = (occupied(plan), Vec::new());
    for one in destinations.iter().filter(|one| !occupied.contains(&one.schedule.id)) {
        let task = Task { schedule: one.schedule.id.clone(), step: Step::Copy };
        if let Some(copies) = one
            .copies
            .filter(|copies| copies::needs_job(copies, plan) && plan.is_ready(&task) && !awaits_backups(*one, plan))
        {
            due.push((copies.job, task));
        }
    }
    // Job ids increase, so the schedule whose last job is oldest goes first.
    due.sort();
    let room =
        state.room_for_copies(true).saturating_sub(plan.running().filter(|task| task.step == Step::Copy).count());
    due.into_iter().take(room).for_each(|(_, task)| plan.start(task));
}

/// Whether retention that is pending since `since_ms` should wait for more of the run. A time in the future is wrong.
fn awaits_run(one: Destination<'_>, since_ms: u64, plan: &mut Plan<'_, Task>) -> bool {
    let to_go = one.schedule.targets.values().filter(|target| target.ticket.is_some() && !target.retention_pending);
    let is_verified_later = one.schedule.spec.verifies() && one.rotation().backups > 0 && !one.has_whole_run();
    (to_go.count() > MAX_JOBS_PER_SCHEDULE || is_verified_later)
        && since_ms <= plan.now_ms()
        && !plan.has_reached(since_ms + delay_ms(one.schedule))
}

fn delay_ms(schedule: &Schedule) -> u64 {
    RETENTION_DELAY_MS.max(DELAY_PER_DATABASE_MS * schedule.targets.len() as u64)
}

/// Whether a copy should wait for more of a run of many databases. Each COPY job is followed by a retention pass and a
/// verification, which list the repository.
fn awaits_backups(one: Destination<'_>, plan: &mut Plan<'_, Task>) -> bool {
    let (targets, arrivals) = (&one.schedule.targets, || {
        one.copies.iter().flat_map(|copies| copies.pending.values().flatten()).map(|backup| backup.finished_ms)
    });
    let Some((first_ms, last_ms)) = arrivals().min().zip(arrivals().max()) else { return false };
    targets.len() > MAX_JOBS_PER_SCHEDULE
        && targets
            .values()
            .any(|target| target.ticket.is_some() || target.job.is_some_and(|job| is_active(one.state, job)))
        && last_ms <= plan.now_ms()
        && !plan.has_reached((first_ms + delay_ms(one.schedule)).min(last_ms + ARRIVAL_INTERVAL_MS))
}

/// Whether retention should wait for the verification of the same run, which may find damage or verify the newest
/// snapshots. It does not once more snapshots arrive, or it might never run.
fn awaits_verification(one: Destination<'_>, plan: &mut Plan<'_, Task>) -> bool {
    let (state, rotation) = (one.state, one.rotation());
    if one.copies.is_some_and(|copies| !copies.pending.is_empty()) {
        return false;
    }
    let job = rotation.job.filter(|_| rotation.backups == 0).and_then(|job| state.verifications.get(&job));
    let started_ms =
        job.filter(|job| state.job_activity(JobRef::Verify(job)) == Activity::Running).map(|job| job.times.created);
    let is_starting = plan.running().any(|task| task.step == Step::Verify && task.schedule == one.schedule.id);
    is_starting || started_ms.is_some_and(|ms| ms <= plan.now_ms() && !plan.has_reached(ms + VERIFICATION_WAIT_MS))
}

/// Keeps the `runs` whose database is free, or has a backup that gives way, and whose schedule has a free slot.
fn admit(state: &State, plan: &Plan<'_, Task>, mut runs: Vec<Task>) -> Vec<Task> {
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
    for task in plan.running() {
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

/// Whether the last job stalled, gave way, and has not yet been removed from its repository. A new one would stall too,
/// and such jobs would pile up for as long as the outage lasts.
fn awaits_cleanup(state: &State, target: &Target) -> bool {
    let job = target.job.filter(|job| state.stall(*job).is_some()).and_then(|job| state.job(job));
    job.is_some_and(JobRef::is_cleaning_repository)
}

/// Whether the run continues a job that has only just timed out. That job's cleanup tells how much of its work it has kept. It
/// also stays the newest job for a moment, unless a statement asks for the run, so that programs which poll see how it ended.
fn awaits_predecessor(state: &State, schedule: &Schedule, target: &Target, plan: &mut Plan<'_, Task>) -> bool {
    let Some(job) = target.job.and_then(|job| state.job_summary(job)).filter(|job| job.is_continued) else {
        return false;
    };
    let wait_ms = match state.job(job.id).is_some_and(JobRef::is_cleaned) {
        false => CLEANUP_WAIT_MS,
        true if target.ticket == Some(schedule.revision) => CONTINUE_AFTER_MS,
        true => 0,
    };
    job.finished_ms <= plan.now_ms() && !plan.has_reached(job.finished_ms + wait_ms)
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
/// repository or dead backend would stall too.
pub(crate) fn gives_way(state: &State, job: JobRef<'_>, schedule: &Schedule) -> bool {
    schedule.spec.repository != job.repository()
        && state.stall(job.id()).is_some_and(|stall| !stall.awaits_backend)
        && matches!(job, JobRef::Backup(backup) if state.yields(backup, Claim::Routine))
}

fn advance(schedule: &Schedule, plan: &mut Plan<'_, Task>) -> Option<Step> {
    if schedule.paused {
        return None;
    }
    let fire = next_slot(schedule).is_some_and(|slot| plan.has_reached(slot));
    let rewind = schedule.cursor_ms.saturating_sub(plan.now_ms()) > MAX_SKEW_MS;
    (fire || rewind).then_some(Step::Advance { revision: schedule.revision, fire })
}
