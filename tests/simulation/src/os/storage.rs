//! An object storage service with buckets such as `s3://safe`.
//!
//! A request that has been sent is applied when it arrives, even if its sender has given up or crashed by then.

use super::bucket::{self, Bucket, at_once};
use super::events::{self, OUTSIDE, Pid};
use super::network::{self, Segment};
use crate::{lock, random};
use async_trait::async_trait;
use bytes::Bytes;
use coffer_stdx::error::Reason;
use coffer_stdx::{Error, Result, retry};
use coffer_store::lock::{LockState, LockSupport, Retention};
use coffer_store::{ByteStream, ChildStream, ObjectInfo, ObjectStream, PutOptions, Store, from_bytes};
use futures::TryStreamExt;
use futures::channel::oneshot;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// How long a client waits for an answer.
const TIMEOUT_MS: u64 = 30_000;
/// `s3://safe-reader` is the bucket `safe` for READ ONLY repositories. A write through it fails the seed.
pub(crate) const READER: &str = "-reader";

pub(super) fn open(location: &str) -> Result<Arc<dyn Store>> {
    let name = location.strip_prefix("s3://").map(|name| name.trim_end_matches('/')).filter(|name| !name.contains('/'));
    let name = name.ok_or_else(|| Error::invalid(format!("location '{location}' is not a simulated bucket")))?;
    let (bucket, is_reader) = (bucket::named(name.trim_end_matches(READER)), name.ends_with(READER));
    Ok(Arc::new(Client { bucket, owner: events::running(), is_reader }))
}

#[derive(Debug)]
struct Client {
    bucket: Arc<Bucket>,
    owner: Pid,
    is_reader: bool,
}

impl Client {
    fn writer(&self, path: &str) -> Ipv4Addr {
        assert!(!self.is_reader, "read only: {path} is changed through a READ ONLY repository");
        self.owner.machine
    }

    async fn request<T: Send + 'static>(
        &self,
        path: &str,
        apply: impl FnOnce(&Bucket, &str) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.transfer(path, 0, |_| 0, apply).await
    }

    /// A request with a body of `bytes`, whose answer has a body of `answer_bytes`.
    async fn transfer<T: Send + 'static>(
        &self,
        path: &str,
        bytes: usize,
        answer_bytes: fn(&T) -> usize,
        apply: impl FnOnce(&Bucket, &str) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (bucket, owner, path, (sender, answer)) =
            (Arc::clone(&self.bucket), self.owner, path.to_owned(), oneshot::channel());
        let (faults, random) = (lock(&bucket.faults).clone(), &random::SYSTEM);
        let delay_ms = random.between(0, if random.percent(faults.stalled_percent) { faults.stall_ms } else { 8 });
        let serve = move || {
            let result = match (random.percent(faults.refused_percent), random.percent(faults.lost_percent)) {
                (true, _) => Err(Error::unavailable(format!("{path}: 503 Service Unavailable"))),
                (false, true) => apply(&bucket, &path).and(Err(Error::unavailable(format!("{path}: no answer")))),
                (false, false) => apply(&bucket, &path),
            };
            let answer = Segment { bytes: result.as_ref().map_or(0, answer_bytes), is_from_client: false };
            network::transmit(OUTSIDE.machine, owner.machine, answer, move || {
                if sender.send(result).is_ok() {
                    events::make_ready(owner);
                }
            });
        };
        network::transmit(owner.machine, OUTSIDE.machine, Segment { bytes, is_from_client: true }, move || {
            events::after(delay_ms, serve)
        });
        match tokio::time::timeout(retry::time_limit(std::time::Duration::from_millis(TIMEOUT_MS)), answer).await {
            Ok(answer) => answer.expect("every request is answered"),
            Err(_) => Err(Error::timeout(format!("s3://{} did not answer", self.bucket.name))
                .with_reason(Reason::TransferStalled)),
        }
    }
}

#[async_trait]
impl Store for Client {
    async fn put(&self, path: &str, body: ByteStream, options: PutOptions) -> Result<ObjectInfo> {
        let (bytes, by) = (body.try_collect::<Vec<Bytes>>().await?.concat(), self.writer(path));
        self.bucket.uplink.carry(path, bytes.len() as u64).await;
        self.transfer(path, bytes.len(), |_| 0, move |bucket, path| bucket.put(path, bytes.into(), options, by)).await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<ByteStream> {
        let whole = || self.bucket.stat(path).map_or(0, |object| object.bytes);
        self.bucket.downlink.carry(path, range.as_ref().map_or_else(whole, |range| range.end - range.start)).await;
        self.transfer(path, 0, Vec::len, move |bucket, path| bucket.get(path, range)).await.map(from_bytes)
    }

    async fn stat(&self, path: &str) -> Result<ObjectInfo> {
        self.request(path, Bucket::stat).await
    }

    async fn list(&self, prefix: &str) -> Result<ObjectStream> {
        self.request(prefix, |bucket, prefix| at_once(bucket.objects.list(prefix))).await
    }

    async fn children(&self, prefix: &str) -> Result<ChildStream> {
        self.request(prefix, |bucket, prefix| at_once(bucket.objects.children(prefix))).await
    }

    async fn delete(&self, path: &str, recursive: bool) -> Result<()> {
        let by = self.writer(path);
        self.request(path, move |bucket, path| bucket.delete(path, recursive, by)).await
    }

    async fn rename(&self, from: &str, to: &str) -> Result<()> {
        let (to, by) = (to.to_owned(), self.writer(to));
        self.request(from, move |bucket, from| bucket.rename(from, &to, by)).await
    }

    async fn lock_state(&self, path: &str) -> Result<LockState> {
        self.request(path, Bucket::lock_state).await
    }

    async fn lock_support(&self, _: &str) -> Result<LockSupport> {
        Ok(if self.bucket.has_object_lock.load(Ordering::Relaxed) { LockSupport::Visible } else { LockSupport::Absent })
    }

    async fn lock(&self, path: &str, retention: Retention) -> Result<()> {
        let by = self.writer(path);
        self.request(path, move |bucket, path| bucket.lock(path, retention, by)).await
    }

    async fn purge(&self, path: &str, recursive: bool) -> Result<u64> {
        let by = self.writer(path);
        self.request(path, move |bucket, path| bucket.purge(path, recursive, by)).await
    }

    fn has_folders(&self) -> bool {
        false
    }

    fn may_be_mount_point(&self) -> bool {
        false
    }
}
