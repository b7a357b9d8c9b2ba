//! The buckets of the storage service: their objects, Object Lock, damage, and a log of all changes.

use super::clock;
use super::link::Link;
use crate::{lock, planted};
use bytes::Bytes;
use coffer_stdx::{Error, Result};
use coffer_store::lock::{LockState, Retention};
use coffer_store::memory::MemoryStore;
use coffer_store::{ObjectInfo, PutOptions, Store, from_bytes};
use futures::channel::oneshot;
use futures::{FutureExt, TryStreamExt};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

const FOOTER_BYTES: usize = 64;

/// How a bucket misbehaves.
#[derive(Debug, Clone, Default)]
pub(crate) struct Faults {
    /// Requests that fail without effect.
    pub(crate) refused_percent: u64,
    /// Requests that are applied, but answered with an error.
    pub(crate) lost_percent: u64,
    /// Requests that are applied up to `stall_ms` late.
    pub(crate) stalled_percent: u64,
    pub(crate) stall_ms: u64,
    /// The machines whose writes find no space, as under a quota for each user.
    pub(crate) full_for: Vec<Ipv4Addr>,
}

/// Something that Coffer did to an object.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) bucket: String,
    pub(crate) path: String,
    pub(crate) action: Action,
    pub(crate) at_ms: u64,
}

#[derive(Debug)]
pub(crate) enum Action {
    Written(Bytes),
    Locked { until_ms: u64 },
    Removed,
}

/// The locks on the versions of one path.
#[derive(Debug, Default)]
struct Locks {
    current: Option<Retention>,
    /// When the last lock of any version ends, overwritten ones included.
    until_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Bucket {
    pub(super) name: String,
    pub(super) objects: MemoryStore,
    pub(crate) faults: Mutex<Faults>,
    pub(crate) uplink: Link,
    pub(crate) downlink: Link,
    pub(crate) has_object_lock: AtomicBool,
    /// Whether deleting the lease of a backup or copy is refused.
    pub(crate) keeps_leases: AtomicBool,
    /// When each object was last read, not counting a pack's footer.
    pub(crate) reads: Mutex<BTreeMap<String, u64>>,
    locks: Mutex<BTreeMap<String, Locks>>,
    /// The byte of each damaged object that reads wrongly, or `None` if the object is lost.
    damage: Mutex<BTreeMap<String, Option<u64>>>,
}

static BUCKETS: Mutex<BTreeMap<String, Arc<Bucket>>> = Mutex::new(BTreeMap::new());
static CHANGES: Mutex<Vec<Change>> = Mutex::new(Vec::new());
/// Those who wait for the next change.
static WATCHERS: Mutex<Vec<oneshot::Sender<Ipv4Addr>>> = Mutex::new(Vec::new());

/// The changes in all buckets since the last call, oldest first.
pub(crate) fn take_changes() -> Vec<Change> {
    std::mem::take(&mut lock(&CHANGES))
}

/// Waits for `count` changes in any bucket. Returns the machine that made the last, before that has its answer.
pub(crate) async fn after_changes(count: u64) -> Ipv4Addr {
    let mut writer = Ipv4Addr::UNSPECIFIED;
    for _ in 0..count {
        let (sender, changed) = oneshot::channel();
        lock(&WATCHERS).push(sender);
        writer = changed.await.expect("watchers are never discarded");
    }
    writer
}

pub(crate) fn named(name: &str) -> Arc<Bucket> {
    let new = || Arc::new(Bucket { name: name.to_owned(), ..Bucket::default() });
    Arc::clone(lock(&BUCKETS).entry(name.to_owned()).or_insert_with(new))
}

pub(super) fn at_once<T>(call: impl Future<Output = T>) -> T {
    call.now_or_never().expect("a store in memory never waits")
}

impl Bucket {
    pub(crate) fn list(&self, prefix: &str) -> Vec<ObjectInfo> {
        at_once(async { self.objects.list(prefix).await?.try_collect().await }).expect("a valid prefix")
    }

    pub(crate) fn stat(&self, path: &str) -> Result<ObjectInfo> {
        at_once(self.objects.stat(path))
    }

    /// Flips a bit of an object until it is written again.
    pub(crate) fn flip(&self, path: &str, at: u64) {
        lock(&self.damage).insert(path.to_owned(), Some(at));
    }

    /// Gives an object a new modification time, and returns its size.
    pub(crate) fn touch(&self, path: &str) -> Result<u64> {
        Ok(at_once(self.objects.put(path, from_bytes(self.get(path, None)?), PutOptions::default()))?.bytes)
    }

    /// Makes an object vanish, even a locked one.
    pub(crate) fn lose(&self, path: &str) {
        at_once(self.objects.delete(path, false)).expect("a valid path");
        lock(&self.locks).remove(path);
        lock(&self.damage).insert(path.to_owned(), None);
    }

    /// The paths of the objects that have vanished.
    pub(crate) fn lost(&self) -> Vec<String> {
        lock(&self.damage).iter().filter(|(_, at)| at.is_none()).map(|(path, _)| path.clone()).collect()
    }

    pub(crate) fn has_damage(&self) -> bool {
        !lock(&self.damage).is_empty()
    }

