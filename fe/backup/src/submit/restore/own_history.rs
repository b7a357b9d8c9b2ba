//! Decides which cluster's snapshots RESTORE DATABASE considers when several back up a database of that name. Pure.

use super::choose::{self, Choice};
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::catalog::database::STANDBY_TIMESTAMP;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;
use coffer_repo::{Content, Listed, SnapshotSummary, Stray};
use std::cmp::Reverse;
use std::collections::BTreeSet;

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

/// Chooses this cluster's newest snapshot or, if it has none, that of the only other cluster. Fails if the choice is
/// ambiguous.
pub fn choose(state: &State, mut all: Vec<Listed>, wanted: Wanted<'_>, now_ms: u64) -> Result<Choice> {
    let is_usable = |one: &&SnapshotSummary| {
        one.content == Content::All && wanted.until_ms.is_none_or(|until| one.backup_time_ms <= until)
    };
    let mut usable: Vec<_> = all.iter().filter_map(|one| one.summary.as_ref()).filter(is_usable).collect();
    usable.sort_by_key(|one| Reverse((one.id.timestamp(), one.backup_time_ms, one.id.label())));
    let mut candidates: Vec<_> = usable.iter().copied().filter(|one| one.database == wanted.database).collect();
    let mut warnings = Vec::new();
    if let Some(cluster) = cluster(state, &candidates, wanted, &mut warnings)? {
        candidates.retain(|one| one.cluster_id == cluster);
        if cluster == state.cluster_id {
            warnings.extend(check_recorded(state, &candidates, wanted)?);
        }
        if let Some(best) = candidates.first() {
            warnings.extend(check_identity(state, &usable, best, wanted)?);
        }
        all.retain(|one| one.summary.as_ref().is_none_or(|summary| summary.cluster_id == cluster));
    }
    if wanted.until_ms.is_none() {
        choose::check_dates(&all, wanted.database, now_ms)?;
    }
    let mut choice = choose::newest(&all, wanted.database, wanted.until_ms, &wanted.repository.name)?;
    choice.warnings.extend(warnings);
    Ok(choice)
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

/// The cluster to restore from; `None` if there are no candidates. `candidates` must be sorted newest first.
fn cluster(
    state: &State,
    candidates: &[&SnapshotSummary],
    wanted: Wanted<'_>,
    warnings: &mut Vec<String>,
) -> Result<Option<String>> {
    let mut seen = BTreeSet::new();
    let newest: Vec<&SnapshotSummary> = candidates.iter().copied().filter(|one| seen.insert(&one.cluster_id)).collect();
    let database = state.find_database(wanted.database);
    let has_moved = database.is_some_and(|database| database.has_moved());
    if newest.len() <= 1 {
        if has_moved && newest.iter().any(|only| only.cluster_id == state.cluster_id) {
            warnings.push(format!(
                "database '{}' was cut over to another cluster, and the chosen snapshot has none of the writes made there",
                wanted.database
            ));
        }
        return Ok(newest.first().map(|only| only.cluster_id.clone()));
    }
    let refuse = |why: &str| Err(ambiguous(state, wanted, why, &newest));
    let Some(own) = newest.iter().find(|one| one.cluster_id == state.cluster_id) else {
        return refuse("several other clusters have backed up a database of that name");
    };
    let newer = Some(newest[0]).filter(|first| first.cluster_id != state.cluster_id);
    if has_moved {
        return refuse("it was cut over to another cluster, so this cluster's snapshots hold a frozen copy");
    }
    let mirrored = database.and_then(|database| database.properties.get(STANDBY_TIMESTAMP));
    if newer.is_some() && mirrored.is_some_and(|mirrored| mirrored.as_str() > own.id.timestamp()) {
        return refuse("it was copied from another cluster after this cluster last backed it up");
    }
    warnings.extend(newer.map(|newer| {
        format!(
            "chose this cluster's snapshot {}, although cluster {} has the newer {}; use RESTORE SNAPSHOT to restore that one",
            own.id, newer.cluster_id, newer.id
        )
    }));
    Ok(Some(own.cluster_id.clone()))
}

/// Checks that `best` is a snapshot of the database that now has this name. If not, fails or returns a warning.
fn check_identity(
    state: &State,
    usable: &[&SnapshotSummary],
    best: &SnapshotSummary,
    wanted: Wanted<'_>,
) -> Result<Option<String>> {
    let Some(database) = state.find_database(wanted.database) else { return Ok(None) };
    let own = usable.iter().find(|one| one.cluster_id == state.cluster_id && one.database_id == database.id.0);
    if let Some(own) = own.filter(|own| own.id != best.id) {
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
            database.name, best.id
        )
    }))
}

