//! A store wrapper that retries transient failures where that is safe.
//!
//! - `get`, `stat`, `list`, `children`, `delete` and the Object Lock calls are idempotent and are retried. An
//!   interrupted body resumes at the failed offset, which is safe because objects are immutable and readers verify what
//!   they read. An interrupted listing restarts and skips the entries already yielded (`listing`).
//! - `put` consumes its body, and a `rename` whose response was lost would fail if repeated. Both are attempted once,
//!   and the caller decides whether to retry.

mod link;
mod listing;

use crate::digest::{BodyDigests, DigestKinds};
use crate::lock::{LockState, LockSupport, Retention};
use crate::{ByteStream, Child, ChildStream, Entry, EntryStream, ObjectInfo, ObjectStream, PutOptions, Store};
use async_trait::async_trait;
use coffer_stdx::error::Reason;
use coffer_stdx::retry::{self, Policy};
use coffer_stdx::{Error, Result};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use link::{StorageLink, observe};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Time limit for retries, so that a waiting caller gets the error promptly. A retry that could not finish within it is
/// not started. Resuming a body may take longer.
const RETRY_DEADLINE: Duration = Duration::from_secs(18);
/// Maximum consecutive interruptions of a body without progress.
const MAX_INTERRUPTIONS: u32 = 3;

/// A store wrapper that retries transient failures.
#[derive(Debug, Clone)]
pub struct Retrying {
    link: Option<StorageLink>,
    inner: Arc<dyn Store>,
    policy: Policy,
}

impl Retrying {
    /// Wraps `inner`, retrying according to `policy`.
    pub fn new(inner: Arc<dyn Store>, policy: Policy) -> Retrying {
        Retrying { inner, policy, link: None }
    }

    /// For a storage that this process reaches without a broker.
    pub(crate) fn direct(inner: Arc<dyn Store>, policy: Policy, location: &str) -> Retrying {
        Retrying { link: Some(StorageLink { location: location.into(), store: Arc::clone(&inner) }), inner, policy }
    }

    async fn retry<T, F: Future<Output = Result<T>>>(&self, attempt: impl FnMut() -> F) -> Result<T> {
        observe(self.link.as_ref(), self.policy.run_within(RETRY_DEADLINE, attempt)).await
    }
}

/// A body being read, with the state needed to resume it.
struct ResumableBody {
    store: Retrying,
    /// How long a chunk may take if the reader has a fallback. Otherwise the store's own timeout applies.
    stall_limit: Option<Duration>,
    path: String,
    rest: Range<u64>,
    body: ByteStream,
    interruptions: u32,
}

impl ResumableBody {
    async fn next(mut self) -> Result<Option<(bytes::Bytes, ResumableBody)>> {
        loop {
            match observe(self.store.link.as_ref(), next_chunk(&mut self.body, self.stall_limit)).await {
                Ok(Some(chunk)) => {
                    self.rest.start += chunk.len() as u64;
                    self.interruptions = 0;
                    return Ok(Some((chunk, self)));
                }
                Ok(None) => return Ok(None),
                // The reader resumes through its fallback.
                Err(error) if self.stall_limit.is_some() && error.reason() == Some(Reason::TransferStalled) => {
                    return Err(error);
                }
                Err(error) if self.interruptions >= MAX_INTERRUPTIONS || !error.kind().is_transient() => {
                    return Err(error);
                }
                Err(error) => {
                    tracing::warn!(path = self.path, at = self.rest.start, %error, "download interrupted; resuming");
                    self.interruptions += 1;
                    let resumed = self.store.policy.run(|| self.store.inner.get(&self.path, Some(self.rest.clone())));
                    self.body =
                        observe(self.store.link.as_ref(), retry::with_fallback(self.stall_limit.is_some(), resumed))
                            .await?;
                }
            }
        }
    }
}

async fn next_chunk(body: &mut ByteStream, limit: Option<Duration>) -> Result<Option<bytes::Bytes>> {
    let Some(limit) = limit else { return body.try_next().await };
    tokio::time::timeout(limit, body.try_next()).await.unwrap_or_else(|_| {
        Err(Error::unavailable(format!("the storage sent no data for {} s", limit.as_secs()))
            .with_reason(Reason::TransferStalled))
    })
}

#[async_trait]
impl Store for Retrying {
    async fn put(&self, path: &str, body: ByteStream, options: PutOptions) -> Result<ObjectInfo> {
        observe(self.link.as_ref(), self.inner.put(path, body, options)).await
    }

