//! S3 Object Lock for snapshots.
//!
//! A backup locks its objects when it commits, so a failed upload leaves nothing locked. It extends the locks of the
//! packs that it reuses, and locks `__info_` last: a locked `__info_` implies that all the snapshot's objects are
//! locked at least as long. [`super::pack_locks`] extends the locks of packs in steps.
//!
//! `__repo_info` is locked with every snapshot. Drops and prunes read its lock to learn that the repository uses Object
//! Lock, so that even a cluster that attached without Object Lock settings does not hide locked objects behind delete
//! markers. S3 hides locks from credentials that may not read them, so an ordinary object, `__probe_locks`, also
//! records the use of Object Lock. If that object exists and locks are hidden, nothing is removed.

use crate::crypto::MAX_KEY_OBJECT_BYTES;
use crate::crypto::unlock::read_keys;
use crate::format::info::{MAX_REPO_INFO_BYTES, SnapshotInfo};
use crate::format::layout::{ObjectKind, PackId, SnapshotId, timestamp_text};
use crate::repository::objects::{Packs, concurrently, if_present};
use crate::repository::{ObjectLock, Repository};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::lock::{LockMode, LockState, LockSupport, Retention};
use coffer_store::{PutOptions, Store, from_bytes};
use futures::FutureExt;

/// How many of the newest snapshots are searched for an earlier lock.
const MAX_INFOS_TRIED: usize = 32;

/// Whether it is too late to set this retention: S3 refuses a date in the past.
pub(super) fn is_ending(retention: Retention, now_ms: u64) -> bool {
    retention.until_ms <= now_ms + 2_000
}

fn weaker_lock_error(path: &str) -> Error {
    Error::invalid(format!(
        "cannot lock '{path}' in compliance mode: it has a governance lock that the service does not change. Remove the \
         bucket's default retention if it has one, and try again"
    ))
}

/// Checks that a location supports Object Lock with these credentials, leaving no locked object behind. S3 rejects a
/// date in the past, so the probe is locked for `PROBE_LOCK_MS` and deleted afterwards.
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
    // The bucket's default retention keeps the probe locked, so only add a delete marker.
    store.delete(&path, false).await.context(|| format!("delete '{path}'"))
}

impl Repository {
    /// Makes this handle lock the snapshots that it commits.
    pub fn with_object_lock(mut self, object_lock: Option<ObjectLock>) -> Repository {
        (self.object_lock, self.lock_refusal) = (object_lock, None);
        self.purges |= object_lock.is_some();
        self
    }

    /// The Object Lock settings for the snapshots that this handle commits, if any.
    pub fn object_lock(&self) -> Option<ObjectLock> {
        self.object_lock
    }

    /// If this handle locks snapshots, writes `__probe_locks` with its settings, unless that exists.
    pub async fn record_object_lock(&self) -> Result<()> {
        let path = self.layout.lock_probe();
        if self.object_lock.is_none() || self.exists(&path).await? {
            return Ok(());
        }
        self.store_lock_policy(self.object_lock).await
    }

    /// Returns a handle that respects locks, and deletes object versions if the repository has ever been locked.
    /// `Denied` if the repository uses Object Lock and these credentials cannot see locks.
    pub(crate) async fn lock_aware(&self) -> Result<Repository> {
        let (info, probe) = (self.layout.repo_info(), self.layout.lock_probe());
        let state = self.lock_state(&info).await?;
        let lock_support = match state.retention {
            Some(_) => LockSupport::Visible,
            // Check `__probe_locks` first, because `__repo_info` may predate the bucket's versioning.
            None => match self.lock_support_of(&probe).await? {
                Some(support) => support,
                None => self.lock_support_of(&info).await?.unwrap_or(LockSupport::Absent),
            },
        };
        let purges = self.purges || state != LockState::default();
        if lock_support == LockSupport::Hidden && (purges || self.exists(&probe).await?) {
            return Err(Error::denied(format!(
                "nothing was removed: '{}' uses S3 Object Lock, and these credentials cannot see its locks. Grant them \
                 s3:GetObjectRetention and the other permissions for Object Lock",
                self.layout.root()
            )));
        }
        let mut aware = self.clone();
        (aware.purges, aware.lock_support) = (purges, lock_support);
        Ok(aware)
    }

