//! Copies from and to damaged repositories.

use crate::verify::fixture::{Fixture, LABELS, Objects, everything, id, objects_of, store_of};
use coffer_repo::copy::{Copier, Leases, LocalMover, Report};
use coffer_repo::verify::{PackContents, Stamp, Verified};
use coffer_repo::{Checksum, Credential, Lease, NewSnapshot, Remover, Repository};
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::faulty::{Call, Faulty};
use coffer_store::memory::MemoryStore;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub(crate) async fn copy(source: &Repository, target: &Repository, labels: Option<&[String]>) -> Result<Report> {
    let (scratch, leases) = (tempfile::tempdir()?, Leases::new("1", String::new(), 60_000, true));
    let mover = LocalMover::new(source.clone(), target.clone(), scratch.path().to_owned(), |_| ());
    let report = Copier::new(source, target, labels).run_once(&mover, &leases).await;
    leases.release(source, target, true).await.and(report)
}

async fn empty(credential: &Credential) -> Repository {
    Repository::create_with(Arc::new(MemoryStore::new()), "other", 1, credential).await.unwrap().0
}

/// Every way to lose, shorten or change one pack or object of a snapshot.
fn mutations(intact: &Objects) -> Vec<(&String, Objects)> {
    let mut all = Vec::new();
    for (path, bytes) in intact
        .iter()
        .filter(|(path, _)| path.contains("/packs/") || path.contains("/__ss_") && !path.contains(".4294967295."))
    {
        let flipped = |at: usize| Some([&bytes[..at], &[!bytes[at]], &bytes[at + 1..]].concat().into());
        for changed in
            [None, Some(bytes.slice(..bytes.len() / 2)), flipped(20), flipped(bytes.len().saturating_sub(70))]
        {
            let mut objects = intact.clone();
            objects.remove(path);
            objects.extend(changed.map(|bytes| (path.clone(), bytes)));
            all.push((path, objects));
        }
    }
    all
}

#[tokio::test]
async fn only_missing_packs_move_between_different_keys() {
    let fixture = Fixture::new(true).await;
    let store = store_of(&fixture.objects).await;
    let (source, target) =
        (fixture.open(store.clone()).await.unwrap(), empty(&Credential::passphrase("another")).await);
    let packs = |report: Report| report.entries.iter().map(|entry| entry.packs).sum::<u64>();
    assert_eq!(packs(Copier::new(&source, &target, None).estimate().await.unwrap()), 3);
    for (labels, moved) in [(Some(&["s1".to_owned()][..]), 2), (None, 1), (None, 0)] {
        assert_eq!(packs(copy(&source, &target, labels).await.unwrap()), moved);
    }
    assert!(fixture.unrestorable(&target).await.is_empty());
    assert_eq!(copy(&source, &source, None).await.unwrap_err().kind(), ErrorKind::Invalid);
    assert!(objects_of(&*store).await == fixture.objects);
}

#[tokio::test]
async fn no_damage_reaches_the_target_and_what_is_reported_as_copied_restores() {
    let (fixture, labels) = (Fixture::new(false).await, LABELS.map(str::to_owned));
    for (path, objects) in mutations(&fixture.objects) {
        let (source, target) = (fixture.open(store_of(&objects).await).await.unwrap(), empty(&Credential::None).await);
        let report = copy(&source, &target, Some(&labels)).await.unwrap();
        assert!(report.error().is_some(), "{path}");
        let lost = fixture.unrestorable(&target).await;
        for entry in report.entries {
            assert_eq!(entry.error.is_some(), lost.iter().any(|(label, _)| *label == entry.label), "{path}: {entry:?}");
        }
        assert_eq!(target.verify(&everything(), &()).await.unwrap().findings, [], "{path}");
    }
}

