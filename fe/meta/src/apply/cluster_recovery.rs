//! What RESTORE ALL DATABASES records, and what it holds back until the operator resumes a schedule.

use crate::catalog::cluster_recovery::{Provenance, Takeover};
use crate::catalog::database::PAUSE_PARTITION_DROPS;
use crate::catalog::drill::WRONG_ROWS;
use crate::feature_version::CLAIMS;
use crate::state::State;
use coffer_proto::ids::{DbId, JobId};
use std::collections::BTreeMap;

pub(super) fn take_over(
    state: &mut State,
    takeovers: &BTreeMap<String, Takeover>,
    predecessors: &BTreeMap<String, u64>,
) {
    for (schedule, takeover) in takeovers {
        state.resilience.takeovers.insert(schedule.clone(), takeover.clone());
    }
    for (id, recovered_ms) in predecessors.iter().filter(|(id, _)| **id != state.cluster_id) {
        state.resilience.predecessors.entry(id.clone()).or_insert(*recovered_ms);
    }
}

/// A restore has brought back a database of a lost cluster.
pub(super) fn database_recovered(state: &mut State, job: JobId, db: DbId, provenance: Provenance) {
    if let Some(database) = state.databases.get_mut(&db) {
        database.properties.insert(PAUSE_PARTITION_DROPS.to_owned(), true.to_string());
    }
    if state.rules >= CLAIMS
        && provenance.cluster_id != state.cluster_id
        && state.restores.get(&job).is_some_and(|job| job.warnings.iter().any(|one| one == WRONG_ROWS))
    {
        state.resilience.add_source_with_wrong_rows(&provenance.cluster_id, provenance.database_id);
    }
    state.resilience.recovered.retain(|db, _| state.databases.contains_key(db));
    state.resilience.recovered.insert(db, provenance);
}

pub(super) fn schedule_resumed(state: &mut State, id: &String) {
    if let Some(takeover) = state.resilience.takeovers.get_mut(id) {
        takeover.is_active = true;
    }
    let Some(schedule) = state.schedules.get(id) else { return };
    for db in state.resilience.recovered.keys() {
        if let Some(database) = state.databases.get_mut(db)
            && schedule.spec.database.as_ref().is_none_or(|name| *name == database.name)
        {
            database.properties.remove(PAUSE_PARTITION_DROPS);
        }
    }
}
