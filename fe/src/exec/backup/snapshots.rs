//! SHOW SNAPSHOT: what a repository holds.

use super::show::{time, type_name};
use crate::exec::answer::RowSet;
use crate::exec::context::Context;
use crate::exec::session::Session;
use crate::exec::variables::CACHED_SNAPSHOTS;
use coffer_fe_backup::repository::details::details_json;
use coffer_fe_backup::repository::directory::Directory;
use coffer_fe_backup::repository::{list_all, list_cached, list_in_scope, record_corrupt_infos};
use coffer_fe_backup::schedule::retention;
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::catalog::long_jobs::Leftover;
use coffer_fe_meta::error::{Error, ErrorKind, Result};
use coffer_fe_sql::ast::{RowCondition, RowOperator};
use coffer_proto::ids::RepositoryId;
use coffer_proto::messages::NO_INFO_FILE;
use coffer_repo::view::Scope;
use coffer_repo::{Listed, Repository, SnapshotId, SnapshotInfo, SnapshotStatus, Stray};
use std::collections::{BTreeMap, BTreeSet};

const REPOSITORY: &str = "the repository";
/// The columns after `Status`, both when listing snapshots and when showing the details of one.
const SUMMARY_COLUMNS: [&str; 5] = ["Type", "NewBytes", "ReusedBytes", "Hold", "Schedule"];
/// The columns before `KeptBecause`, both when listing snapshots and when showing the details of one.
const HEALTH_COLUMNS: [&str; 2] = ["LastChecked", "LastVerified"];
/// The `State` of a snapshot whose info cannot be read, and of an entry that may be a snapshot.
const UNREADABLE: &str = "UNREADABLE";

/// The SHOW SNAPSHOT rows: all snapshots, those with `label`, or the details of the one with `label` and `timestamp`.
pub(in crate::exec) async fn rows(
    context: &Context,
    session: &Session,
    repository: &str,
    label: Option<&str>,
    timestamp: Option<&str>,
) -> Result<RowSet> {
    Ok(with_reasons(context, stored_rows(context, session, repository, label, timestamp).await?))
}

/// Adds the column that says why retention keeps a snapshot beyond its policy. It goes before `State` and `Purpose`.
fn with_reasons(context: &Context, mut set: RowSet) -> RowSet {
    let reasons = context.meta.view(retention::reasons);
    let at = set.columns.len() - 2;
    set.columns.insert(at, "KeptBecause".to_owned());
    for row in &mut set.rows {
        row.insert(at, row[0].as_ref().and_then(|label| reasons.get(label)).cloned());
    }
    set
}

async fn stored_rows(
    context: &Context,
    session: &Session,
    repository: &str,
    label: Option<&str>,
    timestamp: Option<&str>,
) -> Result<RowSet> {
    let repository = context.meta.view(|state| state.repository(repository).cloned())?;
    let rows = |found| list_with_unreadable(without_kept_uploads(context, repository.id, found));
    if (label, timestamp) == (None, None) {
        if session.variables.contains_key(CACHED_SNAPSHOTS) {
            return list_cached(&context.backup(), &repository).await.map(rows);
        }
        return list_all(&context.backup(), &repository).await.map(|(_, found)| rows(found));
    }
    within(REPOSITORY, async {
        let open = context.backup().open(&repository).await?;
        match (label, timestamp) {
            (Some(label), None) => {
                let found = open.label_for_display(label).await?;
                record_corrupt_infos(&context.backup(), &repository, &open, &found.0).await;
                Ok(rows(found))
            }
            (Some(label), Some(timestamp)) => {
                let id = SnapshotId::new(label, timestamp)?;
                let (of_label, strays) = open.label_for_display(label).await?;
                record_corrupt_infos(&context.backup(), &repository, &open, &of_label).await;
                let listed = of_label.iter().find(|one| one.entry.timestamp == timestamp);
                match read_details(&open, &id).await {
                    Ok((info, directory)) => {
                        let mut set = details(&id, listed, Ok((&info, directory)))?;
                        add_unreadable(&mut set, strays.into_iter().filter(Stray::is_verification_results));
                        Ok(set)
                    }
                    Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Corrupt) => {
                        details(&id, listed, Err(&error))
                    }
                    Err(error) => Err(error),
                }
            }
            (None, _) => Err(Error::invalid(
                "Where clause should looks like: SNAPSHOT = 'your_snapshot_name' [AND TIMESTAMP = '2018-04-18-19-19-10']",
            )),
        }
    })
    .await
}

