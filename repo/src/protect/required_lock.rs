//! Which lock an object needs, judged by the locks of the objects that depend on it.

use crate::format::layout::{ObjectKind, SnapshotId, SnapshotObject};
use crate::repository::Repository;
use crate::repository::objects::{concurrently, unless_transient};
use coffer_stdx::Result;
use coffer_store::lock::{LockSupport, Retention};
use futures::FutureExt;

/// The last records of a segment whose locks are read. One may be the object itself, and one may not be locked yet.
const RECORDS_TRIED: usize = 3;
/// The same for the other objects of a snapshot, which may have lost their locks too.
const OBJECTS_TRIED: usize = 4;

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
            let mut others = self.objects_of(&id).await?;
            others.retain(|one| match object.kind {
                // The info must not outlast the rest.
                ObjectKind::Info => one.kind == ObjectKind::Meta,
                _ => *one != object && one.kind != ObjectKind::Drop && !one.is_guard(),
            });
            others.sort_by_key(SnapshotObject::is_part);
            let others = others.into_iter().take(OBJECTS_TRIED);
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

    /// The lock that `__repo_info` lacks, as far as that can be read. Any writer may recreate that object, without a marker.
    pub(super) async fn missing_lock_of_repo_info(&self) -> Result<Option<Retention>> {
        let path = self.layout.repo_info();
        let reading = async {
            if self.object_lock.is_none() || self.locked_until(&path).await?.is_some() || !self.exists(&path).await? {
                return Ok(None);
            }
            self.required_lock(&path).await
        };
        Ok(unless_transient(reading.boxed().await)?.unwrap_or(None))
    }

    async fn longest_lock(&self, paths: Vec<String>) -> Result<Option<Retention>> {
        let read = |path: String| async move { Ok(self.lock_state(&path).await?.retention) }.boxed();
        concurrently(paths, read).await.map(longest)
    }
}
