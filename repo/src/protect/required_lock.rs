//! Which lock an object needs, judged by the locks of the objects that depend on it.

use crate::format::layout::{ObjectKind, SnapshotId};
use crate::repository::Repository;
use crate::repository::objects::concurrently;
use coffer_stdx::Result;
use coffer_store::lock::{LockSupport, Retention};
use futures::FutureExt;

/// The last records of a segment whose locks are read. One may be the object itself, and one may not be locked yet.
const RECORDS_TRIED: usize = 3;

pub(super) fn longest(locks: impl IntoIterator<Item = Option<Retention>>) -> Option<Retention> {
    locks.into_iter().flatten().max_by_key(|lock| lock.until_ms)
}

impl Repository {
    /// A snapshot's own objects are locked like the snapshot, and those of the archive like the end of their segment. All
    /// others may be shared, and need the repository's longest lock.
    pub(super) async fn required_lock(&self, path: &str) -> Result<Option<Retention>> {
        let shared = self.lock_state(&self.layout.repo_info()).await?.retention;
        if shared.is_none() && self.lock_support_of(&self.layout.lock_probe()).await? != Some(LockSupport::Visible) {
            return Ok(None);
        }
        if let Some((label, object)) = self.layout.parse_snapshot_object(path) {
            let id = SnapshotId::new(label, &object.timestamp)?;
            let kind = if object.kind == ObjectKind::Info { ObjectKind::Meta } else { ObjectKind::Info };
            let others = self.objects_of(&id).await?.into_iter().filter(|one| one.kind == kind);
            return self.longest_lock(others.map(|one| self.layout.path_of(&id, &one)).collect()).await;
        }
        let segment = path.strip_prefix(&self.layout.archive()).and_then(|rest| rest.split('/').nth(1)?.parse().ok());
        if let Some(id) = segment {
            let last = self.record_numbers(id).await?.into_iter().rev().take(RECORDS_TRIED);
            if let Some(lock) = self.longest_lock(last.map(|number| self.layout.record(id, number)).collect()).await? {
                return Ok(Some(lock));
            }
        }
        if shared.is_some() {
            return Ok(shared);
        }
        // `__repo_info` may have been lost and written again.
        let infos = self.all_infos().await?;
        self.longest_lock(infos.iter().map(|(id, info)| self.layout.path_of(id, info)).collect()).await
    }

    async fn longest_lock(&self, paths: Vec<String>) -> Result<Option<Retention>> {
        let read = |path: String| async move { Ok(self.lock_state(&path).await?.retention) }.boxed();
        concurrently(paths, read).await.map(longest)
    }
}
