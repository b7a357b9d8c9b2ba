//! Dropping snapshots: which objects are deleted or kept, and recovery from a crash during a drop.

use crate::sample;
use coffer_repo::{PackId, PackPrefix, Repository, SnapshotId, SnapshotInfo, SnapshotMeta, SnapshotStatus};
use coffer_stdx::{Error, ErrorKind};
use coffer_store::faulty::Faulty;
use coffer_store::memory::MemoryStore;
use coffer_store::{PutOptions, Store, from_bytes};
use futures::TryStreamExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A time long after the sample snapshot was taken.
const NOW_MS: u64 = 1_800_000_000_000;
const REPO_INFO: &str = "__coffer_repository_r/__repo_info";

async fn empty() -> (Arc<dyn Store>, Repository) {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
    let (repository, _) = Repository::create(Arc::clone(&store), "r", 1).await.unwrap();
    (store, repository)
}

async fn complete(repository: &Repository) -> SnapshotInfo {
    let dir = tempfile::tempdir().unwrap();
    let info = sample::write_all_but_info(repository, dir.path(), sample::pack_id()).await;
    repository.write_info(&info).await.unwrap();
    info
}

async fn paths(store: &dyn Store) -> Vec<String> {
    let mut paths: Vec<String> =
        store.list("").await.unwrap().map_ok(|object| object.path).try_collect().await.unwrap();
    paths.sort();
    paths
}

async fn remove(repository: &Repository, id: &SnapshotId) -> coffer_stdx::Result<usize> {
    repository.remove_snapshot(id, NOW_MS, &|| Ok(())).await.map(|removed| removed.shared_packs)
}

/// Writes a snapshot `other` whose only manifest part references the sample's pack.
async fn sharing(repository: &Repository, of: &SnapshotInfo, shared: Option<Vec<String>>) -> SnapshotId {
    let id = SnapshotId::new("other", "2023-01-01-00-00-00").unwrap();
    let mut writer = coffer_repo::ManifestWriter::new(Vec::new(), &id, 0).unwrap();
    for part in &of.manifests {
        let mut reader = repository.manifest(&sample::id(), &part.name).await.unwrap();
        while let Some(tablet) = reader.next().await.unwrap() {
            writer.tablet(tablet).unwrap();
        }
    }
    let (part, bytes) = writer.finish().unwrap();
    repository.put_manifest(&id, &part.name, from_bytes(bytes), part.bytes).await.unwrap();
    let meta = repository.write_meta(&id, &sample::meta()).await.unwrap();
    let tablets = part.counts.tablets;
    let manifests = vec![coffer_repo::ManifestRef { name: part.name, bytes: part.bytes, tablets }];
    let info = SnapshotInfo {
        label: id.label().to_owned(),
        timestamp: id.timestamp().to_owned(),
        pack_prefix: PackPrefix::random().to_string(),
        shared_prefixes: shared,
        manifests,
        meta,
        ..of.clone()
    };
    repository.write_info(&info).await.unwrap();
    id
}

#[tokio::test]
async fn a_dropped_snapshot_leaves_nothing_and_its_label_is_free() {
    let (store, repository) = empty().await;
    complete(&repository).await;
    assert_eq!(remove(&repository, &sample::id()).await.unwrap(), 0);
    assert_eq!(paths(&*store).await, [REPO_INFO]);
    assert!(!repository.label_exists(sample::id().label()).await.unwrap());
    assert_eq!(remove(&repository, &sample::id()).await.unwrap_err().kind(), ErrorKind::NotFound);
    complete(&repository).await;
    sample::check(&repository).await.unwrap();
}

