//! A copy is listed as OK only with its lock.

use super::bucket::{Bucket, HOUR_MS, Settings};
use crate::verify::copies::copy;
use crate::verify::fixture::{Fixture, LABELS, everything, store_of};
use coffer_repo::copy::Report;
use coffer_repo::{Credential, ObjectLock, Repository, SnapshotStatus};
use coffer_stdx::Error;
use coffer_store::faulty::Faulty;
use coffer_store::lock::LockMode::{self, Compliance, Governance};
use coffer_store::{PutOptions, Store, from_bytes};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

struct Pair {
    fixture: Fixture,
    source: Repository,
    target: Repository,
    bucket: Arc<Bucket>,
}

impl Pair {
    async fn new() -> Pair {
        let (fixture, bucket) = (Fixture::new(false).await, Arc::new(Bucket::default()));
        let source = fixture.open(store_of(&fixture.objects).await).await.unwrap();
        let target = Repository::create_with(bucket.clone(), "worm", 1, &Credential::None).await.unwrap().0;
        Pair { fixture, source, target, bucket }
    }

    fn locking(&self, mode: LockMode) -> Repository {
        self.target.clone().with_object_lock(Some(ObjectLock { mode, period_ms: 2 * HOUR_MS }))
    }

    async fn copy(&self, mode: LockMode, label: Option<&str>) -> Report {
        copy(&self.source, &self.locking(mode), label.map(|label| vec![label.to_owned()]).as_deref()).await.unwrap()
    }

    /// The labels that the target lists as OK, after checking that exactly those have a locked info.
    async fn listed_ok(&self) -> Vec<String> {
        let mut listed = self.target.overview(None).await.unwrap().0;
        listed.retain(|one| one.entry.status == SnapshotStatus::Complete && one.health.damage().is_none());
        let labels: Vec<String> = listed.into_iter().map(|one| one.entry.label).collect();
        for label in LABELS {
            let is_locked = !self.bucket.locks(&format!("/__ss_{label}/__info_")).is_empty();
            assert_eq!(labels.iter().any(|listed| listed == label), is_locked, "{label}");
        }
        labels
    }
}

fn failed(report: &Report) -> Vec<&str> {
    report.entries.iter().filter(|entry| entry.error.is_some()).map(|entry| entry.label.as_str()).collect()
}

#[tokio::test]
async fn copies_go_on_after_a_change_to_compliance_mode() {
    let pair = Pair::new().await;
    pair.copy(Governance, Some("s0")).await;
    assert_eq!(pair.target.newest_lock().await.unwrap().map(|lock| lock.mode), Some(Governance));
    for _ in 0..2 {
        assert_eq!(failed(&pair.copy(Compliance, None).await), [""; 0]);
        assert_eq!(pair.bucket.writes("/packs/"), 4, "three packs, and the shared one again");
    }
    assert_eq!(pair.listed_ok().await, LABELS);
    let mut weak = pair.bucket.locks("");
    weak.retain(|_, lock| lock.mode == Governance);
    assert!(weak.keys().all(|path| path.contains("/__ss_s0/")) && pair.bucket.locks("/packs/").len() == 3, "{weak:?}");
    assert!(pair.fixture.unrestorable(&pair.target).await.is_empty());
}

#[tokio::test]
async fn a_lock_error_fails_only_its_snapshot_until_a_later_copy_locks_it() {
    for refused in ["/__ss_s2/__meta_", "/__ss_s2/__info_"] {
        let pair = Pair::new().await;
        pair.bucket.settings.lock().unwrap().refused = Some(refused);
        for _ in 0..2 {
            assert_eq!(failed(&pair.copy(Governance, None).await), ["s2"]);
            pair.locking(Governance).verify(&everything(), &()).await.unwrap();
            assert_eq!(pair.listed_ok().await, ["s0", "s1"], "{refused}");
        }
        pair.bucket.settings.lock().unwrap().refused = None;
        assert_eq!(failed(&pair.copy(Governance, None).await), [""; 0]);
        assert_eq!(pair.listed_ok().await, LABELS);
    }
}

