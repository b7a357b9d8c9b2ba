//! Keeps a driver running for each job that is not cleaned up.

use super::driver;
use crate::context::Context;
use crate::job_context::JobContext;
use crate::job_kind::JobKind;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::JobId;
use coffer_stdx::Result;
use coffer_store::requests::Activity;
use std::sync::Arc;

type NewKind = dyn Fn(&Context, JobId) -> Option<Arc<dyn JobKind>> + Send + Sync;

/// Drives the jobs of one kind.
#[derive(Clone)]
pub(crate) struct Drivers {
    context: Context,
    unfinished: fn(&State) -> Vec<JobId>,
    new: Arc<NewKind>,
}

impl Drivers {
    /// `new` creates the state of one job, unless the job is gone.
    pub(crate) fn of<K: JobKind>(
        context: &Context,
        new: impl Fn(&Context, JobId) -> Option<K> + Send + Sync + 'static,
    ) -> Drivers {
        let new = move |context: &Context, id| Some(Arc::new(new(context, id)?) as Arc<dyn JobKind>);
        Drivers { context: context.clone(), unfinished: K::unfinished, new: Arc::new(new) }
    }
}

impl Duty for Drivers {
    type Key = JobId;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, JobId>) {
        (self.unfinished)(state).into_iter().for_each(|job| plan.start(job));
    }

    async fn run(self, id: JobId, _: u64) -> Result<()> {
        let Some(kind) = (self.new)(&self.context, id) else { return Ok(()) };
        let is_for_drill = self.context.meta.view(|state| state.job_summary(id).and_then(|job| job.parent).is_some());
        let activity = if is_for_drill { Activity::Drill } else { Activity::current() };
        activity.scope(driver::drive(kind, JobContext::new(self.context, id))).await
    }
}