#[tokio::test]
async fn a_drop_that_crashes_at_any_call_is_completed_by_a_retry() {
    for at in 1.. {
        let (store, repository) = empty().await;
        let info = complete(&repository).await;
        let other = sharing(&repository, &info, Some(vec![info.pack_prefix.clone()])).await;
        let died = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&died);
        // Fail every call after call `at`, as after kill -9. Opening the repository takes one call.
        let faulty = Faulty::new(Arc::clone(&store), move |call| {
            (call.number > at).then(|| {
                seen.store(true, Ordering::SeqCst);
                Error::unavailable("killed")
            })
        });
        let Ok(dying) = Repository::open(Arc::new(faulty), "r").await else { continue };
        let outcome = remove(&dying, &sample::id()).await;
        assert_eq!(outcome.is_err(), died.load(Ordering::SeqCst));
        // The snapshot must be intact or absent, never damaged while it looks complete.
        match repository.read_info(&sample::id()).await {
            Ok(_) => sample::check(&repository).await.unwrap(),
            Err(error) => assert_eq!(error.kind(), ErrorKind::NotFound),
        }
        if outcome.is_err() {
            let again = remove(&repository, &sample::id()).await;
            assert!(again.is_ok() || again.unwrap_err().kind() == ErrorKind::NotFound, "after {at} calls");
        }
        assert!(!paths(&*store).await.iter().any(|path| path.contains("__ss_nightly-1")), "after {at} calls");
        // The other snapshot still has all its packs. Dropping it deletes the last one.
        let pack = repository.layout().pack(&sample::pack_id());
        assert!(paths(&*store).await.contains(&pack));
        assert_eq!(remove(&repository, &other).await.unwrap(), 0);
        assert_eq!(paths(&*store).await, [REPO_INFO], "after {at} calls");
        if outcome.is_ok() {
            return;
        }
    }
}

#[tokio::test]
async fn concurrent_drops_of_a_snapshot_leave_nothing() {
    for at in 1.. {
        let (store, repository) = empty().await;
        complete(&repository).await;
        let done = Arc::new(AtomicBool::new(false));
        let (seen, other) = (Arc::clone(&done), repository.clone());
        // The second drop runs to completion just before one call of the first.
        let racing = Faulty::new(Arc::clone(&store), move |call| {
            if call.number > at && !seen.swap(true, Ordering::SeqCst) {
                let work = async { remove(&other, &sample::id()).await };
                let outcome = std::thread::scope(|scope| {
                    let run = || tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(work);
                    scope.spawn(run).join().unwrap()
                });
                // The first drop may have deleted everything before its last call.
                assert!(outcome.err().is_none_or(|error| error.kind() == ErrorKind::NotFound), "after {at} calls");
            }
            None
        });
        let Ok(first) = Repository::open(Arc::new(racing), "r").await else { panic!("after {at} calls") };
        match remove(&first, &sample::id()).await {
            Ok(_) => {}
            // The first drop finds nothing if it looks for the snapshot after the second drop has finished.
            Err(error) => assert_eq!(error.kind(), ErrorKind::NotFound, "after {at} calls: {error}"),
        }
        if !done.load(Ordering::SeqCst) {
            return;
        }
        assert_eq!(paths(&*store).await, [REPO_INFO], "after {at} calls");
    }
}

#[tokio::test]
async fn a_drop_keeps_shared_packs_and_deletes_the_rest_of_the_folder() {
    // Test a writer that records `shared_prefixes`, and one that does not know the field.
    for says in [true, false] {
        let (store, repository) = empty().await;
        let info = complete(&repository).await;
        let orphan = repository.layout().pack(&PackId::random(info.pack_prefix.parse().unwrap(), 9));
        store.put(&orphan, from_bytes("not named by anybody"), PutOptions::default()).await.unwrap();
        sharing(&repository, &info, says.then(|| vec![info.pack_prefix.clone()])).await;
        assert_eq!(remove(&repository, &sample::id()).await.unwrap(), 1);
        let left = paths(&*store).await;
        assert!(left.contains(&repository.layout().pack(&sample::pack_id())) && !left.contains(&orphan), "{left:?}");
    }
}

#[tokio::test]
async fn when_another_snapshot_cannot_be_read_nothing_is_removed() {
    let (store, repository) = empty().await;
    let info = complete(&repository).await;
    let other = sharing(&repository, &info, None).await;
    let all = paths(&*store).await;
    let path = all.iter().find(|path| path.contains(other.label()) && path.contains("/__manifest_")).unwrap();
    store.put(path, from_bytes("damaged"), PutOptions::default()).await.unwrap();
    let error = remove(&repository, &sample::id()).await.unwrap_err();
    assert!(error.message().contains("'other' of 2023-01-01-00-00-00"), "{error}");
    assert_eq!(paths(&*store).await, all);
    sample::check(&repository).await.unwrap();
}

