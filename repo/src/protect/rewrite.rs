//! Keeps Object Lock on an object that is written again, such as a repaired pack.
//!
//! A new version has no lock, and its writer may be killed before it sets one. The writer therefore stores a marker first,
//! and deletes it after locking. Every copy and verification locks the objects of the markers that it finds.

use super::object_lock::is_ending;
use super::required_lock::longest;
use crate::FORMAT_VERSION;
use crate::delays::MAX_WRITE_MS;
use crate::format::info::parse_json;
use crate::format::layout::PackPrefix;
use crate::format::side;
use crate::read::health::{Health, REWRITE_PREFIX};
use crate::repository::Repository;
use crate::repository::objects::{concurrently, if_present, unless_transient};
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use coffer_store::lock::{LockMode, Retention};
use futures::FutureExt;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Serialize, Deserialize)]
struct Marker {
    format: u32,
    /// The path below the repository's root.
    object: String,
    /// A lock that lasts until this time is enough.
    until_ms: u64,
    compliance: bool,
}

/// The rewritten objects that may still lack their lock.
#[derive(Default)]
pub(crate) struct MissingLocks {
    /// The objects that this handle had to lock and could not, by path. They fail its job.
    pub(crate) refused: BTreeMap<String, Error>,
    /// Describes one of the others.
    pub(crate) warning: Option<String>,
}

impl MissingLocks {
    fn warning(text: String) -> MissingLocks {
        MissingLocks { warning: Some(text), ..MissingLocks::default() }
    }
}

impl Repository {
    /// Runs `write`, which replaces a damaged or lost object, and locks the new version. If the storage refuses the lock, the
    /// marker stays, and [`Repository::finish_rewrites`] reports it.
    pub(crate) async fn rewrite(&self, path: &str, write: BoxFuture<'_, Result<()>>) -> Result<()> {
        let Some(marker) = self.mark_rewrite(path).await? else { return write.await };
        let previous = self.lock_state(path).await?.retention;
        write.await?;
        // A backup may have extended the old version's lock during the write.
        match longest([self.required_lock(path).await?, previous]) {
            Some(lock) if unless_transient(self.lock_unless_ending(path, lock).await)?.is_ok() => {
                self.unmark_rewrite(marker).await
            }
            _ => Ok(()),
        }
    }

    /// Stores a marker and returns its path, unless the object needs no lock.
    pub(crate) async fn mark_rewrite(&self, path: &str) -> Result<Option<String>> {
        let (until_ms, compliance) = match self.required_lock(path).await? {
            Some(lock) => (lock.until_ms, lock.mode == LockMode::Compliance),
            None if self.hides_locks().await? => (u64::MAX, true),
            None => return Ok(None),
        };
        let content =
            Marker { format: FORMAT_VERSION, object: self.layout.below_root(path).to_owned(), until_ms, compliance };
        let marker = format!("{}/{REWRITE_PREFIX}{}", self.layout.health_records(), PackPrefix::random());
        self.put_small(&marker, side::REWRITE.encode(&content, "a marker")?).await?;
        Ok(Some(marker))
    }

    /// A marker that cannot be deleted does no harm.
    pub(crate) async fn unmark_rewrite(&self, marker: String) -> Result<()> {
        unless_transient(self.delete(marker, false).await).map(drop)
    }

