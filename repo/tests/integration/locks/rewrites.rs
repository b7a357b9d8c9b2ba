//! An object that is written again gets its lock back, even if its writer is killed.

use super::bucket::{Bucket, HOUR_MS};
use crate::verify::copies::copy;
use crate::verify::fixture::{Fixture, Replica, everything, run_job, store_of};
use coffer_repo::{Credential, ObjectLock, Remover, Repository, SnapshotId};
use coffer_stdx::Error;
use coffer_stdx::error::Reason;
use coffer_store::faulty::Faulty;
use coffer_store::lock::LockMode::Governance;
use coffer_store::lock::Retention;
use coffer_store::{PutOptions, Store, from_bytes};
use futures::TryStreamExt;
use std::sync::Arc;

/// A locked copy of a repository.
struct Worm {
    target: Repository,
    bucket: Arc<Bucket>,
}

impl Worm {
    async fn of(source: &Repository, labels: Option<&[String]>) -> Worm {
        let (bucket, credential) = (Arc::new(Bucket::default()), Credential::None);
        let target = Repository::create_with(bucket.clone(), "worm", 1, &credential).await.unwrap().0;
        let target = target.with_object_lock(Some(ObjectLock::new(2 * HOUR_MS, false)));
        assert_eq!(copy(source, &target, labels).await.unwrap().error(), None);
        Worm { target, bucket }
    }

    /// Damages or loses the first locked object with `part` in its path. Returns its path, and until when snapshots need
    /// its lock. That of a reused pack lasts longer.
    async fn spoil(&self, part: &str, is_lost: bool) -> (String, u64) {
        let (path, lock) = self.bucket.locks(part).pop_first().unwrap();
        let needed_ms = self.bucket.locks("/__info_").values().map(|lock| lock.until_ms).max().unwrap();
        self.bucket.delete(&path, false).await.unwrap();
        if !is_lost {
            self.bucket.put(&path, from_bytes("damage"), PutOptions::default()).await.unwrap();
        }
        (path, lock.until_ms.min(needed_ms))
    }

    /// A handle whose requests all fail once it has written an object with `part` in its path.
    fn killed_after(&self, part: &str) -> Repository {
        let (part, bucket) = (part.to_owned(), self.bucket.clone());
        let before = bucket.writes(&part);
        let dying = Faulty::new(self.bucket.clone(), move |_| {
            (bucket.writes(&part) > before).then(|| Error::unavailable("killed"))
        });
        self.target.through(Arc::new(dying)).unwrap()
    }

    fn locked_until(&self, path: &str) -> u64 {
        self.bucket.locks(path).pop_first().map_or(0, |(_, lock)| lock.until_ms)
    }

    async fn copy_or_verify(&self, source: &Repository, verifies: bool) {
        match verifies {
            true => assert_eq!(run_job(&self.target, &everything(), &self.target).await.unwrap().findings, []),
            false => assert_eq!(copy(source, &self.target, None).await.unwrap().error(), None),
        }
    }
}

async fn source() -> (Fixture, Repository) {
    let fixture = Fixture::new(false).await;
    let source = fixture.open(store_of(&fixture.objects).await).await.unwrap();
    (fixture, source)
}

#[tokio::test]
async fn the_next_job_locks_what_a_killed_copy_has_healed() {
    let (_, source) = source().await;
    for part in ["/__meta_", "/__manifest_", "/packs/"] {
        for (is_lost, verifies) in [(false, false), (false, true), (true, false), (true, true)] {
            let worm = Worm::of(&source, None).await;
            let (path, until_ms) = worm.spoil(part, is_lost).await;
            copy(&source, &worm.killed_after(&path), None).await.unwrap_err();
            worm.copy_or_verify(&source, verifies).await;
            assert!(worm.locked_until(&path) >= until_ms, "{path} {is_lost} {verifies}");
        }
    }
}

#[tokio::test]
async fn the_next_job_locks_what_a_killed_copy_has_healed_in_the_archive_or_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let (source, _) = crate::archive::write(dir.path()).await;
    source.append_log("9a1f", vec![1], |at_ms| *at_ms).await.unwrap();
    let pack = format!("/archive/{}/packs/", crate::sample::PREFIX);
    for part in [&pack, "/records/0000000001", ".log/"] {
        for (is_lost, verifies) in [(false, false), (false, true), (true, false), (true, true)] {
            let worm = Worm::of(&source, None).await;
            let (path, _) = worm.spoil(part, is_lost).await;
            run_job(&worm.target, &everything(), &worm.target).await.unwrap();
            copy(&source, &worm.killed_after(&path), None).await.unwrap_err();
            worm.copy_or_verify(&source, verifies).await;
            assert!(worm.locked_until(&path) >= worm.locked_until("/__info_"), "{path} {is_lost} {verifies}");
        }
    }
}

