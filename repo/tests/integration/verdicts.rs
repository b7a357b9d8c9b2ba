//! The verdict on a snapshot in each state and at each depth, and the answers of the functions that wrap it.

use crate::verify::fixture::{Fixture, Objects, everything, id, objects_of, run_job, store_of};
use coffer_repo::verdict::DamageKind::{Corrupt, LostInfo, Missing, RecordedPack, Remembered};
use coffer_repo::verdict::{DamageKind, Depth, Verdict};
use coffer_repo::view::KnownDamage;
use coffer_repo::{Lease, NewSnapshot, Remover, Repository};
use coffer_stdx::{Error, ErrorKind};
use coffer_store::faulty::{Call, Faulty};
use std::sync::Arc;

const DEPTHS: [Depth; 4] = [Depth::Folder, Depth::Objects, Depth::Records, Depth::Footers];
const MARKER: &str = "__coffer_repository_r/__ss_s2/__drop_2026-01-01-00-00-00.0000000000000000000000000000000000000000000000000000000000000000";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Answer {
    Whole,
    Damaged(DamageKind),
    Marked,
    HalfDropped,
    Gone,
    Fails(ErrorKind),
}
use Answer::{Damaged, Fails, Gone, HalfDropped, Marked, Whole};

async fn answers(repository: &Repository) -> Vec<Answer> {
    let mut all = Vec::new();
    for depth in DEPTHS {
        all.push(match repository.verdict(&id("s2"), depth).await {
            Ok(Verdict::Whole) => Whole,
            Ok(Verdict::Damaged(damage)) => Damaged(damage.kind),
            Ok(Verdict::BeingDropped { has_info: true }) => Marked,
            Ok(Verdict::BeingDropped { has_info: false }) => HalfDropped,
            Ok(_) => Gone,
            Err(error) => Fails(error.kind()),
        });
    }
    all
}

/// Applies changes such as "lose __info_" or "cut pack" to `s2`.
fn changed(fixture: &Fixture, changes: &str) -> Objects {
    let mut objects = fixture.objects.clone();
    for (action, target) in changes.split(", ").filter_map(|change| change.split_once(' ')) {
        let start =
            if target == "pack" { fixture.pack(0).1 } else { format!("__coffer_repository_r/__ss_s2/{target}") };
        let paths = Vec::from_iter(objects.keys().filter(|path| path.starts_with(&start)).cloned());
        assert_eq!(paths.is_empty(), action == "write", "{changes}");
        for path in paths {
            let mut bytes = objects.remove(&path).unwrap().to_vec();
            match action {
                "lose" => continue,
                "cut" => bytes.truncate(bytes.len() / 2),
                "rot" => *bytes.last_mut().unwrap() ^= 1,
                _ => bytes[100] ^= 1,
            }
            objects.insert(path, bytes.into());
        }
        objects.extend((action == "write").then(|| (MARKER.to_owned(), "{}".into())));
    }
    objects
}

#[tokio::test]
async fn each_state_has_one_verdict_at_each_depth() {
    use ErrorKind::{Conflict, NotFound};
    let fixture = Fixture::new(false).await;
    let read = |kind| [Whole, Damaged(kind), Damaged(kind), Damaged(kind)];
    for (changes, expected, not_dropped, is_there) in [
        ("", [Whole; 4], None, true),
        ("lose pack", read(Missing), None, true),
        ("cut pack", read(Corrupt), None, true),
        ("rot pack", [Whole, Whole, Whole, Damaged(Corrupt)], None, true),
        ("flip pack", [Whole; 4], None, true),
        ("lose __meta_", read(Missing), None, true),
        ("rot __meta_", read(Corrupt), None, true),
        ("rot __meta_, lose pack", read(Missing), None, true),
        ("lose __manifest_", read(Missing), None, true),
        ("rot __manifest_", read(Corrupt), None, true),
        ("rot __info_", read(Corrupt), None, true),
        ("lose __info_", [Damaged(LostInfo); 4], Some(NotFound), false),
        ("lose __info_, lose __meta_", [Gone; 4], Some(NotFound), false),
        ("write __drop_", [Marked; 4], Some(Conflict), true),
        (
            "write __drop_, lose pack",
            [Marked, Damaged(Missing), Damaged(Missing), Damaged(Missing)],
            Some(Conflict),
            true,
        ),
        ("write __drop_, lose __info_, lose pack", [HalfDropped; 4], Some(Conflict), false),
        ("lose __", [Gone; 4], Some(NotFound), false),
    ] {
        let repository = fixture.open(store_of(&changed(&fixture, changes)).await).await.unwrap();
        assert_eq!(answers(&repository).await, expected, "{changes}");
        let refusal = repository.check_not_dropped(&id("s2")).await.err().map(|error| error.kind());
        assert_eq!(
            (refusal, repository.check_snapshot_there(&id("s2")).await.is_ok()),
            (not_dropped, is_there),
            "{changes}"
        );
    }
}