    /// Locks the objects of the markers that `health` lists, and `__repo_info`. Without `may_write`, it only checks them.
    pub(crate) async fn finish_rewrites(&self, health: &Health, may_write: bool) -> Result<MissingLocks> {
        let mut missing = MissingLocks::default();
        let of_repo_info = self.missing_lock_of_repo_info().await?;
        if health.rewrites.is_empty() && of_repo_info.is_none() {
            return Ok(missing);
        }
        if self.hides_locks().await? {
            let problem = "repaired objects may be unlocked, because these credentials cannot see locks. Grant them the \
                           permissions for Object Lock, and run VERIFY REPOSITORY";
            match may_write && self.unless_adopted::<()>(Err(Error::denied(problem))).is_err() {
                true => _ = missing.refused.insert(self.layout.root().to_owned(), Error::denied(problem)),
                false => missing.warning = Some(format!("Object Lock was not checked: {problem}")),
            }
            return Ok(missing);
        }
        let probed = if may_write { unless_transient(self.probe_clock().await)?.ok() } else { None };
        let now_ms = probed.filter(|ms| *ms > 0).unwrap_or_else(now_ms);
        if let Some(lock) = of_repo_info {
            missing = self.restore_lock(self.layout.repo_info(), lock, now_ms, may_write).await?;
        }
        let finish = |(marker, written_ms): (String, u64)| {
            async move {
                let found = self.finish_rewrite(&marker, now_ms, may_write).await?;
                if may_write
                    && found.refused.is_empty()
                    && found.warning.is_none()
                    && now_ms > written_ms + MAX_WRITE_MS
                {
                    self.unmark_rewrite(marker).await?;
                }
                Ok(found)
            }
            .boxed()
        };
        for found in concurrently(health.rewrites.clone(), finish).await? {
            missing.refused.extend(found.refused);
            missing.warning = missing.warning.or(found.warning);
        }
        Ok(missing)
    }

    async fn finish_rewrite(&self, marker: &str, now_ms: u64, may_write: bool) -> Result<MissingLocks> {
        match unless_transient(if_present(self.missing_lock(marker).await))?.map(Option::flatten) {
            Ok(Some((path, lock))) => self.restore_lock(path, lock, now_ms, may_write).await,
            Ok(None) => Ok(MissingLocks::default()),
            Err(error) => Ok(MissingLocks::warning(format!(
                "Cannot check the Object Lock of a repaired object: {error}. If '{marker}' is damaged, take a new full \
                 backup and delete that marker"
            ))),
        }
    }

    async fn restore_lock(&self, path: String, lock: Retention, now_ms: u64, may_write: bool) -> Result<MissingLocks> {
        if is_ending(lock, now_ms) {
            return Ok(MissingLocks::default());
        }
        if !may_write {
            return Ok(MissingLocks::warning(format!(
                "'{path}' lacks its Object Lock, because the job that wrote it has not set that yet. Run VERIFY REPOSITORY \
                 on a writable attachment to lock it"
            )));
        }
        let Err(error) = unless_transient(if_present(self.store.lock(&path, lock).await))? else {
            return Ok(MissingLocks::default());
        };
        let problem =
            format!("the storage refuses to lock its new version; allow locking, and run VERIFY REPOSITORY. {error}");
        Ok(match self.unless_adopted::<()>(Err(Error::new(error.kind(), &*problem))) {
            Ok(()) => MissingLocks::warning(format!("'{path}' lacks its Object Lock: {problem}")),
            Err(error) => MissingLocks { refused: [(path, error)].into(), warning: None },
        })
    }

    /// The path of a marker's object and the lock that it lacks, if any.
    async fn missing_lock(&self, marker: &str) -> Result<Option<(String, Retention)>> {
        let Some(bytes) = self.read_side(side::REWRITE, marker).await? else { return Ok(None) };
        let Marker { object, until_ms, compliance, .. } = parse_json(&bytes?, marker, FORMAT_VERSION)?;
        let path = format!("{}/{object}", self.layout.root());
        let Some(lock) = self.required_lock(&path).await? else { return Ok(None) };
        let lock = if compliance { lock } else { Retention { mode: LockMode::Governance, ..lock } };
        // Extending a compliance lock to the date of a governance lock could not be undone.
        let suffices = |own: Retention| {
            own.until_ms >= until_ms.min(lock.until_ms)
                || own.mode == LockMode::Compliance && lock.mode == LockMode::Governance
        };
        let is_missing = self.exists(&path).await? && !self.lock_state(&path).await?.retention.is_some_and(suffices);
        Ok(is_missing.then_some((path, lock)))
    }
}
