//! Bounded listings, reads and deletes that several repository operations share.

use crate::format::layout::{ObjectKind, PackId, PackPrefix};
use crate::format::stray::is_litter;
use crate::repository::Repository;
use bytes::Bytes;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::{Entry, ObjectInfo, read_all};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};

/// Requests in flight per operation.
pub(crate) const PARALLEL: usize = 16;
/// Maximum entries in any folder except the pack folders.
pub(crate) const MAX_SMALL_OBJECTS: usize = 1_000_000;
/// One listing of all packs replaces one listing per job if there are at most this many packs per requested job.
const PACKS_PER_LISTING: usize = 500;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Stat {
    pub(crate) bytes: u64,
    pub(crate) modified_ms: u64,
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

impl Repository {
    pub(crate) async fn read_small(&self, path: &str, limit: u64) -> Result<Bytes> {
        read_all(&*self.store, path, limit).await.context(|| format!("read '{path}'"))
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

    pub(crate) async fn all_packs(&self) -> Result<Packs> {
        Ok(self.packs_below(self.layout.packs(), usize::MAX).await?.unwrap_or_default())
    }

    /// The packs that these jobs wrote.
    pub(crate) async fn packs_of(&self, jobs: &BTreeSet<PackPrefix>) -> Result<Packs> {
        if jobs.len() > 2
            && !self.lists_by_folder
            && let Some(mut packs) = self.packs_below(self.layout.packs(), jobs.len() * PACKS_PER_LISTING).await?
        {
            packs.retain(|pack, _| jobs.contains(&pack.prefix()));
            return Ok(packs);
        }
        self.packs_in(jobs.iter().map(|job| self.layout.job_packs(job)).collect()).await
    }

    pub(crate) async fn packs_in(&self, folders: Vec<String>) -> Result<Packs> {
        let listed = concurrently(folders, |folder| self.packs_below(folder, usize::MAX).boxed()).await?;
        Ok(listed.into_iter().flatten().flatten().collect())
    }

    /// Lists the packs below `folder`; `None` if there are more than `limit`.
    async fn packs_below(&self, folder: String, limit: usize) -> Result<Option<Packs>> {
        let mut listing = self.store.entries(&folder, true).await.context(|| format!("list '{folder}'"))?;
        let mut packs = Packs::new();
        while let Some(entry) = listing.try_next().await.context(|| format!("list '{folder}'"))? {
            let Entry::Object(object) = entry else { continue };
            if packs.len() == limit {
                return Ok(None);
            }
            packs.extend(self.layout.parse_pack(&object.path).map(|pack| (pack, Stat::from(&object))));
        }
        Ok(Some(packs))
    }

    pub(crate) async fn delete_all(&self, paths: Vec<String>) -> Result<()> {
        concurrently(paths, |path| self.delete(path, false).boxed()).await.map(drop)
    }

    pub(crate) async fn delete(&self, path: String, recursive: bool) -> Result<()> {
        let doing = || format!("delete '{path}'");
        if !self.purges {
            return self.store.delete(&path, recursive).await.context(doing);
        }
        // A recursive delete may leave locked versions: callers check visible objects for locks, so these are hidden.
        if self.store.purge(&path, recursive).await.context(doing)? == 0 || recursive {
            return Ok(());
        }
        let object = self.layout.parse_snapshot_object(&path).map(|(_, object)| object);
        if object.is_some_and(|object| object.kind != ObjectKind::Drop && !object.is_guard())
            || self.layout.parse_pack(&path).is_some()
        {
            return Err(Error::conflict(format!(
                "'{path}' is locked by S3 Object Lock: try again after the lock expires"
            )));
        }
        // Leases and similar objects must disappear even if the bucket's default retention has locked them.
        self.store.delete(&path, false).await.context(doing)
    }
}
