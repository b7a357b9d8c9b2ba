//! The repository's Object Lock policy, which `__probe_locks` holds, and its adoption by writers without settings.
//!
//! Anyone who may write objects can change the policy, and a lock cannot be shortened. A writer therefore adopts no more
//! than the lock of an existing snapshot confirms.

use crate::FORMAT_VERSION;
use crate::format::info::parse_json;
use crate::format::side;
use crate::repository::objects::unless_transient;
use crate::repository::{ObjectLock, Repository};
use coffer_stdx::time::now_ms;
use coffer_stdx::{ErrorKind, Result};
use coffer_store::lock::LockMode;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A copy dates its locks before it writes the info, so a measured period may be short by this much, or by 1%
/// up to the maximum.
const LOCKING_MS: u64 = 60_000;
const MAX_LOCKING_MS: u64 = 600_000;

#[derive(Serialize, Deserialize)]
struct Stored {
    format: u32,
    /// 0 if locking was turned off.
    period_ms: u64,
    compliance: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Policy {
    Missing,
    /// It is damaged, or from a release that stored no policy.
    Unreadable,
    Off,
    Lock(ObjectLock),
}

/// How a writer's settings compare with the repository's policy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockCheck {
    /// The stored policy, if it asks for locks.
    pub policy: Option<ObjectLock>,
    /// The lock for a writer without settings; see [`Repository::with_adopted_lock`].
    pub adopted: Option<ObjectLock>,
    /// Why new snapshots get less than the repository asks for.
    pub shortfall: Option<String>,
    /// Whether the writer's settings are stronger than the policy, and should replace it.
    pub raises_policy: bool,
}

impl ObjectLock {
    /// A lock in compliance mode, or else in governance mode.
    pub fn new(period_ms: u64, is_compliance: bool) -> ObjectLock {
        ObjectLock { period_ms, mode: if is_compliance { LockMode::Compliance } else { LockMode::Governance } }
    }

    /// Whether nobody can lift it.
    pub fn is_compliance(self) -> bool {
        self.mode == LockMode::Compliance
    }

    /// Whether it is at least as long and as strict as `other`.
    pub fn covers(self, other: ObjectLock) -> bool {
        self.period_ms >= other.period_ms && (self.is_compliance() || !other.is_compliance())
    }

    /// Like [`ObjectLock::confirmed_by`], for a lock that is known exactly. A tolerance would add up with each edit.
    fn limited_to(self, known: ObjectLock) -> ObjectLock {
        ObjectLock::new(self.period_ms.min(known.period_ms), self.is_compliance() && known.is_compliance())
    }

    /// The part of this policy that an `existing` lock confirms.
    fn confirmed_by(self, existing: ObjectLock) -> ObjectLock {
        let is_long_enough = self.period_ms.saturating_sub(existing.period_ms)
            <= (existing.period_ms / 100).clamp(LOCKING_MS, MAX_LOCKING_MS);
        let period_ms = if is_long_enough { self.period_ms } else { (existing.period_ms / 1_000).max(1) * 1_000 };
        ObjectLock::new(period_ms, self.is_compliance() && existing.is_compliance())
    }
}

/// Such as `30d, compliance`.
impl std::fmt::Display for ObjectLock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut units = [(86_400_000, 'd'), (3_600_000, 'h'), (60_000, 'm')].into_iter();
        let (unit_ms, unit) = units.find(|(ms, _)| self.period_ms.is_multiple_of(*ms)).unwrap_or((1_000, 's'));
        write!(
            f,
            "{}{unit}, {}",
            self.period_ms / unit_ms,
            if self.is_compliance() { "compliance" } else { "governance" }
        )
    }
}

impl Repository {
    /// Like [`Repository::with_object_lock`], but a refused lock fails no write; see [`Repository::lock_refusal`].
    pub fn with_adopted_lock(self, lock: Option<ObjectLock>) -> Repository {
        let mut adopting = self.with_object_lock(lock);
        adopting.lock_refusal = Some(Arc::default());
        adopting
    }

    /// Why this handle or a clone has stored something without the adopted lock.
    pub fn lock_refusal(&self) -> Option<&str> {
        self.lock_refusal.as_ref()?.get().map(String::as_str)
    }

    pub(super) fn unless_adopted<T: Default>(&self, locked: Result<T>) -> Result<T> {
        use ErrorKind::{Denied, Invalid, NotSupported};
        match (locked, &self.lock_refusal) {
            (Err(error), Some(refusal)) if matches!(error.kind(), Denied | Invalid | NotSupported) => {
                refusal.get_or_init(|| error.to_string());
                Ok(T::default())
            }
            (locked, _) => locked,
        }
    }

    /// Replaces the repository's policy. `None` turns locking off.
    pub async fn store_lock_policy(&self, lock: Option<ObjectLock>) -> Result<()> {
        let (period_ms, compliance) = lock.map_or((0, false), |lock| (lock.period_ms, lock.is_compliance()));
        let stored = Stored { format: FORMAT_VERSION, period_ms, compliance };
        self.put_small(&self.layout.lock_probe(), side::LOCK_POLICY.encode(&stored, "the lock policy")?).await
    }

    async fn lock_policy(&self) -> Result<Policy> {
        let path = self.layout.lock_probe();
        let Some(bytes) = self.read_side(side::LOCK_POLICY, &path).await? else { return Ok(Policy::Missing) };
        Ok(match bytes.and_then(|bytes| parse_json::<Stored>(&bytes, &path, FORMAT_VERSION)) {
            Ok(Stored { period_ms: 0, .. }) => Policy::Off,
            Ok(stored) => Policy::Lock(ObjectLock::new(stored.period_ms, stored.compliance)),
            Err(_) => Policy::Unreadable,
        })
    }

