//! A verification or repair as a kind of job. It takes no lease, so that it never delays retention.

use super::planner;
use super::tasks::Verifying;
use crate::job::action::{Action, Fact, Key, Task};
use crate::job::cluster_status::Facts;
use crate::job::pace::Extent;
use crate::job::progress::JobProgress;
use crate::job::runtime_state::Memory;
use crate::job_context::JobContext;
use crate::job_kind::{JobKind, Position, foreign_task};
use async_trait::async_trait;
use coffer_fe_meta::state::State;
use coffer_proto::ids::JobId;
use coffer_stdx::Result;
use std::sync::atomic::Ordering;

#[async_trait]
impl JobKind for Verifying {
    fn unfinished(state: &State) -> Vec<JobId> {
        let active = state.verifications.values().filter(|job| !job.is_over()).map(|job| job.id);
        // A drill is stored as a verification with a second record.
        active.filter(|id| !state.extensions().drills.contains_key(id)).collect()
    }

    fn position(&self, id: JobId, state: &State) -> Option<Position> {
        let job = state.verifications.get(&id).filter(|job| !job.is_over())?;
        Some(Position { step: job.state as u8, progress: 0 })
    }

    fn plan(&self, id: JobId, state: &State, memory: &Memory, facts: &Facts) -> Option<Vec<Action>> {
        Some(planner::plan(state.verifications.get(&id)?, memory, facts))
    }

    fn extent(&self, id: JobId, state: &State, progress: &JobProgress) -> Option<Extent> {
        let at = state.verifications.get(&id)?.checkpoint.as_ref()?;
        let total = self.selected_bytes.load(Ordering::Relaxed);
        (total > 0)
            .then(|| Extent { done: at.checked_bytes.max(progress.downloaded + progress.moving).min(total), total })
    }

    async fn perform(&self, job: &JobContext, task: Task) -> Result<Fact> {
        match (task.key, task.backend) {
            (Key::Inventory(from), _) => self.inventory(job, from).await,
            (Key::Check(batch), Some(backend)) => self.check(job, backend, batch).await,
            (Key::Conclude, _) => self.conclude(job).await,
            _ => Err(foreign_task(&task)),
        }
    }
}
