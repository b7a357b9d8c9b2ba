//! Operations on repositories and on the snapshots in them that need no job.

pub(crate) mod audit;
pub mod change;
pub mod details;
pub mod directory;
pub(crate) mod exposure;
pub(crate) mod findings;
pub(crate) mod flush;
mod folder;
pub mod hold;
pub(crate) mod index;
pub mod markers;
pub(crate) mod misdated;
pub(crate) mod overlap;
pub mod points;
pub mod properties;
mod protection;
pub(crate) mod prune_advice;
pub mod removal;
pub(crate) mod weakening;
pub mod windows;
pub(crate) mod wrong_rows;
pub(crate) mod wrong_times;

pub use findings::record_corrupt_infos;
pub use protection::hide_master_key;

use crate::context::Context;
use coffer_fe_cluster::repositories::{Purpose, within, within_more};
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_repo::places::is_same_folder;
use coffer_repo::view::{Labels, Scope};
use coffer_repo::{Listed, Stray};
use coffer_stdx::{Error, Result};
use coffer_store::Store;
use std::sync::Arc;
use std::time::Duration;

/// How long a repository may take to show an object that was written through another.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
/// Extra listing timeout per label. Each label needs two requests, but many labels are read concurrently.
const PER_LABEL: Duration = Duration::from_millis(20);

/// Connects to a repository's store, with the short timeouts of an interactive statement.
async fn store(context: &Context, repository: &Repository) -> Result<Arc<dyn Store>> {
    Ok(context.repositories().connect(repository, Purpose::Statement).await?.0)
}

pub(crate) fn check_writable(repository: &Repository) -> Result<()> {
    if repository.read_only {
        return Err(Error::denied(format!("Repository {} is read only", repository.name)));
    }
    Ok(())
}

/// Fails if the catalog shows that snapshots cannot be copied from `source` to `target`.
pub(crate) fn check_copy_target(source: &Repository, target: &Repository) -> Result<()> {
    if source.id == target.id { Err(same_repository(source, target)) } else { check_writable(target) }
}

/// Fails if two repositories with the same bucket and path are also on the same storage. Their endpoints cannot tell.
pub(crate) async fn check_apart(context: &Context, source: &Repository, target: &Repository) -> Result<()> {
    let probe = async {
        let (reader, writer) = (store(context, source).await?, store(context, target).await?);
        is_same_folder(&*writer, &*reader, &source.remote_name, PROBE_TIMEOUT).await
    };
    match overlap::is_same(source, target) && within("the repositories", probe).await? {
        true => Err(same_repository(source, target)),
        false => Ok(()),
    }
}

fn same_repository(source: &Repository, target: &Repository) -> Error {
    let (source, target) = (&source.name, &target.name);
    Error::invalid(format!("Cannot copy from {source} to {target}: they are the same repository; choose another"))
}

/// Lists all snapshots for SHOW SNAPSHOT, and [records](record_corrupt_infos) the damage that it meets.
pub async fn list_all(
    context: &Context,
    repository: &Repository,
) -> Result<(coffer_repo::Repository, (Vec<Listed>, Vec<Stray>))> {
    list_for_display(context, repository, None).await
}

/// Like [`list_all`], with the cache of [`Labels::in_scope`].
pub async fn list_cached(context: &Context, repository: &Repository) -> Result<(Vec<Listed>, Vec<Stray>)> {
    list_in_scope(context, repository, &Scope::ALL).await
}

/// Like [`list_cached`], and checks only the snapshots in `scope`.
pub async fn list_in_scope(
    context: &Context,
    repository: &Repository,
    scope: &Scope,
) -> Result<(Vec<Listed>, Vec<Stray>)> {
    Ok(list_for_display(context, repository, Some(scope)).await?.1)
}

/// The timeout grows with the number of labels, so an unresponsive repository still fails quickly.
async fn list_for_display(
    context: &Context,
    repository: &Repository,
    scope: Option<&Scope>,
) -> Result<(coffer_repo::Repository, (Vec<Listed>, Vec<Stray>))> {
    let (open, labels) = open_for_listing(context, repository).await?;
    let found = within_more("the repository", listing_time(&labels), labels.for_display(scope)).await?;
    record_corrupt_infos(context, repository, &open, &found.0).await;
    Ok((open, found))
}

async fn open_for_listing(context: &Context, repository: &Repository) -> Result<(coffer_repo::Repository, Labels)> {
    let opening = async {
        let open = context.open(repository).await?;
        let labels = open.begin_listing().await?;
        Ok((open, labels))
    };
    within("the repository", opening).await
}

/// The extra timeout for listing and reading these labels.
fn listing_time(labels: &Labels) -> Duration {
    PER_LABEL * u32::try_from(labels.count()).unwrap_or(u32::MAX)
}