    /// Whether this handle locks nothing, although a snapshot is still locked. A policy that turns locking off may be forged.
    pub async fn lacks_lock_settings(&self) -> Result<bool> {
        Ok(self.object_lock.is_none()
            && self.locked_until(&self.layout.repo_info()).await?.is_some_and(|until_ms| until_ms > now_ms()))
    }

    /// Compares this handle's lock with the policy. That takes one read, unless there is something new to adopt. With
    /// `is_thorough`, it also looks for the locks of a repository that has lost its policy.
    pub async fn check_lock_policy(&self, is_thorough: bool) -> Result<LockCheck> {
        if self.may_be_mount_point() {
            return Ok(LockCheck::default());
        }
        let stored = self.lock_policy().await?;
        let policy = if let Policy::Lock(lock) = stored { Some(lock) } else { None };
        let mut check = LockCheck { policy, ..LockCheck::default() };
        if let Some(own) = self.object_lock.filter(|_| self.lock_refusal.is_none()) {
            let stronger = policy.filter(|policy| !own.covers(*policy));
            check.shortfall =
                stronger.map(|policy| format!("its policy is ({policy}), but the properties say ({own})"));
            if stored == Policy::Unreadable
                && unless_transient(self.running_lock(LOCKING_MS).await)?
                    .is_ok_and(|left| left.is_some_and(|left| !own.covers(left)))
            {
                check.shortfall = Some(format!("it has stronger locks than the ({own}) of the properties"));
            }
            check.raises_policy = check.shortfall.is_none() && policy != Some(own);
            return Ok(check);
        }
        match stored {
            Policy::Off => {}
            Policy::Lock(policy) => {
                let confirmed = unless_transient(self.confirm_policy(policy).await)?;
                check.adopted = confirmed.clone().unwrap_or(None);
                check.shortfall = match confirmed {
                    Ok(Some(lock)) if lock == policy => None,
                    Ok(Some(lock)) => {
                        Some(format!("its policy is ({policy}), but existing locks confirm only ({lock})"))
                    }
                    Ok(None) => Some(format!("its policy is ({policy}), but no existing lock confirms that")),
                    Err(error) => Some(error.to_string()),
                };
            }
            Policy::Missing | Policy::Unreadable if self.object_lock.is_some() => check.adopted = self.object_lock,
            Policy::Missing if !is_thorough => {}
            Policy::Missing | Policy::Unreadable => {
                let is_locked = unless_transient(self.lacks_lock_settings().await)?.unwrap_or(false)
                    || stored == Policy::Unreadable && unless_transient(self.hides_locks().await)?.unwrap_or(true);
                check.shortfall = is_locked.then(|| "it uses Object Lock, but has no readable policy".to_owned());
            }
        }
        Ok(check)
    }

    /// Whether a snapshot is still locked for longer or more strictly than this handle would lock a new one.
    pub async fn has_stronger_lock(&self) -> Result<bool> {
        Ok(self
            .running_lock(LOCKING_MS)
            .await?
            .is_some_and(|left| self.object_lock.is_none_or(|own| !own.covers(left))))
    }

    /// What is left in `after_ms` of the lock of `__repo_info`, which every snapshot extends.
    async fn running_lock(&self, after_ms: u64) -> Result<Option<ObjectLock>> {
        let longest = self.lock_state(&self.layout.repo_info()).await?.retention;
        Ok(longest.and_then(|lock| {
            Some(ObjectLock { mode: lock.mode, period_ms: lock.until_ms.checked_sub(now_ms() + after_ms)? })
        }))
    }

    async fn confirm_policy(&self, policy: ObjectLock) -> Result<Option<ObjectLock>> {
        if let Some(known) = self.object_lock {
            if known.covers(policy) {
                return Ok(Some(policy));
            }
            let left = self.running_lock(LOCKING_MS).await?;
            if left.is_none_or(|left| known.covers(left)) {
                return Ok(Some(policy.limited_to(known)));
            }
        }
        let running = self.running_lock(0).await?;
        // A handle that has adopted nothing has searched before, and only a new lock can change the result.
        if running.is_none() && self.lock_refusal.is_some() && !self.hides_locks().await? {
            return Ok(None);
        }
        let mut existing = self.recent_locks(&|lock| policy.confirmed_by(lock) == policy).await?;
        existing.extend(running);
        let confirmed = existing
            .into_iter()
            .map(|lock| policy.confirmed_by(lock))
            .chain(self.object_lock.map(|known| policy.limited_to(known)));
        Ok(confirmed.max_by_key(|lock| (lock.is_compliance(), lock.period_ms)))
    }

    /// For a writer without a cluster: adopts the policy, or raises it to this handle's settings. Also returns a warning if
    /// those settings are weaker. A policy that cannot be adopted in full becomes the [`Repository::lock_refusal`].
    pub async fn under_lock_policy(self) -> Result<(Repository, Option<String>)> {
        let check = self.check_lock_policy(false).await?;
        if check.raises_policy {
            // Full storage must not stop a run that would free space.
            unless_transient(self.store_lock_policy(self.object_lock).await)?.ok();
        }
        if self.object_lock.is_some() {
            return Ok((self, check.shortfall));
        }
        let mut adopting = self.with_object_lock(check.adopted);
        adopting.lock_refusal = Some(Arc::new(check.shortfall.map(Into::into).unwrap_or_default()));
        let is_weaker =
            check.adopted.is_some() && unless_transient(adopting.has_stronger_lock().await)?.unwrap_or(false);
        Ok((adopting, is_weaker.then(|| "its policy is weaker than its running locks".to_owned())))
    }
}
