//! The cleanup of a backup that was cancelled after it had locked its info.

use super::bucket::Bucket;
use crate::verify::fixture::{Fixture, id};
use coffer_repo::{ObjectLock, Remover};
use coffer_store::lock::{LockMode, Retention};
use coffer_store::{PutOptions, Store, from_bytes};
use std::sync::Arc;

#[tokio::test]
async fn an_intact_snapshot_that_was_locked_is_not_withdrawn_when_its_lock_ends() {
    for (was_locked, is_intact) in [(true, true), (true, false), (false, true)] {
        let (fixture, bucket, mode) = (Fixture::new(false).await, Arc::new(Bucket::default()), LockMode::Governance);
        for (path, bytes) in fixture.objects.iter().filter(|(path, _)| is_intact || **path != fixture.pack(2).1) {
            bucket.put(path, from_bytes(bytes.clone()), PutOptions::default()).await.unwrap();
            if was_locked {
                bucket.lock(path, Retention { mode, until_ms: 1 }).await.unwrap();
            }
        }
        let repository = fixture.open(bucket).await.unwrap().with_object_lock(Some(ObjectLock { mode, period_ms: 1 }));
        let info = repository.read_info(&id("s2")).await.unwrap();
        let (packs, meta) = (info.pack_prefix.parse().unwrap(), repository.read_meta(&info).await.unwrap());
        repository.withdraw(&id("s2"), &packs, &meta, &Remover::default()).await.unwrap();
        assert_eq!(repository.read_info(&id("s2")).await.is_ok(), was_locked && is_intact);
    }
}