/// The rows of the snapshots that match both conditions. A damaged snapshot whose database is unknown matches any.
pub(in crate::exec) async fn find(
    context: &Context,
    session: &Session,
    repository: &str,
    label: Option<&RowCondition>,
    database: Option<&RowCondition>,
) -> Result<RowSet> {
    let repository = context.meta.view(|state| state.repository(repository).cloned())?;
    let found = match database
        .filter(|one| one.operator == RowOperator::Equal && session.variables.contains_key(CACHED_SNAPSHOTS))
    {
        Some(only) => list_in_scope(&context.backup(), &repository, &Scope::databases([only.value.as_str()])).await?,
        None => list_all(&context.backup(), &repository).await?.1,
    };
    let found = without_kept_uploads(context, repository.id, matching(found, label, database));
    Ok(with_reasons(context, list_with_unreadable(found)))
}

/// Leaves out the folders of this cluster's interrupted backups, whose uploads wait for the next one.
fn without_kept_uploads(
    context: &Context,
    repository: RepositoryId,
    (mut found, strays): (Vec<Listed>, Vec<Stray>),
) -> (Vec<Listed>, Vec<Stray>) {
    let kept: BTreeSet<(String, String)> = context.meta.view(|state| {
        let here = state.extensions().long_jobs.leftovers.values().filter(|one| one.repository == repository);
        here.filter_map(Leftover::uploads).map(|one| (one.label.clone(), one.timestamp.clone())).collect()
    });
    found.retain(|Listed { entry, health, .. }| {
        entry.status != SnapshotStatus::Incomplete
            || health.damage().is_some()
            || !kept.contains(&(entry.label.clone(), entry.timestamp.clone()))
    });
    (found, strays)
}

fn matching(
    (mut found, mut strays): (Vec<Listed>, Vec<Stray>),
    label: Option<&RowCondition>,
    database: Option<&RowCondition>,
) -> (Vec<Listed>, Vec<Stray>) {
    let has_label = |name: &str| label.is_none_or(|wanted| super::label_matches(wanted, name));
    let has_database = |one: &Listed| {
        database.is_none_or(|wanted| match &one.summary {
            Some(summary) => !summary.is_global() && super::label_matches(wanted, &summary.database),
            None => one.entry.status != SnapshotStatus::Incomplete,
        })
    };
    found.retain(|one| has_label(&one.entry.label) && has_database(one));
    strays.retain(|stray| has_label(&stray.name) || stray.is_verification_results() && !found.is_empty());
    (found, strays)
}

/// The snapshot rows, followed by a row for each unreadable entry that may be a snapshot.
fn list_with_unreadable((found, strays): (Vec<Listed>, Vec<Stray>)) -> RowSet {
    let mut set = list(found);
    add_unreadable(&mut set, strays);
    set
}

fn add_unreadable(set: &mut RowSet, strays: impl IntoIterator<Item = Stray>) {
    for stray in strays {
        let cell = |column: &String| match column.as_str() {
            "Snapshot" => Some(stray.name.clone()),
            "Timestamp" => Some(stray.timestamp().unwrap_or_default().to_owned()),
            "Status" => Some(format!("ERROR: Cannot read '{}': {}", stray.path, stray.problem)),
            "State" => Some(UNREADABLE.to_owned()),
            _ => None,
        };
        set.rows.push(set.columns.iter().map(cell).collect());
    }
}

