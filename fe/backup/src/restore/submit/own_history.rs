//! Decides which database RESTORE DATABASE means when several, of this cluster or of others, have had the name. Pure.

pub use super::compat::choose;

use super::choose::{self, Choice};
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::catalog::database::STANDBY_TIMESTAMP;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;
use coffer_repo::Stray;
use coffer_repo::layout::timestamp_text;
use coffer_repo::points::{RecoveryPoint, RecoveryPoints};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum snapshots listed in an error.
const MAX_LISTED: usize = 10;

#[derive(Debug, Clone, Copy)]
pub struct Wanted<'a> {
    pub repository: &'a Repository,
    /// The database's name in its snapshots.
    pub database: &'a str,
    /// AS OF, in milliseconds since 1970.
    pub until_ms: Option<u64>,
}

impl Wanted<'_> {
    /// Whether `point` has the very time that is wanted.
    pub(super) fn is_in(&self, point: &RecoveryPoint) -> bool {
        self.until_ms.is_some_and(|until| point.contains(until))
    }
}

/// The best point under the name, which tells the database that is meant. `replaced` has the clusters that others were
/// recovered from, each with the time of that recovery.
pub(super) fn identify<'a>(
    state: &State,
    points: &'a RecoveryPoints,
    wanted: Wanted<'_>,
    replaced: &BTreeMap<String, u64>,
    warnings: &mut Vec<String>,
) -> Result<Option<&'a RecoveryPoint>> {
    let mut candidates = choose::named(points, wanted.database, wanted.until_ms);
    let Some(best) = cluster(state, &candidates, wanted, replaced, warnings)? else { return Ok(None) };
    if best.cluster_id == state.cluster_id {
        candidates.retain(|one| one.cluster_id == best.cluster_id && !one.is_range());
        warnings.extend(check_recorded(state, points, &candidates, wanted)?);
    }
    warnings.extend(check_identity(state, points, best, wanted)?);
    Ok(Some(best))
}

/// Fails if there are `strays`: repository entries with an unreadable date, which may be newer than `choice`.
pub fn check_strays(strays: &[Stray], choice: &Choice, wanted: Wanted<'_>) -> Result<()> {
    strays.first().map_or(Ok(()), |stray| {
        Err(Error::conflict(format!(
            "Cannot choose a snapshot of database '{}', because an unreadable entry may be the right one: {}. The newest \
             readable match is {}; RESTORE SNAPSHOT can restore it",
            wanted.database, stray.problem, choice.id
        )))
    })
}

/// The best point of the cluster to restore from; `None` if there are no candidates. `candidates` are best first.
fn cluster<'a>(
    state: &State,
    candidates: &[&'a RecoveryPoint],
    wanted: Wanted<'_>,
    replaced: &BTreeMap<String, u64>,
    warnings: &mut Vec<String>,
) -> Result<Option<&'a RecoveryPoint>> {
    let mut seen = BTreeSet::new();
    let newest: Vec<&RecoveryPoint> = candidates.iter().copied().filter(|one| seen.insert(&one.cluster_id)).collect();
    let database = state.find_database(wanted.database);
    let has_moved = database.is_some_and(|database| database.has_moved());
    if newest.len() <= 1 {
        if has_moved && newest.iter().any(|only| only.cluster_id == state.cluster_id) {
            warnings.push(format!(
                "database '{}' was cut over to another cluster, and the chosen snapshot has none of the writes made there",
                wanted.database
            ));
        }
        return Ok(newest.first().copied());
    }
    let refuse = |why: &str| Err(ambiguous(state, wanted, why, &newest));
    let Some(own) = newest.iter().find(|one| one.cluster_id == state.cluster_id) else {
        let (best, others) = (newest[0], &newest[1..]);
        if others.iter().all(|other| replaced.get(&other.cluster_id).is_some_and(|at_ms| other.end_ms < *at_ms)) {
            return Ok(Some(best));
        }
        if !wanted.is_in(best) || others.iter().any(|other| wanted.is_in(other)) {
            return refuse("several other clusters have backed up a database of that name");
        }
        warnings.push(format!(
            "several clusters have backed up a database '{}'; only cluster {} has that time",
            best.database, best.cluster_id
        ));
        return Ok(Some(best));
    };
    let newer = Some(newest[0]).filter(|first| first.cluster_id != state.cluster_id && !wanted.is_in(own));
    if has_moved {
        return refuse("it was cut over to another cluster, so this cluster's snapshots hold a frozen copy");
    }
    let mirrored = database.and_then(|database| database.properties.get(STANDBY_TIMESTAMP));
    if newer.is_some() && mirrored.is_some_and(|mirrored| *mirrored > timestamp_text(own.end_ms)) {
        return refuse("it was copied from another cluster after this cluster last backed it up");
    }
    warnings.extend(newer.map(|newer| {
        format!(
            "chose this cluster's snapshot {}, although cluster {} has the newer {}; use RESTORE SNAPSHOT to restore that one",
            own.snapshot, newer.cluster_id, newer.snapshot
        )
    }));
    Ok(Some(own))
}

