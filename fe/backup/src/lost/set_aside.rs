//! Keeps the record of set-aside rows up to date, as replicas return and operators delete folders.

use crate::context::Context;
use coffer_fe_cluster::backends::set_aside;
use coffer_fe_meta::feature_version::CLAIMS;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::BackendId;
use coffer_stdx::Result;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(60);
/// The interval while a backend is setting returned replicas aside.
const SHORT_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(crate) struct Listings(pub(crate) Context);

impl Duty for Listings {
    type Key = BackendId;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, BackendId>) {
        let lost = &state.extensions().lost;
        if state.rules < CLAIMS || state.recovery.epoch() == 0 && lost.replaced.is_empty() {
            return;
        }
        for backend in state.backends.keys().filter(|id| self.0.backends.alive(**id)) {
            plan.start_every(
                *backend,
                if lost.set_aside.unlisted.contains_key(backend) { SHORT_INTERVAL } else { INTERVAL },
            );
        }
    }

    async fn run(self, backend: BackendId, _: u64) -> Result<()> {
        set_aside::refresh(&self.0.meta, &self.0.backends, &self.0.backend(backend)?).await
    }
}
