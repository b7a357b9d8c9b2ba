//! The late cleanup of a backup that was cancelled before it had locked its snapshot.

use super::bucket::{Bucket, HOUR_MS};
use crate::verify::fixture::{Fixture, everything};
use crate::withdrawal::{is_listed_as_ok, keep};
use coffer_repo::ObjectLock;
use coffer_store::lock::LockMode;
use coffer_store::{PutOptions, Store, from_bytes};
use std::sync::Arc;

#[tokio::test]
async fn a_kept_snapshot_is_not_ok_until_it_is_locked() {
    let (fixture, bucket) = (Fixture::new(false).await, Arc::new(Bucket::default()));
    for (path, bytes) in &fixture.objects {
        bucket.put(path, from_bytes(bytes.clone()), PutOptions::default()).await.unwrap();
    }
    let lock = ObjectLock { mode: LockMode::Governance, period_ms: HOUR_MS };
    let repository = fixture.open(Arc::<Bucket>::clone(&bucket)).await.unwrap().with_object_lock(Some(lock));
    bucket.settings.lock().unwrap().refused = Some("/packs/");
    keep(&repository).await.unwrap_err();
    repository.verify_and_record(&everything(), &()).await.unwrap();
    assert!(!is_listed_as_ok(&repository).await);

    bucket.settings.lock().unwrap().refused = None;
    assert!(keep(&repository).await.unwrap() && is_listed_as_ok(&repository).await);
    assert_eq!(bucket.locks("__ss_s2/__info_").len(), 1);
}
