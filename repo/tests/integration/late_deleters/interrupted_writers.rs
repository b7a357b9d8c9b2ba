//! Writers that stop at each of their requests, while their leases expire or the storage fills up.

use super::{delete_all, full, remover};
use crate::verify::copies::copy;
use crate::verify::fixture::{Fixture, store_of};
use coffer_repo::points::{Correction, Scope, WrongClock};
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
