//! Finds each database's newest backup and confirms it in its repository.

use super::coverage::{self, Candidate, Newest};
use super::global::{self, Place};
use crate::context::Context;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, RepositoryId};
use coffer_repo::{Listed, SnapshotStatus};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A repository is reported as unreadable after this time plus [`PER_LABEL`] for each label.
const REPOSITORY_TIMEOUT: Duration = Duration::from_secs(5);
const PER_LABEL: Duration = Duration::from_millis(20);

/// Finds each database's newest backup that still exists. If one is gone from its repository, tries the next older.
pub(super) async fn find_newest_of(
    context: &Context,
    state: &State,
    databases: &[&Database],
) -> BTreeMap<DbId, Newest> {
    let mut open: BTreeMap<DbId, _> =
        databases.iter().map(|db| (db.id, coverage::candidates(state, db).into_iter())).collect();
    let mut newest = BTreeMap::new();
    loop {
        let round: Vec<(DbId, Candidate)> =
            open.iter_mut().filter_map(|(db, left)| Some((*db, left.next()?))).collect();
        if round.is_empty() {
            return newest;
        }
        for (db, backup, listed) in look_up_all(context, state, round).await {
            if let Some(listed) = listed {
                open.remove(&db);
                newest.insert(db, Newest { backup, listed });
            }
        }
    }
}

/// Each backup's entry in its repository, or the error from reading that. `None` if the backup is gone.
pub(super) async fn look_up_all(
    context: &Context,
    state: &State,
    backups: Vec<(DbId, Candidate)>,
) -> Vec<(DbId, Candidate, Option<std::result::Result<Listed, String>>)> {
    let mut labels: BTreeMap<RepositoryId, BTreeSet<String>> = BTreeMap::new();
    for (_, backup) in &backups {
        labels.entry(backup.repository).or_default().insert(backup.label.clone());
    }
    let lookups = labels.into_iter().map(async |(id, labels)| (id, look_up(context, state, id, labels).await));
    let listings: BTreeMap<_, _> = join_all(lookups).await.into_iter().collect();
    let find = |(db, backup): (DbId, Candidate)| {
        let is_it = |listed: &&Listed| {
            let entry = &listed.entry;
            entry.label == backup.label
                && entry.timestamp == backup.timestamp
                && entry.status == SnapshotStatus::Complete
        };
        let listed = match &listings[&backup.repository] {
            Ok(listing) => listing.iter().find(is_it).cloned().map(Ok),
            Err(error) => Some(Err(error.to_string())),
        };
        (db, backup, listed)
    };
    backups.into_iter().map(find).collect()
}

/// The schedules' newest global snapshots that are gone or damaged. An unreadable repository is reported elsewhere.
pub(super) async fn lost_globals(context: &Context, state: &State) -> BTreeSet<Place> {
    let all = |state: &State| BTreeSet::from_iter(state.schedules.values().flat_map(|one| global::newest(state, one)));
    let is_intact = |one: &Listed| {
        one.entry.status == SnapshotStatus::Complete && one.damage.is_none() && one.health.damage().is_none()
    };
    let if_lost = async |(id, label): Place| {
        let listed = look_up(context, state, id, [label.clone()].into()).await.ok()?;
        (!listed.iter().any(is_intact)).then_some((id, label))
    };
    let lost: BTreeSet<Place> = join_all(all(state).into_iter().map(if_lost)).await.into_iter().flatten().collect();
    // Retention may have expired one after a run that `state` does not show yet.
    &lost & &context.meta.view(all)
}

async fn look_up(context: &Context, state: &State, id: RepositoryId, labels: BTreeSet<String>) -> Result<Vec<Listed>> {
    let found = state.repositories.get(&id).ok_or_else(|| Error::bug(format!("no repository {id}")))?;
    let limit = REPOSITORY_TIMEOUT + PER_LABEL * u32::try_from(labels.len()).unwrap_or(u32::MAX);
    let read = async { context.open(found).await?.summaries(labels.into_iter().collect()).await };
    let late = |_| Error::timeout(format!("no answer within {} s; see SHOW REPOSITORIES", limit.as_secs()));
    tokio::time::timeout(limit, read).await.map_err(late)?
}
