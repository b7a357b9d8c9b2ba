//! A replaced passphrase opens a repository until the lock of its key object ends.

use super::bucket::{Bucket, HOUR_MS};
use crate::verify::copies::copy;
use crate::verify::fixture::{Fixture, objects_of, store_of};
use coffer_repo::{Credential, ObjectLock, Remover, Repository};
use coffer_stdx::{Error, ErrorKind};
use coffer_store::faulty::Faulty;
use coffer_store::lock::LockMode;
use coffer_store::{PutOptions, Store, from_bytes};
use std::sync::Arc;

const KEYS: &str = "__coffer_repository_worm/keys";

/// Copies the snapshot `label` into `repository`, and locks it for this many hours.
async fn add_locked(repository: &Repository, label: &str, hours: u64) {
    let (fixture, lock) =
        (Fixture::new(false).await, ObjectLock { mode: LockMode::Compliance, period_ms: hours * HOUR_MS });
    let source = fixture.open(store_of(&fixture.objects).await).await.unwrap();
    let report = copy(&source, &repository.clone().with_object_lock(Some(lock)), Some(&[label.to_owned()])).await;
    assert_eq!(report.unwrap().error(), None);
}

/// A repository with a locked snapshot, and a handle without lock settings.
async fn locked() -> (Arc<Bucket>, Repository) {
    let bucket = Arc::new(Bucket::default());
    let repository =
        Repository::create_with(bucket.clone(), "worm", 1, &Credential::passphrase("owner")).await.unwrap().0;
    add_locked(&repository, "s0", 1).await;
    (bucket, repository)
}

async fn open(bucket: &Arc<Bucket>, passphrase: &str) -> Result<Repository, Error> {
    Repository::open_with(bucket.clone(), "worm", &Credential::passphrase(passphrase)).await
}

#[tokio::test]
async fn the_owner_keeps_access_until_the_lock_ends_which_nothing_extends() {
    let (bucket, repository) = locked().await;
    let (key, lock) = bucket.locks("/keys/").pop_first().unwrap();
    for passphrase in ["intruder", "again"] {
        let warnings = repository.change_passphrase(&Credential::passphrase(passphrase)).await.unwrap();
        assert!(warnings.concat().contains("is still accepted"), "{warnings:?}");
    }
    add_locked(&repository, "s1", 2).await;
    repository.prune(&Remover::default(), false).await.unwrap();
    let checksum = key.rsplit('/').next().unwrap();
    let replaced = format!("{KEYS}/replaced.{}.{checksum}", lock.until_ms);
    assert_eq!(bucket.locks(checksum), [(replaced.clone(), lock)].into());
    assert!(open(&bucket, "owner").await.unwrap().passphrase_warning().unwrap().contains("has been replaced"));
    assert_eq!(open(&bucket, "again").await.unwrap().passphrase_warning(), None);
    assert!(repository.check_keys().await.unwrap().is_empty());

    let ended = format!("{KEYS}/replaced.1700000000000.{checksum}");
    bucket.rename(&replaced, &ended).await.unwrap();
    assert!(open(&bucket, "owner").await.unwrap_err().message().contains("wrong encryption key"));
    let items = repository.prune(&Remover::default(), false).await.unwrap().items;
    let reported = items.iter().filter(|item| item.path == KEYS).map(|item| (item.deleted, item.objects));
    assert_eq!(Vec::from_iter(reported), [(false, 1), (true, 1)], "the second replaced key is still locked");
    assert_eq!(bucket.stat(&ended).await.unwrap_err().kind(), ErrorKind::NotFound);
}

#[tokio::test]
async fn an_interrupted_change_does_not_lock_the_owner_out() {
    let (bucket, repository) = locked().await;
    for (operation, part) in [("put", "/replaced."), ("lock", "/replaced."), ("purge", "/keys/"), ("delete", "/keys/")]
    {
        let failing = Faulty::new(bucket.clone(), move |call| {
            (call.operation == operation && call.path.contains(part)).then(|| Error::unavailable("killed"))
        });
        let new = Credential::passphrase("intruder");
        repository.through(Arc::new(failing)).unwrap().change_passphrase(&new).await.unwrap_err();
        open(&bucket, "owner").await.unwrap();
    }
}

#[tokio::test]
async fn a_change_that_may_not_lock_leaves_no_further_key_object() {
    let (bucket, repository) = locked().await;
    bucket.settings.lock().unwrap().refused = Some("/keys/");
    for _ in 0..2 {
        repository.change_passphrase(&Credential::passphrase("intruder")).await.unwrap_err();
    }
    assert_eq!(bucket.writes("/keys/") - bucket.writes("/replaced."), 1);
}

#[tokio::test]
async fn many_changes_cannot_push_out_the_owners_key() {
    let (bucket, repository) = locked().await;
    repository.change_passphrase(&Credential::passphrase("intruder")).await.unwrap();
    let until_ms = bucket.locks("/replaced.").pop_first().unwrap().1.until_ms;
    for number in 1..32 {
        let path = format!("{KEYS}/replaced.{until_ms}.{number:064x}");
        bucket.put(&path, from_bytes("another key object"), PutOptions::default()).await.unwrap();
    }
    let before = objects_of(&*bucket).await;
    let refusal = repository.change_passphrase(&Credential::passphrase("again")).await.unwrap_err();
    assert!(refusal.kind() == ErrorKind::Conflict && objects_of(&*bucket).await == before, "{refusal}");
    open(&bucket, "owner").await.unwrap();
}
