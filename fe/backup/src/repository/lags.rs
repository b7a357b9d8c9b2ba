//! Stores the lags of the leader's clock in every writable repository, so that other clusters warn about those times too.

use crate::context::Context;
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::RepositoryId;
use coffer_stdx::Result;
use futures::FutureExt;
use std::time::Duration;

/// Each commit during a lag extends it by a millisecond. Its archive record has the exact lag, so it needs no new marker.
const PRECISION_MS: u64 = 2_000;
/// How soon a lost marker is written again. It costs one listing.
const REPAIR_INTERVAL: Duration = Duration::from_secs(3_600);

#[derive(Clone)]
pub(crate) struct LagMarkers(pub(crate) Context);

/// A repository, and the lags in units of [`PRECISION_MS`].
type Key = (RepositoryId, Vec<[u64; 4]>);

impl Duty for LagMarkers {
    type Key = Key;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, Key>) {
        let lags = state.history.clock().lags().iter();
        let lags = Vec::from_iter(
            lags.map(|lag| [lag.start_ms, lag.end_ms, lag.late_ms, lag.early_ms].map(|ms| ms / PRECISION_MS)),
        );
        for repository in state.repositories.values().filter(|one| !one.read_only && !lags.is_empty()) {
            let key = (repository.id, lags.clone());
            if plan.has_waited(&key, REPAIR_INTERVAL) && plan.running().all(|(other, _)| *other != repository.id) {
                plan.start(key);
            }
        }
    }

    async fn run(self, (id, _): Key, _: u64) -> Result<()> {
        let Self(context) = self;
        let (cluster_id, lags) =
            context.meta.view(|state| (state.cluster_id.clone(), state.history.clock().lags().to_vec()));
        let repository = context.repository(id)?;
        let storing = async { context.open(&repository).await?.store_lags(&cluster_id, &lags).await };
        within("the repository", storing.boxed()).await
    }
}
