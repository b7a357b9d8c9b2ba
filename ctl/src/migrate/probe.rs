//! Finds out whether two spellings or mount points of a location lead to one repository.
//!
//! Only a new object can tell a repository from a copy of it. So the source writes a snapshot without rows, the target looks
//! for it, and the source drops it.

use super::plan::{ClusterState, Plan, Request, differing_locations};
use super::side::{Cluster, random_id};
use crate::client;
use crate::screen;
use coffer_stdx::Result;

/// Adds the result to the `plan`. Writes nothing if the locations are spelled alike, or the plan is refused anyway.
pub(super) async fn check_repositories(
    plan: &mut Plan,
    request: &Request,
    (source, from): (&mut Cluster, &ClusterState),
    (target, to): (&mut Cluster, &ClusterState),
) -> Result<()> {
    let Some(locations) = differing_locations(from, to) else { return Ok(()) };
    if !plan.objections.is_empty() {
        plan.notes.push(format!("it was not checked whether these are one repository: {locations}"));
    } else if *target.sees_repository.clone().get_or_try_init(|| is_shared(source, target, request)).await? {
        plan.notes.push(format!("a test snapshot shows that these are one repository: {locations}"));
    } else {
        plan.objections.push(format!(
            "the repositories are not the same: {locations}. The target does not see a snapshot that the source has just \
             written; attach the source's repository there"
        ));
    }
    Ok(())
}

async fn is_shared(source: &mut Cluster, target: &mut Cluster, request: &Request) -> Result<bool> {
    let (Request { database, repository, .. }, label) = (request, format!("migrate_probe_{}", random_id()));
    source.wait_until_idle(database).await?;
    let backup = format!("BACKUP SNAPSHOT `{database}`.`{label}` TO `{repository}`");
    source.start_backup(database, &backup, &[("type", "full"), ("content", "metadata_only")]).await?;
    source.follow(&client::show_backup(database, &label), "backup").await?;
    let seen = target.snapshot(&request.to_repository, &label).await;
    if let Err(error) = source.drop_snapshot(repository, &label).await {
        screen::stderr_line(&format!("warning: snapshot {label} stays in the repository: {error}"));
    }
    Ok(seen?.is_some())
}