#[tokio::test]
async fn a_lease_explains_a_missing_info_even_after_it_has_expired() {
    let fixture = Fixture::new(false).await;
    let repository = fixture.open(store_of(&changed(&fixture, "lose __info_")).await).await.unwrap();
    let writes = Some(NewSnapshot { snapshot: id("s2"), pack_prefix: fixture.pack(2).0.prefix() });
    repository.put_lease("backup-1", &Lease { writes, ..Lease::default() }).await.unwrap();
    assert_eq!(answers(&repository).await, [Gone; 4]);
}

#[tokio::test]
async fn a_refusal_an_outage_and_an_unmounted_folder_are_no_damage() {
    let fixture = Fixture::new(false).await;
    let store = store_of(&fixture.objects).await;
    for error in [Error::denied("no access"), Error::unavailable("down")] {
        let kind = error.kind();
        let refuse = move |call: &Call<'_>| call.path.contains("/__manifest_").then(|| error.clone());
        let repository = fixture.open(Arc::new(Faulty::new(Arc::clone(&store), refuse))).await.unwrap();
        assert_eq!(answers(&repository).await, [Whole, Fails(kind), Fails(kind), Fails(kind)]);
    }
    let unmounted = fixture.open(store).await.unwrap().through(store_of(&Objects::new()).await).unwrap();
    assert_eq!(answers(&unmounted).await, [Fails(ErrorKind::Unavailable); 4]);
}

#[tokio::test]
async fn what_a_verification_or_the_cluster_knows_counts_until_the_snapshots_are_gone() {
    let fixture = Fixture::new(false).await;
    let store = store_of(&changed(&fixture, "flip pack")).await;
    let repository = fixture.open(Arc::clone(&store)).await.unwrap();
    let labels = [("s2".to_owned(), id("s2").timestamp().to_owned())].into();
    let remembering = repository.clone().with_unrecorded_damage(Vec::new(), labels);
    assert_eq!(answers(&remembering).await, [Whole, Whole, Damaged(Remembered), Damaged(Remembered)]);

    let known = async || {
        let (_, on_record) = repository.summaries_and_damage(vec!["other".to_owned()]).await.unwrap();
        repository.known_damage(&on_record).await.unwrap()
    };
    assert_eq!(known().await, None);
    run_job(&repository, &everything(), &repository).await.unwrap();
    assert_eq!(answers(&repository).await, [Whole, Whole, Damaged(RecordedPack), Damaged(RecordedPack)]);
    for label in ["s2", "s1", "s0"] {
        assert_eq!(known().await, Some(KnownDamage::Snapshot(id(label))));
        repository.drop_snapshot(&id(label), &Remover::default(), &|| Ok(())).await.unwrap();
    }
    assert_eq!(known().await, None);
    let record = objects_of(&*store).await.into_keys().find(|path| path.contains("/verification/")).unwrap();
    store.put(&record, coffer_store::from_bytes("rot"), Default::default()).await.unwrap();
    assert!(matches!(known().await, Some(KnownDamage::Forgotten(_))));
}