#[tokio::test]
async fn a_killed_copy_of_a_new_snapshot_leaves_only_the_packs_of_earlier_ones_to_be_locked() {
    let (fixture, source) = source().await;
    let worm = Worm::of(&source, Some(&["s0".to_owned()])).await;
    let (path, until_ms) = worm.spoil("/packs/", true).await;
    copy(&source, &worm.killed_after("/__ss_s2/"), Some(&["s2".to_owned()])).await.unwrap_err();
    worm.copy_or_verify(&source, true).await;
    assert!(worm.locked_until(&path) >= until_ms);
    assert_eq!((worm.bucket.writes(&fixture.pack(2).0.to_string()), worm.bucket.locks("/packs/").len()), (1, 1));
}

#[tokio::test]
async fn the_next_job_locks_the_pack_of_a_killed_repair() {
    let (fixture, source) = source().await;
    for verifies in [false, true] {
        let worm = Worm::of(&source, None).await;
        let (path, until_ms) = worm.spoil("/packs/", false).await;
        // A backend has no lock settings.
        let repository = &worm.killed_after(&path).with_object_lock(None);
        run_job(&worm.target, &everything(), &Replica { repository, sources: &fixture.sources }).await.unwrap_err();
        let read_only = worm.target.verify(&everything(), &()).await.unwrap();
        assert!(read_only.warnings.concat().contains(&path) && worm.locked_until(&path) == 0, "{read_only:?}");
        worm.copy_or_verify(&source, verifies).await;
        assert!(worm.locked_until(&path) >= until_ms);
        assert_eq!(worm.target.verify(&everything(), &()).await.unwrap().warnings, [""; 0]);
    }
}

#[tokio::test]
async fn copies_and_verifications_fail_while_a_healed_object_cannot_be_locked() {
    let (_, source) = source().await;
    for part in ["/__meta_", "/packs/"] {
        let worm = Worm::of(&source, None).await;
        let (path, until_ms) = worm.spoil(part, false).await;
        worm.bucket.settings.lock().unwrap().refused = Some(part);
        for _ in 0..2 {
            assert!(copy(&source, &worm.target, None).await.unwrap().error().is_some(), "{path}");
            let report = run_job(&worm.target, &everything(), &worm.target).await.unwrap();
            assert!(report.damaged_snapshots > 0 && report.findings[0].object == path, "{report:?}");
        }
        worm.bucket.settings.lock().unwrap().refused = None;
        worm.copy_or_verify(&source, true).await;
        assert!(worm.locked_until(&path) >= until_ms);
    }
}

#[tokio::test]
async fn the_golden_marker_of_a_rewrite_is_still_read() {
    let (_, source) = source().await;
    let worm = Worm::of(&source, None).await;
    let pack = "__coffer_repository_worm/packs/0123456789abcdef/00/0123456789abcdef0000000000000000";
    let marker = "__coffer_repository_worm/verification/rewrite.0";
    for (path, content) in [(pack, "pack"), (marker, include_str!("../../data/markers/rewrite.json"))] {
        worm.bucket.put(path, from_bytes(content), PutOptions::default()).await.unwrap();
    }
    worm.copy_or_verify(&source, false).await;
    assert_eq!(worm.locked_until(pack), worm.locked_until("/__repo_info"));
}

#[tokio::test]
async fn a_repair_locks_its_pack_although_the_repo_info_has_lost_its_lock() {
    let (fixture, source) = source().await;
    let worm = Worm::of(&source, None).await;
    let (path, until_ms) = worm.spoil("/packs/", false).await;
    let info = "__coffer_repository_worm/__repo_info";
    worm.bucket.put(info, worm.bucket.get(info, None).await.unwrap(), PutOptions::default()).await.unwrap();
    let repository = &worm.target.clone().with_object_lock(None);
    run_job(&worm.target, &everything(), &Replica { repository, sources: &fixture.sources }).await.unwrap();
    assert!(worm.locked_until(&path) >= until_ms && worm.locked_until(info) >= until_ms);
}

#[tokio::test]
async fn a_long_governance_lock_does_not_become_a_long_compliance_lock() {
    let (_, source) = source().await;
    for part in ["/packs/", "/__meta_", "/__info_"] {
        for (is_lost, is_killed) in [(false, false), (false, true), (true, false), (true, true)] {
            let labels = ["s0".to_owned()];
            let mut worm = Worm::of(&source, Some(&labels)).await;
            let (path, until_ms) = worm.spoil(part, is_lost).await;
            worm.target = worm.target.with_object_lock(Some(ObjectLock::new(HOUR_MS, true)));
            if is_killed {
                copy(&source, &worm.killed_after(&path), Some(&labels)).await.unwrap_err();
            }
            assert_eq!(copy(&source, &worm.target, None).await.unwrap().error(), None);
            assert!(worm.locked_until(&path) > 0);
            for (path, lock) in worm.bucket.locks("/packs/").into_iter().chain(worm.bucket.locks("/__ss_")) {
                assert!(lock.mode == Governance || lock.until_ms < until_ms, "{path} {part} {is_lost} {is_killed}");
            }
        }
    }
}