    /// Whether the repository uses Object Lock, and these credentials cannot see its locks.
    pub(super) async fn hides_locks(&self) -> Result<bool> {
        Ok(self.lock_support_of(&self.layout.lock_probe()).await? == Some(LockSupport::Hidden))
    }

    /// Reads the lock support at `path`; `None` if the object does not exist.
    pub(super) async fn lock_support_of(&self, path: &str) -> Result<Option<LockSupport>> {
        match if_present(self.store.lock_support(path).await) {
            // An older broker cannot report lock support. If the repository uses Object Lock but shows no lock, assume
            // that locks are hidden.
            Err(error) if error.kind() == ErrorKind::NotSupported => {
                let is_hidden = !self.purges && self.exists(&self.layout.lock_probe()).await?;
                Ok(Some(if is_hidden { LockSupport::Hidden } else { LockSupport::Absent }))
            }
            support => support.context(|| format!("read the lock of '{path}'")),
        }
    }

    /// A warning that locks set outside Coffer were not checked, if these credentials cannot see locks.
    pub(crate) fn hidden_locks_warning(&self) -> Option<String> {
        (self.lock_support == LockSupport::Hidden).then(|| {
            "The bucket is versioned and these credentials lack s3:GetObjectRetention, so locks were not checked. A locked \
             object is now hidden by a delete marker"
                .to_owned()
        })
    }

    pub(crate) fn checks_locks(&self) -> bool {
        self.purges || self.lock_support == LockSupport::Visible
    }

    pub(super) async fn lock_state(&self, path: &str) -> Result<LockState> {
        match if_present(self.store.lock_state(path).await) {
            // A broker that predates Object Lock support cannot report locks, so assume that there is none.
            Err(error) if error.kind() == ErrorKind::NotSupported && !self.purges => Ok(LockState::default()),
            state => Ok(state.context(|| format!("read the lock of '{path}'"))?.unwrap_or_default()),
        }
    }

    /// Describes the lock that keeps `path` from being deleted now. `clock` caches the store's time.
    pub(crate) async fn lock_on(&self, path: &str, clock: &mut Option<u64>) -> Result<Option<String>> {
        if !self.checks_locks() {
            return Ok(None);
        }
        self.describe_lock(self.lock_state(path).await?, clock).await
    }

    pub(super) async fn describe_lock(&self, state: LockState, clock: &mut Option<u64>) -> Result<Option<String>> {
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
        Ok(self.snapshot_locks(std::slice::from_ref(snapshot)).await?.pop().flatten())
    }

    /// [`Repository::snapshot_lock`] of each snapshot.
    pub async fn snapshot_locks(&self, snapshots: &[SnapshotId]) -> Result<Vec<Option<String>>> {
        let aware = self.lock_aware().await?;
        if !aware.checks_locks() {
            return Ok(vec![None; snapshots.len()]);
        }
        let infos = concurrently(snapshots.iter().collect(), |id| self.objects_of(id).boxed()).await?;
        let paths = snapshots.iter().zip(infos).map(|(id, objects)| {
            let infos = objects.iter().filter(|object| object.kind == ObjectKind::Info);
            infos.map(|info| self.layout.path_of(id, info)).collect()
        });
        aware.locks_on(paths.collect(), &mut None).await
    }

    /// [`Repository::lock_on`] of the first locked object in each group.
    pub(crate) async fn locks_on(
        &self,
        groups: Vec<Vec<String>>,
        clock: &mut Option<u64>,
    ) -> Result<Vec<Option<String>>> {
        if !self.checks_locks() {
            return Ok(vec![None; groups.len()]);
        }
        let states =
            |paths: Vec<String>| concurrently(paths, move |path| async move { self.lock_state(&path).await }.boxed());
        let mut locks = Vec::new();
        for states in concurrently(groups, states).await? {
            let mut lock = None;
            for state in states {
                lock = lock.or(self.describe_lock(state, clock).await?);
            }
            locks.push(lock);
        }
        Ok(locks)
    }

