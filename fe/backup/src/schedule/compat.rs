//! The released entry points of `schedule` that Coffer itself no longer calls.

pub mod planner {
    //! Plans the steps of schedules in their first repositories. Pure.

    pub use crate::schedule::steps::MAX_JOBS_PER_SCHEDULE;

    use crate::schedule::destination::Role;
    use crate::schedule::steps;
    use coffer_fe_meta::state::State;
    use coffer_fe_raft::duty::Agenda;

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

    /// Plans schedule tasks for a caller that runs them itself.
    #[derive(Debug, Default)]
    pub struct Planner {
        agenda: Agenda<steps::Task>,
    }

    impl Planner {
        /// The tasks to start; report each with [`Planner::ended`]. `now_ms` is wall-clock time; `elapsed_ms` is monotonic.
        pub fn plan(&mut self, state: &State, now_ms: u64, elapsed_ms: u64) -> Vec<Task> {
            let mut tasks = Vec::new();
            for task in self.agenda.plan(now_ms, elapsed_ms, |plan| steps::start_due(state, Role::First, plan)).start {
                let step = match task.step {
                    steps::Step::Advance { revision, fire } => Step::Advance { revision, fire },
                    steps::Step::Start { database, ticket } => Step::Start { database, ticket },
                    steps::Step::Retain { revision } => Step::Retain { sequence: revision },
                    steps::Step::Verify => Step::Verify,
                    steps::Step::Copy => continue,
                };
                tasks.push(Task { schedule: task.schedule, step });
            }
            tasks
        }

        /// Record that a task has ended. Unless it is `complete`, it is planned again after a growing delay.
        pub fn ended(&mut self, task: Task, complete: bool, elapsed_ms: u64) {
            let step = match task.step {
                Step::Advance { revision, fire } => steps::Step::Advance { revision, fire },
                Step::Start { database, ticket } => steps::Step::Start { database, ticket },
                Step::Retain { sequence } => steps::Step::Retain { revision: sequence },
                Step::Verify => steps::Step::Verify,
            };
            let task = steps::Task { schedule: task.schedule, step };
            self.agenda.ended(&task, (!complete).then(|| steps::backoff(&task)), elapsed_ms);
        }
    }
}

pub(crate) mod in_rotation {
    use crate::schedule::rotation::next_turn_in;
    use coffer_fe_meta::catalog::schedule::Schedule;
    use coffer_fe_meta::catalog::verify::VerifySpec;

    /// The spec of the next continuous verification job, or `None` if the schedule does not verify.
    pub fn next_turn(schedule: &Schedule, now_ms: u64, default_timeout_s: u64) -> Option<VerifySpec> {
        next_turn_in(schedule, schedule.spec.repository, &schedule.rotation, now_ms, default_timeout_s)
    }
}

pub(crate) mod in_ownership {
    use crate::schedule::destination::Destination;
    use coffer_fe_meta::catalog::schedule::Schedule;
    use coffer_fe_meta::command::LedgerChange;
    use coffer_fe_meta::state::State;
    use coffer_repo::Listed;

    /// The change that `listed` implies for the ledger (the schedule's owned snapshots). `state` must predate the listing.
    pub fn after_listing(state: &State, schedule: &Schedule, listed: &[Listed]) -> Option<LedgerChange> {
        crate::schedule::ownership::ledger_change(Destination::first(state, schedule), listed)
    }
}

pub(crate) mod in_retention {
    use crate::schedule::destination::Destination;
    use crate::schedule::retention::plan::{Plan, Rules};
    use crate::schedule::retention::{self, Candidate, Period};
    use coffer_fe_meta::catalog::schedule::{Schedule, Success};
    use coffer_fe_meta::error::Result;
    use coffer_fe_meta::state::State;
    use coffer_repo::points::RecoveryPoints;
    use coffer_repo::{Listed, SnapshotId, Tally};
    use std::collections::BTreeMap;

    /// The complete, readable snapshots that the schedule owns, grouped by their database's current name, newest first.
    pub fn series(state: &State, schedule: &Schedule, listed: Vec<Listed>) -> BTreeMap<String, Vec<Candidate>> {
        retention::series::of(Destination::first(state, schedule), &listed, &RecoveryPoints::of_snapshots(&listed))
    }

    /// The snapshots of one database's [`series()`] that expire after the backup `success`, oldest first. Fails unless the
    /// snapshot of `success` is in the series and has no known damage.
    pub fn expired(
        series: &[Candidate],
        success: &Success,
        policy: &[(Period, u64)],
        zone: &str,
    ) -> Result<Vec<SnapshotId>> {
        let plan =
            Plan::new(series, Rules { newest: success, policy, zone, tally: &Tally::default(), keep_after_loss_ms: 0 });
        plan.problem.clone().map_or_else(|| Ok(plan.expiring().map(|one| one.id.clone()).collect()), Err)
    }
}
