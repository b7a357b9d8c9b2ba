//! What PRUNE keeps although nothing refers to it, and the litter that it removes.

use crate::archive::{START, records, store, write};
use crate::sample;
use coffer_repo::verify::{Depth, Request, Scope, Selection};
use coffer_repo::{Lease, NewSnapshot, PackId, Remover, Repository, SnapshotMeta};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

const EVERYTHING: Request = Request { scope: Scope::Repository, depth: Depth::Full, selection: Selection::All };

fn files(dir: &Path) -> BTreeSet<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { [path].into() }).collect()
}

fn named(dir: &Path, part: &str) -> Vec<PathBuf> {
    files(dir).into_iter().filter(|path| path.strip_prefix(dir).unwrap().to_string_lossy().contains(part)).collect()
}

fn age(paths: impl IntoIterator<Item = PathBuf>, days: u64) {
    for path in paths {
        fs::File::open(path).unwrap().set_modified(SystemTime::now() - Duration::from_secs(days * 86_400)).unwrap();
    }
}

/// The sample snapshot, a month old and without its info. Returns that object's path and content too.
async fn without_info(dir: &Path) -> (Repository, PathBuf, Vec<u8>) {
    let (repository, scratch) =
        (Repository::create(store(dir), "golden", 1).await.unwrap().0, tempfile::tempdir().unwrap());
    let info = sample::write_all_but_info(&repository, scratch.path(), sample::pack_id()).await;
    repository.write_info(&info).await.unwrap();
    age(files(dir), 30);
    let path = named(dir, "/__info_").remove(0);
    let content = fs::read(&path).unwrap();
    fs::remove_file(&path).unwrap();
    (repository, path, content)
}

async fn prune(repository: &Repository) -> Vec<String> {
    repository.prune(&Remover::default(), false).await.unwrap().problems
}

async fn damaged_objects(repository: &Repository) -> u64 {
    repository.verify(&EVERYTHING, &()).await.unwrap().damaged_objects
}

#[tokio::test]
async fn a_snapshot_that_has_lost_its_info_stays_and_is_reported_until_the_info_is_back() {
    let dir = tempfile::tempdir().unwrap();
    let (repository, path, content) = without_info(dir.path()).await;
    let before = files(dir.path());
    for _ in 0..2 {
        let problems = prune(&repository).await;
        assert!(matches!(&problems[..], [only] if only.contains("lost its info")), "{problems:?}");
        assert!(files(dir.path()).is_superset(&before));
        assert_eq!(damaged_objects(&repository).await, 1);
    }
    fs::write(path, content).unwrap();
    assert_eq!((prune(&repository).await, damaged_objects(&repository).await), (Vec::new(), 0));
}

#[tokio::test]
async fn a_lost_info_beside_other_damage_costs_no_object() {
    for part in ["/__meta_", "/__manifest_"] {
        let dir = tempfile::tempdir().unwrap();
        let (repository, ..) = without_info(dir.path()).await;
        named(dir.path(), part).into_iter().for_each(|path| fs::write(path, "rot").unwrap());
        age(files(dir.path()), 30);
        let before = files(dir.path());
        assert!(!prune(&repository).await.is_empty());
        assert!(files(dir.path()).is_superset(&before), "{part}");
    }
}

#[tokio::test]
async fn a_prune_records_the_corrupt_metadata_that_it_meets() {
    for part in ["/__info_", "/__manifest_2022-04-08-15-52-29.0."] {
        let dir = tempfile::tempdir().unwrap();
        let (repository, path, content) = without_info(dir.path()).await;
        fs::write(path, content).unwrap();
        fs::write(named(dir.path(), part).remove(0), "rot").unwrap();
        assert_eq!(prune(&repository).await.len(), 1);
        assert!(repository.overview(None).await.unwrap().0[0].health.damage().is_some(), "{part}");
    }
}

#[tokio::test]
async fn a_snapshot_that_has_lost_its_info_can_be_dropped_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let (repository, ..) = without_info(dir.path()).await;
    repository.remove_snapshot(&sample::id(), START, &|| Ok(())).await.unwrap();
    assert_eq!(files(dir.path()), BTreeSet::from_iter(named(dir.path(), "__repo_info")));
}

#[tokio::test]
async fn an_abandoned_job_keeps_its_lease_for_as_long_as_its_meta() {
    let dir = tempfile::tempdir().unwrap();
    let (repository, ..) = without_info(dir.path()).await;
    let writes = Some(NewSnapshot { snapshot: sample::id(), pack_prefix: sample::pack_id().prefix() });
    repository.put_lease("backup-1", &Lease { writes, ..Lease::default() }).await.unwrap();
    let reader = Lease { duration_ms: 3_600_000, reads: vec![sample::id()], ..Lease::default() };
    repository.put_lease("restore-2", &reader).await.unwrap();
    assert_eq!((prune(&repository).await, damaged_objects(&repository).await), (Vec::new(), 0));
    assert_eq!(named(dir.path(), "/__meta_").len(), 1);

    repository.release_lease("restore-2").await.unwrap();
    assert_eq!(prune(&repository).await, [""; 0]);
    assert!(["/__ss_", "/packs/", "/leases/"].iter().all(|part| named(dir.path(), part).is_empty()));
}

