//! Tests verification depths, sampling, stored results, and repairs that are partial or interrupted.

use crate::verify::fixture::{Fixture, LABELS, Objects, Replica, everything, id, objects_of, run_job, store_of};
use coffer_repo::verify::{Depth, Request, Scope, Selection};
use coffer_repo::{Lease, NewGlobalSnapshot, NewSnapshot, Origin, PackPrefix, Remover, Repository};
use coffer_stdx::{Error, ErrorKind};
use coffer_store::faulty::Faulty;
use coffer_store::memory::MemoryStore;
use coffer_store::{PutOptions, Store};
use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// The fixture's objects with one byte changed at each of these offsets in the pack of snapshot `number`.
fn flipped(fixture: &Fixture, number: usize, offsets: &[usize]) -> Objects {
    let (mut objects, (_, path)) = (fixture.objects.clone(), fixture.pack(number));
    let mut bytes = objects[&path].to_vec();
    offsets.iter().for_each(|at| bytes[*at] ^= 1);
    objects.insert(path, bytes.into());
    objects
}

#[tokio::test]
async fn a_write_that_arrives_after_its_global_backup_has_failed_is_no_damage() {
    let (store, (sender, delayed)) = (Arc::new(MemoryStore::new()), std::sync::mpsc::channel());
    let slow = Faulty::new(Arc::<MemoryStore>::clone(&store), move |call| {
        (call.operation == "put" && call.path.contains("/__meta_")).then(|| {
            sender.send(call.path.to_owned()).unwrap();
            Error::unavailable("no answer")
        })
    });
    let (repository, _) = Repository::create(Arc::new(slow), "r", 1).await.unwrap();
    let new =
        NewGlobalSnapshot { id: id("g"), backup_time_ms: 1, cluster_id: "c".to_owned(), origin: Origin::default() };
    repository.write_global(new, &[1]).await.unwrap_err();
    let body = Box::pin(futures::stream::iter([Ok("{}".into())]));
    store.put(&delayed.recv().unwrap(), body, PutOptions::default()).await.unwrap();
    assert_eq!(repository.verify(&everything(), &()).await.unwrap().findings, []);
}

#[tokio::test]
async fn a_global_backup_succeeds_only_if_its_lease_cannot_explain_a_lost_info() {
    for refusal in [None, Some(Error::unavailable("down")), Some(Error::denied("create only"))] {
        let must_fail = refusal.is_some();
        let (store, has_refused) = (Arc::new(MemoryStore::new()), AtomicBool::new(false));
        let append_only = Faulty::new(Arc::<MemoryStore>::clone(&store), move |call| match call.operation {
            "delete" if call.path.contains("/leases/") => {
                has_refused.store(true, Ordering::SeqCst);
                Some(Error::denied("append only"))
            }
            operation => refusal.clone().filter(|_| operation == "put" && has_refused.load(Ordering::SeqCst)),
        });
        let (repository, _) = Repository::create(Arc::<MemoryStore>::clone(&store), "r", 1).await.unwrap();
        let new =
            NewGlobalSnapshot { id: id("g"), backup_time_ms: 1, cluster_id: "c".to_owned(), origin: Origin::default() };
        let written = repository.through(Arc::new(append_only)).unwrap().write_global(new, &[1]).await;
        assert_eq!(written.is_err(), must_fail, "{written:?}");
        if written.is_ok() {
            let objects = repository.objects(&id("g")).await.unwrap();
            let (info, _) = objects.iter().find(|(path, _)| path.contains("/__info_")).unwrap();
            store.delete(info, false).await.unwrap();
            assert_eq!(repository.verify(&everything(), &()).await.unwrap().findings.len(), 1);
        }
    }
}

fn label(label: &str) -> Request {
    Request { scope: Scope::Label { label: label.to_owned(), timestamp: None }, ..everything() }
}

/// Whether each snapshot is known to be damaged, and when it was verified.
async fn health(repository: &Repository) -> Vec<(bool, u64)> {
    let listed = repository.summaries(LABELS.map(str::to_owned).into()).await.unwrap();
    listed.iter().map(|one| (one.health.damage().is_some(), one.health.verified_ms)).collect()
}