#[tokio::test]
async fn a_healed_object_of_the_archive_is_locked_as_long_as_its_records() {
    let dir = tempfile::tempdir().unwrap();
    let (source, _) = crate::archive::write(dir.path()).await;
    for part in [&format!("/archive/{}/packs/", crate::sample::PREFIX), "/records/0000000001"] {
        let worm = Worm::of(&source, None).await;
        for (path, lock) in worm.bucket.locks("/archive/") {
            worm.bucket.lock(&path, Retention { until_ms: lock.until_ms + HOUR_MS, ..lock }).await.unwrap();
        }
        let (path, until_ms) = worm.spoil(part, true).await;
        copy(&source, &worm.killed_after(&path), None).await.unwrap_err();
        worm.copy_or_verify(&source, true).await;
        assert!(worm.locked_until(&path) >= until_ms, "{path}");
    }
}

#[tokio::test]
async fn a_verification_locks_the_info_that_a_killed_copy_has_healed_and_does_not_warn() {
    let (_, source) = source().await;
    for is_lost in [false, true] {
        let worm = Worm::of(&source, None).await;
        let (path, until_ms) = worm.spoil("/__info_", is_lost).await;
        copy(&source, &worm.killed_after(&path), None).await.unwrap_err();
        assert_eq!(run_job(&worm.target, &everything(), &worm.target).await.unwrap().warnings, [""; 0]);
        assert!(worm.locked_until(&path) >= until_ms);
    }
}

#[tokio::test]
async fn a_repair_fails_if_it_must_lock_and_cannot_see_locks() {
    let (fixture, source) = source().await;
    let worm = Worm::of(&source, None).await;
    let (path, until_ms) = worm.spoil("/packs/", false).await;
    worm.bucket.settings.lock().unwrap().hides_locks = true;
    let replica = Replica { repository: &worm.target, sources: &fixture.sources };
    assert_eq!(run_job(&worm.target, &everything(), &replica).await.unwrap().damaged_objects, 1);
    worm.bucket.settings.lock().unwrap().hides_locks = false;
    worm.copy_or_verify(&source, true).await;
    assert!(worm.locked_until(&path) >= until_ms);
}

#[tokio::test]
async fn a_shorter_period_does_not_shorten_the_lock_of_what_was_lost() {
    let (_, source) = source().await;
    for parts in [&["/__meta_", "/__info_"][..], &["/__repo_info"]] {
        let (mut worm, mut lost) = (Worm::of(&source, Some(&["s0".to_owned()])).await, Vec::new());
        for part in parts {
            lost.push(worm.spoil(part, true).await);
        }
        let reopened = Repository::create_with(worm.bucket.clone(), "worm", 1, &Credential::None).await.unwrap().0;
        worm.target = reopened.with_object_lock(Some(ObjectLock::new(HOUR_MS, false)));
        worm.copy_or_verify(&source, false).await;
        assert!(lost.iter().all(|(path, until_ms)| worm.locked_until(path) >= *until_ms), "{parts:?}");
    }
}

#[tokio::test]
async fn a_drop_that_meets_an_older_locked_version_of_the_info_leaves_nothing_behind() {
    let (fixture, source) = source().await;
    let Worm { target, bucket } = Worm::of(&source, None).await;
    bucket.lift("/__ss_s0/__info_");
    bucket.settings.lock().unwrap().locked_before = Some("/__ss_s0/__info_");
    let entry = target.snapshots_of("s0").await.unwrap().remove(0);
    let (id, remover) = (SnapshotId::new(&entry.label, &entry.timestamp).unwrap(), Remover::default());
    let expired = target.expire_snapshot(&id, &remover, &|| Ok(())).await;
    let dropped = target.drop_snapshot(&id, &remover, &|| Ok(())).await.map(drop);
    assert_eq!([expired, dropped].map(|outcome| outcome.unwrap_err().reason()), [Some(Reason::ObjectLocked); 2]);
    let objects: Vec<_> = bucket.list("").await.unwrap().try_collect().await.unwrap();
    assert!(bucket.writes("/__drop_") == 2 && objects.iter().all(|one| !one.path.contains("/__drop_")), "{objects:?}");
    assert!(fixture.unrestorable(&target).await.is_empty());
}
