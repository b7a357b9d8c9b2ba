//! Whether a schedule FOR ALL DATABASES has its global snapshot, which a recovery of the cluster needs. Pure.

use coffer_fe_meta::catalog::copy::GLOBAL_DB;
use coffer_fe_meta::catalog::schedule::{GLOBAL, Schedule};
use coffer_fe_meta::state::State;
use coffer_proto::ids::RepositoryId;
use std::collections::BTreeSet;

/// A snapshot's repository and label.
pub(super) type Place = (RepositoryId, String);

/// A schedule's newest global snapshot, and the newest copy of one.
pub(super) fn newest(state: &State, schedule: &Schedule) -> impl Iterator<Item = Place> + use<> {
    let success = schedule.targets.get(GLOBAL).and_then(|target| target.success.as_ref());
    let copy = state.extensions().schedule_copies.get(&schedule.id).and_then(|copies| {
        Some((state.find_repository(&copies.target)?.id, copies.newest.get(&GLOBAL_DB)?.0.label.clone()))
    });
    success.map(|success| (schedule.spec.repository, success.label.clone())).into_iter().chain(copy)
}

/// Why a recovery would lack a schedule's accounts and definitions. `lost` has the snapshots that are gone or damaged.
pub(super) fn problems(state: &State, schedule: &Schedule, lost: &BTreeSet<Place>) -> Vec<String> {
    let name = &schedule.spec.name;
    let describe = |(repository, label): Place| {
        Some(format!(
            "The global snapshot {label} in repository {} is gone or damaged; use RUN BACKUP SCHEDULE `{name}`",
            state.repositories.get(&repository)?.name
        ))
    };
    let error = schedule.targets.get(GLOBAL).and_then(|target| target.error.as_ref());
    let failure = error.map(|error| format!("Schedule {name} took no global snapshot: {}", error.message));
    newest(state, schedule).filter(|place| lost.contains(place)).filter_map(describe).chain(failure).collect()
}
