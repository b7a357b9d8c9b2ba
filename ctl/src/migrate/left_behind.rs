//! Lists the objects that a database has or uses on the source and that a migration does not copy.

use super::command::{Command, in_parallel};
use super::database;
use super::plan::{Request, merge_entries};
use super::side::Cluster;
use crate::sql::Row;
use coffer_stdx::{ErrorKind, Result};
use futures::FutureExt;
use std::collections::{BTreeSet, HashSet};

/// Maximum number of names in one entry of the list.
const MAX_NAMES: usize = 50;

/// What this migration copies besides tables, views and database properties.
pub(super) struct CopiedExtras {
    /// With `--accounts`: the accounts that could not be copied.
    pub(super) accounts: Option<Vec<String>>,
    pub(super) labels: bool,
}

/// Lists what was not copied, one line per kind of object. A failed query becomes a line, not a failed migration.
pub(super) async fn of_all(command: &Command<'_>, requests: &[&Request], carried: &CopiedExtras) -> Vec<String> {
    [without_views(command, requests, carried).await, views(command, requests).await].concat()
}

pub(super) async fn without_views(command: &Command<'_>, requests: &[&Request], carried: &CopiedExtras) -> Vec<String> {
    let work = requests.iter().map(|request| list(command, request, carried).boxed()).collect();
    merged(requests, &in_parallel(command.args, work).await)
}

/// Lists the views that fail on the target.
pub(super) async fn views(command: &Command<'_>, requests: &[&Request]) -> Vec<String> {
    let of = |request: &Request| {
        let (mut target, name) = (command.target.clone(), request.database.clone());
        let unchecked = |error| vec![format!("views could not be checked: {error}")];
        async move { failing_views(&mut target, &name).await.unwrap_or_else(unchecked) }.boxed()
    };
    merged(requests, &in_parallel(command.args, requests.iter().copied().map(of).collect()).await)
}

fn merged(requests: &[&Request], lists: &[Vec<String>]) -> Vec<String> {
    merge_entries(requests.iter().zip(lists).map(|(request, entries)| (request.database.as_str(), &entries[..])))
}

async fn list(command: &Command<'_>, request: &Request, carried: &CopiedExtras) -> Vec<String> {
    let (source, target) = (&mut command.source.clone(), &mut command.target.clone());
    let accounts = match carried.accounts.clone() {
        Some(not_copied) => Ok(not_copied),
        None => accounts(source, target).await,
    };
    let mut kinds = vec![
        ("accounts", accounts),
        ("tables", tables(source, request).await),
        ("database properties", properties(source, target, &request.database).await),
        ("backup schedules", schedules(source, &request.database).await),
        ("repositories", repositories(source, target, request).await),
        ("the recycle bin", recycle_bin(source, &request.database).await),
    ];
    if !carried.labels {
        kinds.push(("load labels", labels(source, &request.database).await));
    }
    let entries = |(kind, found): (&str, Result<Vec<String>>)| {
        found.unwrap_or_else(|error| vec![format!("{kind} could not be checked: {error}")])
    };
    kinds.into_iter().flat_map(entries).collect()
}

pub(super) fn lines(entries: &[String]) -> Vec<String> {
    if entries.is_empty() {
        return Vec::new();
    }
    let entries = entries.iter().map(|entry| format!("  {entry}"));
    std::iter::once("Left behind:".to_owned()).chain(entries).chain([String::new()]).collect()
}

fn entry<'a>(what: &str, names: impl Iterator<Item = &'a str>) -> Vec<String> {
    let names: Vec<&str> = names.collect();
    match names.len() {
        0 => Vec::new(),
        1..=MAX_NAMES => vec![format!("{what}: {}", names.join(", "))],
        count => vec![format!("{what}: {} and {} more", names[..MAX_NAMES].join(", "), count - MAX_NAMES)],
    }
}

async fn accounts(source: &mut Cluster, target: &mut Cluster) -> Result<Vec<String>> {
    let mut entries = Vec::new();
    for (kind, show, column) in [("users", "SHOW ALL GRANTS", "UserIdentity"), ("roles", "SHOW ROLES", "Name")] {
        let (here, there) = (source.query(show).await?, target.query(show).await?);
        // Compare only the columns that both sides have, because a newer release may append more.
        let width = here.iter().chain(&there).map(|row| row.cells().len()).min().unwrap_or(0);
        let there: HashSet<_> = there.iter().map(|row| grants(row, width)).collect();
        let missing = here.iter().filter(|row| !there.contains(&grants(row, width)));
        let what = format!("{kind} that the target lacks or has with other grants (see --accounts)");
        entries.extend(entry(&what, missing.map(|row| row.get(column))));
    }
    Ok(entries)
}