#[tokio::test]
async fn damage_is_recorded_for_every_snapshot_that_shares_it_and_is_never_reused() {
    let fixture = Fixture::new(false).await;
    let repository = fixture.open(store_of(&flipped(&fixture, 1, &[20])).await).await.unwrap();
    assert_eq!(run_job(&repository, &label("s0"), &repository).await.unwrap().damaged_objects, 0);
    let report = run_job(&repository, &label("s1"), &repository).await.unwrap();
    let finding = &report.findings[0];
    assert_eq!((&finding.object, report.damaged_snapshots), (&fixture.pack(1).1, 2));
    assert!(finding.snapshots.iter().eq(["s1", "s2"]) && finding.partitions.iter().eq(["d.t0.p"]), "{finding:?}");
    // Verifying another snapshot keeps the recorded damage, and a quick check still reports it.
    run_job(&repository, &label("s0"), &repository).await.unwrap();
    assert_eq!(health(&repository).await, [(false, 7), (true, 7), (true, 0)]);
    let quick = Request { depth: Depth::Quick, ..label("s2") };
    assert_eq!(repository.verify(&quick, &()).await.unwrap().damaged_objects, 1);

    let base = repository.read_info(&id("s2")).await.unwrap();
    assert_eq!(repository.index_bases(&[base]).await.unwrap().unusable, [fixture.pack(1).0].into());
    assert_eq!(fixture.reuse_all(&repository).await.unwrap_err().kind(), ErrorKind::Conflict);
}

#[tokio::test]
async fn a_quick_check_finds_a_wrong_size_and_reads_only_footers() {
    let fixture = Fixture::new(false).await;
    let (quick, (_, path)) = (Request { depth: Depth::Quick, ..everything() }, fixture.pack(0));
    let damaged = async |objects: &Objects| {
        let repository = fixture.open(store_of(objects).await).await.unwrap();
        repository.verify(&quick, &()).await.unwrap().damaged_objects
    };
    assert_eq!(damaged(&flipped(&fixture, 0, &[20])).await, 0);
    let bytes = &fixture.objects[&path];
    for resized in [bytes.slice(..bytes.len() - 1), [bytes, &b"x"[..]].concat().into()] {
        assert_eq!(
            damaged(&Objects::from_iter(fixture.objects.clone().into_iter().chain([(path.clone(), resized)]))).await,
            1
        );
    }
}

#[tokio::test]
async fn a_shared_pack_is_read_once_and_selections_cover_their_share() {
    let fixture = Fixture::new(false).await;
    let reads = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&reads);
    let counting = Faulty::new(store_of(&fixture.objects).await, move |call| {
        assert!(!matches!(call.operation, "put" | "delete"), "{call:?}");
        seen.lock()
            .unwrap()
            .extend((call.operation == "get" && call.path.contains("/packs/")).then(|| call.path.to_owned()));
        None
    });
    let repository = fixture.open(Arc::new(counting)).await.unwrap();
    let read = async |selection| {
        repository.verify(&Request { selection, ..everything() }, &()).await.unwrap();
        std::mem::take(&mut *reads.lock().unwrap())
    };
    // Three packs take four reads, because the large pack is read in two ranges.
    assert_eq!(read(Selection::All).await.len(), 4);
    let halves =
        [(0, u64::MAX / 2), (u64::MAX / 2 + 1, u64::MAX)].map(|(first, last)| Selection::Range { first, last });
    assert_eq!(read(halves[0]).await.len() + read(halves[1]).await.len(), 4);
    let mut sampled = BTreeSet::new();
    for salt in 0..100 {
        let packs = BTreeSet::from_iter(read(Selection::Sample { parts_per_million: 1, salt }).await);
        assert_eq!(packs.len(), 1);
        sampled.extend(packs);
    }
    assert_eq!(sampled.len(), 3);
}

#[tokio::test]
async fn dropped_and_unfinished_snapshots_raise_no_alarm() {
    let fixture = Fixture::new(false).await;
    let repository = fixture.open(store_of(&fixture.objects).await).await.unwrap();
    let mut inventory = repository.inventory(&everything(), 0).await.unwrap();
    repository.drop_snapshot(&id("s2"), &Remover::default(), &|| Ok(())).await.unwrap();
    let packs = inventory.packs.drain(..).map(|pack| pack.contents).collect();
    let suspects = repository.check_packs(packs, Depth::Full, &|_| ()).await.unwrap();
    assert_eq!(suspects, [fixture.pack(2).0]);
    let report = repository.conclude(&inventory, suspects.into_iter().collect(), &repository, None).await.unwrap();
    assert_eq!((report.damaged_objects, report.findings), (0, vec![]));

    let mut objects = fixture.objects.clone();
    objects.retain(|path, _| !path.contains("__ss_s2/__info_"));
    let repository = fixture.open(store_of(&objects).await).await.unwrap();
    assert_eq!(repository.verify(&everything(), &()).await.unwrap().damaged_objects, 1);
    let writes = Some(NewSnapshot { snapshot: id("s2"), pack_prefix: PackPrefix::random() });
    repository.put_lease("backup-1", &Lease { writes, ..Lease::default() }).await.unwrap();
    assert_eq!(repository.verify(&everything(), &()).await.unwrap().damaged_objects, 0);
    assert_eq!(repository.verify(&label("s2"), &()).await.unwrap_err().kind(), ErrorKind::NotFound);
}

