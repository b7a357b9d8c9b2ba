//! Tells a prune what this cluster's schedules promise, which the segments may not record yet.

use crate::dating::Dating;
use crate::repository_state::RepositoryState;
use coffer_fe_cluster::segments;
use coffer_fe_meta::catalog::schedule::{CONTINUOUS_RETENTION, Schedule};
use coffer_fe_meta::state::State;
use coffer_repo::archive::CompactHead;
use coffer_repo::{PruneAdvice, SnapshotId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The schedule's `continuous_retention`, if it is set explicitly.
pub(crate) fn promise_ms(schedule: &Schedule) -> Option<u64> {
    segments::retention_ms(schedule).ok().filter(|_| schedule.spec.properties.contains_key(CONTINUOUS_RETENTION))
}

#[derive(Debug)]
pub(crate) struct Advice {
    cluster_id: String,
    /// The promised periods, by schedule id.
    promises: BTreeMap<String, u64>,
    /// `None` unless the prune ends a schedule's retention pass.
    lingering: Option<BTreeSet<SnapshotId>>,
    repository: Arc<RepositoryState>,
}

impl Advice {
    pub(crate) fn new(
        state: &State,
        repository: Arc<RepositoryState>,
        lingering: Option<BTreeSet<SnapshotId>>,
    ) -> Arc<Advice> {
        let promise = |one: &Schedule| Some((one.id.clone(), Dating::by_log(state).with_jumps(promise_ms(one)?)));
        Arc::new(Advice {
            cluster_id: state.cluster_id.clone(),
            promises: state.schedules.values().filter_map(promise).collect(),
            lingering,
            repository,
        })
    }
}

impl PruneAdvice for Advice {
    fn promised_ms(&self, head: &CompactHead) -> Option<u64> {
        // A running pass may be about to expire the snapshot that the prune would take as the new base.
        let promised_ms = *self.promises.get(&head.schedule_id)?;
        Some(if self.repository.is_expiring(&head.schedule_id) { u64::MAX } else { promised_ms })
    }

    fn is_lingering(&self, snapshot: &SnapshotId) -> bool {
        self.lingering.as_ref().is_some_and(|all| all.contains(snapshot))
    }

    fn is_foreign(&self, head: &CompactHead) -> bool {
        head.cluster_id != self.cluster_id
    }

    fn wants_locked_sizes(&self) -> bool {
        self.lingering.is_none()
    }
}
