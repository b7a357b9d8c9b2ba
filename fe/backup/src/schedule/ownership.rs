//! Which snapshots belong to a schedule, and which it could adopt. Pure.

pub use super::compat::in_ownership::*;

use super::destination::{Destination, Role};
use coffer_fe_meta::account::pattern::like_exactly;
use coffer_fe_meta::catalog::cluster_recovery::Takeover;
use coffer_fe_meta::catalog::schedule::Schedule;
use coffer_fe_meta::command::LedgerChange;
use coffer_fe_meta::feature_version;
use coffer_fe_meta::limits::MAX_LEDGER_CHANGE;
use coffer_fe_meta::state::State;
use coffer_proto::ids::RepositoryId;
use coffer_repo::{Listed, SnapshotSummary};
use std::collections::{BTreeMap, BTreeSet};

/// Tells which of the listed snapshots count for a destination's rules.
pub(super) struct Members<'a> {
    destination: Destination<'a>,
    taken_over: BTreeSet<String>,
}

impl<'a> Members<'a> {
    pub(super) fn of(destination: Destination<'a>, listed: &[Listed]) -> Members<'a> {
        let Destination { state, schedule, role, .. } = destination;
        // A schedule that has moved may be in the lost cluster's second repository, whose snapshots had other rules.
        let has_moved = role == Role::First && state.extensions().moved.contains_key(&schedule.id);
        Members {
            destination,
            taken_over: if has_moved { BTreeSet::new() } else { taken_over(state, schedule, listed) },
        }
    }

    pub(super) fn counts(&self, snapshot: &SnapshotSummary) -> bool {
        let (Destination { state, schedule, role, ledger, .. }, label) = (self.destination, snapshot.id.label());
        ledger.zip(snapshot.schedule.as_ref()).is_some_and(|(ledger, tag)| ledger.has(label, tag.sequence))
            || self.taken_over.contains(label)
            || role != Role::Copy && owns(state, schedule, snapshot)
    }

    /// Whether the snapshot counts, but another destination expires it. The backups of a schedule that has moved push its
    /// former copies out, yet follow the `keep_` rules themselves.
    pub(super) fn is_guest(&self, snapshot: &SnapshotSummary) -> bool {
        let Destination { state, schedule, role, .. } = self.destination;
        role == Role::FormerCopies && owns(state, schedule, snapshot)
    }
}

/// Whether the schedule took or adopted the snapshot.
pub(super) fn owns(state: &State, schedule: &Schedule, snapshot: &SnapshotSummary) -> bool {
    let Some(tag) = &snapshot.schedule else { return false };
    match state.ledger(schedule) {
        Some(ledger) => {
            ledger.has(snapshot.id.label(), tag.sequence) || (tag.id == schedule.id && ledger.inherits(tag.sequence))
        }
        None => state.rules < feature_version::RECOVERY && tag.id == schedule.id,
    }
}

/// The labels of a lost cluster's snapshots that the schedule has taken over. There are none if that cluster has made
/// a backup since the recovery, and none that is newer than, or of another database than, what was restored.
pub(super) fn taken_over(state: &State, schedule: &Schedule, listed: &[Listed]) -> BTreeSet<String> {
    let Some(takeover) = state.extensions().takeovers.get(&schedule.id).filter(|takeover| takeover.is_active) else {
        return BTreeSet::new();
    };
    let snapshots = listed.iter().filter_map(|one| one.summary.as_ref());
    if snapshots.clone().any(|one| is_of_lost_schedule(takeover, one) && one.backup_time_ms > takeover.recovered_ms) {
        return BTreeSet::new();
    }
    let is_covered = covered_by(state, takeover);
    snapshots.filter(|one| is_covered(one)).map(|one| one.id.label().to_owned()).collect()
}

fn is_of_lost_schedule(takeover: &Takeover, snapshot: &SnapshotSummary) -> bool {
    snapshot.schedule.as_ref().is_some_and(|tag| tag.id == takeover.schedule_id)
}

/// Tells whether the lost cluster's schedule took a snapshot of what was restored, and not after the restored state.
fn covered_by<'a>(state: &'a State, takeover: &'a Takeover) -> impl Fn(&SnapshotSummary) -> bool + Sync + 'a {
    let recovered = state.extensions().recovered.iter();
    let by_name: BTreeMap<_, _> =
        recovered.filter_map(|(db, from)| Some((&state.databases.get(db)?.name, from))).collect();
    move |one| {
        is_of_lost_schedule(takeover, one)
            && match by_name.get(&one.database) {
                Some(from) => {
                    (&one.cluster_id, one.database_id) == (&from.cluster_id, from.database_id)
                        && one.backup_time_ms <= from.at_ms
                }
                None => one.is_global() && one.backup_time_ms <= takeover.global_ms,
            }
    }
}

/// Tells whether retention [counts](Members::counts) a snapshot in this repository for the schedule with this id, or will once
/// the schedule is resumed. The schedule's verification must cover all those. It also covers the copy of an adopted snapshot,
/// which no ledger has, but which is that snapshot's second copy all the same.
pub(crate) fn in_repository<'a>(
    state: &'a State,
    schedule: &String,
    repository: RepositoryId,
) -> impl Fn(&SnapshotSummary) -> bool + Sync + use<'a> {
    let all = [Role::First, Role::Copy, Role::FormerCopies].map(|role| Destination::find(state, schedule, role));
    let here = all.into_iter().flatten().filter(|one| one.repository().is_ok_and(|found| found.id == repository));
    let members = Vec::from_iter(here.map(|destination| Members { destination, taken_over: BTreeSet::new() }));
    let is_covered = state.extensions().takeovers.get(schedule).map(|takeover| covered_by(state, takeover));
    move |one| {
        members.iter().any(|members| members.counts(one) || owns(state, members.destination.schedule, one))
            || is_covered.as_ref().is_some_and(|test| test(one))
    }
}