#[tokio::test]
async fn the_expired_lease_of_a_global_backup_waits_a_day_for_its_meta() {
    for (days, arrives, stays) in [(0, false, true), (0, true, false), (2, false, false)] {
        let dir = tempfile::tempdir().unwrap();
        let repository = Repository::create(store(dir.path()), "golden", 1).await.unwrap().0;
        let writes = Some(NewSnapshot { snapshot: sample::id(), pack_prefix: sample::pack_id().prefix() });
        let lease = Lease { holder: "global backup of cluster c".to_owned(), writes, ..Lease::default() };
        repository.put_lease("backup-1", &lease).await.unwrap();
        age(named(dir.path(), "/leases/"), days);
        assert_eq!(prune(&repository).await, [""; 0]);
        if arrives {
            let meta = SnapshotMeta { pack_prefix: sample::pack_id().prefix().to_string(), ..sample::meta() };
            repository.write_meta(&sample::id(), &meta).await.unwrap();
            assert_eq!((damaged_objects(&repository).await, prune(&repository).await), (0, Vec::new()));
        }
        assert_eq!((named(dir.path(), "/leases/").len(), named(dir.path(), "/__ss_").len()), (stays.into(), 0));
    }
}

#[tokio::test]
async fn the_meta_that_the_cleanup_of_a_cancelled_backup_must_leave_is_no_lost_info() {
    let dir = tempfile::tempdir().unwrap();
    let (repository, ..) = without_info(dir.path()).await;
    let reader = Lease { duration_ms: 3_600_000, reads: vec![sample::id()], ..Lease::default() };
    repository.put_lease("restore-2", &reader).await.unwrap();
    repository
        .withdraw(&sample::id(), &sample::pack_id().prefix(), &sample::meta(), &Remover::default())
        .await
        .unwrap();
    repository.release_lease("restore-2").await.unwrap();
    assert_eq!((named(dir.path(), "/__meta_").len(), damaged_objects(&repository).await), (1, 0));
    assert_eq!(prune(&repository).await, [""; 0]);
    assert!(["/__ss_", "/packs/"].iter().all(|part| named(dir.path(), part).is_empty()));
}

#[tokio::test]
async fn a_job_that_lost_the_label_keeps_its_lease_for_as_long_as_its_meta() {
    let (dir, scratch) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (repository, info, content) = without_info(dir.path()).await;
    fs::write(info, content).unwrap();
    let (winner, pack, mut meta) = (files(dir.path()), PackId::from_slice(&[9; 16]).unwrap(), sample::meta());
    meta.tables[0].name.push('2');
    sample::write_with(&repository, scratch.path(), pack, &meta, &[]).await;
    let writes = Some(NewSnapshot { snapshot: sample::id(), pack_prefix: pack.prefix() });
    repository.put_lease("backup-1", &Lease { writes, ..Lease::default() }).await.unwrap();
    let reader = Lease { duration_ms: 3_600_000, reads: vec![sample::id()], ..Lease::default() };
    repository.put_lease("restore-2", &reader).await.unwrap();
    prune(&repository).await;
    assert_eq!((named(dir.path(), "/__meta_").len(), named(dir.path(), "/leases/backup-1").len()), (2, 1));

    repository.release_lease("restore-2").await.unwrap();
    age(files(dir.path()), 30);
    assert_eq!((prune(&repository).await, files(dir.path())), (Vec::new(), winner));
}

#[tokio::test]
async fn no_segment_expires_while_the_verification_results_are_unreadable() {
    let dir = tempfile::tempdir().unwrap();
    let (repository, _) = write(dir.path()).await;
    repository.verify_and_record(&EVERYTHING, &()).await.unwrap();
    repository.remove_snapshot(&sample::id(), START, &|| Ok(())).await.unwrap();
    fs::write(named(dir.path(), "/verification/").remove(0), "rot").unwrap();
    let problems = prune(&repository).await;
    assert_eq!(records(dir.path()).len(), 3);
    assert!(matches!(&problems[..], [only] if only.contains("Run VERIFY REPOSITORY")), "{problems:?}");
    repository.verify_and_record(&EVERYTHING, &()).await.unwrap();
    assert_eq!((prune(&repository).await, records(dir.path())), (Vec::new(), Vec::new()));
}

#[tokio::test]
async fn the_probe_of_a_killed_write_test_goes_after_a_day() {
    let dir = tempfile::tempdir().unwrap();
    let repository = Repository::create(store(dir.path()), "golden", 1).await.unwrap().0;
    let [old, new, lasting] =
        [&*"a".repeat(32), &"b".repeat(32), "copies"].map(|name| dir.path().join(repository.layout().probe(name)));
    [&old, &new, &lasting].into_iter().for_each(|path| fs::write(path, "probe").unwrap());
    age([old.clone(), lasting.clone()], 2);
    let now_ms = coffer_stdx::time::now_ms();
    for (dry_run, is_left) in [(true, true), (false, false)] {
        let report = repository.prune(&Remover { now_ms, ..Remover::default() }, dry_run).await.unwrap();
        assert_eq!((report.items.len(), [&old, &new, &lasting].map(|path| path.exists())), (1, [is_left, true, true]));
    }
}
