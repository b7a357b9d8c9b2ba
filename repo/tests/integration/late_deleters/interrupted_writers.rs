//! Writers that stop at each of their requests, while their leases expire or the storage fills up.

use super::{delete_all, full, remover};
use crate::verify::copies::copy;
use crate::verify::fixture::{Fixture, everything, id, store_of};
use coffer_repo::points::{Correction, Scope, WrongClock};
use coffer_repo::verify::WrongRows;
use coffer_repo::{Repository, SnapshotStatus};
use coffer_store::faulty::Faulty;
use coffer_store::memory::MemoryStore;
use std::sync::Arc;
use tokio::runtime::Handle;

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_pauses_beyond_its_lease_reports_only_what_restores() {
    let fixture = Fixture::new(false).await;
    let source = fixture.open(store_of(&fixture.objects).await).await.unwrap();
    for fills_up in [false, true] {
        // The first request opens the repository.
        for pause in 2.. {
            let store = Arc::new(MemoryStore::new());
            let target = Repository::create(store.clone(), "r", 1).await.unwrap().0;
            let (pruner, objects) = (target.clone(), store.clone());
            let pausing = Arc::new(Faulty::new(store, move |call| {
                if call.number == pause {
                    delete_all(&*objects, "/leases/");
                    tokio::task::block_in_place(|| Handle::current().block_on(pruner.prune(&remover(), false)))
                        .unwrap();
                }
                full(call).filter(|_| fills_up && call.number >= pause)
            }));
            let report = copy(&source, &fixture.open(pausing.clone()).await.unwrap(), None).await;
            let lost = fixture.unrestorable(&target).await;
            assert!(lost.is_empty() || !report.is_ok_and(|report| report.error().is_none()), "{pause}: {lost:?}");
            for one in target.overview(None).await.unwrap().0 {
                let is_ok = one.entry.status == SnapshotStatus::Complete && one.health.damage().is_none();
                assert!(!is_ok || lost.iter().all(|(label, _)| *label != one.entry.label), "{pause}: {one:?}");
            }
            assert!(copy(&source, &target, None).await.unwrap().error().is_none(), "{pause}");
            assert!(fixture.unrestorable(&target).await.is_empty(), "{pause}");
            if pausing.calls() < pause {
                break;
            }
        }
    }
}

#[tokio::test]
async fn the_next_check_completes_the_markers_of_a_wrong_clock() {
    let fixture = Fixture::new(false).await;
    for unwritten in ["/s0/", "/s1/", "/s2/"] {
        let store = store_of(&fixture.objects).await;
        let repository = fixture.open(store.clone()).await.unwrap();
        let failing = Faulty::new(store, move |call| full(call).filter(|_| call.path.contains(unwritten)));
        let failing = fixture.open(Arc::new(failing)).await.unwrap();
        let listed = repository.overview(None).await.unwrap().0;
        let correction = || Some(Correction::new("c", WrongClock::Ahead(0), 0));
        for (writer, succeeds) in [(&failing, false), (&repository, true)] {
            let own = writer.corrected_points(&listed, Scope::All, &correction).await.unwrap();
            assert_eq!(own.iter().filter(|point| point.misdated).count(), 3);
            assert_eq!(writer.store_markers(own.new_markers()).await.is_ok(), succeeds);
            repository.prune(&remover(), false).await.unwrap();
            let elsewhere = repository.recovery_points(&listed, Scope::All).await.unwrap();
            assert_eq!(elsewhere.iter().filter(|point| point.misdated).count() == 3, succeeds);
        }
    }
}

