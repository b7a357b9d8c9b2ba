//! The cleanup of a cancelled backup whose info was visible, and whose lease is already released.

use crate::verify::fixture::{Fixture, everything, id, objects_of, store_of};
use coffer_repo::{Remover, Repository};
use coffer_stdx::{Error, Result};
use coffer_store::Store;
use coffer_store::faulty::{Call, Faulty};
use std::sync::Arc;

/// Withdraws `s2` through a store that refuses some requests, and then through the plain one. Calls `between` between them.
async fn withdraw_twice(refusal: fn(&Call<'_>) -> Option<Error>, between: impl AsyncFnOnce(&Repository, Result<()>)) {
    let fixture = Fixture::new(false).await;
    let store: Arc<dyn Store> = store_of(&fixture.objects).await;
    let (repository, snapshot) = (fixture.open(Arc::clone(&store)).await.unwrap(), id("s2"));
    let info = repository.read_info(&snapshot).await.unwrap();
    let (packs, meta) = (info.pack_prefix.parse().unwrap(), repository.read_meta(&info).await.unwrap());
    let remover = Remover { now_ms: 1_800_000_000_000, ..Remover::default() };
    let failing = fixture.open(Arc::new(Faulty::new(Arc::clone(&store), refusal))).await.unwrap();
    between(&repository, failing.withdraw(&snapshot, &packs, &meta, &remover).await).await;

    repository.withdraw(&snapshot, &packs, &meta, &remover).await.unwrap();
    let left = objects_of(&*store).await;
    assert!(left.keys().all(|path| !path.contains("/__ss_s2/") && *path != fixture.pack(2).1), "{:?}", left.keys());
}

fn is(call: &Call<'_>, operation: &str, part: &str) -> bool {
    call.operation == operation && call.path.contains(part)
}

#[tokio::test]
async fn an_interrupted_withdrawal_is_not_reported_as_a_lost_info() {
    let refusals: [fn(&Call<'_>) -> Option<Error>; 3] = [
        |call| is(call, "delete", "/__meta_").then(|| Error::unavailable("down")),
        |call| is(call, "delete", "/__info_").then(|| Error::unavailable("down")),
        |call| (is(call, "put", "/__drop_") || is(call, "delete", "/__meta_")).then(|| Error::unavailable("down")),
    ];
    for refusal in refusals {
        withdraw_twice(refusal, async |repository, withdrawn| {
            withdrawn.unwrap_err();
            let inventory = repository.inventory(&everything(), 0).await.unwrap();
            assert_eq!(repository.conclude(&inventory, [].into(), repository, None).await.unwrap().findings, []);
        })
        .await;
    }
}

#[tokio::test]
async fn a_withdrawal_succeeds_on_full_storage() {
    let full = |call: &Call<'_>| is(call, "put", "").then(|| Error::no_space("full"));
    withdraw_twice(full, async |repository, withdrawn| {
        withdrawn.unwrap();
        repository.read_info(&id("s2")).await.unwrap_err();
    })
    .await;
}

#[tokio::test]
async fn a_snapshot_whose_info_is_locked_stays_usable() {
    let locked = |call: &Call<'_>| is(call, "delete", "/__info_").then(|| Error::conflict("locked"));
    withdraw_twice(locked, async |repository, withdrawn| {
        withdrawn.unwrap_err();
        repository.set_hold(&id("s2"), true).await.unwrap();
        repository.set_hold(&id("s2"), false).await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_cancelled_backup_disappears_from_storage_that_denies_writes() {
    let denied = |call: &Call<'_>| is(call, "put", "").then(|| Error::denied("no"));
    withdraw_twice(denied, async |repository, _| drop(repository.read_info(&id("s2")).await.unwrap_err())).await;
}

#[tokio::test]
async fn a_hold_keeps_a_cancelled_backup_only_if_it_is_intact() {
    for is_intact in [true, false] {
        let fixture = Fixture::new(false).await;
        let store: Arc<dyn Store> = store_of(&fixture.objects).await;
        let (repository, snapshot) = (fixture.open(Arc::clone(&store)).await.unwrap(), id("s2"));
        let info = repository.read_info(&snapshot).await.unwrap();
        let (packs, meta) = (info.pack_prefix.parse().unwrap(), repository.read_meta(&info).await.unwrap());
        repository.set_hold(&snapshot, true).await.unwrap();
        if !is_intact {
            store.delete(&fixture.pack(2).1, false).await.unwrap();
        }
        let before = objects_of(&*store).await;
        let withdrawn = repository.withdraw(&snapshot, &packs, &meta, &Remover::default()).await;
        assert_eq!(withdrawn.is_err(), is_intact, "{withdrawn:?}");
        assert_eq!(repository.read_info(&snapshot).await.is_ok(), is_intact);
        assert!(!is_intact || objects_of(&*store).await == before);
    }
}

/// The late cleanup of `s2`.
pub(crate) async fn keep(repository: &Repository) -> Result<bool> {
    let info = repository.read_info(&id("s2")).await?;
    repository.keep_if_complete(&id("s2"), &info.pack_prefix.parse()?, &repository.read_meta(&info).await?).await
}

pub(crate) async fn is_listed_as_ok(repository: &Repository) -> bool {
    repository.summaries(vec!["s2".to_owned()]).await.unwrap()[0].health.damage().is_none()
}

#[tokio::test]
async fn a_late_cleanup_undoes_an_interrupted_withdrawal() {
    let outage = |call: &Call<'_>| is(call, "delete", "/__info_").then(|| Error::unavailable("down"));
    withdraw_twice(outage, async |repository, _| {
        assert!(keep(repository).await.unwrap() && is_listed_as_ok(repository).await);
        // A drop marker would refuse the hold.
        repository.set_hold(&id("s2"), true).await.unwrap();
        repository.set_hold(&id("s2"), false).await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_late_cleanup_does_not_leave_a_snapshot_with_a_truncated_pack_as_ok() {
    let fixture = Fixture::new(false).await;
    let store: Arc<dyn Store> = store_of(&fixture.objects).await;
    store.put(&fixture.pack(2).1, coffer_store::from_bytes("short"), Default::default()).await.unwrap();
    let repository = fixture.open(store).await.unwrap();
    assert!(keep(&repository).await.unwrap() && !is_listed_as_ok(&repository).await);
}
