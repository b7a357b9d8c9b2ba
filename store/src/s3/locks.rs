//! S3 Object Lock: reading and extending retention, and deleting object versions.
//!
//! A bucket with Object Lock is versioned. A plain DELETE there always succeeds: it adds a delete marker, which hides a locked
//! object and frees no space. `purge` deletes by version id instead, which the service refuses for a locked version.

use super::dialect::add_md5;
use super::failure::Failure;
use super::{Inner, MAX_CONCURRENT_DELETES, RESPONSE_TIMEOUT, RETRY_DEADLINE, S3Store, await_response, milliseconds};
use crate::lock::{LockMode, LockState, LockSupport, Retention};
use aws_sdk_s3::operation::head_object::HeadObjectOutput;
use aws_sdk_s3::primitives::DateTime;
use aws_sdk_s3::types::{ObjectLockLegalHoldStatus, ObjectLockMode, ObjectLockRetention, ObjectLockRetentionMode};
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;

/// Maximum versions and delete markers that one purge holds in memory, at about 200 bytes each.
const MAX_VERSIONS: usize = 1_000_000;
/// The error codes of AWS and Ceph for an object without retention in a bucket with Object Lock.
const NO_RETENTION: [&str; 2] = ["NoSuchObjectLockConfiguration", "ObjectLockConfigurationNotFoundError"];
/// Allowed clock skew: a rejected delete is attributed to a retention that expired at most this long ago.
const CLOCK_SKEW_MS: u64 = 60_000;

/// The version ids of one key.
#[derive(Default)]
struct History {
    /// The ids of the object's versions, newest first.
    versions: Vec<String>,
    markers: Vec<String>,
}

fn state_of(head: &HeadObjectOutput) -> LockState {
    let retention = head.object_lock_mode().map(|mode| Retention {
        mode: if *mode == ObjectLockMode::Compliance { LockMode::Compliance } else { LockMode::Governance },
        until_ms: milliseconds(head.object_lock_retain_until_date()),
    });
    LockState { retention, legal_hold: head.object_lock_legal_hold_status() == Some(&ObjectLockLegalHoldStatus::On) }
}

/// Whether a lock may have caused `error`. AWS and Ceph answer 403 to a request that a lock forbids, MinIO 400.
fn is_refusal(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Denied | ErrorKind::Invalid)
}

fn with_advice(error: Error) -> Error {
    if !is_refusal(&error) && error.kind() != ErrorKind::NotSupported {
        return error;
    }
    let advice = "the bucket must have Object Lock enabled, and the keys need s3:GetObjectRetention, \
                  s3:PutObjectRetention, s3:ListBucketVersions, s3:GetObjectVersion and s3:DeleteObjectVersion";
    Error::new(error.kind(), format!("{error}; {advice}"))
}

impl Inner {
    pub(super) async fn lock_state(&self, path: &str) -> Result<LockState> {
        Ok(state_of(&self.head(&self.key(path)?).await?))
    }

    /// Whether the bucket supports Object Lock and these credentials may read retention settings. Uses
    /// GetObjectRetention, because HEAD silently omits them without that permission.
    pub(super) async fn lock_support(&self, path: &str) -> Result<LockSupport> {
        let key = self.key(path)?;
        // Object Lock requires versioning.
        if self.head(&key).await?.version_id().is_none() {
            return Ok(LockSupport::Absent);
        }
        let get = self.client().await.get_object_retention().bucket(&self.settings.bucket).key(&key);
        match await_response(&self.request("read the retention of", &key), RESPONSE_TIMEOUT, get.send()).await {
            Ok(_) => Ok(LockSupport::Visible),
            Err(Failure { code, .. }) if NO_RETENTION.contains(&code.as_str()) => Ok(LockSupport::Visible),
            Err(Failure { error, .. }) if error.kind() == ErrorKind::Denied => Ok(LockSupport::Hidden),
            Err(Failure { error, .. }) if error.kind().is_transient() => Err(error),
            Err(_) => Ok(LockSupport::Absent),
        }
    }

    pub(super) async fn lock(&self, path: &str, wanted: Retention) -> Result<()> {
        let current = self.lock_state(path).await?.retention;
        if current.is_some_and(|current| current.until_ms >= wanted.until_ms) {
            return Ok(());
        }
        let mut outcome = self.put_retention(path, wanted).await;
        // Retry in the existing mode: a lock can always be extended, but services restrict changes of its mode.
        if let Some(current) = current.filter(|current| current.mode != wanted.mode)
            && outcome.as_ref().is_err_and(is_refusal)
        {
            outcome = self.put_retention(path, Retention { mode: current.mode, ..wanted }).await;
        }
        // Another backup may have extended the lock further in the meantime, which counts as success.
        if outcome.as_ref().is_err_and(is_refusal)
            && self.lock_state(path).await?.retention.is_some_and(|now| now.until_ms >= wanted.until_ms)
        {
            return Ok(());
        }
        outcome.map_err(with_advice)
    }

