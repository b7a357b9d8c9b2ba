//! The data that jobs own on this backend: backup snapshots (`snapshot/<job>/`, hard links and copies of metas, see
//! [`bundle`]) and restored tablets that are not active yet (`restore/<job>/<tablet>/`).
//!
//! Each directory is built under a run-specific `.tmp` name and renamed once it is durable, so a directory without that
//! suffix is complete. A crash leaves `.tmp` directories, which later runs ignore. [`release`] removes all data of a
//! job. After a restart the backend reports the jobs that still own data ([`TabletStore::jobs`]), and the leader
//! releases those that have ended.

pub(crate) mod bundle;
mod deleted;
pub mod make;
pub mod release;

use crate::tablet::layout::DirLayout;
use crate::tablet::{Disk, TabletStore};
use coffer_stdx::error::Context;
use coffer_stdx::fsx::{Batch, TMP_SUFFIX};
use coffer_stdx::{Error, Result};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The first usable data directory in which `path_in` exists, and that path.
pub(crate) fn find_in(
    store: &TabletStore,
    path_in: impl Fn(&DirLayout) -> PathBuf,
) -> Result<Option<(Arc<Disk>, PathBuf)>> {
    for disk in store.usable_disks() {
        let path = path_in(disk.layout());
        if path.try_exists().context(|| format!("look at {}", path.display()))? {
            return Ok(Some((disk.clone(), path)));
        }
    }
    Ok(None)
}

/// A random id that makes file names unique to one run of a task. A cancelled run may briefly keep writing files, which
/// must not collide with those of the next run.
#[derive(Debug, Clone)]
pub(crate) struct RunId(String);

impl RunId {
    pub(crate) fn new() -> RunId {
        RunId(uuid::Uuid::new_v4().simple().to_string())
    }

    /// The temporary name for `path`: `<path>-<run>.tmp`.
    pub(crate) fn tmp(&self, path: &Path) -> PathBuf {
        let mut name = path.as_os_str().to_owned();
        name.push(format!("-{}.{TMP_SUFFIX}", self.0));
        PathBuf::from(name)
    }
}

/// Commit each data directory's batch of renames, concurrently. Each commit syncs the file system before and after its
/// renames.
pub(crate) async fn commit(batches: BTreeMap<PathBuf, Batch>) -> Result<()> {
    let commits = batches.into_iter().map(|(root, batch)| async move {
        // Loads share this sync, so a drill must not run it at its low priority.
        coffer_stdx::background::shared_runtime()
            .unwrap_or_else(tokio::runtime::Handle::current)
            .spawn_blocking(move || batch.commit(&root))
            .await
            .map_err(|error| Error::bug(format!("commit of directories: {error}")))?
    });
    futures::future::try_join_all(commits).await.map(|_| ())
}
