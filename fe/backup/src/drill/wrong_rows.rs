//! How a finding of wrong rows reaches the repositories, and what a later drill must cover to clear it for the database.

use super::batch::Part;
use crate::context::Context;
use crate::damage::report_in_health;
use crate::repository::wrong_rows::{all_marks, marked_source, source_of};
use coffer_fe_cluster::repositories::{within, wrong_rows};
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::catalog::drill::{Drill, WrongSnapshot};
use coffer_fe_meta::catalog::table::FIRST_VERSION;
use coffer_fe_meta::feature_version::CLAIMS;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, JobId, RepositoryId};
use coffer_repo::SnapshotInfo;
use coffer_repo::verify::WrongRows;
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use futures::future::join_all;
use std::collections::HashSet;

/// The most snapshots that [`dated_later`] may put into the metadata.
const MAX_DATED_LATER: usize = 10_000;

pub(super) fn finding(info: &SnapshotInfo, problem: String) -> WrongSnapshot {
    let mut found = WrongSnapshot::default();
    (found.label, found.timestamp) = (info.label.clone(), info.timestamp.clone());
    (found.identity, found.problem) = (WrongRows::identity_of(info), problem);
    found
}

/// Marks the snapshot in every repository that has it. Returns the name and the error of each one where that failed.
pub(super) async fn mark(context: &Context, found: &WrongSnapshot) -> Vec<(String, Error)> {
    let repositories = context.meta.view(|state| Vec::from_iter(state.repositories.values().cloned()));
    let attempt = |repository: Repository| async move {
        let error = within("the repository", mark_in(context, &repository, found).boxed()).await.err()?;
        Some((repository.name, error))
    };
    join_all(repositories.into_iter().map(attempt)).await.into_iter().flatten().collect()
}

/// Marks the snapshot of a drill that was cancelled before it had done so.
pub(super) async fn mark_after_cancel(context: &Context, job: JobId) {
    let unmarked = context.meta.view(|state| {
        state.verifications.get(&job)?.error.as_ref()?;
        state.extensions().drills.get(&job)?.wrong_snapshot.clone().filter(|found| !found.is_marked)
    });
    let Some(found) = unmarked else { return };
    for (repository, error) in mark(context, &found).await {
        tracing::warn!(%job, repository, %error, "cannot record the wrong rows that a cancelled drill has found");
    }
}

async fn mark_in(context: &Context, repository: &Repository, found: &WrongSnapshot) -> Result<()> {
    let (open, found) = (context.open(repository).await?, wrong_rows(found)?);
    if !open.has_snapshot_with(&found).await? {
        return Ok(());
    }
    if repository.read_only {
        return Err(Error::denied("the repository is READ ONLY"));
    }
    // Every verification of this cluster counts the finding, even if the storage refuses the mark.
    report_in_health(context, repository.id, true).await?;
    open.record_wrong_rows(&found).await
}

/// Whether the drill's snapshot is known to be newer than all findings in its database.
pub(super) fn follows_findings(state: &State, drill: &Drill) -> bool {
    let records = drill.db.and_then(|db| state.extensions().drilled.get(&db));
    drill.backup_job.is_some() && records.into_iter().flatten().all(|(_, one)| drill.backup_job >= one.clears_from)
}

/// Adds the repository's snapshots of the database whose timestamps do not show that they are older than the drill's.
pub(super) async fn dated_later(
    context: &Context,
    repository: &Repository,
    info: &SnapshotInfo,
    drill: &mut Drill,
) -> Result<()> {
    let open = within("the repository", context.open(repository).boxed()).await?;
    let listing = async { open.begin_listing().await?.unchecked().await };
    let (listed, marks) = (within("the repository", listing.boxed()).await?, all_marks(&open).await?.found);
    let (source, state) = ((&info.cluster_id, info.database_id), context.meta.view(State::clone));
    let stored = listed.iter().filter(|one| source_of(one) == source).map(|one| &one.id);
    // The mark of a snapshot that is gone would raise the finding again.
    let marked = marks.iter().filter(|mark| marked_source(mark) == source).map(|mark| &mark.id);
    for id in stored.chain(marked) {
        let (label, timestamp) = (id.label(), id.timestamp());
        if timestamp >= info.timestamp.as_str()
            && (label != info.label || timestamp != info.timestamp)
            && state.backup_job(DbId(info.database_id), label, timestamp) < drill.backup_job
        {
            if drill.dated_later.len() == MAX_DATED_LATER {
                return Err(Error::limit(format!("more than {MAX_DATED_LATER} snapshots have later timestamps")));
            }
            drill.dated_later.insert((label.to_owned(), timestamp.to_owned()));
        }
    }
    Ok(())
}

/// The names of the partitions that keep a drill from clearing an earlier finding; `None` if there is no such finding.
pub(super) async fn left_out(
    context: &Context,
    repository: RepositoryId,
    db: Option<DbId>,
    info: &SnapshotInfo,
    drilled: &[Part<'_>],
    is_whole_snapshot: bool,
) -> Result<Option<Vec<String>>> {
    let state = context.meta.view(State::clone);
    let Some(database) = db.and_then(|db| state.databases.get(&db)) else { return Ok(None) };
    // Frontends with older rules would apply the drill's end differently.
    if state.rules < CLAIMS || !state.found_wrong_rows(database.id) {
        return Ok(None);
    }
    let listing = async { context.open(&context.repository(repository)?).await?.overview(Some(&info.label)).await };
    let (id, (listed, _)) = (info.id()?, within("the repository", listing.boxed()).await?);
    if is_whole_snapshot && listed.iter().flat_map(|one| &one.summary).any(|one| one.id == id && !one.partial) {
        return Ok(Some(Vec::new()));
    }
    let drilled: HashSet<u64> = drilled.iter().map(|part| part.partition.id).collect();
    let all = database.tables.values().flat_map(|table| table.partitions.values().map(move |one| (table, one)));
    let missing = all.filter(|(_, one)| one.visible_version > FIRST_VERSION && !drilled.contains(&one.id.0));
    Ok(Some(missing.map(|(table, one)| format!("{}.{}.{}", database.name, table.name, one.name)).collect()))
}