    fn changed(&self, path: &str, action: Action, by: Ipv4Addr) {
        let verb = match action {
            Action::Written(_) => "put",
            Action::Locked { .. } => "locked",
            Action::Removed => "deleted",
        };
        tracing::info!("{by} {verb} s3://{}/{path}", self.name);
        if !matches!(action, Action::Locked { .. }) {
            lock(&self.damage).remove(path);
            lock(&self.locks).entry(path.to_owned()).and_modify(|locks| locks.current = None);
        }
        for watcher in lock(&WATCHERS).drain(..) {
            // The watcher may have given up.
            let _ = watcher.send(by);
        }
        lock(&CHANGES).push(Change {
            bucket: self.name.clone(),
            path: path.to_owned(),
            action,
            at_ms: clock::true_ms(),
        });
    }

    pub(crate) fn put(&self, path: &str, bytes: Bytes, options: PutOptions, by: Ipv4Addr) -> Result<ObjectInfo> {
        if lock(&self.faults).full_for.contains(&by) {
            return Err(Error::no_space(format!("put {path}: the bucket is full")));
        }
        let has_it = |other: &Arc<Bucket>| other.stat(&path.replacen(&self.name, &other.name, 1)).is_ok();
        if planted::store::discards(path, lock(&self.damage).contains_key(path), || lock(&BUCKETS).values().any(has_it))
        {
            return Ok(ObjectInfo { path: path.to_owned(), bytes: bytes.len() as u64, modified_ms: clock::true_ms() });
        }
        let stored = at_once(self.objects.put(path, from_bytes(bytes.clone()), options))?;
        self.changed(path, Action::Written(bytes), by);
        Ok(stored)
    }

    pub(crate) fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Vec<u8>> {
        let start = range.as_ref().map_or(0, |range| range.start);
        let chunks: Vec<Bytes> = at_once(async { self.objects.get(path, range).await?.try_collect().await })?;
        let mut bytes = chunks.concat();
        if !path.contains("/packs/") || bytes.len() > FOOTER_BYTES {
            lock(&self.reads).insert(path.to_owned(), clock::true_ms());
        }
        let flipped = lock(&self.damage).get(path).and_then(|at| (*at)?.checked_sub(start));
        if let Some(byte) =
            flipped.filter(|_| !planted::store::hides_flip(path)).and_then(|at| bytes.get_mut(at as usize))
        {
            *byte ^= 1;
        }
        Ok(bytes)
    }

    fn paths(&self, path: &str, recursive: bool) -> Vec<String> {
        let below = if recursive { self.list(path) } else { Vec::new() };
        below.into_iter().chain(self.stat(path)).map(|object| object.path).collect()
    }

    /// Also hides a locked object, as a delete marker does in S3.
    pub(crate) fn delete(&self, path: &str, recursive: bool, by: Ipv4Addr) -> Result<()> {
        if self.keeps_leases.load(Ordering::Relaxed) && path.contains("/leases/backup-") {
            return Err(Error::denied(format!("delete {path}: access denied")));
        }
        let (doomed, content) = (self.paths(path, recursive), self.get(path, None));
        at_once(self.objects.delete(path, recursive))?;
        doomed.iter().for_each(|path| self.changed(path, Action::Removed, by));
        let more =
            |content: Vec<u8>| planted::store::deletes_with(path, &content, self.has_damage(), || self.paths("", true));
        content.ok().and_then(more).map_or(Ok(()), |folder| self.delete(&folder, true, by))
    }

    /// Deletes the objects that have no locked version, and counts the others.
    pub(super) fn purge(&self, path: &str, recursive: bool, by: Ipv4Addr) -> Result<u64> {
        let is_locked =
            |path: &String| lock(&self.locks).get(path).is_some_and(|locks| locks.until_ms > clock::true_ms());
        let (kept, doomed): (Vec<_>, Vec<_>) = self.paths(path, recursive).into_iter().partition(is_locked);
        doomed.iter().try_for_each(|path| self.delete(path, false, by))?;
        Ok(kept.len() as u64)
    }

    pub(super) fn rename(&self, from: &str, to: &str, by: Ipv4Addr) -> Result<()> {
        self.put(to, self.get(from, None)?.into(), PutOptions::default(), by)?;
        self.delete(from, false, by)
    }

    pub(super) fn lock_state(&self, path: &str) -> Result<LockState> {
        if self.has_object_lock.load(Ordering::Relaxed) {
            self.stat(path)?;
        }
        Ok(LockState { retention: lock(&self.locks).get(path).and_then(|locks| locks.current), legal_hold: false })
    }

    /// Never shortens a lock.
    pub(super) fn lock(&self, path: &str, retention: Retention, by: Ipv4Addr) -> Result<()> {
        if !self.has_object_lock.load(Ordering::Relaxed) {
            return Err(Error::not_supported(format!("lock {path}: the bucket has no Object Lock")));
        }
        let until_ms = self.lock_state(path)?.retention.map_or(0, |earlier| earlier.until_ms).max(retention.until_ms);
        if !planted::store::ignores_lock(path) {
            let (current, earlier) = (Some(Retention { until_ms, ..retention }), lock(&self.locks).remove(path));
            lock(&self.locks).insert(
                path.to_owned(),
                Locks { current, until_ms: until_ms.max(earlier.unwrap_or_default().until_ms) },
            );
            self.changed(path, Action::Locked { until_ms }, by);
        }
        Ok(())
    }
}
