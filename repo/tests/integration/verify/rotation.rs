//! What the jobs of a scheduled verification read, and what they find by listing.

use super::fixture::{Fixture, everything};
use crate::archive;
use coffer_repo::verify::{Depth, Request, Selection, Stamp};
use coffer_repo::{Repository, SummaryCache};
use coffer_store::faulty::Faulty;
use coffer_store::{PutOptions, Store, from_bytes};
use futures::TryStreamExt;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

/// A repository that has had its first job.
struct Site {
    dir: tempfile::TempDir,
    repository: Repository,
    /// The objects of its snapshots and its archive.
    objects: Vec<String>,
    read: Arc<Mutex<BTreeSet<String>>>,
}

impl Site {
    /// Either one snapshot with a segment, or three snapshots that share packs.
    async fn new(has_archive: bool) -> Site {
        let (dir, read) = (tempfile::tempdir().unwrap(), Arc::new(Mutex::new(BTreeSet::new())));
        let (store, seen) = (archive::store(dir.path()), Arc::clone(&read));
        let repository = if has_archive {
            archive::write(dir.path()).await.0
        } else {
            let fixture = Fixture::new(false).await;
            for (path, bytes) in &fixture.objects {
                store.put(path, from_bytes(bytes.clone()), PutOptions::default()).await.unwrap();
            }
            fixture.open(store.clone()).await.unwrap()
        };
        let mut objects: Vec<String> =
            store.list("").await.unwrap().map_ok(|one| one.path).try_collect().await.unwrap();
        objects.retain(|path| ["/__ss_", "/packs/", "/records/"].iter().any(|part| path.contains(part)));
        let watched = Faulty::new(store, move |call| {
            seen.lock().unwrap().extend((call.operation == "get").then(|| call.path.to_owned()));
            None
        });
        let repository = repository.through(Arc::new(watched)).unwrap().with_summary_cache(&SummaryCache::default(), 1);
        let site = Site { dir, repository, objects, read };
        site.objects.iter().for_each(|path| site.edit(path, |_| ()));
        assert_eq!(site.turn(0, 0, 10).await, 0);
        site
    }

    /// Changes an object without changing its modification time.
    fn edit(&self, path: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let path = self.dir.path().join(path);
        let mut bytes = fs::read(&path).unwrap();
        change(&mut bytes);
        fs::write(&path, bytes).unwrap();
        File::open(path).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(1_700_000_000)).unwrap();
    }

    /// Returns the number of damaged objects.
    async fn turn(&self, first: u64, last: u64, checked_ms: u64) -> u64 {
        self.read.lock().unwrap().clear();
        let (repository, request) =
            (&self.repository, Request { selection: Selection::Range { first, last }, ..everything() });
        let mut inventory = repository.inventory_of_turn(&request, 0, None).await.unwrap();
        let packs = Vec::from_iter(inventory.packs.drain(..).map(|pack| pack.contents));
        let suspects = repository.check_packs(packs, Depth::Full, &|_| ()).await.unwrap().into_iter().collect();
        let stamp = Some(Stamp { checked_ms, verified: None });
        repository.conclude(&inventory, suspects, repository, stamp).await.unwrap().damaged_objects
    }

    fn has_read(&self, part: &str) -> bool {
        self.read.lock().unwrap().iter().any(|path| path.contains(part))
    }
}

fn flip(bytes: &mut [u8]) {
    bytes[bytes.len() / 2] ^= 1;
}

#[tokio::test]
async fn unchanged_objects_are_only_listed_and_do_not_count_as_checked() {
    for (has_archive, old) in [(false, "__ss_s0"), (true, "/records/0000000001")] {
        let site = Site::new(has_archive).await;
        assert!(site.has_read(old));
        assert_eq!((site.turn(1, 1, 20).await, site.has_read(old), site.has_read("/packs/")), (0, false, false));
        let checked =
            Vec::from_iter(site.repository.overview(None).await.unwrap().0.iter().map(|one| one.health.checked_ms));
        assert_eq!(checked, if has_archive { &[20][..] } else { &[10, 10, 20] });
    }
}