#[tokio::test]
async fn damaged_infos_do_not_block_each_other_and_protect_their_referenced_packs() {
    let (store, repository) = empty().await;
    let info = complete(&repository).await;
    let other = sharing(&repository, &info, None).await;
    for path in paths(&*store).await.iter().filter(|path| path.contains("/__info_")) {
        store.put(path, from_bytes("damaged"), PutOptions::default()).await.unwrap();
    }
    remove(&repository, &sample::id()).await.unwrap();
    assert!(paths(&*store).await.iter().any(|path| path.contains("/packs/")));
    remove(&repository, &other).await.unwrap();
    assert_eq!(paths(&*store).await, [REPO_INFO]);
}

#[tokio::test]
async fn a_damaged_snapshot_can_be_dropped() {
    for kind in ["/__info_", "/__manifest_", "/__meta_", "/packs/"] {
        let (store, repository) = empty().await;
        complete(&repository).await;
        let path = paths(&*store).await.into_iter().find(|path| path.contains(kind)).unwrap();
        store.put(&path, from_bytes("damaged"), PutOptions::default()).await.unwrap();
        remove(&repository, &sample::id()).await.unwrap();
        assert_eq!(paths(&*store).await, [REPO_INFO], "{kind}");
    }
}

#[tokio::test]
async fn a_job_started_during_a_drop_keeps_the_snapshot_intact() {
    let (store, repository) = empty().await;
    complete(&repository).await;
    let before = paths(&*store).await;
    let refuse = || Err(Error::conflict("restore job 7 uses it"));
    let error = repository.remove_snapshot(&sample::id(), NOW_MS, &refuse).await.unwrap_err();
    assert_eq!(error.message(), "restore job 7 uses it");
    assert_eq!(paths(&*store).await, before);
    sample::check(&repository).await.unwrap();
}

#[tokio::test]
async fn an_uncommitted_backup_is_kept_until_its_job_must_have_ended() {
    let (store, repository) = empty().await;
    let dir = tempfile::tempdir().unwrap();
    let meta = sample::write_all_but_info(&repository, dir.path(), sample::pack_id()).await.meta;
    store.delete(&repository.layout().snapshot_object(sample::id().label(), &meta.name), false).await.unwrap();
    let before = paths(&*store).await;
    // One day after 2022-04-08-15-52-29.
    let error = repository.remove_snapshot(&sample::id(), 1_649_519_549_000, &|| Ok(())).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Conflict);
    assert_eq!(paths(&*store).await, before);
    assert_eq!(repository.snapshots().await.unwrap()[0].status, SnapshotStatus::Incomplete);
    remove(&repository, &sample::id()).await.unwrap();
    assert_eq!(paths(&*store).await, [REPO_INFO]);
}

#[tokio::test]
async fn another_cluster_with_the_same_label_and_second_loses_nothing() {
    for dies in [false, true] {
        let (store, repository) = empty().await;
        let dir = tempfile::tempdir().unwrap();
        let pack = PackId::random(PackPrefix::random(), 0);
        let meta = SnapshotMeta { pack_prefix: pack.prefix().to_string(), ..sample::meta() };
        let theirs = sample::write_with(&repository, dir.path(), pack, &meta, &[]).await;
        let before = paths(&*store).await;
        // Add a pack from an earlier upload attempt, which `__info_` does not reference. The drop must delete it too.
        sample::write_all_but_info(&repository, dir.path(), PackId::random(sample::pack_id().prefix(), 1)).await;
        complete(&repository).await;
        if dies {
            let dying = Faulty::new(Arc::clone(&store), |call| {
                (call.operation == "delete" && call.path.contains("/packs")).then(|| Error::unavailable("killed"))
            });
            remove(&Repository::open(Arc::new(dying), "r").await.unwrap(), &sample::id()).await.unwrap_err();
        }
        remove(&repository, &sample::id()).await.unwrap();
        assert_eq!(paths(&*store).await, before);
        repository.write_info(&theirs).await.unwrap();
        sample::check_with(&repository, &meta, &[]).await.unwrap();
    }
}

