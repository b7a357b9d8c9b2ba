//! Stores the lags and corrections of the leader's clock in every writable repository, so that other clusters know which
//! times are wrong.

use super::markers;
use crate::context::Context;
use crate::dating::Dating;
use crate::repository_state::{ClockMarkers, WrongTimes};
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::RepositoryId;
use coffer_stdx::Result;
use coffer_stdx::retry::Policy;
use futures::FutureExt;
use std::time::Duration;

/// How soon a lost marker is written again. It costs a listing of the markers.
const REPAIR_INTERVAL: Duration = Duration::from_secs(3_600);

#[derive(Clone)]
pub(crate) struct WrongTimeMarkers(pub(crate) Context);

type Key = (RepositoryId, WrongTimes);

impl Duty for WrongTimeMarkers {
    type Key = Key;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, Key>) {
        let writable = state.repositories.values().filter(|one| !one.read_only);
        start_due(&WrongTimes::of(state), writable.map(|one| one.id), plan);
    }

    async fn run(self, (id, _): Key, _: u64) -> Result<()> {
        let Self(context) = self;
        let repository = context.repository(id)?;
        let (cluster_id, times, lags, correction) = context.meta.view(|state| {
            let (lags, correction) =
                (state.history.clock().repository_lags(), Dating::by_log(state).correction(&repository));
            (state.cluster_id.clone(), WrongTimes::of(state), lags, correction)
        });
        let storing = async {
            let open = context.open(&repository).await?;
            if let Some(correction) = &correction {
                open.store_correction(correction).await?;
            }
            if lags.is_empty() { Ok(()) } else { open.store_lags(&cluster_id, &lags).await }
        };
        let stored = within("the repository", storing.boxed()).await;
        let known = context.state_of(id);
        if stored.is_ok() {
            known.record_stored_times(times);
        }
        known.record_markers(ClockMarkers::WrongTimes, stored.as_ref().err());
        stored
    }

    fn backoff(_: &Key) -> Policy {
        markers::BACKOFF
    }
}

/// Whether this frontend has yet to store the log's lags and corrections in the repository.
pub(crate) fn awaits_markers(context: &Context, state: &State, id: RepositoryId) -> bool {
    let times = WrongTimes::of(state);
    !times.is_empty() && !context.state_of(id).has_stored(&times)
}

fn start_due(times: &WrongTimes, repositories: impl Iterator<Item = RepositoryId>, plan: &mut Plan<'_, Key>) {
    for id in repositories.filter(|_| !times.is_empty()) {
        let key = (id, times.clone());
        if plan.has_waited(&key, REPAIR_INTERVAL) && plan.running().all(|(other, _)| *other != id) {
            plan.start(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_raft::duty::Agenda;
    use coffer_stdx::time::Lag;

    #[test]
    fn markers_are_stored_for_each_new_lag_or_correction_and_then_hourly_but_not_for_each_commit() {
        let mut agenda = Agenda::default();
        let is_started = |minute: &u64| {
            let lags = [Lag::late(0, 100_000 + minute, 100_000), Lag::early(0, 8_000, 8_000)];
            let known = &lags[..[5, 10].iter().filter(|from| minute >= *from).count()];
            let known = &WrongTimes::new(known, (*minute >= 140).then_some(7));
            let decision =
                agenda.plan(0, minute * 60_000, |plan| start_due(known, [RepositoryId(1)].into_iter(), plan));
            decision.start.iter().for_each(|key| agenda.ended(key, None, minute * 60_000));
            !decision.start.is_empty()
        };
        assert_eq!(Vec::from_iter((0..150).filter(is_started)), [5, 10, 70, 130, 140]);
    }
}
