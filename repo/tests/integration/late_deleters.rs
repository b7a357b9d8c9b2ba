//! Races in which a deleter cannot be stopped in time. Each must end with the loss reported.

mod interrupted_writers;

use crate::verify::fixture::{Fixture, Objects, everything, id, objects_of, store_of};
use crate::verify::layers;
use coffer_repo::verify::{Request, Scope};
use coffer_repo::{Remover, Repository};
use coffer_stdx::{Error, ErrorKind};
use coffer_store::faulty::{Call, Faulty};
use coffer_store::{PutOptions, Store, from_bytes};
use futures::FutureExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

fn remover() -> Remover {
    Remover { now_ms: 1_800_000_000_000, ..Remover::default() }
}

fn put(store: &dyn Store, objects: &Objects) {
    for (path, bytes) in objects {
        store.put(path, from_bytes(bytes.clone()), PutOptions::default()).now_or_never().unwrap().unwrap();
    }
}

fn delete_all(store: &dyn Store, part: &str) {
    for path in objects_of(store).now_or_never().unwrap().keys().filter(|path| path.contains(part)) {
        store.delete(path, false).now_or_never().unwrap().unwrap();
    }
}

fn hold(repository: &Repository) {
    repository.set_hold(&id("s0"), true).now_or_never().unwrap().unwrap();
}

fn deletes(call: &Call<'_>, part: &str) -> bool {
    call.operation == "delete" && call.path.contains(part)
}

fn full(call: &Call<'_>) -> Option<Error> {
    (call.operation == "put").then(|| Error::no_space("full"))
}

/// A repository with only the snapshot `s0`, and its store.
async fn single(fixture: &Fixture) -> (Repository, Arc<dyn Store>) {
    let store = store_of(&fixture.objects).await;
    let repository = fixture.open(Arc::clone(&store)).await.unwrap();
    for label in ["s2", "s1"] {
        repository.drop_snapshot(&id(label), &remover(), &|| Ok(())).await.unwrap();
    }
    (repository, store)
}

async fn drop_through(fixture: &Fixture, store: Faulty) -> Error {
    let repository = fixture.open(Arc::new(store)).await.unwrap();
    repository.drop_snapshot(&id("s0"), &remover(), &|| Ok(())).await.unwrap_err()
}

#[tokio::test]
async fn a_paused_deleter_reports_the_copy_whose_packs_it_deleted() {
    for (is_full, then_fails) in [(false, false), (true, false), (false, true)] {
        let fixture = Fixture::new(false).await;
        let (repository, store) = single(&fixture).await;
        let (others, whole, paused) = (Arc::clone(&store), objects_of(&*store).await, AtomicBool::new(false));
        let error = drop_through(
            &fixture,
            Faulty::new(store, move |call| {
                if deletes(call, "/packs/") && !paused.swap(true, Ordering::SeqCst) {
                    // A prune completes the drop and removes its intent. Then a copy brings the snapshot back.
                    ["/deleting/", "/__drop_"].iter().for_each(|part| delete_all(&*others, part));
                    put(&*others, &whole);
                }
                let refusal = (then_fails && deletes(call, "/__meta_")).then(|| Error::unavailable("refused"));
                refusal.or(full(call).filter(|_| is_full))
            }),
        )
        .await;
        assert!(error.kind() == ErrorKind::Corrupt && error.message().contains("snapshot 's0'"), "{error}");
        let listed = repository.summaries(vec!["s0".to_owned()]).await.unwrap();
        assert_eq!(listed[0].health.damage().is_some(), !is_full);
    }
}

#[tokio::test]
async fn a_paused_deleter_reports_the_copies_whose_manifest_layers_it_deleted() {
    let whole = layers::golden().await;
    let store = store_of(&whole).await;
    let repository = Repository::open(Arc::clone(&store), "golden").await.unwrap();
    for label in ["s2", "s1"] {
        repository.drop_snapshot(&id(label), &remover(), &|| Ok(())).await.unwrap();
    }
    let (others, paused) = (Arc::clone(&store), AtomicBool::new(false));
    let pausing = Faulty::new(store, move |call| {
        if deletes(call, "/packs/") && !paused.swap(true, Ordering::SeqCst) {
            ["/deleting/", "/__drop_"].iter().for_each(|part| delete_all(&*others, part));
            put(&*others, &whole);
        }
        None
    });
    let deleter = Repository::open(Arc::new(pausing), "golden").await.unwrap();
    let error = deleter.drop_snapshot(&id("s0"), &remover(), &|| Ok(())).await.unwrap_err();
    assert!(["'s0'", "'s1'", "'s2'"].iter().all(|label| error.message().contains(label)), "{error}");
}