#[tokio::test]
async fn copying_again_heals_whatever_a_verification_found_in_the_target() {
    let fixture = Fixture::new(false).await;
    let source = fixture.open(store_of(&fixture.objects).await).await.unwrap();
    for (path, objects) in mutations(&fixture.objects) {
        let target = fixture.open(store_of(&objects).await).await.unwrap();
        assert!(
            crate::verify::fixture::run_job(&target, &everything(), &target).await.unwrap().damaged_objects > 0,
            "{path}"
        );
        let report = copy(&source, &target, None).await.unwrap();
        assert_eq!(report.error(), None, "{path}");
        assert!(report.entries.iter().any(|entry| entry.action() != "UNCHANGED"), "{path}");
        assert_eq!(target.verify(&everything(), &()).await.unwrap().findings, [], "{path}");
    }
}

fn without_info_of(label: &str, mut objects: Objects) -> Objects {
    objects.retain(|path, _| !path.contains(&format!("/__ss_{label}/__info_")));
    objects
}

/// Prunes, and checks that this reports a lost info and deletes no pack and no object of a snapshot.
async fn check_lost_info_stays(fixture: &Fixture, objects: &Objects) {
    let store = store_of(objects).await;
    let report = fixture.open(store.clone()).await.unwrap().prune(&Remover::default(), false).await.unwrap();
    assert!(report.problems.iter().any(|problem| problem.contains("lost its info")), "{report:?}");
    let (left, mut needed) = (objects_of(&*store).await, objects.keys());
    assert_eq!(needed.find(|path| !path.contains("/leases/") && !left.contains_key(*path)), None);
}

#[tokio::test]
async fn a_copy_that_ends_at_any_request_never_explains_a_lost_info() {
    let fixture = Fixture::new(false).await;
    let source = fixture.open(store_of(&fixture.objects).await).await.unwrap();
    for (lost_before, lost_afterwards) in [("s2", "s2"), ("s1", "s2")] {
        for last in 0.. {
            let store = store_of(&without_info_of(lost_before, fixture.objects.clone())).await;
            let (target, requests) = (fixture.open(store.clone()).await.unwrap(), Arc::new(AtomicU64::new(0)));
            let counted = Arc::clone(&requests);
            let dying = Faulty::new(store.clone(), move |_: &Call<'_>| {
                (counted.fetch_add(1, Ordering::SeqCst) >= last).then(|| Error::unavailable("killed"))
            });
            let (dying, scratch) = (target.through(Arc::new(dying)).unwrap(), tempfile::tempdir().unwrap());
            let mover = LocalMover::new(source.clone(), dying.clone(), scratch.path().to_owned(), |_| ());
            let expired = Leases::new("1", String::new(), 0, false);
            if Copier::new(&source, &dying, None).run_once(&mover, &expired).await.is_ok() {
                break;
            }
            let mut left = without_info_of(lost_afterwards, objects_of(&*store).await);
            left.retain(|path, _| !path.contains("/verification/"));
            check_lost_info_stays(&fixture, &left).await;
        }
    }
}

#[tokio::test]
async fn the_lease_of_a_failed_copy_does_not_explain_a_lost_info_of_what_it_has_finished() {
    let fixture = Fixture::new(false).await;
    let (source, mut objects) =
        (fixture.open(store_of(&fixture.objects).await).await.unwrap(), fixture.objects.clone());
    objects.retain(|path, _| path.ends_with("__repo_info"));
    let (store, scratch) = (store_of(&objects).await, tempfile::tempdir().unwrap());
    let (target, leases) = (fixture.open(store.clone()).await.unwrap(), Leases::new("1", String::new(), 60_000, false));
    let mover = LocalMover::new(source.clone(), target.clone(), scratch.path().to_owned(), |_| ());
    Copier::new(&source, &target, None).run_once(&mover, &leases).await.unwrap();
    // A new leader knows only the stored lease.
    let resumed = Leases::new("1", String::new(), 60_000, false);
    resumed.resume(&source, &target).await.unwrap();
    resumed.release(&source, &target, false).await.unwrap();
    check_lost_info_stays(&fixture, &without_info_of("s2", objects_of(&*store).await)).await;
}

