//! How a finding of wrong rows reaches the repositories, and what a later drill must cover to clear it for the database.

use super::batch::Part;
use crate::context::Context;
use crate::repository::findings::{note_damage, report_in_health};
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::catalog::table::FIRST_VERSION;
use coffer_fe_meta::catalog::verify::UnrecordedDamage;
use coffer_fe_meta::feature_version::CLAIMS;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, RepositoryId};
use coffer_repo::SnapshotInfo;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::FutureExt;
use futures::future::join_all;
use std::collections::HashSet;

/// Marks the snapshot in every repository that has it. Returns the name and the error of each one where that failed.
pub(super) async fn mark(context: &Context, info: &SnapshotInfo, partition: &str) -> Vec<(String, Error)> {
    let repositories = context.meta.view(|state| Vec::from_iter(state.repositories.values().cloned()));
    let attempt = |repository: Repository| async move {
        let error = within("the repository", mark_in(context, &repository, info, partition).boxed()).await.err()?;
        Some((repository.name, error))
    };
    join_all(repositories.into_iter().map(attempt)).await.into_iter().flatten().collect()
}

async fn mark_in(context: &Context, repository: &Repository, info: &SnapshotInfo, partition: &str) -> Result<()> {
    let (open, id) = (context.open(repository).await?, info.id()?);
    let is_same = match open.read_info(&id).await {
        Err(error) if error.kind() == ErrorKind::NotFound => false,
        read => read.map(|found| found.pack_prefix == info.pack_prefix && found.meta == info.meta)?,
    };
    if !is_same {
        return Ok(());
    }
    if repository.read_only {
        return Err(Error::denied("the repository is READ ONLY"));
    }
    if let Err(error) = open.record_wrong_rows(&id, partition).await {
        let found =
            UnrecordedDamage { pack: None, labels: vec![info.label.clone()], timestamp: info.timestamp.clone() };
        return note_damage(context, repository.id, vec![found]).await.and(Err(error));
    }
    report_in_health(context, repository.id, true).await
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