#[tokio::test]
async fn packs_are_not_stored_again_under_a_default_retention() {
    let pair = Pair::new().await;
    pair.copy(Governance, Some("s0")).await;
    pair.bucket.settings.lock().unwrap().has_default_retention = true;
    for _ in 0..2 {
        let error = pair.copy(Compliance, Some("s1")).await.error().unwrap();
        assert!(error.message().contains("default retention"), "{error}");
    }
    assert_eq!((pair.bucket.writes("/packs/"), pair.listed_ok().await), (2, vec!["s0".to_owned()]));
}

#[tokio::test]
async fn a_present_snapshot_that_cannot_be_locked_is_no_longer_listed_as_ok() {
    let pair = Pair::new().await;
    copy(&pair.source, &pair.target, None).await.unwrap();
    pair.bucket.settings.lock().unwrap().refused = Some("/__ss_s2/__meta_");
    assert_eq!(failed(&pair.copy(Governance, None).await), ["s2"]);
    assert_eq!(pair.listed_ok().await, ["s0", "s1"]);
}

#[tokio::test]
async fn a_default_retention_on_the_info_is_not_taken_for_the_lock() {
    let pair = Pair::new().await;
    *pair.bucket.settings.lock().unwrap() =
        Settings { has_default_retention: true, refused: Some("/__info_"), ..Settings::default() };
    assert_eq!(failed(&pair.copy(Governance, Some("s0")).await), ["s0"]);
    pair.bucket.settings.lock().unwrap().refused = None;
    assert_eq!(failed(&pair.copy(Governance, Some("s0")).await), [""; 0]);
    let lock = |part| pair.bucket.locks(part).pop_first().unwrap().1;
    assert_eq!(lock("/__info_"), lock("/__meta_"));
}

#[tokio::test]
async fn a_repaired_snapshot_is_locked_again_in_the_current_mode() {
    for part in ["/__info_", "/__meta_"] {
        let pair = Pair::new().await;
        pair.copy(Governance, Some("s0")).await;
        let (path, _) = pair.bucket.locks(part).pop_first().unwrap();
        pair.bucket.put(&path, from_bytes("damage"), PutOptions::default()).await.unwrap();
        let before = pair.bucket.locks("").len();
        assert_eq!(failed(&pair.copy(Compliance, Some("s0")).await), [""; 0]);
        let locks = pair.bucket.locks("");
        assert!(locks.len() == before + 1 && locks.values().all(|lock| lock.mode == Compliance), "{locks:?}");
    }
}

#[tokio::test]
async fn a_copier_without_lock_settings_warns_and_clears_no_mark() {
    let pair = Pair::new().await;
    copy(&pair.source, &pair.target, None).await.unwrap();
    pair.bucket.settings.lock().unwrap().refused = Some("/__ss_s0/__meta_");
    assert_eq!(failed(&pair.copy(Governance, None).await), ["s0"]);
    let warnings = copy(&pair.source, &pair.target, None).await.unwrap().warnings;
    assert!(warnings.iter().any(|warning| warning.contains("these copies get no lock")), "{warnings:?}");
    assert_eq!(pair.listed_ok().await, ["s1", "s2"]);
}

const POLICY: &str = "__coffer_repository_worm/__probe_locks";

#[tokio::test]
async fn a_writer_adopts_no_more_than_existing_locks_confirm() {
    let golden = include_str!("../../data/markers/lock_policy.json");
    let century = golden.replace("7200000", "3153600000000");
    for (existing, policy, is_confirmed) in
        [(Compliance, golden, true), (Governance, golden, false), (Compliance, &century, false)]
    {
        let pair = Pair::new().await;
        pair.bucket.put(POLICY, from_bytes(policy.to_owned()), PutOptions::default()).await.unwrap();
        let early = pair.target.clone().under_lock_policy().await.unwrap().0;
        assert!(early.object_lock().is_none() && early.lock_refusal().is_some());
        pair.copy(existing, Some("s0")).await;
        let adopter = pair.target.clone().under_lock_policy().await.unwrap().0;
        copy(&pair.source, &adopter, None).await.unwrap();
        assert_eq!(pair.listed_ok().await, LABELS);
        let lock = pair.bucket.locks("s2/__info_").pop_first().unwrap().1;
        assert!(lock.until_ms.abs_diff(coffer_stdx::time::now_ms() + 2 * HOUR_MS) < 60_000, "{lock:?}");
        assert_eq!((lock.mode, adopter.lock_refusal().is_none()), (existing, is_confirmed));
    }
}

