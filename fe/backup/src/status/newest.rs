//! Finds each database's newest backup and confirms it in its repository.

use super::coverage::{self, Candidate, Newest};
use super::global::{self, Place};
use crate::context::Context;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, RepositoryId};
use coffer_repo::verdict::DamageKind;
use coffer_repo::view::{KnownDamage, OnRecord};
use coffer_repo::{Listed, SnapshotId, SnapshotStatus};
use coffer_store::requests::Activity;
use futures::FutureExt;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// A repository is reported as unreadable after this time plus [`PER_LABEL`] for each label.
const REPOSITORY_TIMEOUT: Duration = Duration::from_secs(5);
const PER_LABEL: Duration = Duration::from_millis(20);
/// The most damaged snapshots of a repository that are looked up, so that a problem can name them.
pub(super) const MAX_NAMED_SNAPSHOTS: usize = 20;

/// For each repository, its newest damaged snapshots.
pub(super) type DamagedSnapshots = BTreeMap<RepositoryId, Vec<DamagedSnapshot>>;

#[derive(Debug, Clone)]
pub(super) struct DamagedSnapshot {
    pub(super) label: String,
    /// `None` for a global snapshot, and if the info is unreadable.
    pub(super) database: Option<String>,
    pub(super) problem: String,
    pub(super) kind: DamageKind,
}

impl DamagedSnapshot {
    /// `None` unless the snapshot is known to be damaged.
    fn of(listed: &Listed) -> Option<DamagedSnapshot> {
        let verdict = listed.verdict().ok()?;
        let (damage, label) = (verdict.damage()?, listed.entry.label.clone());
        let database = listed.summary.as_ref().map(|summary| summary.database.clone()).filter(|name| !name.is_empty());
        Some(DamagedSnapshot { label, database, problem: damage.problem.clone(), kind: damage.kind })
    }

    /// Whether the damage is, or may be, in a pack.
    pub(super) fn may_be_repaired(&self) -> bool {
        matches!(self.kind, DamageKind::RecordedPack | DamageKind::Remembered)
    }

    pub(super) fn has_wrong_rows(&self) -> bool {
        self.kind == DamageKind::WrongRows
    }
}

/// Who asks for a backup's state.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    Statement,
    /// Monitoring, for which a snapshot's info is read each time, but its folder is listed only every 15 minutes.
    Poller,
}

/// The damage on record in each repository that a lookup has read. It comes with the lookups, without a further request.
#[derive(Default)]
pub(super) struct Records(Mutex<BTreeMap<RepositoryId, (coffer_repo::Repository, OnRecord)>>);

impl Records {
    /// Looks up the snapshots that are on record as damaged, that jobs have found damaged, or that are among the `newest`
    /// backups and damaged. Makes no request for a repository without any. One that does not answer gets no names.
    pub(super) async fn name_damaged(&self, state: &State, newest: &BTreeMap<DbId, Newest>) -> DamagedSnapshots {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let name = |(id, (open, on_record)): (RepositoryId, (coffer_repo::Repository, OnRecord))| {
            let listed =
                newest.values().filter(|one| one.backup.repository == id).filter_map(|one| one.listed.as_ref().ok());
            let remembered =
                state.unrecorded_damage.get(&id).into_iter().flatten().flat_map(|one| one.labels.iter().cloned());
            let labels =
                listed.filter_map(DamagedSnapshot::of).map(|one| one.label).chain(on_record.labels()).chain(remembered);
            let mut seen = BTreeSet::new();
            let labels = Vec::from_iter(labels.filter(|label| seen.insert(label.clone())).take(MAX_NAMED_SNAPSHOTS));
            async move {
                let mut listed = match labels.is_empty() {
                    true => Vec::new(),
                    false => in_time(REPOSITORY_TIMEOUT, open.summaries(labels)).await.unwrap_or_default(),
                };
                listed.sort_by(|one, other| other.entry.timestamp.cmp(&one.entry.timestamp));
                (id, Vec::from_iter(listed.iter().filter_map(DamagedSnapshot::of)))
            }
            .boxed()
        };
        join_all(Vec::from_iter(all.into_iter().map(name))).await.into_iter().collect()
    }

    /// For each repository whose recorded damage is still there, some of it, or why that is unknown.
    pub(super) async fn confirm(self) -> BTreeMap<RepositoryId, Result<KnownDamage>> {
        let confirm = |(id, (open, on_record)): (RepositoryId, (coffer_repo::Repository, OnRecord))| {
            async move { Some((id, in_time(REPOSITORY_TIMEOUT, open.known_damage(&on_record)).await.transpose()?)) }
                .boxed()
        };
        let all = self.0.into_inner().unwrap_or_else(PoisonError::into_inner);
        join_all(Vec::from_iter(all.into_iter().map(confirm))).await.into_iter().flatten().collect()
    }
}

/// Finds each database's newest backup that still exists. If one is gone from its repository, tries the next older.
pub(super) async fn find_newest_of(
    context: &Context,
    state: &State,
    databases: &[&Database],
    caller: Caller,
    records: &Records,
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
        for (db, backup, listed) in look_up_all(context, state, round, caller, records).await {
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
    records: &Records,
) -> Vec<(DbId, Candidate, Option<std::result::Result<Listed, String>>)> {
    let mut wanted: BTreeMap<RepositoryId, BTreeSet<(String, String)>> = BTreeMap::new();
    for (_, backup) in &backups {
        wanted.entry(backup.repository).or_default().insert((backup.label.clone(), backup.timestamp.clone()));
    }
    let lookups = wanted.into_iter().map(async |(id, snapshots)| {
        let ids =
            snapshots.iter().map(|(label, timestamp)| SnapshotId::new(label, timestamp).ok()).collect::<Option<_>>();
        let labels = snapshots.into_iter().map(|(label, _)| label).collect();
        let found = look_up(context, state, id, labels, ids.filter(|_| caller == Caller::Poller)).await;
        let keep_record = |(open, (listed, on_record))| {
            records.0.lock().unwrap_or_else(PoisonError::into_inner).insert(id, (open, on_record));
            listed
        };
        (id, found.map(keep_record))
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
    let if_lost = async |(id, label): Place| {
        let (_, (listed, _)) = look_up(context, state, id, [label.clone()].into(), None).await.ok()?;
        (!listed.iter().any(Listed::is_whole)).then_some((id, label))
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
) -> Result<(coffer_repo::Repository, (Vec<Listed>, OnRecord))> {
    let found = state.repositories.get(&id).ok_or_else(|| Error::bug(format!("no repository {id}")))?;
    let limit = REPOSITORY_TIMEOUT + PER_LABEL * u32::try_from(labels.len()).unwrap_or(u32::MAX);
    let read = async {
        let open = context.open(found).await?;
        let found = match polled {
            Some(ids) => open.poll_snapshots_and_damage(ids).await?,
            None => open.summaries_and_damage(labels.into_iter().collect()).await?,
        };
        Ok((open, found))
    };
    in_time(limit, read).await
}

async fn in_time<T>(limit: Duration, read: impl Future<Output = Result<T>>) -> Result<T> {
    let late = || Error::timeout(format!("no answer within {} s; see SHOW REPOSITORIES", limit.as_secs()));
    coffer_stdx::progress::timeout(limit, Activity::Health.scope(read)).await.ok_or_else(late)?
}
