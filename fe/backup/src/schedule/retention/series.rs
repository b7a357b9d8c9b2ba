//! Sorts the snapshots of a destination into one series per database. Pure.

use crate::dating::{Date, Dating, Run};
use crate::schedule::destination::{Destination, Role};
use crate::schedule::ownership::Members;
use coffer_proto::ids::DbId;
use coffer_repo::points::{RecoveryPoint, RecoveryPoints};
use coffer_repo::{Listed, LostPartitions, SnapshotId, SnapshotSummary};
use coffer_stdx::simulation::is_planted;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A complete snapshot of the schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    pub(crate) id: SnapshotId,
    /// The database's name when the snapshot was taken.
    pub(super) database: String,
    /// The database's id, if this cluster took the snapshot.
    pub(super) own_database: Option<DbId>,
    /// Whose rules it is judged by.
    pub(super) role: Role,
    /// The number of its run. Later runs have higher numbers, whatever the clock says.
    pub(crate) sequence: u64,
    /// Whether a recovery may have set the numbers back, so that they do not give the order of all runs.
    pub(super) may_be_misnumbered: bool,
    pub(super) time_ms: u64,
    pub(super) date: Date,
    pub(super) integrity: Integrity,
    pub(super) is_held: bool,
    /// Whether the schedule has `verify_every`, and every byte of the snapshot has been read back.
    pub(super) is_verified: bool,
    /// Whether it only counts in this series, because another destination decides when it expires.
    pub(super) is_guest: bool,
    /// Whether the archive asked for it between two runs.
    pub(crate) is_extra: bool,
    /// `None` if unknown. A listing cannot tell whether DELETEs left any rows, so a pass checks before it deletes.
    pub(crate) has_rows: Option<bool>,
    pub(super) lost: LostPartitions,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Integrity {
    /// Nothing is known to be wrong.
    Intact,
    /// A copy whose job was interrupted. It may or may not be complete.
    Unconfirmed,
    /// A verification or a restore has found damage.
    Damaged,
    /// The listing came from the cache, and the pass has since failed to read the `__info_` object.
    Unreadable,
}

impl Candidate {
    pub(super) fn is_intact(&self) -> bool {
        self.integrity == Integrity::Intact
    }
}

/// The destination's complete, readable snapshots by their database's current name, newest first. `points` are those of
/// the `listed` snapshots.
pub(crate) fn of(
    destination: Destination<'_>,
    listed: &[Listed],
    points: &RecoveryPoints,
) -> BTreeMap<String, Vec<Candidate>> {
    let members = Members::of(destination, listed);
    let readable = listed.iter().filter(|one| one.damage.is_none()).filter_map(|one| one.summary.as_ref());
    let summaries: BTreeMap<_, _> = readable.filter(|one| members.counts(one)).map(|one| (&one.id, one)).collect();
    let mut all: BTreeMap<String, Vec<&RecoveryPoint>> = BTreeMap::new();
    for point in points.iter().filter(|point| summaries.contains_key(&point.snapshot)) {
        all.entry(current_name(destination, point).clone()).or_default().push(point);
    }
    let unmarked = RecoveryPoints::of_snapshots(listed);
    let out_of_order = BTreeSet::from_iter(unmarked.iter().filter(|one| one.misdated).map(|one| &one.snapshot));
    let verified = listed.iter().filter(|one| one.health.verified_ms > 0 && destination.schedule.spec.verifies());
    let verified = BTreeSet::from_iter(verified.flat_map(|one| &one.summary).map(|summary| &summary.id));
    let series = |mut points: Vec<&RecoveryPoint>| {
        points.sort_by_key(|point| Reverse(sequence(point)));
        let runs = points.iter().map(|point| Run { point, is_out_of_order: out_of_order.contains(&point.snapshot) });
        let dated = points.iter().zip(Dating::by_log(destination.state).of_runs(runs));
        dated
            .map(|(point, date)| {
                candidate(
                    destination,
                    &members,
                    summaries[&point.snapshot],
                    point,
                    date,
                    verified.contains(&point.snapshot),
                )
            })
            .collect()
    };
    all.into_iter().map(|(database, points)| (database, series(points))).collect()
}

fn sequence(point: &RecoveryPoint) -> u64 {
    point.schedule.as_ref().map_or(0, |tag| tag.sequence)
}

fn current_name<'a>(Destination { state, schedule, .. }: Destination<'a>, point: &'a RecoveryPoint) -> &'a String {
    let current = state.databases.get(&DbId(point.database_id)).filter(|_| point.cluster_id == state.cluster_id);
    let current = schedule.spec.database.as_ref().or(current.map(|database| &database.name));
    current.filter(|_| !is_planted("retention-ignores-rename")).unwrap_or(&point.database)
}

fn candidate(
    Destination { state, role, ledger, .. }: Destination<'_>,
    members: &Members<'_>,
    summary: &SnapshotSummary,
    point: &RecoveryPoint,
    date: Date,
    is_verified: bool,
) -> Candidate {
    let label = summary.id.label();
    let is_all_deleted = ledger.is_some_and(|ledger| ledger.is_all_deleted(label));
    Candidate {
        id: summary.id.clone(),
        database: summary.database.clone(),
        own_database: (summary.cluster_id == state.cluster_id).then_some(DbId(summary.database_id)),
        role,
        sequence: sequence(point),
        may_be_misnumbered: state.recovery.epoch() != 0 || summary.cluster_id != state.cluster_id,
        time_ms: point.start_ms,
        date,
        integrity: match point.damage {
            Some(_) => Integrity::Damaged,
            None if ledger.is_some_and(|ledger| ledger.is_unconfirmed(label)) => Integrity::Unconfirmed,
            None => Integrity::Intact,
        },
        is_held: point.held,
        is_verified,
        is_guest: members.is_guest(summary),
        is_extra: ledger.is_some_and(|ledger| ledger.is_extra(label)),
        has_rows: Some(summary.new_bytes + summary.reused_bytes > 0 && !is_all_deleted),
        lost: point.lost.clone(),
    }
}
