//! A bucket with Object Lock that, like Ceph, never changes the mode of a lock. It keeps only current versions.

use async_trait::async_trait;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use coffer_store::lock::{LockMode, LockState, LockSupport, Retention};
use coffer_store::memory::MemoryStore;
use coffer_store::{ByteStream, ChildStream, ObjectInfo, ObjectStream, PutOptions, Store};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;

pub(super) const HOUR_MS: u64 = 3_600_000;

#[derive(Debug, Default)]
pub(super) struct Bucket {
    objects: MemoryStore,
    pub(super) settings: Mutex<Settings>,
    locks: Mutex<BTreeMap<String, Retention>>,
    /// The path of every version that was written.
    written: Mutex<Vec<String>>,
}

#[derive(Debug, Default)]
pub(super) struct Settings {
    pub(super) has_default_retention: bool,
    pub(super) hides_locks: bool,
    /// Objects with this in their path cannot be locked.
    pub(super) refused: Option<&'static str>,
}

impl Bucket {
    /// The locks of the objects with `part` in their path.
    pub(super) fn locks(&self, part: &str) -> BTreeMap<String, Retention> {
        let mut locks = self.locks.lock().unwrap().clone();
        locks.retain(|path, _| path.contains(part));
        locks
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
        self.objects.get(path, range).await
    }

    async fn stat(&self, path: &str) -> Result<ObjectInfo> {
        self.objects.stat(path).await
    }

    async fn list(&self, prefix: &str) -> Result<ObjectStream> {
        self.objects.list(prefix).await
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
        if self.locks.lock().unwrap().get(path).is_some_and(|lock| lock.until_ms > now_ms()) {
            return Ok(1);
        }
        self.delete(path, recursive).await.map(|()| 0)
    }
}