    /// Locks a committed snapshot and the packs that it uses, if this handle has a retention period. `stored` is a recent
    /// listing of some of the packs. Idempotent.
    pub(crate) async fn lock_snapshot(&self, info: &SnapshotInfo, packs: Vec<PackId>, stored: &Packs) -> Result<()> {
        let Some(retention) = self.lock_contents(info, packs, stored).await? else { return Ok(()) };
        self.lock_info(&info.id()?, retention).await
    }

    /// Locks everything that a snapshot needs but its info, which need not exist yet. Returns the retention for the info.
    pub(crate) async fn lock_contents(
        &self,
        info: &SnapshotInfo,
        packs: Vec<PackId>,
        stored: &Packs,
    ) -> Result<Option<Retention>> {
        self.unless_adopted(self.try_lock_contents(info, packs, stored).await)
    }

    async fn try_lock_contents(
        &self,
        info: &SnapshotInfo,
        packs: Vec<PackId>,
        stored: &Packs,
    ) -> Result<Option<Retention>> {
        let Some(retention) = self.retention_from_now().await? else { return Ok(None) };
        let lock = |path: String| self.lock_strictly(path, retention).boxed();
        match self.store_info().await {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            stored => stored?,
        }
        self.record_object_lock().await?;
        let longest_ms =
            self.missing_lock_of_repo_info().await?.map_or(0, |lost| lost.until_ms).max(retention.until_ms);
        self.lock_shared(&self.layout.repo_info(), Retention { until_ms: longest_ms, ..retention }).await?;
        if self.is_encrypted() {
            for (path, _) in read_keys(&*self.store, &self.layout).await? {
                // Ignore a key object that a concurrent passphrase change removed. That change gives the new key object
                // the same lock as `__repo_info`.
                if_present(self.lock_shared(&path, retention).await)?;
            }
        }
        self.lock_packs(packs, stored, info.pack_prefix.parse()?, retention).boxed().await?;
        let names = info.manifests.iter().map(|part| &part.name).chain([&info.meta.name]);
        let paths: Vec<String> = names.map(|name| self.layout.snapshot_object(&info.label, name)).collect();
        concurrently(paths, lock).await.map(|_| Some(retention))
    }

    pub(crate) async fn lock_info(&self, id: &SnapshotId, retention: Retention) -> Result<()> {
        for object in self.objects_of(id).await? {
            if object.kind == ObjectKind::Info {
                self.unless_adopted(self.lock_strictly(self.layout.path_of(id, &object), retention).await)?;
            }
        }
        Ok(())
    }

    /// The lock of the newest snapshot that got one, even if it has ended. Its period is measured from the write of the
    /// info, so it is too long if the lock was renewed. `Denied` if these credentials cannot see the repository's locks.
    pub async fn newest_lock(&self) -> Result<Option<ObjectLock>> {
        Ok(self.recent_locks(&|_| true).await?.pop())
    }

    /// Like [`Repository::newest_lock`], and goes on to older snapshots until a lock `suffices`.
    pub(super) async fn recent_locks(&self, suffices: &(dyn Fn(ObjectLock) -> bool + Sync)) -> Result<Vec<ObjectLock>> {
        let mut found = Vec::new();
        if self.lock_state(&self.layout.repo_info()).await?.retention.is_none() {
            if self.hides_locks().await? {
                return Err(Error::denied("it uses S3 Object Lock, and these credentials lack s3:GetObjectRetention"));
            }
            return Ok(found);
        }
        let mut infos = self.all_infos().await?;
        infos.sort_by(|(a, _), (b, _)| b.timestamp().cmp(a.timestamp()));
        infos.truncate(MAX_INFOS_TRIED);
        for (id, info) in infos {
            let path = self.layout.path_of(&id, &info);
            let state = match self.lock_state(&path).await {
                // Another account may own the object.
                Err(error) if error.kind() == ErrorKind::Denied => continue,
                state => state?,
            };
            if let Some(Retention { mode, until_ms }) = state.retention {
                let period_ms = until_ms.saturating_sub(self.store.stat(&path).await?.modified_ms);
                let lock = ObjectLock { mode, period_ms };
                found.push(lock);
                if suffices(lock) {
                    break;
                }
            }
        }
        Ok(found)
    }