#[tokio::test]
async fn the_lease_of_a_failed_copy_does_not_explain_a_lost_info_of_what_a_later_copy_has_finished() {
    let fixture = Fixture::new(false).await;
    let (source, mut objects) =
        (fixture.open(store_of(&fixture.objects).await).await.unwrap(), fixture.objects.clone());
    objects.retain(|path, _| path.ends_with("__repo_info"));
    let (store, scratch) = (store_of(&objects).await, tempfile::tempdir().unwrap());
    let failing = Faulty::new(store.clone(), |call: &Call<'_>| {
        call.path.contains("/__info_").then(|| Error::unavailable("down"))
    });
    let target = fixture.open(store.clone()).await.unwrap();
    let (failing, leases) =
        (target.through(Arc::new(failing)).unwrap(), Leases::new("0", String::new(), 60_000, false));
    let mover = LocalMover::new(source.clone(), failing.clone(), scratch.path().to_owned(), |_| ());
    Copier::new(&source, &failing, None).run_once(&mover, &leases).await.unwrap_err();
    leases.release(&source, &target, false).await.unwrap();
    assert_eq!(copy(&source, &target, None).await.unwrap().error(), None);
    check_lost_info_stays(&fixture, &without_info_of("s2", objects_of(&*store).await)).await;
}

#[tokio::test]
async fn a_finished_copy_does_not_explain_a_lost_info_whichever_leases_stay() {
    let fixture = Fixture::new(false).await;
    let (source, mut objects) =
        (fixture.open(store_of(&fixture.objects).await).await.unwrap(), fixture.objects.clone());
    objects.retain(|path, _| path.ends_with("__repo_info"));
    let (store, scratch) = (store_of(&objects).await, tempfile::tempdir().unwrap());
    let target = fixture.open(store.clone()).await.unwrap();
    let seen = AtomicU64::new(0);
    // The first copy dies once it has written every info.
    let dying = Faulty::new(store.clone(), move |call: &Call<'_>| {
        let has_published = seen.load(Ordering::SeqCst) == LABELS.len() as u64;
        seen.fetch_add(u64::from(call.path.contains("/__info_")), Ordering::SeqCst);
        has_published.then(|| Error::unavailable("killed"))
    });
    for (name, target) in [("0", target.through(Arc::new(dying)).unwrap()), ("1", target)] {
        let mover = LocalMover::new(source.clone(), target.clone(), scratch.path().to_owned(), |_| ());
        let (copier, expired) = (Copier::new(&source, &target, None), Leases::new(name, String::new(), 0, false));
        assert_eq!(copier.run_once(&mover, &expired).await.is_ok(), name == "1");
    }
    check_lost_info_stays(&fixture, &without_info_of("s2", objects_of(&*store).await)).await;

    let store = store_of(&objects).await;
    let (target, expired) = (fixture.open(store.clone()).await.unwrap(), Leases::new("2", String::new(), 0, false));
    let mover = LocalMover::new(source.clone(), target.clone(), scratch.path().to_owned(), |_| ());
    Copier::new(&source, &target, None).run_once(&mover, &expired).await.unwrap();
    check_lost_info_stays(&fixture, &without_info_of("s2", objects_of(&*store).await)).await;
}