#[tokio::test]
async fn every_job_finds_a_missing_or_truncated_object() {
    for (has_archive, is_missing) in [(false, false), (false, true), (true, false), (true, true)] {
        for at in 0..Site::new(has_archive).await.objects.len() {
            let mut site = Site::new(has_archive).await;
            site.objects.sort();
            let path = &site.objects[at];
            // A snapshot need not have a guard.
            if is_missing && !path.contains(".4294967295.") {
                fs::remove_file(site.dir.path().join(path)).unwrap();
            } else {
                site.edit(path, |bytes| _ = bytes.pop());
            }
            assert!(site.turn(1, 1, 20).await > 0 && site.turn(2, 2, 30).await > 0, "{path}, {is_missing}");
        }
    }
}

#[tokio::test]
async fn a_pass_finds_a_flipped_bit_anywhere_and_later_jobs_keep_reporting_it() {
    for has_archive in [false, true] {
        for at in 0..Site::new(has_archive).await.objects.len() {
            let (mut site, mut found) = (Site::new(has_archive).await, Vec::new());
            site.objects.sort();
            site.edit(&site.objects[at], |bytes| flip(bytes));
            for quarter in 0..4 {
                found.push(site.turn(quarter << 62, (quarter << 62) + (u64::MAX >> 2), 20 + quarter).await > 0);
            }
            found.push(site.turn(0, 0, 30).await > 0);
            assert!(found[3] && found.is_sorted(), "{}: {found:?}", site.objects[at]);
        }
    }
}

#[tokio::test]
async fn the_packs_of_a_segment_that_has_changed_are_read_at_once() {
    let site = Site::new(true).await;
    let pack = site.objects.iter().find(|path| path.contains("/archive/") && path.contains("/packs/")).unwrap();
    site.edit(pack, |bytes| bytes[20] ^= 1);
    assert_eq!(site.turn(1, 1, 20).await, 0);
    let last = archive::locate(&site.repository, 60).await.point.unwrap().record;
    site.repository.append_record(archive::commits(Some(last), &[7])).await.unwrap();
    assert_eq!(site.turn(2, 2, 30).await, 1);
}

#[tokio::test]
async fn a_new_leader_uses_the_baseline_unless_that_is_damaged() {
    let mut site = Site::new(true).await;
    site.repository = site.repository.clone().with_summary_cache(&SummaryCache::default(), 1);
    assert_eq!((site.turn(1, 1, 20).await, site.has_read("/records/0000000001")), (0, false));
    let baseline = site.read.lock().unwrap().iter().find(|path| path.contains(".verified/")).unwrap().clone();
    site.edit(&baseline, |bytes| flip(bytes));
    assert_eq!((site.turn(2, 2, 30).await, site.has_read("/records/0000000001")), (0, true));
    assert_eq!((site.turn(3, 3, 40).await, site.has_read("/records/0000000001")), (0, false));
}

#[tokio::test]
async fn a_job_counts_the_damage_that_others_have_recorded_since_its_listing() {
    let site = Site::new(true).await;
    let (repository, request) =
        (&site.repository, Request { selection: Selection::Range { first: 1, last: 1 }, ..everything() });
    let inventory = repository.inventory_of_turn(&request, 0, None).await.unwrap();
    let pack = site.objects.iter().find(|path| path.contains("/archive/") && path.contains("/packs/")).unwrap();
    site.edit(pack, |bytes| bytes[20] ^= 1);
    for _ in 0..2 {
        repository.verify_and_record(&everything(), &()).await.unwrap();
    }
    assert_eq!(repository.conclude(&inventory, BTreeSet::new(), repository, None).await.unwrap().damaged_snapshots, 1);
}

#[tokio::test]
async fn a_job_without_a_baseline_finds_a_truncated_archive_pack_and_a_flipped_bit_in_a_new_one() {
    let mut found = Vec::new();
    for is_new in [true, false] {
        let site = Site::new(true).await;
        let mut last = archive::locate(&site.repository, 60).await.point.unwrap().record;
        for number in 1..=if is_new { 1 } else { 3 } {
            last = archive::add_segment(&site.repository, last, number, true).await;
        }
        let pack = site.objects.iter().find(|path| path.contains("/archive/") && path.contains("/packs/")).unwrap();
        site.edit(pack, |bytes| if is_new { bytes[20] ^= 1 } else { _ = bytes.pop() });
        fs::remove_dir_all(site.dir.path().join("__coffer_repository_golden/__coffer_repository_.verified")).unwrap();
        found.push(site.turn(1, 1, 20).await);
    }
    assert_eq!(found, [1, 1]);
}