/// Checks that `best` is a snapshot of the database that now has this name. If not, fails or returns a warning.
fn check_identity(
    state: &State,
    points: &RecoveryPoints,
    best: &RecoveryPoint,
    wanted: Wanted<'_>,
) -> Result<Option<String>> {
    let Some(database) = state.find_database(wanted.database) else { return Ok(None) };
    let own = points.database(&state.cluster_id, database.id.0).into_iter().flat_map(|own| own.points());
    let own = RecoveryPoint::ranked(own, wanted.until_ms.unwrap_or(u64::MAX)).first().copied();
    if let Some(own) = own.filter(|own| *own != best && !wanted.is_in(best)) {
        let why = format!("it was renamed or replaced, and its own newest snapshot has the name '{}'", own.database);
        return Err(ambiguous(state, wanted, &why, &[own, best]));
    }
    let other = if best.cluster_id != state.cluster_id {
        (!database.tables.is_empty()).then(|| format!("cluster {}", best.cluster_id))
    } else {
        let renamed = state.databases.get(&DbId(best.database_id)).filter(|other| other.id != database.id);
        renamed.map(|other| format!("the database that is now called '{}'", other.name))
    };
    Ok(other.map(|other| {
        format!(
            "database '{}' has no such snapshot of its own; the chosen one, {}, is from {other}",
            database.name, best.snapshot
        )
    }))
}

/// Checks for snapshots in `own` (those with this cluster's id) that the backup history lacks. A copy of this cluster
/// may have taken them, or they may predate a metadata recovery. Fails if that makes the choice ambiguous.
fn check_recorded(
    state: &State,
    points: &RecoveryPoints,
    own: &[&RecoveryPoint],
    wanted: Wanted<'_>,
) -> Result<Option<String>> {
    // A copy is in the history of the repository that it came from, but only for a few runs.
    let is_own_copy = |one: &RecoveryPoint| {
        let copies = state.extensions().schedule_copies.values();
        let mut here = copies.filter(|copies| copies.target == wanted.repository.name);
        one.schedule
            .as_ref()
            .is_some_and(|tag| here.any(|copies| copies.ledger.has(one.snapshot.label(), tag.sequence)))
    };
    let is_unrecorded = |one: &&&RecoveryPoint| {
        state.lacks_backup(wanted.repository, DbId(one.database_id), one.snapshot.label(), one.snapshot.timestamp())
            && !is_own_copy(one)
    };
    let Some(unrecorded) = own.iter().find(is_unrecorded) else { return Ok(None) };
    let (is_newest, is_lost) =
        (unrecorded.snapshot == own[0].snapshot, unrecorded.start_ms < state.recovery.started_ms());
    if is_lost && !is_newest {
        return Ok(Some(format!(
            "snapshot {} was taken before the metadata was recovered, and may have rows that the chosen one lacks",
            unrecorded.snapshot
        )));
    }
    match own.iter().find(|one| !is_unrecorded(one)) {
        Some(recorded) if is_newest && !is_lost => {
            if let Some(later) = points.later_but_dated_earlier(unrecorded) {
                let why = format!(
                    "this cluster has no record of the one with the latest date, and snapshot {} was taken after it, so the \
                     clock went back",
                    later.snapshot.label()
                );
                return Err(ambiguous(state, wanted, &why, &[later, unrecorded]));
            }
            let why = "this cluster has no record of the newest one, so a copy of the cluster took it, the disks were rolled back, \
                       or it was copied from another repository";
            Err(ambiguous(state, wanted, why, &[unrecorded, recorded]))
        }
        Some(_) | None => Ok(None),
    }
}

