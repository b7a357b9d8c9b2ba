//! Repeats the repository cleanup of cancelled backups.

use crate::context::Context;
use coffer_fe_meta::catalog::job::Sweep;
use coffer_fe_meta::command::Command;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::JobId;
use coffer_stdx::Result;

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
