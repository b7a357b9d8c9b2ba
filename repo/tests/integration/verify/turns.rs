//! What continuous verification and drills count as verified, when snapshots share packs.

use super::fixture::{Fixture, everything, id, run_job, store_of};
use coffer_repo::verify::{Depth, Request, Scope, Selection, Stamp, Verified};
use coffer_repo::{PackId, Repository, SnapshotHealth};
use coffer_store::{PutOptions, from_bytes};
use std::collections::BTreeSet;

/// Runs a job over these positions at the time 100, and returns the packs that it reads.
async fn turn(repository: &Repository, first: u64, last: u64) -> BTreeSet<PackId> {
    let request = Request { selection: Selection::Range { first, last }, ..everything() };
    let mut inventory = repository.inventory_of_turn(&request, 0, None).await.unwrap();
    let packs = Vec::from_iter(inventory.packs.drain(..).map(|pack| pack.contents));
    let suspects = repository.check_packs(packs.clone(), Depth::Full, &|_| ()).await.unwrap().into_iter().collect();
    repository
        .conclude(&inventory, suspects, repository, Some(Stamp { checked_ms: 100, verified: None }))
        .await
        .unwrap();
    packs.iter().map(|pack| pack.id).collect()
}

async fn health(repository: &Repository, label: &str) -> SnapshotHealth {
    repository.summaries(vec![label.to_owned()]).await.unwrap().remove(0).health
}

/// Verifies one snapshot at the time 7.
async fn with_verified(fixture: &Fixture, label: &str) -> Repository {
    let repository = fixture.open(store_of(&fixture.objects).await).await.unwrap();
    let request = Request { scope: Scope::Label { label: label.to_owned(), timestamp: None }, ..everything() };
    run_job(&repository, &request, &repository).await.unwrap();
    repository
}

#[tokio::test]
async fn the_end_of_a_pass_reads_exactly_what_the_newest_snapshot_adds_to_a_verified_one() {
    let fixture = Fixture::new(false).await;
    let repository = with_verified(&fixture, "s0").await;
    assert_eq!((turn(&repository, 1, 1).await, health(&repository, "s2").await.verified_ms), ([].into(), 0));
    assert_eq!(turn(&repository, u64::MAX, u64::MAX).await, [fixture.pack(1).0, fixture.pack(2).0].into());
    assert_eq!(health(&repository, "s2").await.verified_ms, 7, "the oldest reading counts");
    assert_eq!(turn(&repository, u64::MAX, u64::MAX).await, [].into());
}

#[tokio::test]
async fn additions_beyond_what_a_job_can_read_leave_their_snapshot_unverified() {
    let fixture = Fixture::new(false).await;
    let repository = with_verified(&fixture, "s0").await;
    let request = Request { selection: Selection::Range { first: u64::MAX, last: u64::MAX }, ..everything() };
    let inventory = repository.inventory_of_schedule(&request, 0, None, &|_| false, 1).await.unwrap();
    let stamp = Some(Stamp { checked_ms: 100, verified: None });
    repository.conclude(&inventory, [].into(), &repository, stamp).await.unwrap();
    assert_eq!((inventory.packs.len(), health(&repository, "s2").await.verified_ms), (0, 0));
}

#[tokio::test]
async fn a_small_addition_is_read_at_once_and_its_damage_is_found() {
    let mut fixture = Fixture::new(false).await;
    let (pack, path) = fixture.pack(2);
    let mut bytes = fixture.objects[&path].to_vec();
    bytes[100] ^= 1;
    fixture.objects.insert(path, bytes.into());
    let repository = with_verified(&fixture, "s1").await;
    assert!(turn(&repository, 0, u64::MAX / 168).await.contains(&pack));
    assert!(health(&repository, "s2").await.damage().is_some());
}

#[tokio::test]
async fn a_drill_counts_for_the_partitions_that_it_has_read() {
    let fixture = Fixture::new(false).await;
    let repository = fixture.open(store_of(&fixture.objects).await).await.unwrap();
    for (label, partitions, at_ms, expected) in
        [("s0", &[0, 1][..], 3, 0), ("s2", &[0], 4, 0), ("s1", &[1], 5, 0), ("s2", &[1], 6, 4)]
    {
        let info = repository.read_info(&id(label)).await.unwrap();
        for _ in 0..4 {
            repository.record_drill(&info, &partitions.iter().copied().collect(), at_ms).await.unwrap();
        }
        assert_eq!((turn(&repository, 1, 1).await, health(&repository, "s2").await.verified_ms), ([].into(), expected));
    }
    assert_eq!((health(&repository, "s0").await.verified_ms, health(&repository, "s1").await.verified_ms), (3, 0));
}

#[tokio::test]
async fn a_pass_does_not_verify_a_snapshot_whose_manifest_one_of_its_jobs_could_not_read() {
    let fixture = Fixture::new(false).await;
    let (part, bytes) = fixture.objects.iter().find(|(path, _)| path.contains("__ss_s1/__manifest")).unwrap();
    for lacking in 0..3 {
        let store = store_of(&fixture.objects).await;
        let repository = fixture.open(store.clone()).await.unwrap();
        for (job, (first, last)) in (0..).zip([(0, 0), (1, 1), (2, u64::MAX)]) {
            if job == lacking {
                store.delete(part, false).await.unwrap();
            }
            let verified = (job == 2).then_some(Verified { since_ms: 10, committed_ms: u64::MAX });
            let request = Request { selection: Selection::Range { first, last }, ..everything() };
            let inventory = repository.inventory_of_turn(&request, 0, verified).await.unwrap();
            let stamp = Stamp { checked_ms: 10 + job, verified };
            repository.conclude(&inventory, BTreeSet::new(), &repository, Some(stamp)).await.unwrap();
            store.put(part, from_bytes(bytes.clone()), PutOptions::default()).await.unwrap();
        }
        assert_eq!((health(&repository, "s0").await.verified_ms, health(&repository, "s1").await.verified_ms), (10, 0));
    }
}

#[tokio::test]
async fn an_inherited_snapshot_counts_as_read_only_by_a_pass_that_has_covered_it_from_its_start() {
    let fixture = Fixture::new(false).await;
    let repository = with_verified(&fixture, "s0").await;
    let scope = Scope::Schedule { id: "new".to_owned(), label_prefix: "s".to_owned() };
    let (half, mut verified) = (u64::MAX / 2, Vec::new());
    // The schedule adopts s0 in the middle of the pass that has begun at the time 100.
    for (checked_ms, (first, last), ends_pass_of, adopted) in [
        (100, (0, half), None, "s1"),
        (200, (half + 1, u64::MAX), Some(100), "s0"),
        (300, (0, half), None, "s0"),
        (400, (half + 1, u64::MAX), Some(300), "s0"),
    ] {
        let request = Request { scope: scope.clone(), selection: Selection::Range { first, last }, ..everything() };
        let pass = ends_pass_of.map(|since_ms| Verified { since_ms, committed_ms: u64::MAX });
        let inherited = |one: &coffer_repo::SnapshotSummary| ["s1", adopted].contains(&one.id.label());
        let inventory = repository.inventory_of_schedule(&request, 0, pass, &inherited, u64::MAX).await.unwrap();
        let stamp = Some(Stamp { checked_ms, verified: pass });
        let report = repository.conclude(&inventory, [].into(), &repository, stamp).await.unwrap();
        verified.push((report.snapshots, health(&repository, "s0").await.verified_ms));
    }
    assert_eq!(verified, [(1, 7), (2, 7), (2, 7), (2, 300)]);
}