    async fn put_retention(&self, path: &str, retention: Retention) -> Result<()> {
        let key = self.key(path)?;
        let mode = match retention.mode {
            LockMode::Governance => ObjectLockRetentionMode::Governance,
            LockMode::Compliance => ObjectLockRetentionMode::Compliance,
        };
        let until = DateTime::from_secs(retention.until_ms.div_ceil(1_000) as i64);
        let retention = ObjectLockRetention::builder().mode(mode).retain_until_date(until).build();
        let put = self.client().await.put_object_retention().bucket(&self.settings.bucket).key(&key);
        let put = put.retention(retention).customize().mutate_request(add_md5);
        await_response(&self.request("lock", &key), RESPONSE_TIMEOUT, put.send()).await?;
        Ok(())
    }

    pub(super) async fn purge(&self, path: &str, recursive: bool) -> Result<u64> {
        let histories = self.histories(&self.key(path)?, recursive).await.map_err(with_advice)?;
        let purges: Vec<_> = histories.into_iter().map(|(key, history)| self.purge_key(key, history).boxed()).collect();
        let kept: Vec<bool> = stream::iter(purges).buffer_unordered(MAX_CONCURRENT_DELETES).try_collect().await?;
        Ok(kept.into_iter().map(u64::from).sum())
    }

    /// Lists all versions of `key` up front, because a page marker must name a version that still exists.
    async fn histories(&self, key: &str, recursive: bool) -> Result<BTreeMap<String, History>> {
        let is_meant = |found: &str| {
            found.strip_prefix(key).is_some_and(|rest| rest.is_empty() || (recursive && rest.starts_with('/')))
        };
        let (mut histories, mut count, mut at) = (BTreeMap::<String, History>::new(), 0, (None, None));
        loop {
            let attempt = || async {
                let list = self.client().await.list_object_versions().bucket(&self.settings.bucket).prefix(key);
                let list = list.set_key_marker(at.0.clone()).set_version_id_marker(at.1.clone());
                Ok(await_response(&self.request("list the versions of", key), RESPONSE_TIMEOUT, list.send()).await?)
            };
            let page = S3Store::RETRY.run_within(RETRY_DEADLINE, attempt).await?;
            let versions = page.versions().iter().map(|found| (found.key(), found.version_id(), false));
            let markers = page.delete_markers().iter().map(|found| (found.key(), found.version_id(), true));
            for (found, id, is_marker) in versions.chain(markers) {
                count += 1;
                let Some(found) = found.filter(|found| is_meant(found)) else { continue };
                let history = histories.entry(found.to_owned()).or_default();
                let ids = if is_marker { &mut history.markers } else { &mut history.versions };
                ids.push(id.unwrap_or("null").to_owned());
            }
            if count > MAX_VERSIONS {
                return Err(Error::invalid(format!(
                    "'{key}' has more than {MAX_VERSIONS} object versions: delete them with the provider's tools"
                )));
            }
            let given = |marker: Option<&str>| marker.filter(|marker| !marker.is_empty()).map(str::to_owned);
            let next = (given(page.next_key_marker()), given(page.next_version_id_marker()));
            if !page.is_truncated().unwrap_or(next.0.is_some()) {
                return Ok(histories);
            }
            if next.0.is_none() || next == at {
                return Err(self.incomplete("list the versions of", key));
            }
            at = next;
        }
    }

    /// Deletes a key's versions, oldest first and markers last, so that no old version becomes current again. Returns
    /// true if a locked version was kept.
    async fn purge_key(&self, key: String, history: History) -> Result<bool> {
        for id in history.versions.into_iter().rev().chain(history.markers) {
            match self.delete_version(&key, &id).await {
                Err(error) if is_refusal(&error) && self.is_version_locked(&key, &id).await => return Ok(true),
                deleted => deleted.map_err(with_advice)?,
            }
        }
        Ok(false)
    }

    async fn delete_version(&self, key: &str, id: &str) -> Result<()> {
        let attempt = || async {
            let delete = self.client().await.delete_object().bucket(&self.settings.bucket).key(key).version_id(id);
            match await_response(&self.request("delete a version of", key), RESPONSE_TIMEOUT, delete.send()).await {
                Err(Failure { error, .. }) if error.kind() == ErrorKind::NotFound => Ok(()),
                answer => Ok(answer.map(drop)?),
            }
        };
        S3Store::RETRY.run_within(RETRY_DEADLINE, attempt).await
    }

    async fn is_version_locked(&self, key: &str, id: &str) -> bool {
        let head = self.client().await.head_object().bucket(&self.settings.bucket).key(key).version_id(id);
        let answer = await_response(&self.request("look at", key), RESPONSE_TIMEOUT, head.send()).await;
        answer.is_ok_and(|head| state_of(&head).is_locked(now_ms().saturating_sub(CLOCK_SKEW_MS)))
    }
}