    /// Whether the info at `path` was never locked, or only by a default retention that ends before the meta's lock.
    pub(crate) async fn lacks_lock(&self, path: &str, info: &SnapshotInfo) -> Result<bool> {
        let own = self.locked_until(path).await?;
        let meta = self.locked_until(&self.layout.snapshot_object(&info.label, &info.meta.name)).await?;
        Ok(own.is_none() || own < meta)
    }

    /// When the retention of the object at `path` ends or has ended.
    pub(crate) async fn locked_until(&self, path: &str) -> Result<Option<u64>> {
        Ok(self.lock_state(path).await?.retention.map(|retention| retention.until_ms))
    }

    /// Locks an archive record after its packs, if this handle has a retention period. Idempotent.
    pub(crate) async fn lock_record(&self, path: &str, packs: Vec<PackId>) -> Result<()> {
        let Some(retention) = self.retention_from_now().await? else { return Ok(()) };
        let locking = async {
            concurrently(packs, |pack| self.lock_strictly(self.layout.pack(&pack), retention).boxed()).await?;
            self.lock_strictly(path.to_owned(), retention).await
        };
        self.unless_adopted(locking.await)
    }

    async fn retention_from_now(&self) -> Result<Option<Retention>> {
        let Some(ObjectLock { mode, period_ms }) = self.object_lock else { return Ok(None) };
        match self.probe_clock().await? {
            0 => Err(Error::unavailable("a concurrent PRUNE removed the probe that reads the storage's clock")),
            now_ms => Ok(Some(Retention { mode, until_ms: (now_ms + period_ms).next_multiple_of(1_000) })),
        }
    }

    pub(super) async fn lock_strictly(&self, path: String, wanted: Retention) -> Result<()> {
        self.lock_object(&path, wanted).await?.map_or(Ok(()), |_| Err(weaker_lock_error(&path)))
    }

    /// Locks an object. Returns its lock if compliance mode was requested but the service kept governance mode.
    async fn lock_object(&self, path: &str, wanted: Retention) -> Result<Option<Retention>> {
        self.store.lock(path, wanted).await.context(|| format!("lock '{path}'"))?;
        match wanted.mode {
            LockMode::Compliance => self.governance_lock(path).await,
            LockMode::Governance => Ok(None),
        }
    }

    pub(crate) async fn governance_lock(&self, path: &str) -> Result<Option<Retention>> {
        Ok(self.lock_state(path).await?.retention.filter(|found| found.mode == LockMode::Governance))
    }

    /// Locks `__repo_info` or a key object. If its existing lock is too weak, writes a new object version and locks
    /// that.
    async fn lock_shared(&self, path: &str, wanted: Retention) -> Result<()> {
        let Some(weaker) = self.lock_object(path, wanted).await? else { return Ok(()) };
        let bytes = self.read_small(path, MAX_REPO_INFO_BYTES.max(MAX_KEY_OBJECT_BYTES)).await?;
        self.put_small(path, bytes.to_vec()).await?;
        let wanted = Retention { until_ms: wanted.until_ms.max(weaker.until_ms), ..wanted };
        self.lock_object(path, wanted).await?.map_or(Ok(()), |_| Err(weaker_lock_error(path)))
    }

    pub(crate) fn wants_compliance(&self) -> bool {
        self.object_lock.is_some_and(|lock| lock.mode == LockMode::Compliance)
    }

    /// Locks an object written outside a backup, such as a key object, for as long as the newest snapshot is locked.
    pub(crate) async fn lock_like_newest(&self, path: &str) -> Result<()> {
        let Some(retention) = self.lock_state(&self.layout.repo_info()).await?.retention else { return Ok(()) };
        self.lock_unless_ending(path, retention).await
    }

    /// Locks an object that was just written, unless the retention is about to end.
    pub(super) async fn lock_unless_ending(&self, path: &str, retention: Retention) -> Result<()> {
        if is_ending(retention, self.store.stat(path).await?.modified_ms) {
            return Ok(());
        }
        self.store.lock(path, retention).await.context(|| format!("lock '{path}'"))
    }
}