/// Checks for snapshots in `own` (those with this cluster's id) that the backup history lacks. A copy of this cluster
/// may have taken them, or they may predate a metadata recovery. Fails if that makes the choice ambiguous.
fn check_recorded(state: &State, own: &[&SnapshotSummary], wanted: Wanted<'_>) -> Result<Option<String>> {
    let is_unrecorded = |one: &&&SnapshotSummary| {
        state.lacks_backup(wanted.repository, DbId(one.database_id), one.id.label(), one.id.timestamp())
    };
    let Some(unrecorded) = own.iter().find(is_unrecorded) else { return Ok(None) };
    let (is_newest, is_lost) = (unrecorded.id == own[0].id, unrecorded.backup_time_ms < state.recovery.started_ms());
    if is_lost && !is_newest {
        return Ok(Some(format!(
            "snapshot {} was taken before the metadata was recovered, and may have rows that the chosen one lacks",
            unrecorded.id
        )));
    }
    match own.iter().find(|one| !is_unrecorded(one)) {
        Some(recorded) if is_newest && !is_lost => {
            let why = "this cluster has no record of the newest one, so a copy of it took that, or its disks were rolled back";
            Err(ambiguous(state, wanted, why, &[unrecorded, recorded]))
        }
        Some(_) | None => Ok(None),
    }
}

fn ambiguous(state: &State, wanted: Wanted<'_>, why: &str, candidates: &[&SnapshotSummary]) -> Error {
    let describe = |one: &&SnapshotSummary| {
        let own = if one.cluster_id == state.cluster_id { " (this cluster's id)" } else { "" };
        format!("{} from cluster {}{own}", one.id, one.cluster_id)
    };
    let listed: Vec<String> = candidates.iter().take(MAX_LISTED).map(describe).collect();
    let more = if candidates.len() > MAX_LISTED { "; and more, see SHOW SNAPSHOT" } else { "" };
    Error::conflict(format!(
        "Cannot choose a snapshot of database '{}' in repository {}: {why}. Name one with RESTORE SNAPSHOT: {}{more}",
        wanted.database,
        wanted.repository.name,
        listed.join("; ")
    ))
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::good;
    use super::*;
    use coffer_fe_meta::catalog::cluster::Access;
    use coffer_fe_meta::catalog::database::READ_ONLY;
    use coffer_proto::ids::RepositoryId;

    #[test]
    fn the_only_snapshots_of_a_cut_over_database_come_with_a_warning() {
        let repository = Repository {
            id: RepositoryId(2),
            name: "r".to_owned(),
            remote_name: "r".to_owned(),
            read_only: false,
            access: Access::Local,
            location: "/r".to_owned(),
            properties: Default::default(),
            created_ms: 0,
            limits: None,
        };
        let warnings = |properties: &[(&str, &str)]| {
            let mut database = coffer_fe_meta::fixtures::database(Vec::new());
            database.properties.extend(properties.iter().map(|(name, value)| (name.to_string(), value.to_string())));
            let mut state = State { cluster_id: "one".to_owned(), ..State::default() };
            state.databases.insert(database.id, database);
            let wanted = Wanted { repository: &repository, database: "d", until_ms: None };
            choose(&state, vec![good("a", 1_000)], wanted, 2_000).unwrap().warnings
        };
        assert_eq!(warnings(&[(READ_ONLY, "true")]), [""; 0]);
        let moved = warnings(&[(READ_ONLY, "true"), ("cofferctl.moved_to", "two")]);
        assert!(moved.len() == 1 && moved[0].contains("cut over"), "{moved:?}");
    }
}