fn ambiguous(state: &State, wanted: Wanted<'_>, why: &str, candidates: &[&RecoveryPoint]) -> Error {
    let describe = |one: &&RecoveryPoint| {
        let own = if one.cluster_id == state.cluster_id { " (this cluster's id)" } else { "" };
        format!("{} from cluster {}{own}", one.snapshot, one.cluster_id)
    };
    let listed: Vec<String> = candidates.iter().take(MAX_LISTED).map(describe).collect();
    let more = if candidates.len() > MAX_LISTED { "; and more, see SHOW SNAPSHOT" } else { "" };
    Error::conflict(format!(
        "Cannot choose a snapshot of database '{}' in repository {}: {why}. Name one with RESTORE SNAPSHOT or the property from_snapshot: {}{more}",
        wanted.database,
        wanted.repository.name,
        listed.join("; ")
    ))
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{good, with};
    use super::*;
    use coffer_fe_meta::catalog::cluster::Access;
    use coffer_fe_meta::catalog::database::READ_ONLY;
    use coffer_proto::ids::RepositoryId;
    use coffer_stdx::snapshot_keys::LOG_ID;

    fn repository() -> Repository {
        Repository {
            id: RepositoryId(2),
            name: "r".to_owned(),
            remote_name: "r".to_owned(),
            read_only: false,
            access: Access::Local,
            location: "/r".to_owned(),
            properties: Default::default(),
            created_ms: 0,
            limits: None,
        }
    }

    /// The metadata was exported after `first` and imported under a right clock before `right`.
    #[test]
    fn a_refusal_offers_the_backup_that_was_taken_last_if_an_unrecorded_one_is_dated_ahead() {
        let past = |label: &str, ms: u64| {
            serde_json::json!({
                "job": ms, "repository": 2, "folder": "", "label": label, "timestamp": timestamp_text(ms), "pack_prefix": "",
                "same_lineage": false, "finished_ms": ms, "round": 0, "versions": {},
            })
        };
        let mut state = State { cluster_id: "one".to_owned(), ..State::default() };
        let history = serde_json::json!([past("right", 2_000), past("first", 8_000)]);
        state.backup_history.insert(DbId(1), serde_json::from_value(history).unwrap());
        let right = with("right", 2_000, |one| one.database_properties = [(LOG_ID.to_owned(), "7".to_owned())].into());
        let points = RecoveryPoints::of_snapshots(&[good("first", 8_000), good("unrecorded", 9_000), right]);
        let wanted = Wanted { repository: &repository(), database: "d", until_ms: None };
        let refusal = identify(&state, &points, wanted, &BTreeMap::new(), &mut Vec::new()).unwrap_err().to_string();
        assert!(refusal.contains("the clock went back") && refusal.contains("from_snapshot: 'right'"), "{refusal}");
    }

    #[test]
    fn the_only_snapshots_of_a_cut_over_database_come_with_a_warning() {
        let repository = repository();
        let warnings = |properties: &[(&str, &str)]| {
            let mut database = coffer_fe_meta::fixtures::database(Vec::new());
            database.properties.extend(properties.iter().map(|(name, value)| (name.to_string(), value.to_string())));
            let mut state = State { cluster_id: "one".to_owned(), ..State::default() };
            state.databases.insert(database.id, database);
            let wanted = Wanted { repository: &repository, database: "d", until_ms: None };
            let (points, mut warnings) = (RecoveryPoints::of_snapshots(&[good("a", 1_000)]), Vec::new());
            identify(&state, &points, wanted, &BTreeMap::new(), &mut warnings).unwrap();
            warnings
        };
        assert_eq!(warnings(&[(READ_ONLY, "true")]), [""; 0]);
        let moved = warnings(&[(READ_ONLY, "true"), ("cofferctl.moved_to", "two")]);
        assert!(moved.len() == 1 && moved[0].contains("cut over"), "{moved:?}");
    }
}