#[tokio::test]
async fn a_repair_heals_what_it_can_and_another_replica_the_rest() {
    for encrypted in [false, true] {
        let fixture = Fixture::new(encrypted).await;
        let repository = fixture.open(store_of(&flipped(&fixture, 0, &[2_000, 280_000])).await).await.unwrap();
        let mut first = fixture.sources.clone();
        first.retain(|_, paths| !paths[0].ends_with("140000"));
        // A source file whose content does not match the blob must not be used.
        first.values_mut().for_each(|paths| paths.insert(0, paths[0].with_file_name("500")));
        for (sources, lost) in
            [(&HashMap::new(), &["d.t0.p", "d.t1.p"][..]), (&first, &["d.t1.p"]), (&fixture.sources, &[])]
        {
            let report =
                run_job(&repository, &label("s0"), &Replica { repository: &repository, sources }).await.unwrap();
            assert!(report.findings.iter().flat_map(|finding| &finding.partitions).eq(lost), "{report:?}");
            assert_eq!(fixture.unrestorable(&repository).await.len(), 3 * lost.len());
            assert!(health(&repository).await.iter().all(|(damaged, _)| *damaged != lost.is_empty()));
        }
        fixture.reuse_all(&repository).await.unwrap();
    }
}

#[tokio::test]
async fn a_repair_that_dies_at_any_request_loses_nothing_and_can_be_repeated() {
    let fixture = Fixture::new(false).await;
    let damaged = store_of(&flipped(&fixture, 1, &[20])).await;
    let repository = fixture.open(damaged.clone()).await.unwrap();
    run_job(&repository, &everything(), &repository).await.unwrap();
    let (known, lost) = (objects_of(&*damaged).await, fixture.unrestorable(&repository).await);
    for last in 2.. {
        let store = store_of(&known).await;
        let dying = Faulty::new(store.clone(), move |call| (call.number > last).then(|| Error::unavailable("killed")));
        let Ok(repository) = fixture.open(Arc::new(dying)).await else { continue };
        let outcome =
            run_job(&repository, &label("s1"), &Replica { repository: &repository, sources: &fixture.sources }).await;
        let repository = fixture.open(store.clone()).await.unwrap();
        let still_lost = fixture.unrestorable(&repository).await;
        assert!(
            still_lost.is_subset(&lost) && (still_lost.is_empty() || health(&repository).await[1].0),
            "request {last}"
        );
        run_job(&repository, &label("s1"), &Replica { repository: &repository, sources: &fixture.sources })
            .await
            .unwrap();
        assert_eq!(health(&repository).await, [(false, 7); 3], "request {last}");
        let mut after = objects_of(&*store).await;
        after.retain(|path, _| !path.contains("/verification/"));
        assert!(after == fixture.objects, "request {last}");
        if outcome.is_ok() {
            break;
        }
    }
}

