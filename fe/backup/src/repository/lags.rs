//! Stores the lags of the leader's clock in every writable repository, so that other clusters warn about those times too.

use super::markers;
use crate::context::Context;
use crate::repository_state::ClockMarkers;
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::RepositoryId;
use coffer_stdx::Result;
use coffer_stdx::retry::Policy;
use coffer_stdx::time::Lag;
use futures::FutureExt;
use std::collections::BTreeSet;
use std::time::Duration;

/// Each commit during a lag extends it by a millisecond. Its archive record has the exact lag, so it needs no new marker.
const PRECISION_MS: u64 = 2_000;
/// How soon a lost marker is written again. It costs one listing.
const REPAIR_INTERVAL: Duration = Duration::from_secs(3_600);

#[derive(Clone)]
pub(crate) struct LagMarkers(pub(crate) Context);

/// A repository, and the lags in units of [`PRECISION_MS`].
type Key = (RepositoryId, BTreeSet<[u64; 4]>);

impl Duty for LagMarkers {
    type Key = Key;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, Key>) {
        let writable = state.repositories.values().filter(|one| !one.read_only);
        start_due(&state.history.clock().repository_lags(), writable.map(|one| one.id), plan);
    }

    async fn run(self, (id, _): Key, _: u64) -> Result<()> {
        let Self(context) = self;
        let (cluster_id, lags) =
            context.meta.view(|state| (state.cluster_id.clone(), state.history.clock().repository_lags()));
        let repository = context.repository(id)?;
        let storing = async { context.open(&repository).await?.store_lags(&cluster_id, &lags).await };
        let stored = within("the repository", storing.boxed()).await;
        let known = context.state_of(id);
        if stored.is_ok() {
            known.record_stored_lags(lags);
        }
        known.record_markers(ClockMarkers::Lags, stored.as_ref().err());
        stored
    }

    fn backoff(_: &Key) -> Policy {
        markers::BACKOFF
    }
}

fn rounded(lags: &[Lag]) -> BTreeSet<[u64; 4]> {
    lags.iter().map(|lag| [lag.start_ms, lag.end_ms, lag.late_ms, lag.early_ms].map(|ms| ms / PRECISION_MS)).collect()
}

/// Whether this frontend has yet to store the log's lags in the repository.
pub(crate) fn awaits_lags(context: &Context, state: &State, id: RepositoryId) -> bool {
    let lags = state.history.clock().repository_lags();
    !lags.is_empty() && rounded(&lags) != rounded(&context.state_of(id).stored_lags())
}

fn start_due(lags: &[Lag], repositories: impl Iterator<Item = RepositoryId>, plan: &mut Plan<'_, Key>) {
    for id in repositories.filter(|_| !lags.is_empty()) {
        let key = (id, rounded(lags));
        if plan.has_waited(&key, REPAIR_INTERVAL) && plan.running().all(|(other, _)| *other != id) {
            plan.start(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_raft::duty::Agenda;

    #[test]
    fn markers_are_stored_for_each_new_lag_and_then_hourly_but_not_for_each_commit() {
        let mut agenda = Agenda::default();
        let is_started = |minute: &u64| {
            let lags = [Lag::late(0, 100_000 + minute, 100_000), Lag::early(0, 8_000, 8_000)];
            let known = &lags[..[5, 10].iter().filter(|from| minute >= *from).count()];
            let decision =
                agenda.plan(0, minute * 60_000, |plan| start_due(known, [RepositoryId(1)].into_iter(), plan));
            decision.start.iter().for_each(|key| agenda.ended(key, None, minute * 60_000));
            !decision.start.is_empty()
        };
        assert_eq!(Vec::from_iter((0..150).filter(is_started)), [5, 10, 70, 130]);
    }
}