/// The labels and sequence numbers of unowned snapshots of this schedule's databases that were taken by a schedule of
/// the same name. Snapshots from other clusters need a `pattern` that matches their label.
pub fn adoptable(state: &State, schedule: &Schedule, listed: &[Listed], pattern: Option<&str>) -> Vec<(String, u64)> {
    let adoptable = |snapshot: &SnapshotSummary| {
        let tag = snapshot.schedule.as_ref().filter(|tag| tag.name == schedule.spec.name)?;
        let is_covered =
            tag.id == schedule.id || schedule.spec.database.as_ref().is_none_or(|name| *name == snapshot.database);
        let label = snapshot.id.label();
        let is_asked = pattern.map_or(snapshot.cluster_id == state.cluster_id, |pattern| like_exactly(pattern, label));
        (is_covered && is_asked && !owns(state, schedule, snapshot)).then(|| (label.to_owned(), tag.sequence))
    };
    listed.iter().filter_map(|one| adoptable(one.summary.as_ref()?)).collect()
}

/// The change that `listed` implies for the destination's ledger. The destination's state must predate the listing.
pub(crate) fn ledger_change(destination: Destination<'_>, listed: &[Listed]) -> Option<LedgerChange> {
    let (Destination { state, schedule, .. }, ledger) = (destination, destination.ledger?);
    let running = state.backups.values().filter(|job| !job.state.is_over()).map(|job| job.label.as_str());
    let present: BTreeSet<&str> = listed.iter().map(|one| one.entry.label.as_str()).chain(running).collect();
    let gone =
        ledger.labels().filter(|label| !present.contains(label) && !ledger.is_claimed(label)).take(MAX_LEDGER_CHANGE);
    let gone: Vec<String> = gone.map(str::to_owned).collect();
    // Ignore snapshots of runs newer than `state`, which may have finished before the listing.
    let unowned = adoptable(state, schedule, listed, None).into_iter();
    let newest = schedule.sequence;
    let unowned = unowned.filter(|(_, sequence)| *sequence <= newest).count() as u64;
    (!gone.is_empty() || unowned != ledger.unowned()).then_some(LedgerChange::Listed { gone, unowned })
}
