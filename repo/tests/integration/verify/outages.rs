//! What a storage refuses is not damage, and CREATE REPOSITORY learns of it early.

use crate::verify::fixture::{Fixture, Replica, everything, objects_of, run_job, store_of};
use coffer_stdx::{Error, ErrorKind};
use coffer_store::faulty::Faulty;
use std::sync::Arc;

#[tokio::test]
async fn only_a_missing_or_changed_object_is_recorded_as_damage() {
    let fixture = Fixture::new(false).await;
    let outages = ErrorKind::ALL.into_iter().filter(|kind| !matches!(kind, ErrorKind::NotFound | ErrorKind::Corrupt));
    for kind in outages {
        for object in ["/packs/", "__manifest_", "__meta_", "__info_"] {
            let store = store_of(&fixture.objects).await;
            let refusing = Faulty::new(store.clone(), move |call| {
                (call.operation == "get" && call.path.contains(object)).then(|| Error::new(kind, "refused"))
            });
            let repository = fixture.open(Arc::new(refusing)).await.unwrap();
            let replica = Replica { repository: &repository, sources: &fixture.sources };
            let outcome = run_job(&repository, &everything(), &replica).await;
            assert_eq!(outcome.map_err(|error| error.kind()), Err(kind), "{object}");
            assert!(objects_of(&*store).await == fixture.objects, "{kind} for {object} changed the repository");
        }
    }
}

#[tokio::test]
async fn a_trial_of_the_storage_names_what_fails_and_leaves_nothing() {
    let fixture = Fixture::new(false).await;
    for (refused, may_write, wanted) in [
        ("", true, &[][..]),
        ("put", false, &[]),
        ("delete", false, &[]),
        ("put", true, &["Conditional", "Deleting"]),
        ("list", false, &["Listing"]),
    ] {
        let store = store_of(&fixture.objects).await;
        let refusing = Faulty::new(store.clone(), move |call| {
            let operation = if call.operation == "children" { "list" } else { call.operation };
            (operation == refused).then(|| Error::denied("refused"))
        });
        let warnings = fixture.open(Arc::new(refusing)).await.unwrap().try_storage(may_write).await;
        assert_eq!(Vec::from_iter(warnings.iter().filter_map(|text| text.split(' ').next())), wanted, "{warnings:?}");
        assert!(objects_of(&*store).await == fixture.objects, "{refused}");
    }
}

#[tokio::test]
async fn a_directory_bucket_passes_the_trial_although_it_lists_only_folders() {
    let fixture = Fixture::new(false).await;
    let refusing = Faulty::new(store_of(&fixture.objects).await, |call| {
        (call.operation == "list" && call.path.ends_with("__repo_info"))
            .then(|| Error::invalid("InvalidRequest: only prefixes that end in a delimiter are supported"))
    });
    assert_eq!(fixture.open(Arc::new(refusing)).await.unwrap().try_storage(false).await, [""; 0]);
}