/// One row per label and status. If several snapshots share a row, its cells have one line per snapshot.
fn list(found: Vec<Listed>) -> RowSet {
    let mut labels: BTreeMap<String, Vec<Listed>> = BTreeMap::new();
    for one in found {
        labels.entry(one.entry.label.clone()).or_default().push(one);
    }
    let mut set = RowSet::new(
        ["Snapshot", "Timestamp", "Status"]
            .into_iter()
            .chain(SUMMARY_COLUMNS)
            .chain(["Database"])
            .chain(HEALTH_COLUMNS)
            .chain(["State", "Purpose"]),
    );
    for (label, found) in labels {
        let of = |status, damaged: bool| {
            let found = found.iter().filter(|one| one.entry.status == status && problem(one).is_some() == damaged);
            found.collect::<Vec<_>>()
        };
        let damage: Vec<String> = found.iter().filter_map(problem).map(|(_, status)| status).collect();
        let rows = [
            (of(SnapshotStatus::Complete, false), "OK".to_owned()),
            (of(SnapshotStatus::Complete, true), damage.join("\n")),
            (of(SnapshotStatus::Contested, false), "ERROR: more than one info file found".to_owned()),
        ];
        let mut rows: Vec<_> = rows.into_iter().filter(|(group, _)| !group.is_empty()).collect();
        // Show an incomplete backup (cancelled or running) only if its label has no snapshot, but always a known lost info.
        let mut incomplete = of(SnapshotStatus::Incomplete, false);
        incomplete.retain(|one| rows.is_empty() || one.health.damage().is_some());
        if !incomplete.is_empty() {
            rows.push((incomplete, NO_INFO_FILE.to_owned()));
        }
        for (group, status) in rows {
            let mut row =
                vec![Some(label.clone()), lines(&group, |one| Some(one.entry.timestamp.clone())), Some(status)];
            row.extend(summary_cells(&group));
            row.push(lines(&group, |one| {
                Some(one.summary.as_ref().filter(|found| !found.is_global())?.database.clone())
            }));
            row.extend(health_cells(&group));
            row.extend([lines(&group, |one| Some(state(one).to_owned())), lines(&group, purpose)]);
            set.rows.push(row);
        }
    }
    set
}

fn purpose(one: &Listed) -> Option<String> {
    one.summary.as_ref()?.is_for_migration().then(|| "MIGRATION".to_owned())
}

/// The `State` column: `Status` as a word for programs.
fn state(one: &Listed) -> &'static str {
    match one.entry.status {
        SnapshotStatus::Complete => problem(one).map_or("OK", |(state, _)| state),
        SnapshotStatus::Contested => "CONTESTED",
        SnapshotStatus::Incomplete => "INCOMPLETE",
    }
}

/// The state and status of a snapshot that is unreadable, known to be damaged, or incomplete; `None` otherwise.
fn problem(one: &Listed) -> Option<(&'static str, String)> {
    match (&one.damage, one.health.damage()) {
        (Some(error), _) => Some((UNREADABLE, format!("ERROR: Failed to get info: {error}"))),
        (None, Some(damage)) if one.entry.status == SnapshotStatus::Complete => {
            Some(("DAMAGED", format!("ERROR: Damaged: {damage}; see SHOW VERIFY")))
        }
        (None, _) if let Some(problem) = one.summary.as_ref().and_then(|summary| summary.native_problem()) => {
            Some(("UNSOUND", format!("WARNING: Not sound when it was stored: {problem}")))
        }
        (None, _) => {
            let lacks = one.summary.as_ref()?.lost_partitions().describe()?;
            Some(("LACKS_TABLETS", format!("WARNING: It {lacks}")))
        }
    }
}

fn health_cells(group: &[&Listed]) -> [Option<String>; 2] {
    [lines(group, |one| time(one.health.checked_ms)), lines(group, |one| time(one.health.verified_ms))]
}

fn summary_cells(group: &[&Listed]) -> [Option<String>; 5] {
    [
        lines(group, |one| {
            let summary = one.summary.as_ref()?;
            let kind = match summary {
                _ if summary.is_global() => "GLOBAL",
                _ if summary.is_native() => "NATIVE",
                _ => type_name(summary.incremental),
            };
            Some(kind.to_owned())
        }),
        lines(group, |one| Some(one.summary.as_ref()?.new_bytes.to_string())),
        lines(group, |one| Some(one.summary.as_ref()?.reused_bytes.to_string())),
        lines(group, |one| Some(one.held.to_string())),
        lines(group, |one| Some(one.summary.as_ref()?.schedule.as_ref()?.name.clone())),
    ]
}

/// A cell with one line per snapshot of `group`, or NULL if `value` is `None` for all of them.
fn lines(group: &[&Listed], value: impl Fn(&Listed) -> Option<String>) -> Option<String> {
    let values: Vec<Option<String>> = group.iter().copied().map(value).collect();
    let any = values.iter().any(Option::is_some);
    any.then(|| values.into_iter().map(Option::unwrap_or_default).collect::<Vec<_>>().join("\n"))
}

