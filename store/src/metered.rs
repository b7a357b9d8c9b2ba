//! A store wrapper that counts requests in [`crate::requests`], and reports each answer as [`progress`].
//!
//! The process that asks does the counting, also through a broker, so it derives the requests from each call and its
//! result. It does not see the retries below it.

use crate::digest::{BodyDigests, DigestKinds};
use crate::lock::{LockState, LockSupport, Retention};
use crate::requests::{Activity, Counters, Kind};
use crate::s3::MAX_SINGLE_REQUEST_BYTES;
use crate::s3::parts::MIN_PART_BYTES;
use crate::{ByteStream, ChildStream, Entry, EntryStream, ObjectInfo, ObjectStream, PutOptions, Store};
use async_trait::async_trait;
use coffer_stdx::{ErrorKind, Result, progress};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use std::ops::Range;
use std::sync::Arc;
use std::task::Poll;

/// The entries in a page of an S3 listing.
const PAGE_ENTRIES: u64 = 1_000;

type Items<T> = BoxStream<'static, Result<T>>;

/// Counts the requests to `store` for `repository`. Those outside any [`Activity::scope`] belong to `activity`.
pub fn wrap(store: Arc<dyn Store>, repository: &str, activity: Activity) -> Arc<dyn Store> {
    Arc::new(Metered { inner: store, counters: Counters::of(repository), activity })
}

struct Metered {
    inner: Arc<dyn Store>,
    counters: Arc<Counters>,
    activity: Activity,
}

impl std::fmt::Debug for Metered {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.inner.fmt(f)
    }
}

/// Reports progress unless the storage failed.
fn answered<T>(outcome: Result<T>) -> Result<T> {
    if outcome.as_ref().err().is_none_or(|error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::AlreadyExists))
    {
        progress::report();
    }
    outcome
}

/// Reports each item as progress, and also the end, which is the only answer to an empty listing.
fn reporting<T: 'static>(mut items: Items<T>) -> Items<T> {
    Box::pin(stream::poll_fn(move |context| {
        let item = futures::ready!(items.poll_next_unpin(context));
        Poll::Ready(answered(item.transpose()).transpose())
    }))
}

impl Metered {
    fn count(&self, kind: Kind, count: u64) {
        self.counters.add(self.activity.unless_scoped(), kind, count);
    }

    /// Counts requests that only an object storage needs.
    fn count_extra(&self, kind: Kind, count: u64) {
        if !self.inner.has_folders() {
            self.count(kind, count);
        }
    }

    fn count_put(&self, options: PutOptions) {
        self.count(Kind::Put, 1);
        self.count_extra(Kind::Head, options.create_new.into());
    }

    /// Counts the parts and the completion of a multipart upload.
    fn count_parts(&self, stored: &ObjectInfo) {
        let parts = stored.bytes.div_ceil(MIN_PART_BYTES as u64);
        if parts > 1 {
            self.count_extra(Kind::Put, parts + 1);
        }
    }

    /// Counts the pages after the first. `entries` merges several `listings`, and `listing_of` numbers an entry's.
    fn paged<T: 'static>(
        &self,
        entries: Items<T>,
        listings: usize,
        listing_of: impl Fn(&T) -> usize + Send + 'static,
    ) -> Items<T> {
        let (counters, activity) = (Arc::clone(&self.counters), self.activity.unless_scoped());
        let mut lengths = vec![0_u64; listings];
        reporting(Box::pin(entries.inspect_ok(move |entry| {
            let Some(length) = lengths.get_mut(listing_of(entry)) else { return };
            *length += 1;
            if *length > PAGE_ENTRIES && *length % PAGE_ENTRIES == 1 {
                counters.add(activity, Kind::List, 1);
            }
        })))
    }
}

#[async_trait]
#[warn(clippy::missing_trait_methods)]
impl Store for Metered {
    async fn put(&self, path: &str, body: ByteStream, options: PutOptions) -> Result<ObjectInfo> {
        self.count_put(options);
        answered(self.inner.put(path, body, options).await).inspect(|stored| self.count_parts(stored))
    }

    async fn put_metadata(&self, path: &str, body: ByteStream, options: PutOptions) -> Result<ObjectInfo> {
        self.count_put(options);
        answered(self.inner.put_metadata(path, body, options).await).inspect(|stored| self.count_parts(stored))
    }

    async fn required_digests(&self) -> Result<Option<DigestKinds>> {
        self.inner.required_digests().await
    }