#[tokio::test]
async fn a_snapshot_that_is_dropped_and_copied_back_during_a_verification_is_not_damaged() {
    let fixture = Fixture::new(false).await;
    let (_, store) = single(&fixture).await;
    let (others, whole, step) = (Arc::clone(&store), objects_of(&*store).await, AtomicU32::new(0));
    // The copy must get later modification times.
    let stored_ms = coffer_stdx::time::now_ms();
    while coffer_stdx::time::now_ms() == stored_ms {}
    let racing = Faulty::new(store, move |call| {
        let takes = |from| step.compare_exchange(from, from + 1, Ordering::SeqCst, Ordering::SeqCst).is_ok();
        if call.operation == "get" && call.path.contains("/__meta_") && takes(0) {
            delete_all(&*others, "/__ss_s0/");
        } else if call.operation == "list" && call.path.contains("/__ss_s0") && takes(1) {
            put(&*others, &whole);
        }
        None
    });
    let report = fixture.open(Arc::new(racing)).await.unwrap().verify(&everything(), &()).await.unwrap();
    assert_eq!((report.snapshots, report.findings), (1, Vec::new()));
    assert!(report.checked_packs > 0);
}

#[tokio::test]
async fn a_held_snapshot_whose_info_a_killed_deleter_removed_is_reported() {
    let fixture = Fixture::new(false).await;
    let (repository, store) = single(&fixture).await;
    let (other, killed) = (repository.clone(), AtomicBool::new(false));
    let dying = Faulty::new(store, move |call| {
        if killed.load(Ordering::SeqCst) {
            return Some(Error::unavailable("killed"));
        }
        if deletes(call, "/__info_") {
            hold(&other);
            killed.store(true, Ordering::SeqCst);
        }
        full(call)
    });
    drop_through(&fixture, dying).await;
    let problems = repository.prune(&remover(), false).await.unwrap().problems;
    assert!(problems.len() == 1 && problems[0].contains("is on hold but cannot be restored"), "{problems:?}");
    let findings = repository.verify(&everything(), &()).await.unwrap().findings;
    assert!(findings.len() == 1 && findings[0].snapshots.contains("s0"), "{findings:?}");

    repository.set_hold(&id("s0"), false).await.unwrap();
    assert!(repository.prune(&remover(), false).await.unwrap().problems[0].contains("has lost its info"));
    repository.drop_snapshot(&id("s0"), &remover(), &|| Ok(())).await.unwrap();
    assert_eq!(repository.prune(&remover(), false).await.unwrap().problems, [""; 0]);
}

#[tokio::test]
async fn a_deleter_that_puts_an_info_back_reports_the_packs_that_another_has_deleted() {
    for deleted_early in [false, true] {
        let fixture = Fixture::new(false).await;
        let (repository, store) = single(&fixture).await;
        let (other, others, held) = (repository.clone(), Arc::clone(&store), AtomicBool::new(false));
        if deleted_early {
            delete_all(&*store, "/packs/");
        }
        let racing = Faulty::new(store, move |call| {
            if deletes(call, "/__info_") && !held.swap(true, Ordering::SeqCst) {
                hold(&other);
                delete_all(&*others, "/packs/");
            }
            full(call).filter(|_| !held.load(Ordering::SeqCst))
        });
        let error = drop_through(&fixture, racing).await;
        assert_eq!(error.kind(), ErrorKind::Corrupt, "{error}");
        let listed = repository.summaries(vec!["s0".to_owned()]).await.unwrap();
        assert!(listed.iter().all(|one| one.summary.is_none() || one.health.damage().is_some()), "{listed:?}");
    }
}

#[tokio::test]
async fn a_verification_does_not_count_a_snapshot_that_was_dropped_before_it_was_read() {
    let label = Request { scope: Scope::Label { label: "s0".to_owned(), timestamp: None }, ..everything() };
    for request in [label, everything()] {
        let fixture = Fixture::new(false).await;
        let (repository, _) = single(&fixture).await;
        let inventory = repository.inventory(&request, 0).await.unwrap();
        repository.drop_snapshot(&id("s0"), &remover(), &|| Ok(())).await.unwrap();
        let missing = inventory.packs.iter().map(|pack| pack.contents.id).collect();
        match repository.conclude(&inventory, missing, &repository, None).await {
            Ok(report) if request.scope == Scope::Repository => {
                assert_eq!((report.snapshots, report.warnings.len()), (0, 1))
            }
            other => assert_eq!(other.unwrap_err().kind(), ErrorKind::NotFound),
        }
    }
}