async fn read_details(repository: &Repository, id: &SnapshotId) -> Result<(SnapshotInfo, Directory)> {
    let info = repository.read_info(id).await?;
    let directory = Directory::read(repository, id, &info).await?;
    Ok((info, directory))
}

fn details(
    id: &SnapshotId,
    listed: Option<&Listed>,
    found: std::result::Result<(&SnapshotInfo, Directory), &Error>,
) -> Result<RowSet> {
    let mut set = RowSet::new(
        ["Snapshot", "Timestamp", "Database", "Details", "Status"]
            .into_iter()
            .chain(SUMMARY_COLUMNS)
            .chain(HEALTH_COLUMNS)
            .chain(["State", "Purpose"]),
    );
    let (database, details, (state, status)) = match found {
        Ok((info, directory)) => {
            let status = listed.and_then(problem).unwrap_or_else(|| ("OK", "OK".to_owned()));
            (Some(info.database.clone()), Some(details_json(info, Some(directory))?), status)
        }
        Err(error) => (None, None, (UNREADABLE, format!("ERROR: Failed to get info: {error}"))),
    };
    let (label, timestamp) = (id.label().to_owned(), id.timestamp().to_owned());
    let mut row = vec![Some(label), Some(timestamp), database, details, Some(status)];
    row.extend(summary_cells(listed.as_slice()));
    row.extend(health_cells(listed.as_slice()));
    row.extend([Some(state.to_owned()), listed.and_then(purpose)]);
    set.rows.push(row);
    Ok(set)
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_repo::SnapshotEntry;

    fn entry(label: &str, second: u32, status: SnapshotStatus) -> Listed {
        let timestamp = format!("2022-04-08-15-52-{second:02}");
        Listed {
            entry: SnapshotEntry { label: label.to_owned(), timestamp, status },
            summary: None,
            damage: None,
            health: Default::default(),
            held: second == 4,
        }
    }

    #[test]
    fn a_label_is_one_row_and_leftovers_show_only_without_a_complete_snapshot() {
        let set = list(vec![
            entry("a", 1, SnapshotStatus::Incomplete),
            entry("a", 2, SnapshotStatus::Complete),
            entry("b", 3, SnapshotStatus::Incomplete),
            entry("b", 4, SnapshotStatus::Incomplete),
            entry("c", 5, SnapshotStatus::Contested),
            entry("d", 6, SnapshotStatus::Complete),
            Listed { damage: Some(Error::corrupt("rotten")), ..entry("d", 7, SnapshotStatus::Complete) },
        ]);
        let rows: Vec<Vec<String>> =
            set.rows.into_iter().map(|row| row.into_iter().map(Option::unwrap_or_default).collect()).collect();
        assert_eq!(rows[0][..3], ["a", "2022-04-08-15-52-02", "OK"]);
        assert_eq!(rows[1][..3], ["b", "2022-04-08-15-52-03\n2022-04-08-15-52-04", "ERROR: No info file found"]);
        assert_eq!(rows[1][3..11], ["", "", "", "false\ntrue", "", "", "", ""]);
        assert!(rows[2][2].starts_with("ERROR: more than one"));
        assert_eq!(rows[3][..3], ["d", "2022-04-08-15-52-06", "OK"]);
        assert_eq!(rows[4][..3], ["d", "2022-04-08-15-52-07", "ERROR: Failed to get info: rotten"]);
        let states: Vec<&str> = rows.iter().map(|row| row[11].as_str()).collect();
        assert_eq!(states, ["OK", "INCOMPLETE\nINCOMPLETE", "CONTESTED", "OK", "UNREADABLE"]);
    }

    #[test]
    fn a_snapshot_that_is_not_there_has_a_status() {
        let id = SnapshotId::new("s", "2022-04-08-15-52-29").unwrap();
        let set = details(&id, None, Err(&Error::not_found("gone"))).unwrap();
        assert_eq!(set.rows[0][2..4], [None, None]);
        assert_eq!(set.rows[0][4].as_deref(), Some("ERROR: Failed to get info: gone"));
        assert_eq!(set.rows[0][set.columns.len() - 2].as_deref(), Some("UNREADABLE"));
    }
}