/// The first `width` cells of a row, without a role's `Users` column; the users' own rows already show membership.
fn grants(row: &Row, width: usize) -> Vec<&Option<String>> {
    row.cells().iter().take(width).filter(|(column, _)| column != "Users").map(|(_, value)| value).collect()
}

async fn tables(source: &mut Cluster, request: &Request) -> Result<Vec<String>> {
    if request.tables.is_empty() {
        return Ok(Vec::new());
    }
    let rows = source.query(&format!("SHOW TABLES FROM `{}`", request.database)).await?;
    let names = rows.iter().filter_map(|row| row.cells().first()?.1.as_deref());
    Ok(entry(
        "tables and views not named in --tables",
        names.filter(|name| !request.tables.iter().any(|one| one == name)),
    ))
}

async fn failing_views(target: &mut Cluster, database: &str) -> Result<Vec<String>> {
    let (rows, mut failing) = (target.query(&format!("SHOW FULL TABLES FROM `{database}`")).await?, Vec::new());
    let views = rows.iter().filter(|row| row.get("Table_type") == "VIEW");
    for view in views.filter_map(|row| row.cells().first()?.1.as_deref()) {
        match target.query(&format!("SELECT 1 FROM `{database}`.`{}` LIMIT 0", view.replace('`', "``"))).await {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::Conflict => failing.push(view),
            Err(error) => return Err(error),
        }
    }
    Ok(entry(
        "tables of other databases; until those are migrated too, these views fail on the target",
        failing.into_iter(),
    ))
}

async fn properties(source: &mut Cluster, target: &mut Cluster, name: &str) -> Result<Vec<String>> {
    let changes = database::changes(&source.properties(name).await?, &target.properties(name).await?);
    let differing = changes.iter().filter(|(_, value)| !value.is_empty()).map(|(key, _)| key.as_str());
    Ok(entry("database properties that differ on the target", differing))
}

async fn schedules(source: &mut Cluster, database: &str) -> Result<Vec<String>> {
    let rows = source.query("SHOW BACKUP SCHEDULES").await?;
    let covering = rows.iter().filter(|row| [database, "*"].contains(&row.get("Database")));
    Ok(entry("backup schedules (see SHOW CREATE BACKUP SCHEDULE)", covering.map(|row| row.get("Name"))))
}

async fn repositories(source: &mut Cluster, target: &mut Cluster, request: &Request) -> Result<Vec<String>> {
    let (here, there) = (source.query("SHOW REPOSITORIES").await?, target.query("SHOW REPOSITORIES").await?);
    let is_attached = |row: &Row| there.iter().any(|other| other.get("Location") == row.get("Location"));
    let missing = here.iter().filter(|row| row.get("RepoName") != request.repository && !is_attached(row));
    Ok(entry("repositories that the target has not attached", missing.map(|row| row.get("RepoName"))))
}

async fn recycle_bin(source: &mut Cluster, database: &str) -> Result<Vec<String>> {
    let databases = source.query("SHOW PROC '/jobs'").await?;
    let id = databases.iter().find(|row| row.get("DbName") == database).map(|row| row.get("DbId"));
    let rows = source.query("SHOW CATALOG RECYCLE BIN").await?;
    let dropped = rows.iter().filter(|row| Some(row.get("DbId")) == id);
    Ok(entry(
        "dropped objects in the source's recycle bin",
        BTreeSet::from_iter(dropped.map(|row| row.get("Name"))).into_iter(),
    ))
}

async fn labels(source: &mut Cluster, database: &str) -> Result<Vec<String>> {
    let rows = source.query(&format!("SHOW TRANSACTION FROM `{database}` WHERE status = \"VISIBLE\" LIMIT 1")).await?;
    let text = "load labels: a load that is retried on the target is loaded again (--cutover carries them)";
    Ok(rows.iter().map(|_| text.to_owned()).collect())
}