    async fn put_metadata(&self, path: &str, body: ByteStream, options: PutOptions) -> Result<ObjectInfo> {
        observe(self.link.as_ref(), self.inner.put_metadata(path, body, options)).await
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
        observe(self.link.as_ref(), self.inner.put_unbuffered(path, body, digests, options)).await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<ByteStream> {
        let body = self.retry(|| self.inner.get(path, range.clone())).await?;
        let reading = ResumableBody {
            store: self.clone(),
            stall_limit: Some(retry::time_limit(Duration::MAX)).filter(|limit| *limit < Duration::MAX),
            path: path.to_owned(),
            rest: range.unwrap_or(0..u64::MAX),
            body,
            interruptions: 0,
        };
        Ok(stream::try_unfold(reading, ResumableBody::next).boxed())
    }

    async fn stat(&self, path: &str) -> Result<ObjectInfo> {
        self.retry(|| self.inner.stat(path)).await
    }

    async fn list(&self, prefix: &str) -> Result<ObjectStream> {
        let (store, prefix) = (self.clone(), prefix.to_owned());
        let list = move || {
            let (store, prefix) = (store.clone(), prefix.clone());
            async move { store.retry(|| store.inner.list(&prefix)).await }.boxed()
        };
        listing::resumable(list, |info| &info.path).await
    }

    async fn children(&self, prefix: &str) -> Result<ChildStream> {
        let (store, prefix) = (self.clone(), prefix.to_owned());
        let list = move || {
            let (store, prefix) = (store.clone(), prefix.clone());
            async move { store.retry(|| store.inner.children(&prefix)).await }.boxed()
        };
        listing::resumable(list, Child::path).await
    }

    async fn entries(&self, prefix: &str, recursive: bool) -> Result<EntryStream> {
        let (store, prefix) = (self.clone(), prefix.to_owned());
        let list = move || {
            let (store, prefix) = (store.clone(), prefix.clone());
            async move { store.retry(|| store.inner.entries(&prefix, recursive)).await }.boxed()
        };
        listing::resumable(list, Entry::path).await
    }

    async fn scan(&self, starts: &[String]) -> Result<EntryStream> {
        let (store, starts) = (self.clone(), Arc::<[String]>::from(starts));
        let list = move || {
            let (store, starts) = (store.clone(), Arc::clone(&starts));
            async move { store.retry(|| store.inner.scan(&starts)).await }.boxed()
        };
        listing::resumable(list, Entry::path).await
    }

    async fn delete_many(&self, paths: &[String]) -> Result<()> {
        self.retry(|| self.inner.delete_many(paths)).await
    }

    fn has_folders(&self) -> bool {
        self.inner.has_folders()
    }

    async fn delete(&self, path: &str, recursive: bool) -> Result<()> {
        self.retry(|| self.inner.delete(path, recursive)).await
    }

    async fn rename(&self, from: &str, to: &str) -> Result<()> {
        self.inner.rename(from, to).await
    }

    async fn lock_state(&self, path: &str) -> Result<LockState> {
        self.retry(|| self.inner.lock_state(path)).await
    }

    async fn lock_support(&self, path: &str) -> Result<LockSupport> {
        self.retry(|| self.inner.lock_support(path)).await
    }

    async fn lock(&self, path: &str, retention: Retention) -> Result<()> {
        self.retry(|| self.inner.lock(path, retention)).await
    }

    async fn purge(&self, path: &str, recursive: bool) -> Result<u64> {
        self.retry(|| self.inner.purge(path, recursive)).await
    }

    fn may_be_mount_point(&self) -> bool {
        self.inner.may_be_mount_point()
    }

    fn take_other_way(&self, tried: usize) -> bool {
        self.inner.take_other_way(tried)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faulty::{Call, Faulty};
    use crate::memory::MemoryStore;
    use crate::{body, read_all};
    use coffer_stdx::{Error, ErrorKind};
    use std::time::Instant;

    const QUICK: Policy = Policy { attempts: 3, first_ms: 1, max_ms: 1 };

    async fn store(fault: impl Fn(&Call<'_>) -> Option<Error> + Send + Sync + 'static) -> Retrying {
        let inner = MemoryStore::new();
        inner.put("a", body::from_bytes("0123456789"), PutOptions::default()).await.unwrap();
        Retrying::new(Arc::new(Faulty::new(Arc::new(inner), fault)), QUICK)
    }

    #[tokio::test]
    async fn transient_read_failures_are_retried_and_writes_are_not() {
        let retrying = store(|call| (call.number % 2 == 1).then(|| Error::unavailable("down"))).await;
        assert_eq!(retrying.stat("a").await.unwrap().bytes, 10);
        assert_eq!(read_all(&retrying, "a", 10).await.unwrap(), "0123456789");
        let put = retrying.put("b", body::from_bytes("x"), PutOptions::default()).await;
        assert_eq!(put.unwrap_err().kind(), ErrorKind::Unavailable);
    }

    #[tokio::test]
    async fn concurrent_retries_are_jittered() {
        const PAUSE_MS: u64 = 600;
        let policy = Policy { attempts: 2, first_ms: PAUSE_MS, max_ms: PAUSE_MS };
        let waits = (0..16).map(|_| async move {
            let busy = store(|call| (call.number == 1).then(|| Error::unavailable("SlowDown"))).await;
            let begun = Instant::now();
            Retrying { policy, ..busy }.stat("a").await.unwrap();
            begun.elapsed().as_millis() as u64
        });
        let waits = futures::future::join_all(waits).await;
        let (first, last) = (waits.iter().min().unwrap(), waits.iter().max().unwrap());
        assert!(*first >= PAUSE_MS / 2 && last - first > PAUSE_MS / 12, "{waits:?}");
    }

    #[tokio::test]
    async fn permanent_failures_are_not_tried_again() {
        let retrying = store(|call| (call.number == 1).then(|| Error::denied("no"))).await;
        assert_eq!(retrying.stat("a").await.unwrap_err().kind(), ErrorKind::Denied);
        retrying.stat("a").await.unwrap();
    }

    #[tokio::test]
    async fn an_interrupted_body_resumes_at_the_failed_offset() {
        let whole = store(|_| None).await;
        let broken = stream::iter([Ok(bytes::Bytes::from("345")), Err(Error::unavailable("reset"))]).boxed();
        let reading = ResumableBody {
            store: Retrying::new(whole.inner, QUICK),
            stall_limit: None,
            path: "a".to_owned(),
            rest: 3..8,
            body: broken,
            interruptions: 0,
        };
        let read: Vec<_> = stream::try_unfold(reading, ResumableBody::next).try_collect().await.unwrap();
        assert_eq!(read, ["345", "67"]);
    }
}
