//! Finds each database's newest backup and confirms it in its repository.

use super::coverage::{self, Candidate, Newest};
use super::global::{self, Place};
use crate::context::Context;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, RepositoryId};
use coffer_repo::{Listed, SnapshotId, SnapshotStatus};
use coffer_store::requests::Activity;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A repository is reported as unreadable after this time plus [`PER_LABEL`] for each label.
const REPOSITORY_TIMEOUT: Duration = Duration::from_secs(5);
const PER_LABEL: Duration = Duration::from_millis(20);

/// Who asks for a backup's state.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    Statement,
    /// Monitoring, for which a snapshot's info is read each time, but its folder is listed only every 15 minutes.
    Poller,
}

/// Finds each database's newest backup that still exists. If one is gone from its repository, tries the next older.
pub(super) async fn find_newest_of(
    context: &Context,
    state: &State,
    databases: &[&Database],
    caller: Caller,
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
        for (db, backup, listed) in look_up_all(context, state, round, caller).await {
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
    caller: Caller,
) -> Vec<(DbId, Candidate, Option<std::result::Result<Listed, String>>)> {
    let mut wanted: BTreeMap<RepositoryId, BTreeSet<(String, String)>> = BTreeMap::new();
    for (_, backup) in &backups {
        wanted.entry(backup.repository).or_default().insert((backup.label.clone(), backup.timestamp.clone()));
    }
    let lookups = wanted.into_iter().map(async |(id, snapshots)| {
        let ids =
            snapshots.iter().map(|(label, timestamp)| SnapshotId::new(label, timestamp).ok()).collect::<Option<_>>();
        let labels = snapshots.into_iter().map(|(label, _)| label).collect();
        (id, look_up(context, state, id, labels, ids.filter(|_| caller == Caller::Poller)).await)
    });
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
        let listed = look_up(context, state, id, [label.clone()].into(), None).await.ok()?;
        (!listed.iter().any(is_intact)).then_some((id, label))
    };
    let lost: BTreeSet<Place> = join_all(all(state).into_iter().map(if_lost)).await.into_iter().flatten().collect();
    // Retention may have expired one after a run that `state` does not show yet.
    &lost & &context.meta.view(all)
}

/// With `polled`, the snapshots that have those labels, it need not list them.
async fn look_up(
    context: &Context,
    state: &State,
    id: RepositoryId,
    labels: BTreeSet<String>,
    polled: Option<Vec<SnapshotId>>,
) -> Result<Vec<Listed>> {
    let found = state.repositories.get(&id).ok_or_else(|| Error::bug(format!("no repository {id}")))?;
    let limit = REPOSITORY_TIMEOUT + PER_LABEL * u32::try_from(labels.len()).unwrap_or(u32::MAX);
    let read = async {
        let open = context.open(found).await?;
        match polled {
            Some(ids) => open.poll_snapshots(ids).await,
            None => open.summaries(labels.into_iter().collect()).await,
        }
    };
    let late = || Error::timeout(format!("no answer within {} s; see SHOW REPOSITORIES", limit.as_secs()));
    coffer_stdx::progress::timeout(limit, Activity::Health.scope(read)).await.ok_or_else(late)?
}
