//! Keeps the index of each repository up to date, so that a new cluster can restore one database without reading the others.

use super::points::READ_TIMEOUT;
use crate::context::Context;
use coffer_fe_cluster::repositories::{within, within_more};
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::RepositoryId;
use coffer_stdx::Result;
use futures::FutureExt;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Fewer snapshots take a reader only one round trip.
const MIN_SNAPSHOTS: usize = 32;
/// With this many, the update no longer waits for the repository's backups to end.
const MAX_SNAPSHOTS: usize = 2_000;
/// With this many, it also waits for retention and verification. Each of the three keeps a whole listing in memory.
const LARGE_RUN: usize = 256;
const MIN_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) struct Indexes(pub(crate) Context);

impl Duty for Indexes {
    type Key = RepositoryId;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, RepositoryId>) {
        for id in state.repositories.values().filter(|one| !one.read_only).map(|one| one.id) {
            let (has_waited, count) =
                (plan.has_waited(&id, MIN_INTERVAL), self.0.state_of(id).unindexed.load(Ordering::Relaxed));
            if has_waited
                && count >= MIN_SNAPSHOTS
                && (count >= MAX_SNAPSHOTS || !is_busy(state, id) && (count < LARGE_RUN || !has_passes(state)))
            {
                plan.start(id);
            }
        }
    }

    /// A failure is not retried before more snapshots are added: the index is only a hint, and the storage may be full.
    async fn run(self, id: RepositoryId, _: u64) -> Result<()> {
        let Self(context) = self;
        context.state_of(id).unindexed.store(0, Ordering::Relaxed);
        let open = within("the repository", context.open(&context.repository(id)?)).await?;
        within_more("the repository", READ_TIMEOUT, open.update_index().boxed()).await
    }
}

/// Whether a run is adding snapshots.
fn is_busy(state: &State, repository: RepositoryId) -> bool {
    let schedules = state.schedules.values().filter(|one| one.spec.repository == repository);
    schedules.flat_map(|one| one.targets.values()).any(|target| target.ticket.is_some())
        || state.backups.values().any(|job| job.repository == repository && !job.state.is_over())
}

/// Whether a schedule has a copy or a retention pass to do. That pass follows its verification.
fn has_passes(state: &State) -> bool {
    state.schedules.values().any(|one| one.pending_retention().next().is_some())
        || state
            .extensions()
            .schedule_copies
            .values()
            .any(|copies| copies.is_retention_due || !copies.pending.is_empty())
}
