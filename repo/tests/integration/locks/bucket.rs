//! A bucket with Object Lock that, like Ceph, never changes the mode of a lock. It keeps only current versions.

use async_trait::async_trait;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use coffer_store::lock::{LockMode, LockState, LockSupport, Retention};
use coffer_store::memory::MemoryStore;
use coffer_store::{ByteStream, ChildStream, ObjectInfo, ObjectStream, PutOptions, Store};
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;

pub(super) const HOUR_MS: u64 = 3_600_000;

#[derive(Debug, Default)]
pub(super) struct Bucket {
    objects: MemoryStore,
    pub(super) settings: Mutex<Settings>,
    locks: Mutex<BTreeMap<String, Retention>>,
    decayed: Mutex<Vec<String>>,
    /// The path of every version that was written.
    written: Mutex<Vec<String>>,
    /// The path of every read, of every request about a lock, and of every listing.
    requests: Mutex<Vec<(Request, String)>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    Read,
    Lock,
    List,
}

#[derive(Debug, Default)]
pub(super) struct Settings {
    /// Listings are sorted and have no real folders, and each version seems a minute older than it is.
    pub(super) is_like_s3: bool,
    pub(super) has_default_retention: bool,
    pub(super) hides_locks: bool,
    /// Objects with this in their path cannot be locked.
    pub(super) refused: Option<&'static str>,
    /// Objects with this in their path have an older version that is locked.
    pub(super) locked_before: Option<&'static str>,
}

impl Bucket {
    /// The locks of the objects with `part` in their path.
    pub(super) fn locks(&self, part: &str) -> BTreeMap<String, Retention> {
        let mut locks = self.locks.lock().unwrap().clone();
        locks.retain(|path, _| path.contains(part));
        locks
    }

    /// Ends the locks of the objects with `part` in their path, as an administrator can in governance mode.
    pub(super) fn lift(&self, part: &str) {
        self.locks.lock().unwrap().retain(|path, _| !path.contains(part));
    }

    /// Makes an object read as zeros, without showing that in listings.
    pub(super) fn decay(&self, path: &str) {
        self.decayed.lock().unwrap().push(path.to_owned());
    }

    /// The requests since the last call.
    pub(super) fn take_requests(&self) -> Vec<(Request, String)> {
        std::mem::take(&mut self.requests.lock().unwrap())
    }

    fn note(&self, request: Request, path: &str) {
        self.requests.lock().unwrap().push((request, path.to_owned()));
    }

    pub(super) fn writes(&self, part: &str) -> usize {
        self.written.lock().unwrap().iter().filter(|path| path.contains(part)).count()
    }
}

#[async_trait]
impl Store for Bucket {
    fn may_be_mount_point(&self) -> bool {
        false
    }

    fn has_folders(&self) -> bool {
        !self.settings.lock().unwrap().is_like_s3
    }

    async fn put(&self, path: &str, body: ByteStream, options: PutOptions) -> Result<ObjectInfo> {
        let stored = self.objects.put(path, body, options).await?;
        self.written.lock().unwrap().push(path.to_owned());
        self.locks.lock().unwrap().remove(path);
        if self.settings.lock().unwrap().has_default_retention {
            let retention = Retention { mode: LockMode::Governance, until_ms: now_ms() + HOUR_MS };
            self.locks.lock().unwrap().insert(path.to_owned(), retention);
        }
        Ok(stored)
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<ByteStream> {
        self.note(Request::Read, path);
        let is_decayed = self.decayed.lock().unwrap().iter().any(|other| other == path);
        let body = self.objects.get(path, range).await?;
        Ok(body.map_ok(move |chunk| if is_decayed { vec![0; chunk.len()].into() } else { chunk }).boxed())
    }

    async fn stat(&self, path: &str) -> Result<ObjectInfo> {
        self.objects.stat(path).await
    }

    async fn list(&self, prefix: &str) -> Result<ObjectStream> {
        self.note(Request::List, prefix);
        let age_ms = if self.has_folders() { 0 } else { 60_000 };
        let aged = move |object: ObjectInfo| ObjectInfo { modified_ms: object.modified_ms - age_ms, ..object };
        Ok(self.objects.list(prefix).await?.map_ok(aged).boxed())
    }

    async fn children(&self, prefix: &str) -> Result<ChildStream> {
        self.objects.children(prefix).await
    }

    /// Adds a delete marker, which hides even a locked object.
    async fn delete(&self, path: &str, recursive: bool) -> Result<()> {
        self.locks.lock().unwrap().remove(path);
        self.objects.delete(path, recursive).await
    }

    async fn rename(&self, from: &str, to: &str) -> Result<()> {
        self.objects.rename(from, to).await
    }

    async fn lock_state(&self, path: &str) -> Result<LockState> {
        self.note(Request::Lock, path);
        self.objects.stat(path).await?;
        let is_visible = !self.settings.lock().unwrap().hides_locks;
        Ok(LockState {
            retention: self.locks.lock().unwrap().get(path).copied().filter(|_| is_visible),
            legal_hold: false,
        })
    }

    async fn lock_support(&self, path: &str) -> Result<LockSupport> {
        self.objects.stat(path).await?;
        Ok(if self.settings.lock().unwrap().hides_locks { LockSupport::Hidden } else { LockSupport::Visible })
    }

    async fn lock(&self, path: &str, retention: Retention) -> Result<()> {
        self.note(Request::Lock, path);
        self.objects.stat(path).await?;
        if self.settings.lock().unwrap().refused.is_some_and(|part| path.contains(part)) {
            return Err(Error::denied("the bucket's policy forbids it"));
        }
        let mut locks = self.locks.lock().unwrap();
        let lock = locks.entry(path.to_owned()).or_insert(retention);
        lock.until_ms = lock.until_ms.max(retention.until_ms);
        Ok(())
    }

    async fn purge(&self, path: &str, recursive: bool) -> Result<u64> {
        if self.locks.lock().unwrap().get(path).is_some_and(|lock| lock.until_ms > now_ms())
            || self.settings.lock().unwrap().locked_before.is_some_and(|part| path.contains(part))
        {
            return Ok(1);
        }
        self.delete(path, recursive).await.map(|()| 0)
    }
}
