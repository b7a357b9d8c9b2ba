//! S3 Object Lock for snapshots.
//!
//! A backup locks its objects when it commits, so a failed upload leaves nothing locked. It extends the locks of the packs
//! that it reuses, and locks its info last: a locked info implies that everything it needs is locked at least as long.
//!
//! `__repo_info` is locked with every snapshot. Removers read its lock to learn that the repository uses Object Lock, so a
//! cluster that attached without the property does not hide locked objects behind delete markers either.

use crate::garbage::Garbage;
use crate::info::SnapshotInfo;
use crate::layout::{ObjectKind, PackId, SnapshotId, SnapshotObject, timestamp_text};
use crate::objects::{concurrently, if_present};
use crate::repository::{ObjectLock, Repository};
use crate::unlock::read_keys;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::lock::{LockMode, LockState, Retention};
use coffer_store::{PutOptions, Store, from_bytes};
use futures::FutureExt;

/// Garbage that cannot be deleted yet, each with a description of its lock.
#[derive(Debug, Default)]
pub(crate) struct Locked {
    /// With their sizes.
    pub(crate) packs: Vec<(PackId, u64, String)>,
    pub(crate) objects: Vec<(SnapshotId, SnapshotObject, String)>,
}

impl Locked {
    pub(crate) fn len(&self) -> usize {
        self.packs.len() + self.objects.len()
    }
}

/// Proves that a location supports Object Lock with these credentials, and leaves nothing behind that is locked.
/// S3 refuses a date in the past, so the probe is locked for `PROBE_LOCK_MS` and deleted afterwards.
pub async fn probe_object_lock(store: &dyn Store, name: &str) -> Result<()> {
    const PROBE_LOCK_MS: u64 = 4_000;
    const POLL: std::time::Duration = std::time::Duration::from_millis(500);
    const POLLS: u32 = 12;
    let path = crate::Layout::new(name)?.probe(&uuid::Uuid::new_v4().simple().to_string());
    store.put(&path, from_bytes("probe"), PutOptions::default()).await.context(|| format!("write '{path}'"))?;
    let locked = async {
        let until_ms = store.stat(&path).await?.modified_ms + PROBE_LOCK_MS;
        store.lock(&path, Retention { mode: LockMode::Governance, until_ms }).await?;
        store.lock_state(&path).await?.retention.map(drop).ok_or_else(|| {
            Error::not_supported(
                "the storage does not show the lock that it accepted; the keys need s3:GetObjectRetention",
            )
        })
    };
    if let Err(error) = locked.await {
        store.delete(&path, false).await.context(|| format!("delete '{path}'"))?;
        return Err(error).context(|| "Object Lock cannot be used");
    }
    for _ in 0..POLLS {
        if store.purge(&path, false).await.context(|| "Object Lock cannot be used")? == 0 {
            return Ok(());
        }
        tokio::time::sleep(POLL).await;
    }
    // The bucket's default retention holds it.
    store.delete(&path, false).await.context(|| format!("delete '{path}'"))
}

impl Repository {
    /// Locks the snapshots that this handle commits.
    pub fn with_object_lock(mut self, object_lock: Option<ObjectLock>) -> Repository {
        self.object_lock = object_lock;
        self.purges |= object_lock.is_some();
        self
    }

    /// Whether this handle locks the snapshots that it commits.
    pub fn object_lock(&self) -> Option<ObjectLock> {
        self.object_lock
    }

    /// A handle that respects locks and deletes object versions if the repository has ever been locked.
    pub(crate) async fn lock_aware(&self) -> Result<Repository> {
        let mut aware = self.clone();
        aware.purges = self.purges || self.lock_state(&self.layout.repo_info()).await? != LockState::default();
        Ok(aware)
    }

    async fn lock_state(&self, path: &str) -> Result<LockState> {
        match if_present(self.store.lock_state(path).await) {
            // A broker from before Object Lock.
            Err(error) if error.kind() == ErrorKind::NotSupported && !self.purges => Ok(LockState::default()),
            state => Ok(state.context(|| format!("read the lock of '{path}'"))?.unwrap_or_default()),
        }
    }

    /// Describes the lock that keeps `path` from being deleted now. `clock` caches the store's time.
    pub(crate) async fn lock_on(&self, path: &str, clock: &mut Option<u64>) -> Result<Option<String>> {
        if !self.purges {
            return Ok(None);
        }
        let state = self.lock_state(path).await?;
        if state == LockState::default() || !state.is_locked(self.store_time(clock).await?) {
            return Ok(None);
        }
        Ok(Some(match state.retention.filter(|_| !state.legal_hold) {
            Some(retention) => format!("locked by S3 Object Lock until {} UTC", timestamp_text(retention.until_ms)),
            None => "locked by an S3 Object Lock legal hold".to_owned(),
        }))
    }

