//! Streams tablets between this backend's disks and a repository, with bounded memory.
//!
//! Backup: [`upload`]. Restore: [`prepare`], [`download`], [`activate`]. VERIFY and REPAIR: [`verify`]. Every task is
//! idempotent. None modifies an active tablet; `activate` only adds new ones.

pub mod activate;
pub(crate) mod archive;
pub(crate) mod attached;
mod base;
mod blob_writer;
pub(crate) mod cache;
mod checkpoint;
pub(crate) mod copy;
pub mod download;
pub(crate) mod downloaded;
pub mod estimate;
mod flush;
mod limits;
mod local;
mod notes;
pub(crate) mod offer;
pub(crate) mod origins;
mod pack_sizes;
mod partial;
mod peer;
mod piece;
pub mod plan;
pub mod prepare;
mod receive;
mod restored_meta;
mod source;
mod stage;
mod streams;
mod substitute;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
pub mod upload;
pub(crate) mod uploaded;
mod verified;
pub mod verify;

use crate::config::Config;
use crate::snapshot::RunId;
use crate::task::context::TaskContext;
use coffer_proto::v1;
use coffer_repo::{Credential, Repository};
use coffer_stdx::{Error, Result};
use coffer_store::requests::Activity;
use coffer_store::{Limited, LocalAccess, Store};
use std::sync::Arc;

async fn open(ctx: &TaskContext, storage: Option<&v1::StorageSpec>, name: &str) -> Result<Repository> {
    let storage = storage.ok_or_else(|| Error::bug(format!("task {} has no storage", ctx.id)))?;
    let (store, credential) = connect_to(&ctx.config, storage, name).await?;
    Repository::reopen_with(store, name, &credential).await
}

/// Opens a repository that the leader has just used, without a request where that is possible.
async fn open_known(config: &Config, storage: Option<&v1::StorageSpec>, name: &str) -> Result<Repository> {
    let (store, credential) =
        connect_to(config, storage.ok_or_else(|| Error::invalid("the request names no storage"))?, name).await?;
    match Repository::unchecked(Arc::clone(&store), name, &credential)? {
        Some(repository) => Ok(repository),
        None => Repository::reopen_with(store, name, &credential).await,
    }
}

async fn connect_to(config: &Config, storage: &v1::StorageSpec, name: &str) -> Result<(Arc<dyn Store>, Credential)> {
    let access = LocalAccess { roots: config.local_roots.clone(), conf_dir: config.conf_dir.clone() };
    let (storage, key) = coffer_store::keyed::split(storage);
    let credential = key.map_or(Ok(Credential::None), |key| Credential::master_key(&key))?;
    let store = coffer_store::open_nonblocking(&storage, &access).await?;
    let store = Arc::new(Limited::new(store, []).with_download_delay(crate::throttle::delay));
    Ok((coffer_store::metered::wrap(store, name, Activity::of_task(&storage.task_id)), credential))
}

/// Run file work on a blocking thread. A panic becomes a `Bug` error that starts with `what`.
async fn blocking<T: Send + 'static>(what: &str, work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Error::bug(format!("{what}: {error}")))?
}

/// Run `work` until the task is cancelled. Cancellation drops the future, which aborts its requests.
async fn or_cancelled<T>(ctx: &TaskContext, work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::select! {
        biased;
        () = ctx.cancel.cancelled() => Err(ctx.cancelled()),
        outcome = work => outcome,
    }
}