#[tokio::test]
async fn an_interrupted_copy_has_brought_the_markers_of_its_misdated_snapshots() {
    let fixture = Fixture::new(false).await;
    let source = fixture.open(store_of(&fixture.objects).await).await.unwrap();
    let (listed, correction) =
        (source.overview(None).await.unwrap().0, || Some(Correction::new("c", WrongClock::Ahead(0), 0)));
    let points = source.corrected_points(&listed, Scope::All, &correction).await.unwrap();
    source.store_markers(points.new_markers()).await.unwrap();
    for stop in 2.. {
        let store = Arc::new(MemoryStore::new());
        let target = Repository::create(store.clone(), "r", 1).await.unwrap().0;
        let filling = Arc::new(Faulty::new(store, move |call| full(call).filter(|_| call.number >= stop)));
        let report = copy(&source, &fixture.open(filling.clone()).await.unwrap(), None).await;
        let points = target.recovery_points(&target.overview(None).await.unwrap().0, Scope::All).await.unwrap();
        assert!(points.iter().all(|point| point.misdated), "{stop}");
        if filling.calls() < stop {
            assert_eq!((report.unwrap().error(), points.iter().count()), (None, 3));
            break;
        }
    }
    let store = Arc::new(MemoryStore::new());
    let target = Repository::create(store.clone(), "r", 1).await.unwrap().0;
    let refusing = Faulty::new(store, |call| full(call).filter(|_| call.path.contains("/misdated/")));
    let error = copy(&source, &fixture.open(Arc::new(refusing)).await.unwrap(), None).await.unwrap_err();
    assert!(error.message().contains("markers of a wrong clock"), "{error}");
    assert!(!is_listed_ok(&target, "s0").await);
}

async fn wrong_rows_in(repository: &Repository, label: &str) -> WrongRows {
    let info = repository.read_info(&id(label)).await.unwrap();
    WrongRows::new(id(label), WrongRows::identity_of(&info), WrongRows::problem_in(&info, "d.t"))
}

async fn is_listed_ok(repository: &Repository, label: &str) -> bool {
    let listed = repository.overview(Some(label)).await.unwrap().0;
    listed.iter().any(|one| one.entry.status == SnapshotStatus::Complete && one.health.damage().is_none())
}

#[tokio::test]
async fn an_interrupted_copy_of_wrong_rows_is_never_listed_as_ok() {
    let fixture = Fixture::new(false).await;
    let source = fixture.open(store_of(&fixture.objects).await).await.unwrap();
    source.record_wrong_rows(&wrong_rows_in(&source, "s1").await).await.unwrap();
    for stop in 2.. {
        let store = Arc::new(MemoryStore::new());
        let target = Repository::create(store.clone(), "r", 1).await.unwrap().0;
        let filling = Arc::new(Faulty::new(store, move |call| full(call).filter(|_| call.number >= stop)));
        let report = copy(&source, &fixture.open(filling.clone()).await.unwrap(), None).await;
        assert!(!is_listed_ok(&target, "s1").await, "{stop}");
        if filling.calls() < stop {
            assert!(report.unwrap().error().is_none() && is_listed_ok(&target, "s0").await);
            break;
        }
    }
}

#[tokio::test]
async fn a_mark_that_full_storage_refused_counts_until_a_verification_stores_it() {
    let fixture = Fixture::new(false).await;
    let store = store_of(&fixture.objects).await;
    let elsewhere = fixture.open(store.clone()).await.unwrap();
    let problem = WrongRows::problem_in(&elsewhere.read_info(&id("s0")).await.unwrap(), "d.t");
    let namesake = WrongRows::new(id("s0"), "another snapshot".to_owned(), problem);
    let known = vec![wrong_rows_in(&elsewhere, "s1").await, namesake];
    let filled = fixture.open(Arc::new(Faulty::new(store, full))).await.unwrap().with_wrong_rows(known.clone());
    assert!(filled.record_wrong_rows(&known[0]).await.is_err());
    assert!(!is_listed_ok(&filled, "s1").await && is_listed_ok(&elsewhere, "s1").await);
    let report = elsewhere.clone().with_wrong_rows(known).verify_and_record(&everything(), &()).await.unwrap();
    assert_eq!(report.damaged_snapshots, 1);
    assert!(!is_listed_ok(&elsewhere, "s1").await && is_listed_ok(&elsewhere, "s0").await);
}