    /// Describes the lock that keeps a snapshot from being dropped now, if it has one.
    pub async fn snapshot_lock(&self, snapshot: &SnapshotId) -> Result<Option<String>> {
        let aware = self.lock_aware().await?;
        if !aware.purges {
            return Ok(None);
        }
        let info = self.objects_of(snapshot).await?.into_iter().find(|object| object.kind == ObjectKind::Info);
        let Some(info) = info else { return Ok(None) };
        aware.lock_on(&self.layout.path_of(snapshot, &info), &mut None).await
    }

    /// Locks a committed snapshot and the packs that it uses, if this handle has a retention period. Idempotent.
    pub(crate) async fn lock_snapshot(&self, info: &SnapshotInfo, packs: Vec<PackId>) -> Result<()> {
        let Some(ObjectLock { mode, period_ms }) = self.object_lock else { return Ok(()) };
        let now_ms = self.store_time(&mut None).await?;
        if now_ms == 0 {
            return Err(Error::unavailable("a concurrent PRUNE removed the probe that reads the storage's clock"));
        }
        let retention = Retention { mode, until_ms: (now_ms + period_ms).next_multiple_of(1_000) };
        let lock = |path: String| {
            async move { self.store.lock(&path, retention).await.context(|| format!("lock '{path}'")) }.boxed()
        };
        match self.store_info().await {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            stored => stored?,
        }
        lock(self.layout.repo_info()).await?;
        if self.is_encrypted() {
            for (path, _) in read_keys(&*self.store, &self.layout).await? {
                // A passphrase change may remove it meanwhile. That locks the new one like `__repo_info`.
                if_present(lock(path).await)?;
            }
        }
        concurrently(packs, |pack| lock(self.layout.pack(&pack))).await?;
        let names = info.manifests.iter().map(|part| &part.name).chain([&info.meta.name]);
        let paths: Vec<String> = names.map(|name| self.layout.snapshot_object(&info.label, name)).collect();
        concurrently(paths, lock).await?;
        let id = info.id()?;
        for object in self.objects_of(&id).await? {
            if object.kind == ObjectKind::Info {
                lock(self.layout.path_of(&id, &object)).await?;
            }
        }
        Ok(())
    }

    /// Locks an object that was written outside a backup, such as a repaired pack, as long as the newest snapshot.
    pub(crate) async fn lock_like_newest(&self, path: &str) -> Result<()> {
        let Some(retention) = self.lock_state(&self.layout.repo_info()).await?.retention else { return Ok(()) };
        // S3 refuses a date in the past, so a lock that is about to expire is not copied.
        if retention.until_ms <= self.store.stat(path).await?.modified_ms + 2_000 {
            return Ok(());
        }
        self.store.lock(path, retention).await.context(|| format!("lock '{path}'"))
    }

    /// Moves what is still locked from `garbage` to the result. Drop markers then stay too, to tell the next prune that their
    /// job is over.
    pub(crate) async fn keep_locked(&self, garbage: &mut Garbage, clock: &mut Option<u64>) -> Result<Locked> {
        let mut locked = Locked::default();
        if !self.purges || garbage.len() == 0 {
            return Ok(locked);
        }
        let now = Some(self.store_time(clock).await?);
        let lock_on = |path: String| async move { self.lock_on(&path, &mut { now }).await }.boxed();
        let packs: Vec<(PackId, u64)> = garbage.packs.iter().map(|(pack, stat)| (*pack, stat.bytes)).collect();
        let locks = concurrently(packs.clone(), |(pack, _)| lock_on(self.layout.pack(&pack))).await?;
        for ((pack, bytes), lock) in packs.into_iter().zip(locks) {
            let Some(lock) = lock else { continue };
            garbage.keep_pack(&pack);
            locked.packs.push((pack, bytes, lock));
        }
        let mut objects = Vec::new();
        for (id, found) in &garbage.objects {
            let found = found.iter().filter(|found| found.object.kind != ObjectKind::Drop);
            objects.extend(found.map(|found| (id.clone(), found.object.clone())));
        }
        let paths: Vec<String> = objects.iter().map(|(id, object)| self.layout.path_of(id, object)).collect();
        for ((id, object), lock) in objects.into_iter().zip(concurrently(paths, lock_on).await?) {
            let Some(lock) = lock else { continue };
            garbage.keep_objects(&id, |found| found.object == object);
            locked.objects.push((id, object, lock));
        }
        if locked.len() > 0 {
            for objects in garbage.objects.values_mut() {
                objects.retain(|found| found.object.kind != ObjectKind::Drop);
            }
        }
        Ok(locked)
    }
}