/// Writes all objects of a job except `__info_`, under a new pack prefix.
async fn upload(repository: &Repository) -> (SnapshotInfo, SnapshotMeta) {
    let dir = tempfile::tempdir().unwrap();
    let pack = PackId::random(PackPrefix::random(), 0);
    let meta = SnapshotMeta { pack_prefix: pack.prefix().to_string(), ..sample::meta() };
    (sample::write_with(repository, dir.path(), pack, &meta, &[]).await, meta)
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Damage {
    Intact,
    FlippedBit,
    Overwritten,
}

async fn damage(store: &dyn Store, path: &str, how: Damage) {
    let mut bytes = coffer_store::read_all(store, path, 1 << 20).await.unwrap().to_vec();
    match how {
        Damage::Intact => return,
        Damage::FlippedBit => bytes[20] ^= 1,
        Damage::Overwritten => bytes = b"damaged".to_vec(),
    }
    store.put(path, from_bytes(bytes), PutOptions::default()).await.unwrap();
}

#[tokio::test]
async fn no_damage_makes_a_drop_or_a_cleanup_delete_another_jobs_objects() {
    const ALL: [Damage; 3] = [Damage::Intact, Damage::FlippedBit, Damage::Overwritten];
    for case in 0..3 * 3 * 3 * 2 * 2 {
        let damages = [ALL[case % 3], ALL[case / 3 % 3], ALL[case / 9 % 3]];
        let (still_uploading, cleanup) = (case / 27 % 2 == 1, case / 54 == 1);
        let (store, repository) = empty().await;
        let path = |name: &str| repository.layout().snapshot_object(sample::id().label(), name);
        let (theirs, _) = upload(&repository).await;
        if still_uploading {
            store.delete(&path(&theirs.meta.name), false).await.unwrap();
        }
        let before = paths(&*store).await;
        let (ours, meta) = upload(&repository).await;
        let info = repository.write_info(&ours).await.unwrap();
        for (name, how) in [&info, &ours.meta.name, &ours.manifests[0].name].into_iter().zip(damages) {
            damage(&*store, &path(name), how).await;
        }
        if cleanup {
            repository.delete_leftovers(&sample::id(), &ours.pack_prefix.parse().unwrap(), &meta).await.unwrap();
        } else {
            repository.remove_snapshot(&sample::id(), ours.backup_time_ms, &|| Ok(())).await.unwrap();
            assert!(!repository.label_exists(sample::id().label()).await.unwrap(), "case {case}");
            // It would look like a snapshot that has lost its info.
            let has_meta = store.stat(&path(&ours.meta.name)).await.is_ok();
            assert!(damages[1] == Damage::Intact || !has_meta, "case {case}: {damages:?}");
        }
        let after = paths(&*store).await;
        assert!(before.iter().all(|path| after.contains(path)), "case {case}: {damages:?}");
        if matches!(damages, [Damage::Intact, ..] | [Damage::FlippedBit, Damage::Intact, _]) {
            assert_eq!(after, before, "case {case}: {damages:?}");
        }
    }
}

#[tokio::test]
async fn a_resumed_drop_spares_a_backup_committed_in_between() {
    let (store, repository) = empty().await;
    repository.write_info(&upload(&repository).await.0).await.unwrap();
    let dying = Faulty::new(Arc::clone(&store), |call| {
        (call.operation == "delete" && call.path.contains("/packs")).then(|| Error::unavailable("killed"))
    });
    remove(&Repository::open(Arc::new(dying), "r").await.unwrap(), &sample::id()).await.unwrap_err();
    let (theirs, meta) = upload(&repository).await;
    repository.write_info(&theirs).await.unwrap();
    remove(&repository, &sample::id()).await.unwrap();
    sample::check_with(&repository, &meta, &[]).await.unwrap();
    assert_eq!(paths(&*store).await.len(), 5);
}

#[tokio::test]
async fn wipe_refuses_backups_of_another_or_an_unreadable_name() {
    for (made_under, how, wiped) in [
        (Some("r"), Damage::Intact, true),
        (None, Damage::Intact, true),
        (Some("keep"), Damage::Intact, false),
        (Some("keep"), Damage::Overwritten, false),
    ] {
        let (store, repository) = empty().await;
        let info = repository.write_info_as(&upload(&repository).await.0, made_under).await.unwrap();
        damage(&*store, &repository.layout().snapshot_object(sample::id().label(), &info), how).await;
        let before = paths(&*store).await;
        assert!(Repository::wipe(Arc::clone(&store), "r", "alias").await.is_err());
        assert_eq!(Repository::wipe(Arc::clone(&store), "r", "r").await.is_ok(), wiped);
        assert_eq!(paths(&*store).await, if wiped { Vec::new() } else { before });
    }
}