/// Moves the objects whose paths contain `part` out of a store, or back into it.
async fn hide(store: &dyn coffer_store::Store, fixture: &Fixture, part: &str, hidden: bool) {
    for (path, bytes) in fixture.objects.iter().filter(|(path, _)| path.contains(part)) {
        store.delete(path, false).await.unwrap();
        if !hidden {
            store.put(path, coffer_store::from_bytes(bytes.clone()), Default::default()).await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_repair_keeps_readable_bytes_that_no_readable_manifest_names() {
    let fixture = Fixture::new(true).await;
    let store = store_of(&flipped(&fixture, 0, &[40])).await;
    let repository = fixture.open(store.clone()).await.unwrap();
    let read = async || {
        let body = repository.read_pack(&fixture.pack(0).0, 70_000..150_000).await.unwrap();
        futures::TryStreamExt::try_collect::<Vec<_>>(body).await.unwrap().concat()
    };
    let before = read().await;
    // Only the second table's manifests remain, and the damage is in the first table's file.
    hide(&*store, &fixture, "-00.0.", true).await;
    let report =
        run_job(&repository, &everything(), &Replica { repository: &repository, sources: &HashMap::new() }).await;
    let findings = report.unwrap().findings;
    assert!(findings.iter().any(|finding| finding.problem.contains("only an unreadable snapshot")), "{findings:?}");
    assert!(read().await == before);
}

#[tokio::test]
async fn known_damage_is_kept_while_references_are_unreadable() {
    let fixture = Fixture::new(false).await;
    for unreadable in ["__ss_s2/__manifest_", "__ss_s2/__info_"] {
        let store = store_of(&flipped(&fixture, 2, &[20])).await;
        let repository = fixture.open(store.clone()).await.unwrap();
        run_job(&repository, &everything(), &repository).await.unwrap();
        hide(&*store, &fixture, unreadable, true).await;
        run_job(&repository, &label("s0"), &repository).await.unwrap();
        hide(&*store, &fixture, unreadable, false).await;
        assert!(health(&repository).await[2].0, "{unreadable}");
        assert_eq!(fixture.reuse_all(&repository).await.unwrap_err().kind(), ErrorKind::Conflict);
    }
}

#[tokio::test]
async fn a_repair_does_not_clear_damage_to_blobs_of_unreadable_parts() {
    let fixture = Fixture::new(false).await;
    let store = store_of(&flipped(&fixture, 0, &[20])).await;
    let repository = fixture.open(store.clone()).await.unwrap();
    run_job(&repository, &everything(), &repository).await.unwrap();
    hide(&*store, &fixture, "-00.0.", true).await;
    run_job(&repository, &everything(), &Replica { repository: &repository, sources: &HashMap::new() }).await.unwrap();
    hide(&*store, &fixture, "-00.0.", false).await;
    assert_eq!(fixture.reuse_all(&repository).await.unwrap_err().kind(), ErrorKind::Conflict);
}

#[tokio::test]
async fn a_lost_key_marks_the_snapshots_and_lost_results_are_reported_until_a_full_verification() {
    let fixture = Fixture::new(true).await;
    let store = store_of(&fixture.objects).await;
    let repository = fixture.open(store.clone()).await.unwrap();
    hide(&*store, &fixture, "/keys/", true).await;
    assert_eq!(run_job(&repository, &everything(), &repository).await.unwrap().damaged_snapshots, 3);
    hide(&*store, &fixture, "/keys/", false).await;

    let record = objects_of(&*store).await.into_keys().find(|path| path.contains("/verification/")).unwrap();
    store.put(&record, coffer_store::from_bytes("x"), Default::default()).await.unwrap();
    let quick = Request { depth: Depth::Quick, ..everything() };
    for (request, damaged) in [(&quick, 1), (&label("s0"), 1), (&everything(), 0), (&quick, 0)] {
        assert_eq!(run_job(&repository, request, &repository).await.unwrap().damaged_objects, damaged, "{request:?}");
    }
}

/// Golden files for a global snapshot and stored verification results, which later releases must still read.
mod golden {
    use super::*;
    use coffer_repo::{NewGlobalSnapshot, Origin};
    use std::path::PathBuf;

    fn dir() -> PathBuf {
        PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap()).join("tests/data/v4")
    }

    fn store() -> Arc<dyn coffer_store::Store> {
        let access = coffer_store::LocalAccess { roots: vec![dir()], ..Default::default() };
        Arc::new(coffer_store::local::LocalStore::open(&dir(), &access).unwrap())
    }

    #[tokio::test]
    async fn the_global_snapshot_and_health_record_are_still_read() {
        let repository = Repository::open(store(), "golden").await.unwrap();
        let info = repository.read_info(&id("accounts")).await.unwrap();
        assert_eq!((info.format, repository.read_global::<Vec<u32>>(&info).await.unwrap()), (4, vec![1, 2]));
        let listed = repository.summaries(vec!["accounts".to_owned()]).await.unwrap().remove(0);
        assert!(listed.summary.unwrap().is_global());
        assert_eq!((listed.health.checked_ms, listed.health.verified_ms, listed.health.damage()), (7, 7, None));
    }

    #[tokio::test]
    #[ignore = "writes the fixture, which only a new format may do"]
    async fn write() {
        std::fs::create_dir(dir()).unwrap();
        let (repository, _) = Repository::create(store(), "golden", 1).await.unwrap();
        let (id, cluster_id) = (id("accounts"), "c".to_owned());
        let new = NewGlobalSnapshot { id, backup_time_ms: 1, cluster_id, origin: Origin::default() };
        repository.write_global(new, &[1, 2]).await.unwrap();
        run_job(&repository, &everything(), &repository).await.unwrap();
    }
}
