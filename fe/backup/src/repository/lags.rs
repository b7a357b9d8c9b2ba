//! Stores the lags of the leader's clock in every writable repository, so that other clusters warn about those times too.

use crate::context::Context;
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::RepositoryId;
use coffer_stdx::Result;
use coffer_stdx::retry::Policy;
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
        let stored = within("the repository", storing.boxed()).await;
        context.state_of(id).set_lag_error(stored.as_ref().err().map(|error| error.message().to_owned()));
        stored
    }

    /// Until it succeeds, health reports a problem.
    fn backoff(_: &Key) -> Policy {
        Policy { attempts: u32::MAX, first_ms: 1_000, max_ms: 10_000 }
    }
}

/// What health says about a repository whose markers could not be stored.
pub(crate) fn fault(context: &Context, state: &State, repository: &Repository) -> Option<String> {
    let is_due = !repository.read_only && !state.history.clock().lags().is_empty();
    let error = context.state_of(repository.id).lag_error().filter(|_| is_due)?;
    Some(format!(
        "cannot record that the leader's clock went back, so other clusters may restore the wrong time: {error}"
    ))
}
