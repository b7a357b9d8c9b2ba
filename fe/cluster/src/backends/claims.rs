//! Determines which tablets and jobs the replicated state still needs on backends. Pure.
//!
//! A tablet is claimed (needed) by the catalog, by a backup (whose versions must stay readable even after DROP TABLE),
//! or by a running restore. An unclaimed tablet is garbage if this state allocated its id; otherwise it is left alone.

use coffer_fe_meta::jobs::JobRef;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{JobId, TabletId};
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub struct Claims {
    next_id: u64,
    tablets: BTreeSet<TabletId>,
}

impl Claims {
    pub fn of(state: &State) -> Claims {
        Claims { next_id: state.next_id, tablets: state.claimed_tablets() }
    }

    /// The tablets in `held` that nothing needs any more and whose ids this state allocated.
    pub fn garbage(&self, held: impl IntoIterator<Item = TabletId>) -> Vec<TabletId> {
        held.into_iter().filter(|tablet| tablet.0 < self.next_id && !self.tablets.contains(tablet)).collect()
    }
}

/// The jobs in `held` that have ended or are no longer recorded.
pub fn stale_jobs(state: &State, held: &[JobId]) -> Vec<JobId> {
    let runs = |job: &JobId| state.job(*job).is_some_and(JobRef::is_active);
    held.iter().filter(|job| job.0 < state.next_id && !runs(job)).copied().collect()
}

/// A hash that changes whenever some tablet may have stopped being needed (see `State::claimed_tablets`).
pub fn fingerprint(state: &State) -> u64 {
    let mut sum = 0u64;
    let mut add = |id: u64| sum = sum.wrapping_add((id ^ (id >> 7)).wrapping_mul(0x9E37_79B9_7F4A_7C15));
    for partition in state.databases.values().flat_map(|db| db.tables.values()).flat_map(|t| t.partitions.values()) {
        // Hash the first tablet's id, because a truncate or restore gives a partition new tablets.
        add(partition.tablets.first().map_or(partition.id.0, |tablet| tablet.id.0));
    }
    state.bin.keys().for_each(|dropped| add(*dropped));
    state.unarchived_partitions().into_iter().for_each(|partition| add(partition.id.0));
    state.jobs().filter(|job| job.claims_tablets()).for_each(|job| add(job.id().0));
    sum
}
