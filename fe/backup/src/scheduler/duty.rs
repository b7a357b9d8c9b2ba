//! Keeps a driver running for each job that is not cleaned up.

use super::driver;
use super::runner::Runner;
use crate::context::Context;
use crate::drill::Query;
use coffer_fe_meta::catalog::drill;
use coffer_fe_meta::catalog::job::Sweep;
use coffer_fe_meta::command::Command;
use coffer_fe_meta::jobs::JobRef;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::JobId;
use coffer_stdx::Result;

#[derive(Clone)]
pub(crate) struct Drivers {
    pub(crate) context: Context,
    /// If set, this duty drives the drills. Otherwise it drives all other jobs.
    pub(crate) drills: Option<Query>,
}

impl Duty for Drivers {
    type Key = JobId;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, JobId>) {
        let (drills, copies) = (&state.extensions().drills, &state.extensions().copies);
        if self.drills.is_some() {
            let running = drills.keys().copied().filter(|job| state.job(*job).is_some_and(JobRef::is_active));
            let unerased = state.databases.values().filter_map(|database| drill::job_of(&database.name));
            running.chain(unerased).for_each(|job| plan.start(job));
        } else {
            let open = state.jobs().filter(|job| !job.is_cleaned()).map(JobRef::id);
            let copying = copies.values().filter(|job| !job.is_over()).map(|job| job.id);
            open.filter(|job| !drills.contains_key(job)).chain(copying).for_each(|job| plan.start(job));
        }
    }

    async fn run(self, job: JobId, _: u64) -> Result<()> {
        driver::drive(Runner::new(self.context, job, self.drills), job).await
    }
}

/// Repeats the repository cleanup of cancelled backups.
#[derive(Clone)]
pub(crate) struct Sweeps(pub(crate) Context);

impl Duty for Sweeps {
    type Key = JobId;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, JobId>) {
        for job in state.backups.values().filter(|job| job.cleaned) {
            if matches!(job.sweep, Sweep::At(at_ms) if plan.has_reached(at_ms)) {
                plan.start(job.id);
            }
        }
    }

    async fn run(self, job: JobId, _: u64) -> Result<()> {
        self.0.meta.propose(Command::Sweep { job }).await.map(drop)
    }
}
