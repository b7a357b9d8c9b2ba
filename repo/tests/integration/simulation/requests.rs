//! The number of requests does not grow with the repository, and the cache that achieves this hides no change.

use crate::simulation::fixture::Fixture;
use crate::simulation::job::Job;
use crate::simulation::store::complete;
use coffer_repo::{SnapshotId, SummaryCache};
use coffer_stdx::ErrorKind;

fn chain(snapshots: usize) -> (Fixture, Vec<Job>) {
    chains(snapshots, 5)
}

/// A bucket like S3 with chains of incremental backups of this length, which the client has pruned once.
fn chains(snapshots: usize, length: usize) -> (Fixture, Vec<Job>) {
    let (mut fixture, mut jobs) = (Fixture::new(), Vec::new());
    fixture.client.bucket().is_flat = true;
    fixture.client.repository = fixture.repository().clone().with_summary_cache(&SummaryCache::default(), 1);
    for number in 0..snapshots {
        let job = fixture.backup(jobs.last().filter(|_| number % length > 0));
        jobs.push(job);
    }
    fixture.prune();
    (fixture, jobs)
}

fn counted(fixture: &mut Fixture, work: impl FnOnce(&mut Fixture)) -> u64 {
    let before = fixture.requests();
    work(fixture);
    fixture.requests() - before
}

fn expire_all(fixture: &Fixture, jobs: &[Job]) -> Vec<Option<ErrorKind>> {
    let ids: Vec<SnapshotId> = jobs.iter().map(|job| job.id.clone()).collect();
    let outcomes = complete(fixture.repository().expire_snapshots(&ids, &fixture.remover(), &|_| Ok(()))).unwrap();
    outcomes.into_iter().map(|outcome| outcome.err().map(|error| error.kind())).collect()
}

#[test]
fn a_backup_its_retention_a_drop_and_a_choice_cost_the_same_among_many_snapshots() {
    let requests = |snapshots| {
        // Each snapshot has a pack of its own, so a prune needs every manifest.
        let (mut fixture, jobs) = chains(snapshots, 1);
        let backup = counted(&mut fixture, |fixture| drop(fixture.backup(jobs.last())));
        let retention = counted(&mut fixture, |fixture| {
            complete(complete(fixture.repository().begin_listing()).unwrap().starting_with("s")).unwrap();
            fixture.expire(&jobs[4]);
            fixture.prune();
        });
        let drop = counted(&mut fixture, |fixture| drop(fixture.drop_snapshot(&jobs[9], &fixture.remover()).unwrap()));
        let choice = counted(&mut fixture, |fixture| {
            let labels = complete(fixture.repository().begin_listing()).unwrap();
            assert_eq!(complete(labels.for_restore("shop", u64::MAX)).unwrap().0.len(), snapshots - 1);
        });
        assert_eq!([3, 4, 8, 9].map(|number| fixture.has_pack(&jobs[number])), [true, false, true, false]);
        [backup, retention, drop, choice]
    };
    assert_eq!(requests(20), requests(100));
}

#[test]
fn each_further_expired_snapshot_costs_one_write() {
    let requests = |expired| {
        let (mut fixture, jobs) = chain(45);
        let requests = counted(&mut fixture, |fixture| {
            assert_eq!(expire_all(fixture, &jobs[..expired]), vec![None; expired]);
            fixture.prune();
        });
        assert_eq!(jobs.iter().position(|job| fixture.has_pack(job)), Some(expired));
        assert_eq!(complete(fixture.repository().labels()).unwrap().len(), jobs.len() - expired);
        jobs[expired..].iter().for_each(|job| fixture.verify(job));
        requests
    };
    // Each further 16 share two checks and a delete.
    assert_eq!(requests(40) - requests(10), 30 + 2 * 3);
}

#[test]
fn each_snapshot_of_a_batch_has_its_own_outcome() {
    let (mut fixture, jobs) = chain(10);
    complete(fixture.repository().set_hold(&jobs[1].id, true)).unwrap();
    fixture.upload(Some(&jobs[3]));
    fixture.drop_snapshot(&jobs[5], &fixture.remover()).unwrap();
    let mut expected = vec![None; jobs.len()];
    (expected[1], expected[3], expected[5]) =
        (Some(ErrorKind::Conflict), Some(ErrorKind::Conflict), Some(ErrorKind::NotFound));
    assert_eq!(expire_all(&fixture, &jobs), expected);
    fixture.prune();
    for kept in [&jobs[1], &jobs[3]] {
        complete(fixture.repository().check_not_dropped(&kept.id)).unwrap();
        fixture.verify(kept);
    }
}

#[test]
fn a_prune_with_a_warm_cache_notices_damage_and_keeps_what_a_silently_decayed_snapshot_needs() {
    for object in ["__info_", "__manifest_"] {
        for is_silent in [true, false] {
            let (fixture, jobs) = chain(3);
            let path = fixture.path(&jobs[2], object);
            fixture.advance(if is_silent { 0 } else { 1_000 });
            fixture.edit(&path, |bytes| *bytes.last_mut().unwrap() ^= 1);
            expire_all(&fixture, &jobs[..2]);
            assert_eq!(fixture.prune().problems.is_empty(), is_silent, "{object}");
            let explained = complete(fixture.repository().prune(&fixture.remover(), true)).unwrap();
            assert_eq!(explained.problems.len(), 1, "{object}");
            fixture.edit(&path, |bytes| *bytes.last_mut().unwrap() ^= 1);
            fixture.verify(&jobs[2]);
        }
    }
}

#[test]
fn reading_a_decayed_info_for_retention_corrects_the_next_listing() {
    let (fixture, jobs) = chain(3);
    fixture.edit(&fixture.path(&jobs[1], "__info_"), |bytes| bytes[0] ^= 1);
    let list = || complete(complete(fixture.repository().begin_listing()).unwrap().starting_with("s")).unwrap();
    let (listed, infos) = list();
    assert!(listed[1].damage.is_none());
    assert_eq!(complete(infos.read(&jobs[1].id)).unwrap_err().kind(), ErrorKind::Corrupt);
    assert!(list().0[1].damage.is_some());
}