#[tokio::test]
async fn an_adopter_that_cannot_lock_stores_the_snapshots_and_says_so() {
    let pair = Pair::new().await;
    pair.copy(Governance, Some("s0")).await;
    pair.bucket.settings.lock().unwrap().refused = Some("/");
    let adopter = pair.target.clone().under_lock_policy().await.unwrap().0;
    let report = copy(&pair.source, &adopter, None).await.unwrap();
    assert!(failed(&report).is_empty() && report.warnings.concat().contains("policy forbids it"), "{report:?}");
    assert!(pair.fixture.unrestorable(&pair.target).await.is_empty());

    pair.target.store_lock_policy(None).await.unwrap();
    let free = pair.target.clone().under_lock_policy().await.unwrap().0;
    assert!(copy(&pair.source, &free, None).await.unwrap().warnings.concat().contains("these copies get no lock"));
}

#[tokio::test]
async fn a_copy_that_is_killed_after_its_info_leaves_nothing_wrong_listed_as_ok() {
    for (locks, loses_packs) in [(true, false), (false, true), (false, false)] {
        let (pair, is_dead) = (Pair::new().await, AtomicBool::new(false));
        let dying = Faulty::new(pair.bucket.clone(), move |call| {
            let is_last = call.operation == "put" && call.path.contains("/__info_");
            is_dead.fetch_or(is_last, Ordering::Relaxed).then(|| Error::unavailable("killed"))
        });
        let target = if locks { pair.locking(Governance) } else { pair.target.clone() };
        copy(&pair.source, &target.through(Arc::new(dying)).unwrap(), Some(&["s0".to_owned()])).await.unwrap_err();
        if loses_packs {
            pair.bucket.delete("__coffer_repository_worm/packs", true).await.unwrap();
        }
        let listed = pair.target.overview(None).await.unwrap().0.remove(0);
        assert_eq!(
            (listed.entry.status, listed.health.damage().is_some()),
            (SnapshotStatus::Complete, locks || loses_packs)
        );
        pair.copy(Governance, None).await;
        assert_eq!(pair.listed_ok().await, LABELS);
    }
}

#[tokio::test]
async fn the_golden_marker_of_an_unconfirmed_copy_is_still_read() {
    let pair = Pair::new().await;
    copy(&pair.source, &pair.target, Some(&["s0".to_owned()])).await.unwrap();
    let marker = from_bytes(include_str!("../../data/markers/unconfirmed.json"));
    pair.bucket
        .put("__coffer_repository_worm/verification/unconfirmed.0", marker, PutOptions::default())
        .await
        .unwrap();
    assert_eq!(pair.listed_ok().await, [""; 0]);
}

#[tokio::test]
async fn weaker_settings_do_not_become_the_policy_of_an_older_repository() {
    let pair = Pair::new().await;
    pair.copy(Compliance, Some("s0")).await;
    pair.bucket.put(POLICY, from_bytes("This repository uses S3 Object Lock."), PutOptions::default()).await.unwrap();
    for (mode, is_weaker) in [(Governance, true), (Compliance, false)] {
        let warning = pair.locking(mode).under_lock_policy().await.unwrap().1;
        let policy = pair.target.check_lock_policy(false).await.unwrap().policy;
        assert_eq!((warning.is_some(), policy.is_none()), (is_weaker, is_weaker));
    }
}

#[tokio::test]
async fn small_edits_of_the_policy_do_not_lengthen_an_adopted_lock() {
    let pair = Pair::new().await;
    pair.copy(Governance, Some("s0")).await;
    let adopter = pair.target.clone().under_lock_policy().await.unwrap().0;
    let known = adopter.object_lock().unwrap();
    pair.target.store_lock_policy(Some(coffer_repo::ObjectLock::new(known.period_ms + 30_000, false))).await.unwrap();
    let check = adopter.check_lock_policy(false).await.unwrap();
    assert!(check.adopted == Some(known) && check.shortfall.is_some(), "{check:?}");
}