    async fn put_unbuffered(
        &self,
        path: &str,
        body: ByteStream,
        digests: BodyDigests,
        options: PutOptions,
    ) -> Result<ObjectInfo> {
        self.count_put(options);
        let stored = answered(self.inner.put_unbuffered(path, body, digests, options).await)?;
        if stored.bytes > MAX_SINGLE_REQUEST_BYTES {
            self.count_parts(&stored);
        }
        Ok(stored)
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<ByteStream> {
        self.count(if range.as_ref().is_some_and(Range::is_empty) { Kind::Head } else { Kind::Get }, 1);
        answered(self.inner.get(path, range).await).map(reporting)
    }

    async fn stat(&self, path: &str) -> Result<ObjectInfo> {
        self.count(Kind::Head, 1);
        // A HEAD has no body that says who did not find the object, so a GET confirms it.
        answered(self.inner.stat(path).await)
            .inspect_err(|error| self.count_extra(Kind::Get, (error.kind() == ErrorKind::NotFound).into()))
    }

    async fn list(&self, prefix: &str) -> Result<ObjectStream> {
        self.count(Kind::List, 1);
        Ok(self.paged(self.inner.list(prefix).await?, 1, |_| 0))
    }

    async fn children(&self, prefix: &str) -> Result<ChildStream> {
        self.count(Kind::List, 1);
        Ok(self.paged(self.inner.children(prefix).await?, 1, |_| 0))
    }

    async fn entries(&self, prefix: &str, recursive: bool) -> Result<EntryStream> {
        self.count(Kind::List, 1);
        Ok(self.paged(self.inner.entries(prefix, recursive).await?, 1, |_| 0))
    }

    async fn scan(&self, starts: &[String]) -> Result<EntryStream> {
        self.count(Kind::List, starts.len() as u64);
        let (entries, mut sorted) = (self.inner.scan(starts).await?, starts.to_vec());
        sorted.sort_unstable();
        let start_of =
            move |entry: &Entry| sorted.partition_point(|start| start.as_str() <= entry.path()).saturating_sub(1);
        Ok(self.paged(entries, starts.len(), start_of))
    }

    async fn delete_many(&self, paths: &[String]) -> Result<()> {
        self.count(Kind::Delete, if self.inner.has_folders() { paths.len() } else { paths.len().min(1) } as u64);
        answered(self.inner.delete_many(paths).await)
    }

    async fn delete(&self, path: &str, recursive: bool) -> Result<()> {
        self.count(Kind::Delete, 1);
        self.count_extra(Kind::List, recursive.into());
        self.count_extra(Kind::Delete, recursive.into());
        answered(self.inner.delete(path, recursive).await)
    }

    async fn rename(&self, from: &str, to: &str) -> Result<()> {
        self.count(Kind::Put, 1);
        self.count_extra(Kind::Head, 1);
        self.count_extra(Kind::Delete, 1);
        answered(self.inner.rename(from, to).await)
    }

    async fn lock_state(&self, path: &str) -> Result<LockState> {
        self.count_extra(Kind::Head, 1);
        answered(self.inner.lock_state(path).await)
    }

    async fn lock_support(&self, path: &str) -> Result<LockSupport> {
        self.count_extra(Kind::Get, 1);
        answered(self.inner.lock_support(path).await)
    }

    async fn lock(&self, path: &str, retention: Retention) -> Result<()> {
        self.count_extra(Kind::Put, 1);
        answered(self.inner.lock(path, retention).await)
    }

    async fn purge(&self, path: &str, recursive: bool) -> Result<u64> {
        self.count(Kind::Delete, 1);
        self.count_extra(Kind::List, 1);
        answered(self.inner.purge(path, recursive).await)
    }

    fn has_folders(&self) -> bool {
        self.inner.has_folders()
    }

    fn take_other_way(&self, tried: usize) -> bool {
        self.inner.take_other_way(tried)
    }

    fn may_be_mount_point(&self) -> bool {
        self.inner.may_be_mount_point()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryStore;
    use crate::{from_bytes, requests};
    use coffer_stdx::{Error, retry};
    use std::time::Duration;
    use tokio::time::sleep;

    const SECOND: Duration = Duration::from_secs(1);

    /// A store with 1,000 objects in `a`, 1,001 in `b` and 1 in `c`.
    async fn filled(repository: &str) -> Arc<dyn Store> {
        let store = wrap(Arc::new(MemoryStore::new()), repository, Activity::Backup);
        for (folder, objects) in [("a", 1_000), ("b", 1_001), ("c", 1)] {
            for number in 0..objects {
                store.put(&format!("{folder}/{number}"), from_bytes("x"), PutOptions::default()).await.unwrap();
            }
        }
        store
    }

    #[tokio::test]
    async fn listings_count_per_page_for_the_innermost_activity() {
        let store = filled("pages").await;
        Activity::Verify.scope(Activity::Audit.scope(store.list(""))).await.unwrap().count().await;
        Activity::Index.scope(store.scan(&["c/", "a/", "b/"].map(String::from))).await.unwrap().count().await;
        let mut found = Vec::new();
        requests::for_each(|[repository, kind, activity], count| {
            found.extend((repository == "pages" && count > 0).then(|| format!("{activity} {kind} {count}")));
        });
        assert_eq!(found, ["backup put 2002", "audit list 3", "index list 4"]);
    }

    #[tokio::test(start_paused = true)]
    async fn answers_and_entries_restart_a_deadline_but_errors_do_not() {
        let (store, late) = (filled("deadlines").await, || Error::timeout("late"));
        let list = async || Ok(store.list("a").await?.then(|_| sleep(SECOND)).count().await);
        assert_eq!(retry::unless_stalled(2 * SECOND, late, list()).await, Ok(1_000));
        assert_eq!(retry::within(2 * SECOND, late, list()).await, Err(late()));
        for (path, expected) in [("a/1", Ok(())), ("missing", Ok(())), ("../refused", Err(late()))] {
            let asking = async {
                for _ in 0..10 {
                    sleep(SECOND).await;
                    drop(store.stat(path).await);
                }
                Ok(())
            };
            assert_eq!(retry::unless_stalled(2 * SECOND, late, asking).await, expected, "{path}");
        }
    }
}
