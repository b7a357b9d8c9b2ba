//! Bounded listings, reads and deletes that several repository operations share.

use crate::format::layout::{ObjectKind, PackId};
use crate::format::side::Side;
use crate::format::stray::is_litter;
use crate::repository::Repository;
use bytes::Bytes;
use coffer_stdx::error::Context;
use coffer_stdx::error::Reason;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::MAX_BATCH_PATHS;
use coffer_store::{Entry, ObjectInfo, read_all};
use futures::TryFutureExt;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;

/// Requests in flight per operation.
pub(crate) const PARALLEL: usize = 16;
/// The same for small objects, of which an old repository has hundreds of thousands.
pub(crate) const PARALLEL_SMALL: usize = 64;
/// Maximum entries in any folder except the pack folders.
pub(crate) const MAX_SMALL_OBJECTS: usize = 1_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stat {
    pub(crate) bytes: u64,
    pub(crate) modified_ms: u64,
}

impl Stat {
    /// Takes the place of a listing in the key of something that is remembered without one.
    pub(crate) const UNLISTED: Stat = Stat { bytes: 0, modified_ms: 1 };
}

impl From<&ObjectInfo> for Stat {
    fn from(object: &ObjectInfo) -> Stat {
        Stat { bytes: object.bytes, modified_ms: object.modified_ms }
    }
}

pub(crate) type Packs = BTreeMap<PackId, Stat>;

pub(crate) fn if_present<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Returns a transient error, which ends the operation, in the outer `Result`, and any other error in the inner one.
pub(crate) fn unless_transient<T>(result: Result<T>) -> Result<Result<T>> {
    match result {
        Err(error) if error.kind().is_transient() => Err(error),
        result => Ok(result),
    }
}

/// Applies `request` to each item, [`PARALLEL`] at a time, and keeps the order.
pub(crate) fn concurrently<'a, I: Send + 'a, T: Send + 'a>(
    items: Vec<I>,
    request: impl Fn(I) -> BoxFuture<'a, Result<T>> + Send + 'a,
) -> BoxFuture<'a, Result<Vec<T>>> {
    stream::iter(items).map(request).buffered(PARALLEL).try_collect().boxed()
}

/// Like [`concurrently`], [`PARALLEL_SMALL`] at a time.
pub(crate) fn concurrently_small<'a, I: Send + 'a, T: Send + 'a>(
    items: Vec<I>,
    request: impl Fn(I) -> BoxFuture<'a, Result<T>> + Send + 'a,
) -> BoxFuture<'a, Result<Vec<T>>> {
    stream::iter(items).map(request).buffered(PARALLEL_SMALL).try_collect().boxed()
}

impl Repository {
    pub(crate) async fn read_small(&self, path: &str, limit: u64) -> Result<Bytes> {
        read_all(&*self.store, path, limit).await.context(|| format!("read '{path}'"))
    }

    /// Reads a marker, lease or hint as its row in [`crate::format::side`] says. [`Side::interpret`] explains the result.
    pub(crate) async fn read_side(&self, side: Side, path: &str) -> Result<Option<Result<Bytes>>> {
        side.interpret(path, self.read_small(path, side.max_bytes).await)
    }

    pub(crate) async fn exists(&self, path: &str) -> Result<bool> {
        Ok(if_present(self.store.stat(path).await).context(|| format!("look for '{path}'"))?.is_some())
    }

    /// All entries below `folder`, except files that an OS or tool left behind.
    pub(crate) async fn small_entries(&self, folder: &str) -> Result<Vec<Entry>> {
        let mut entries = self.entries_in(folder, true).await?;
        // Always keep holds, because a valid label may look like the name of such an OS or tool file.
        entries.retain(|entry| {
            self.layout.parse_hold(entry.path()).is_some() || !is_litter(self.layout.below_root(entry.path()))
        });
        Ok(entries)
    }

    /// The objects among [`Repository::small_entries`].
    pub(crate) async fn list_small(&self, folder: &str) -> Result<Vec<ObjectInfo>> {
        let object = |entry| if let Entry::Object(object) = entry { Some(object) } else { None };
        Ok(self.small_entries(folder).await?.into_iter().filter_map(object).collect())
    }

    /// Whether many objects are deleted with one request, and a folder by deleting its objects.
    pub(crate) fn deletes_in_bulk(&self) -> bool {
        !self.purges && !self.store.has_folders()
    }

    pub(crate) async fn delete_all(&self, paths: Vec<String>) -> Result<()> {
        self.delete_counting(paths, &|_| ()).await
    }

    /// Like [`Repository::delete_all`], and tells `deleted` how many more objects are gone.
    pub(crate) async fn delete_counting(&self, paths: Vec<String>, deleted: &(dyn Fn(usize) + Sync)) -> Result<()> {
        let groups = paths.chunks(if self.deletes_in_bulk() { MAX_BATCH_PATHS } else { 1 }).collect();
        concurrently(groups, |group| self.delete_group(group).map_ok(|()| deleted(group.len())).boxed()).await.map(drop)
    }

    async fn delete_group(&self, paths: &[String]) -> Result<()> {
        if let Some(cache) = &self.summary_cache {
            for path in paths.iter().filter(|path| self.layout.label_above(path).is_some()) {
                cache.forget_info(path);
                cache.forget_part(path);
            }
        }
        match paths {
            [path] => self.delete(path.clone(), false).await,
            _ => self.store.delete_many(paths).await.context(|| format!("delete '{}' and others", paths[0])),
        }
    }

    pub(crate) async fn delete(&self, path: String, recursive: bool) -> Result<()> {
        let doing = || format!("delete '{path}'");
        if !self.purges {
            return self.store.delete(&path, recursive).await.context(doing);
        }
        let purged = self.store.purge(&path, recursive).await;
        // A writer that adopted its lock may lack the permissions for versions. Drops and prunes still need them.
        if self.lock_refusal.is_some()
            && self.lock_support == coffer_store::lock::LockSupport::Absent
            && purged.as_ref().is_err_and(|error| matches!(error.kind(), ErrorKind::Denied | ErrorKind::NotSupported))
        {
            return self.store.delete(&path, recursive).await.context(doing);
        }
        // A recursive delete may leave locked versions: callers check visible objects for locks, so these are hidden.
        if purged.context(doing)? == 0 || recursive {
            return Ok(());
        }
        let object = self.layout.parse_snapshot_object(&path).map(|(_, object)| object);
        if object.is_some_and(|object| object.kind != ObjectKind::Drop && !object.is_guard())
            || self.layout.parse_pack(&path).is_some()
        {
            let text = format!("'{path}' is locked by S3 Object Lock: try again after the lock expires");
            return Err(Error::conflict(text).with_reason(Reason::ObjectLocked));
        }
        // Leases and similar objects must disappear even if the bucket's default retention has locked them.
        self.store.delete(&path, false).await.context(doing)
    }
}