#[tokio::test]
async fn only_a_copy_lease_that_calls_a_snapshot_unpublished_explains_its_missing_info() {
    let fixture = Fixture::new(false).await;
    let snapshot = format!(r#"[{{"label":"s2","timestamp":"{}"}}]"#, id("s2").timestamp());
    let of_0_4_0 = format!(
        r#""format":1,"holder":"COPY","duration_ms":0,"writes":null,"reads":{snapshot},"copies":["{}"]"#,
        fixture.pack(2).0.prefix()
    );
    let with_lease = |fields: String| {
        let mut objects = without_info_of("s2", fixture.objects.clone());
        objects.insert("__coffer_repository_r/leases/backup-1".to_owned(), format!("{{{fields}}}").into());
        objects
    };
    check_lost_info_stays(&fixture, &with_lease(of_0_4_0.clone())).await;

    let store = store_of(&with_lease(format!(r#"{of_0_4_0},"unpublished":{snapshot}"#))).await;
    let report = fixture.open(store.clone()).await.unwrap().prune(&Remover::default(), false).await.unwrap();
    assert_eq!(report.problems, [""; 0]);
    assert_eq!(objects_of(&*store).await.keys().find(|path| path.contains("_s2/") || path.contains("/leases/")), None);
}

#[tokio::test]
async fn a_meta_that_a_frozen_copy_writes_after_a_prune_is_no_lost_info() {
    let fixture = Fixture::new(false).await;
    let mut objects = without_info_of("s2", fixture.objects.clone());
    let (meta, bytes) = objects.extract_if(.., |path, _| path.contains("_s2/__meta_")).next().unwrap();
    let snapshot = format!(r#"[{{"label":"s2","timestamp":"{}"}}]"#, id("s2").timestamp());
    let lease = format!(
        r#"{{"format":1,"holder":"COPY","duration_ms":0,"writes":null,"reads":{snapshot},"unpublished":{snapshot},"copies":["{}"]}}"#,
        fixture.pack(2).0.prefix()
    );
    objects.insert("__coffer_repository_r/leases/backup-1".to_owned(), lease.into());
    let store = store_of(&objects).await;
    let repository = fixture.open(store.clone()).await.unwrap();
    assert_eq!(repository.prune(&Remover::default(), false).await.unwrap().problems, [""; 0]);

    store.put(&meta, coffer_store::from_bytes(bytes), coffer_store::PutOptions::default()).await.unwrap();
    assert_eq!(repository.verify(&everything(), &()).await.unwrap().findings, []);
    assert_eq!(repository.prune(&Remover::default(), false).await.unwrap().problems, [""; 0]);
    assert_eq!(objects_of(&*store).await.keys().find(|path| path.contains("_s2/") || path.contains("/leases/")), None);
}

#[tokio::test]
async fn a_lease_does_not_explain_the_loss_of_an_info_that_a_verification_has_read_since() {
    let fixture = Fixture::new(false).await;
    for (checked_ms, is_kept) in [(u64::MAX, true), (1, false)] {
        let store = store_of(&fixture.objects).await;
        let repository = fixture.open(store.clone()).await.unwrap();
        let writes = Some(NewSnapshot { snapshot: id("s2"), pack_prefix: fixture.pack(2).0.prefix() });
        repository.put_lease("backup-1", &Lease { writes, ..Lease::default() }).await.unwrap();
        let (inventory, stamp) =
            (repository.inventory(&everything(), 0).await.unwrap(), Stamp { checked_ms, verified: None });
        repository.conclude(&inventory, [].into(), &repository, Some(stamp)).await.unwrap();
        let objects = repository.objects(&id("s2")).await.unwrap();
        store.delete(&objects.iter().find(|(path, _)| path.contains("/__info_")).unwrap().0, false).await.unwrap();
        let report = repository.prune(&Remover::default(), false).await.unwrap();
        let left = repository.objects(&id("s2")).await.unwrap().len();
        assert_eq!((left, report.problems.len()), if is_kept { (objects.len() - 1, 1) } else { (0, 0) }, "{report:?}");
    }
}

#[tokio::test]
async fn no_drop_frees_the_packs_of_a_snapshot_whose_info_and_a_part_are_damaged_until_that_is_dropped() {
    let fixture = Fixture::new(false).await;
    // The fixture's meta has no tables. This one has the tablet of each part.
    let partition = r#"{"id":0,"name":"p","visible_version":2,"replication_num":1,"tablets":[0,1]}"#;
    let table = format!(r#"{{"id":0,"name":"t","schema":{{"columns":[]}},"partitions":[{partition}]}}"#);
    let meta = format!(r#"{{"format":1,"pack_prefix":"{}","tables":[{table}]}}"#, fixture.pack(2).0.prefix());
    let mut intact = fixture.objects.clone();
    let (old, _) = intact.extract_if(.., |path, _| path.contains("/__ss_s2/__meta_")).next().unwrap();
    intact.insert(format!("{}.{}", old.rsplit_once('.').unwrap().0, Checksum::of(meta.as_bytes())), meta.into());
    for (info, part) in [(None, Some("rot")), (None, None), (Some("rot"), None)] {
        let mut objects = intact.clone();
        for (name, content) in [("__info_", info), ("__manifest_", part)] {
            let is_hit = |path: &str| path.contains(&format!("/__ss_s2/{name}"));
            let hit = Vec::from_iter(objects.extract_if(.., |path, _| is_hit(path)));
            objects.extend(hit.into_iter().filter_map(|(path, _)| Some((path, content?.into()))));
        }
        let store = store_of(&objects).await;
        let (repository, remover) = (fixture.open(store.clone()).await.unwrap(), Remover::default());
        let refusal = repository.drop_snapshot(&id("s1"), &remover, &|| Ok(())).await.unwrap_err();
        assert!(refusal.message().contains("s2") && objects_of(&*store).await == objects, "{refusal}");
        for label in ["s2", "s1"] {
            repository.drop_snapshot(&id(label), &remover, &|| Ok(())).await.unwrap();
        }
    }
    // With all of its parts, a snapshot without an info blocks nothing.
    let repository = fixture.open(store_of(&without_info_of("s2", intact)).await).await.unwrap();
    repository.drop_snapshot(&id("s1"), &Remover::default(), &|| Ok(())).await.unwrap();
}

#[tokio::test]
async fn a_pack_that_was_rebuilt_without_an_unused_blob_is_not_taken_for_complete() {
    let fixture = Fixture::new(false).await;
    let (source, (id, path), mut objects) =
        (fixture.open(store_of(&fixture.objects).await).await.unwrap(), fixture.pack(0), fixture.objects.clone());
    objects.retain(|path, _| path.ends_with("__repo_info"));
    let target = fixture.open(store_of(&objects).await).await.unwrap();
    let used = PackContents { id, bytes: 0, blobs: source.pack_entries(&id).await.unwrap().split_off(1) };
    let (damage, scratch) = (target.diagnose(&used).await.unwrap().unwrap(), tempfile::tempdir().unwrap());
    assert_eq!(target.repair_from(&source, &used, damage, scratch.path()).await.unwrap(), None);
    assert!(target.has_pack(&id, fixture.objects[&path].len() as u64).await.unwrap());

    assert_eq!(copy(&source, &target, None).await.unwrap().error(), None);
    assert!(fixture.unrestorable(&target).await.is_empty());
}

#[tokio::test]
async fn another_snapshot_with_the_same_label_stays() {
    let (one, other) = (Fixture::new(false).await, Fixture::new(false).await);
    let (source, target) = (
        one.open(store_of(&one.objects).await).await.unwrap(),
        other.open(store_of(&other.objects).await).await.unwrap(),
    );
    assert_eq!(copy(&source, &target, None).await.unwrap().error().unwrap().kind(), ErrorKind::AlreadyExists);
    assert!(other.unrestorable(&target).await.is_empty());
}

#[tokio::test]
async fn a_copy_does_not_bring_back_the_objects_of_a_killed_deleter() {
    // Snapshot s2 has a pack of its own. All packs of s1 are shared, so its intent covers only metadata.
    for label in ["s2", "s1"] {
        let fixture = Fixture::new(false).await;
        let (source, store) =
            (fixture.open(store_of(&fixture.objects).await).await.unwrap(), store_of(&fixture.objects).await);
        let target = fixture.open(Arc::clone(&store)).await.unwrap();
        assert!(copy(&source, &target, None).await.unwrap().error().is_none());
        let dying = Faulty::new(Arc::clone(&store), |call| {
            (call.operation == "delete" && call.path.contains("/__meta_")).then(|| Error::unavailable("killed"))
        });
        let remover = Remover { now_ms: 1_800_000_000_000, ..Remover::default() };
        let deleter = fixture.open(Arc::new(dying)).await.unwrap();
        deleter.drop_snapshot(&id(label), &remover, &|| Ok(())).await.unwrap_err();
        target.prune(&remover, false).await.unwrap();
        let before = objects_of(&*store).await;

        let report = copy(&source, &target, None).await.unwrap();
        let refused = report.entries.iter().filter(|entry| entry.failed_with(ErrorKind::Conflict));
        assert_eq!(refused.map(|entry| (entry.label.as_str(), entry.bytes)).collect::<Vec<_>>(), [(label, 0)]);
        let mut new = objects_of(&*store).await;
        new.retain(|path, _| !before.contains_key(path) && !path.contains("/leases/"));
        assert!(new.is_empty(), "{label}: {:?}", new.keys());
    }
}

#[tokio::test]
async fn a_copy_brings_holds_and_releases_none() {
    let fixture = Fixture::new(false).await;
    let (source, target) =
        (fixture.open(store_of(&fixture.objects).await).await.unwrap(), empty(&Credential::None).await);
    let held = async || {
        let listed = target.overview(None).await.unwrap().0;
        Vec::from_iter(listed.into_iter().filter(|one| one.held).map(|one| one.entry.label))
    };
    let only = |label: &str| [label.to_owned()];
    copy(&source, &target, Some(&only("s0"))).await.unwrap();
    for label in LABELS {
        source.set_hold(&id(label), true).await.unwrap();
    }
    Copier::new(&source, &target, None).estimate().await.unwrap();
    copy(&source, &target, Some(&only("s1"))).await.unwrap();
    assert_eq!(held().await, ["s1"]);

    let (labels, leases) = (only("s1"), Leases::new("2", String::new(), 60_000, true));
    let mover = LocalMover::new(source.clone(), target.clone(), std::env::temp_dir(), |_| ());
    Copier::new(&source, &target, Some(&labels)).for_schedule().run_once(&mover, &leases).await.unwrap();
    assert_eq!(held().await, ["s0", "s1"], "the target lacks s2");
    source.set_hold(&id("s0"), false).await.unwrap();
    copy(&source, &target, None).await.unwrap();
    assert_eq!(held().await, LABELS);
}

#[tokio::test]
async fn a_hold_that_a_stale_drop_marker_refuses_fails_the_copy() {
    let (fixture, id) = (Fixture::new(false).await, crate::verify::fixture::id("s0"));
    let source = fixture.open(store_of(&fixture.objects).await).await.unwrap();
    source.set_hold(&id, true).await.unwrap();
    let store = store_of(&fixture.objects).await;
    let dying = coffer_store::faulty::Faulty::new(Arc::clone(&store), |call| {
        (call.operation == "delete").then(|| coffer_stdx::Error::unavailable("killed"))
    });
    fixture.open(Arc::new(dying)).await.unwrap().drop_snapshot(&id, &Default::default(), &|| Ok(())).await.unwrap_err();
    let (target, newer) = (fixture.open(store).await.unwrap(), ["s2".to_owned()]);
    let mover = LocalMover::new(source.clone(), target.clone(), std::env::temp_dir(), |_| ());
    let leases = Leases::new("1", String::new(), 60_000, true);
    let report = Copier::new(&source, &target, Some(&newer)).for_schedule().run_once(&mover, &leases).await.unwrap();
    assert!(report.error().is_some_and(|error| error.message().contains("its hold cannot be set")), "{report:?}");
}

#[tokio::test]
async fn another_process_takes_over_the_leases_of_a_copy() {
    let (fixture, scratch) = (Fixture::new(false).await, tempfile::tempdir().unwrap());
    let (source, target) =
        (fixture.open(store_of(&fixture.objects).await).await.unwrap(), empty(&Credential::None).await);
    let mover = LocalMover::new(source.clone(), target.clone(), scratch.path().to_owned(), |_| ());
    let [expired, next] = [0, 60_000].map(|duration_ms| Leases::new("1", String::new(), duration_ms, true));
    Copier::new(&source, &target, None).run_once(&mover, &expired).await.unwrap();
    next.resume(&source, &target).await.unwrap();
    next.renew(&source, &target).await.unwrap();
    for side in [source, target] {
        let refusal =
            side.drop_snapshot(&crate::verify::fixture::id("s0"), &Default::default(), &|| Ok(())).await.unwrap_err();
        assert!(refusal.message().contains("is in use"), "{refusal}");
    }
}

/// This is what a deleter without an intent leaves if it is killed before its audit.
#[tokio::test]
async fn a_prune_records_the_snapshots_that_lack_a_pack() {
    let fixture = Fixture::new(false).await;
    for path in fixture.objects.keys().filter(|path| path.contains("/packs/") || path.contains("/__meta_")) {
        let mut objects = fixture.objects.clone();
        objects.remove(path);
        let repository = fixture.open(store_of(&objects).await).await.unwrap();
        let broken = fixture.unrestorable(&repository).await;
        let problems = repository.prune(&Default::default(), false).await.unwrap().problems;
        assert!(broken.is_empty() || problems.concat().contains(path), "{path}: {problems:?}");
        for (label, _) in broken {
            let listed = repository.overview(Some(&label)).await.unwrap().0;
            assert!(listed[0].health.damage().is_some(), "{path}");
        }
        assert_eq!(repository.prune(&Default::default(), false).await.unwrap().problems, [""; 0], "{path}");
    }
}

#[tokio::test]
async fn what_an_interrupted_attempt_has_staged_is_no_damage_if_the_next_one_skips_that_snapshot() {
    for next_label in ["s2", "dropped"] {
        for is_new_process in [false, true] {
            skip_a_staged_snapshot(next_label, is_new_process).await;
        }
    }
}

async fn skip_a_staged_snapshot(next_label: &str, is_new_process: bool) {
    let fixture = Fixture::new(false).await;
    let source = fixture.open(store_of(&fixture.objects).await).await.unwrap();
    let store = coffer_store::faulty::Faulty::new(store_of(&Default::default()).await, |call| {
        call.path.contains("__ss_s0/__info_").then(|| coffer_stdx::Error::unavailable("down"))
    });
    let target = Repository::create(Arc::new(store), "target", 1).await.unwrap().0;
    let mover = LocalMover::new(source.clone(), target.clone(), std::env::temp_dir(), |_| ());
    let new_leases = || Leases::new("1", String::new(), 60_000, true);
    let leases = new_leases();
    Copier::new(&source, &target, Some(&["s0".to_owned()])).run_once(&mover, &leases).await.unwrap_err();
    let leases = if is_new_process { new_leases() } else { leases };
    Copier::new(&source, &target, Some(&[next_label.to_owned()])).run_once(&mover, &leases).await.unwrap();
    leases.release(&source, &target, true).await.unwrap();
    assert_eq!(target.verify(&everything(), &()).await.unwrap().findings, [], "{next_label}, {is_new_process}");
    target.prune(&Default::default(), false).await.unwrap();
    assert_eq!(target.snapshots().await.unwrap().len(), usize::from(next_label == "s2"));
}

#[tokio::test]
async fn a_copy_heals_a_damaged_guard() {
    let fixture = Fixture::new(false).await;
    let mut objects = fixture.objects.clone();
    *objects.iter_mut().find(|(path, _)| path.contains(".4294967295.")).unwrap().1 = "damage".into();
    let source = fixture.open(store_of(&fixture.objects).await).await.unwrap();
    let target = fixture.open(store_of(&objects).await).await.unwrap();
    assert_eq!(copy(&source, &target, None).await.unwrap().error(), None);
    assert_eq!(target.verify(&everything(), &()).await.unwrap().findings, []);
}

async fn with_damaged_results() -> Repository {
    let mut fixture = Fixture::new(false).await;
    fixture.objects.insert(format!("__coffer_repository_r/verification/{}", "0".repeat(64)), "damage".into());
    fixture.open(store_of(&fixture.objects).await).await.unwrap()
}

#[tokio::test]
async fn a_copy_warns_if_the_marks_of_its_source_are_unreadable() {
    let report = copy(&with_damaged_results().await, &empty(&Credential::None).await, None).await.unwrap();
    assert!(report.warnings.concat().contains("wrong rows"), "{report:?}");
}

#[tokio::test]
async fn a_scheduled_verification_leaves_damaged_results_to_the_operator() {
    let (repository, verified) = (with_damaged_results().await, Some(Verified { since_ms: 7, committed_ms: u64::MAX }));
    let inventory = repository.inventory_of_turn(&everything(), 0, verified).await.unwrap();
    repository.conclude(&inventory, [].into(), &repository, Some(Stamp { checked_ms: 7, verified })).await.unwrap();
    assert!(repository.verify(&everything(), &()).await.unwrap().findings[0].problem.contains("hold"));
    assert_eq!(repository.verify_and_record(&everything(), &()).await.unwrap().findings, []);
}
