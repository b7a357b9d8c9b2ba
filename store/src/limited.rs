//! A store wrapper that applies one or more rate limits to object bodies.

use crate::digest::{BodyDigests, DigestKinds};
use crate::lock::{LockState, LockSupport, Retention};
use crate::rate::Pair;
use crate::{ByteStream, ChildStream, EntryStream, ObjectInfo, ObjectStream, PutOptions, Store};
use async_trait::async_trait;
use coffer_stdx::Result;
use futures::{StreamExt, TryStreamExt};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A rate-limited store.
#[derive(Debug)]
pub struct Limited {
    inner: Arc<dyn Store>,
    limits: Arc<[Arc<Pair>]>,
    download_delay: fn(u64) -> Duration,
}

impl Limited {
    /// Wraps `inner` so that every body is subject to all of `limits`.
    pub fn new(inner: Arc<dyn Store>, limits: impl IntoIterator<Item = Arc<Pair>>) -> Limited {
        Limited { inner, limits: limits.into_iter().collect(), download_delay: |_| Duration::ZERO }
    }

    /// Also holds each downloaded chunk back for as long as `download_delay` says, given its size.
    pub fn with_download_delay(self, download_delay: fn(u64) -> Duration) -> Limited {
        Limited { download_delay, ..self }
    }

    fn paced_upload(&self, body: ByteStream) -> ByteStream {
        let limits = Arc::clone(&self.limits);
        let paced = body.and_then(move |chunk| {
            let limits = Arc::clone(&limits);
            async move {
                for limit in limits.iter() {
                    limit.upload.take(chunk.len() as u64).await;
                }
                Ok(chunk)
            }
        });
        paced.boxed()
    }
}

#[async_trait]
#[warn(clippy::missing_trait_methods)]
impl Store for Limited {
    fn take_other_way(&self, tried: usize) -> bool {
        self.inner.take_other_way(tried)
    }

    fn may_be_mount_point(&self) -> bool {
        self.inner.may_be_mount_point()
    }

    async fn put(&self, path: &str, body: ByteStream, options: PutOptions) -> Result<ObjectInfo> {
        self.inner.put(path, self.paced_upload(body), options).await
    }

    async fn put_metadata(&self, path: &str, body: ByteStream, options: PutOptions) -> Result<ObjectInfo> {
        self.inner.put_metadata(path, self.paced_upload(body), options).await
    }

    async fn required_digests(&self) -> Result<Option<DigestKinds>> {
        // Pacing an unbuffered body leaves its connection idle, and services close idle connections.
        if self.limits.iter().any(|limit| limit.upload.per_second() > 0) {
            return Ok(None);
        }
        self.inner.required_digests().await
    }

    async fn put_unbuffered(
        &self,
        path: &str,
        body: ByteStream,
        digests: BodyDigests,
        options: PutOptions,
    ) -> Result<ObjectInfo> {
        self.inner.put_unbuffered(path, self.paced_upload(body), digests, options).await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<ByteStream> {
        let (limits, download_delay) = (Arc::clone(&self.limits), self.download_delay);
        let paced = self.inner.get(path, range).await?.and_then(move |chunk| {
            let limits = Arc::clone(&limits);
            async move {
                for limit in limits.iter() {
                    limit.download.take(chunk.len() as u64).await;
                }
                if let Some(delay) = Some(download_delay(chunk.len() as u64)).filter(|delay| !delay.is_zero()) {
                    tokio::time::sleep(delay).await;
                }
                Ok(chunk)
            }
        });
        Ok(paced.boxed())
    }

    async fn stat(&self, path: &str) -> Result<ObjectInfo> {
        self.inner.stat(path).await
    }

    async fn list(&self, prefix: &str) -> Result<ObjectStream> {
        self.inner.list(prefix).await
    }

    async fn children(&self, prefix: &str) -> Result<ChildStream> {
        self.inner.children(prefix).await
    }

    async fn entries(&self, prefix: &str, recursive: bool) -> Result<EntryStream> {
        self.inner.entries(prefix, recursive).await
    }

    async fn scan(&self, starts: &[String]) -> Result<EntryStream> {
        self.inner.scan(starts).await
    }

    async fn delete_many(&self, paths: &[String]) -> Result<()> {
        self.inner.delete_many(paths).await
    }

    fn has_folders(&self) -> bool {
        self.inner.has_folders()
    }

    async fn delete(&self, path: &str, recursive: bool) -> Result<()> {
        self.inner.delete(path, recursive).await
    }

    async fn rename(&self, from: &str, to: &str) -> Result<()> {
        self.inner.rename(from, to).await
    }

    async fn lock_state(&self, path: &str) -> Result<LockState> {
        self.inner.lock_state(path).await
    }

    async fn lock_support(&self, path: &str) -> Result<LockSupport> {
        self.inner.lock_support(path).await
    }

    async fn lock(&self, path: &str, retention: Retention) -> Result<()> {
        self.inner.lock(path, retention).await
    }

    async fn purge(&self, path: &str, recursive: bool) -> Result<u64> {
        self.inner.purge(path, recursive).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryStore;
    use crate::{from_bytes, read_all};
    use std::time::Duration;

    #[tokio::test]
    async fn bodies_wait_for_every_limit_in_their_direction() {
        let limits: [Arc<Pair>; 2] = Default::default();
        let store = Arc::new(Limited::new(Arc::new(MemoryStore::new()), limits.clone()));
        store.put("a", from_bytes("abc"), PutOptions::default()).await.unwrap();
        // The first chunk passes immediately; later chunks wait until the limit has covered its size.
        limits[1].set(1, 0);
        store.put("b", from_bytes(vec![0; 1 << 20]), PutOptions::default()).await.unwrap();
        assert_eq!(read_all(&*store, "a", 3).await.unwrap(), "abc");
        let waiting = Arc::clone(&store);
        let mut put =
            tokio::spawn(async move { waiting.put("c", from_bytes("x"), PutOptions::default()).await.map(|_| ()) });
        assert!(tokio::time::timeout(Duration::from_millis(20), &mut put).await.is_err());
        limits[1].set(0, 0);
        tokio::time::timeout(Duration::from_secs(30), put).await.unwrap().unwrap().unwrap();
    }
}
