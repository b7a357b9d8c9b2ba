//! Fixed scenarios for PRUNE and for snapshots that share packs.

use crate::simulation::fixture::{Fixture, TABLET};
use crate::simulation::job::{Job, LEASE_MS};
use crate::simulation::store::{DAY_MS, NAME, Outcome, Target, Verb, complete};
use crate::simulation::task::Task;
use coffer_repo::layout::ObjectKind;
use coffer_repo::{BaseIndex, Opened, PruneProgress, PruneReport, Remover, Repository};
use coffer_stdx::{ErrorKind, Result};
use std::collections::BTreeSet;

const EMPTY: [&str; 1] = ["__repo_info"];

#[track_caller]
fn assert_problem(problems: &[String], job: &Job, phrases: &[&str]) {
    let [problem] = problems else { panic!("expected one problem: {problems:?}") };
    assert!(problem.contains(&job.id.to_string()), "{problem}");
    assert!(phrases.iter().all(|phrase| problem.contains(*phrase)), "{problem}");
}

#[track_caller]
fn assert_conflict(result: Result<()>, phrase: &str) {
    let error = result.unwrap_err();
    assert!(error.kind() == ErrorKind::Conflict && error.message().contains(phrase), "{error:?}");
}

#[test]
fn a_dry_run_writes_nothing_and_matches_the_real_run() {
    let mut fixture = Fixture::new();
    let kept = fixture.add_garbage();
    let (running, upload) = fixture.upload(Some(&kept));
    let writes = fixture.client.bucket().writes;
    let planned = complete(fixture.repository().prune(&fixture.remover(), true)).unwrap();
    assert_eq!(fixture.client.bucket().writes, writes);
    assert_eq!(fixture.prune(), planned);
    assert!(planned.problems.is_empty(), "{planned:?}");
    // The plan deletes three snapshot folders and two pack folders, and keeps one of each for the running job.
    assert_eq!(planned.items.len(), 7, "{planned:?}");
    assert_eq!(planned.items.iter().filter(|item| item.deleted).count(), 5, "{planned:?}");
    for item in &planned.items {
        let left = fixture.client.bucket().list(&item.path);
        if item.deleted {
            assert!(left.is_empty(), "{left:?}");
        } else {
            assert!(item.reason.contains(&running.lease_name()), "{item:?}");
            assert_eq!(item.objects, left.len() as u64);
            assert_eq!(item.bytes, left.iter().map(|object| object.bytes).sum::<u64>());
        }
    }
    fixture.commit(&running, &upload).unwrap();
    fixture.verify(&running);
    fixture.verify(&kept);
    assert_eq!(fixture.prune(), PruneReport::default());
}

#[test]
fn a_damaged_info_keeps_everything_until_it_is_repaired() {
    let mut fixture = Fixture::new();
    let kept = fixture.add_garbage();
    let (info, before) = (fixture.path(&kept, "__info_"), fixture.client.paths());
    fixture.edit(&info, |bytes| bytes[0] ^= 1);
    assert_problem(&fixture.prune().problems, &kept, &["all packs were kept", "BLAKE3"]);
    let (recorded, left): (Vec<_>, Vec<_>) =
        fixture.client.paths().into_iter().partition(|path| path.starts_with("verification/"));
    assert_eq!((recorded.len(), left), (1, before));
    fixture.edit(&info, |bytes| bytes[0] ^= 1);
    assert_eq!(fixture.prune().items.iter().filter(|item| item.deleted).count(), 5);
    fixture.verify(&kept);
}

#[test]
fn an_info_of_a_newer_format_keeps_everything() {
    let mut fixture = Fixture::new();
    fixture.add_garbage();
    let newer = fixture.job(None);
    fixture.add_object(&newer, ObjectKind::Info, &serde_json::json!({ "format": 99 }));
    fixture.advance(8 * DAY_MS);
    let before = fixture.client.paths();
    assert_problem(&fixture.prune().problems, &newer, &["all packs were kept", "version 99"]);
    assert_eq!(fixture.client.paths(), before);
}

#[test]
fn an_unreadable_manifest_keeps_only_the_packs_that_it_may_use() {
    for cause in ["ends too early", "does not match the BLAKE3", "does not exist"] {
        let mut fixture = Fixture::new();
        let base = fixture.backup(None);
        let damaged = fixture.backup(Some(&base));
        let unrelated = fixture.backup(None);
        fixture.expire(&base);
        fixture.expire(&unrelated);
        let part = fixture.path(&damaged, "__manifest_");
        match cause {
            "ends too early" => fixture.edit(&part, |bytes| bytes.truncate(20)),
            "does not match the BLAKE3" => fixture.edit(&part, |bytes| bytes[8] = 99),
            _ => fixture.client.bucket().remove(&part),
        }
        assert_problem(&fixture.prune().problems, &damaged, &["the packs that it may use were kept", cause]);
        assert_eq!([&base, &damaged, &unrelated].map(|job| fixture.has_pack(job)), [true, true, false], "{cause}");
    }
}

#[test]
fn two_damaged_snapshots_that_share_packs_can_be_dropped_in_either_order() {
    for base_first in [true, false] {
        let mut fixture = Fixture::new();
        let base = fixture.backup(None);
        let newer = fixture.backup(Some(&base));
        for job in [&base, &newer] {
            fixture.edit(&fixture.path(job, "__manifest_"), |bytes| bytes.truncate(20));
        }
        let (first, second) = if base_first { (&base, &newer) } else { (&newer, &base) };
        assert_problem(&fixture.drop_snapshot(first, &fixture.remover()).unwrap(), second, &["were kept"]);
        assert!(fixture.has_pack(&base) && fixture.has_pack(second));
        assert!(fixture.drop_snapshot(second, &fixture.remover()).unwrap().is_empty());
        assert_eq!(fixture.client.paths(), EMPTY);
    }
}

#[test]
fn leftovers_without_a_lease_stay_for_a_week_after_the_last_write() {
    let mut fixture = Fixture::new();
    let job = fixture.job(None);
    for _ in 0..2 {
        complete(job.upload(&fixture.client, BaseIndex::default())).unwrap();
        // With its meta, it would have lost its info.
        let meta = fixture.path(&job, "__meta_");
        fixture.client.bucket().remove(&meta);
        fixture.advance(6 * DAY_MS);
        let before = fixture.client.paths();
        let report = fixture.prune();
        assert_eq!(report.items.len(), 2, "{report:?}");
        assert!(report.items.iter().all(|item| !item.deleted && item.reason.contains("7 days")), "{report:?}");
        assert_eq!(fixture.client.paths(), before);
    }
    fixture.advance(2 * DAY_MS);
    fixture.prune();
    assert_eq!(fixture.client.paths(), EMPTY);
}

#[test]
fn a_prune_that_crashes_before_any_request_is_completed_by_the_next() {
    let mut reference = Fixture::new();
    reference.add_garbage();
    let before = reference.requests();
    reference.prune();
    let (total, expected) = ((reference.requests() - before) as usize, reference.client.paths());
    for requests in 0..=total {
        let mut fixture = Fixture::new();
        let kept = fixture.add_garbage();
        assert_eq!(fixture.prune_until(requests), requests == total);
        fixture.prune();
        // Ignore intents: one that covers an uncommitted job stays for a week, as the job and prune could resume.
        let mut paths = fixture.client.paths();
        paths.retain(|path| !path.starts_with("deleting/"));
        assert_eq!(paths, expected, "crash after {requests} requests");
        fixture.advance(8 * DAY_MS);
        fixture.prune();
        assert_eq!(fixture.client.paths(), expected, "crash after {requests} requests");
        fixture.verify(&kept);
    }
}

#[test]
fn leases_expire_by_the_clock_of_the_store() {
    let mut fixture = Fixture::new();
    let base = fixture.backup(None);
    fixture.upload(Some(&base));
    let before = fixture.client.paths();
    fixture.advance(LEASE_MS - 1);
    let ahead = Remover { now_ms: fixture.client.now_ms() + 365 * DAY_MS, ..Remover::default() };
    complete(fixture.repository().prune(&ahead, false)).unwrap();
    assert_conflict(fixture.drop_snapshot(&base, &ahead).map(drop), "in use");
    assert_eq!(fixture.client.paths(), before);

    fixture.advance(1);
    let behind = Remover { now_ms: fixture.client.now_ms() - 365 * DAY_MS, ..Remover::default() };
    complete(fixture.repository().prune(&behind, false)).unwrap();
    fixture.drop_snapshot(&base, &behind).unwrap();
    assert_eq!(fixture.client.paths(), EMPTY);
}

#[test]
fn a_drop_of_the_base_by_release_0_1_0_fails_the_commit() {
    let commit_beside_marker = |has_nonce: bool| {
        let mut fixture = Fixture::new();
        let base = fixture.backup(None);
        let (job, upload) = fixture.upload(Some(&base));
        let mut marker = serde_json::json!({
            "format": 1,
            "label": base.id.label(),
            "timestamp": base.id.timestamp(),
            "pack_prefixes": [base.prefix.to_string()],
        });
        if has_nonce {
            marker["nonce"] = serde_json::json!("0123456789abcdef");
        }
        fixture.add_object(&base, ObjectKind::Drop, &marker);
        fixture.commit(&job, &upload)
    };
    assert_conflict(commit_beside_marker(false), "older Coffer");
    commit_beside_marker(true).unwrap();
}

#[test]
fn a_missing_or_truncated_pack_is_not_reused() {
    for missing in [true, false] {
        let mut fixture = Fixture::new();
        let oldest = fixture.backup(None);
        let base = fixture.backup(Some(&oldest));
        let (running, upload) = fixture.upload(Some(&base));
        let pack = fixture.pack_path(&oldest);
        match missing {
            true => fixture.client.bucket().remove(&pack),
            false => fixture.edit(&pack, |bytes| bytes.truncate(20)),
        }
        assert_conflict(fixture.commit(&running, &upload), &pack);
        assert!(!complete(fixture.repository().label_exists(running.id.label())).unwrap());
        assert_eq!(fixture.index(&base).unusable, BTreeSet::from([oldest.pack(TABLET)]));
        let (next, upload) = fixture.upload(Some(&base));
        assert_eq!(upload.reused_by_hash, 1, "the file in the intact pack is still reused");
        fixture.commit(&next, &upload).unwrap();
        fixture.verify(&next);
    }
}

#[test]
fn a_sparse_pack_ages_out_if_it_wastes_enough() {
    for (size, is_sparse) in [(1_usize << 20, false), (9 << 20, true)] {
        let mut fixture = Fixture::new();
        let base = fixture.backup(None);
        // The padding stands for files that the base does not reference.
        fixture.edit(&fixture.pack_path(&base), |bytes| bytes.append(&mut vec![0; size]));
        assert_eq!(fixture.index(&base).sparse.contains(&base.pack(TABLET)), is_sparse);
        let next = fixture.backup(Some(&base));
        fixture.expire(&base);
        fixture.prune();
        assert_eq!(fixture.has_pack(&base), !is_sparse);
        fixture.verify(&next);
    }
}

#[test]
fn wipe_and_drop_refuse_a_held_snapshot() {
    let mut fixture = Fixture::new();
    fixture.backup(None);
    let held = fixture.backup(None);
    let wipe = || complete(Repository::wipe(fixture.client.store.clone(), NAME, NAME));
    complete(fixture.repository().set_hold(&held.id, true)).unwrap();
    let before = fixture.client.paths();
    assert_conflict(wipe(), "on hold");
    assert_conflict(fixture.drop_snapshot(&held, &fixture.remover()).map(drop), "on hold");
    assert_eq!(fixture.client.paths(), before);
    complete(fixture.repository().set_hold(&held.id, false)).unwrap();
    wipe().unwrap();
    assert!(fixture.client.paths().is_empty());
}

#[test]
fn a_rolled_back_cluster_that_cancels_a_finished_job_destroys_nothing() {
    let mut fixture = Fixture::new();
    let base = fixture.backup(None);
    let next = fixture.backup(Some(&base));
    let abandon = || complete(fixture.repository().abandon(&base.id, &base.prefix, &base.meta())).unwrap();
    abandon();
    fixture.verify(&base);
    fixture.drop_snapshot(&base, &fixture.remover()).unwrap();
    abandon();
    fixture.verify(&next);
}

#[test]
fn storage_that_refuses_every_put_can_be_attached_and_emptied() {
    let mut fixture = Fixture::new();
    let base = fixture.backup(None);
    let kept = fixture.backup(Some(&base));
    let [expired, pruned] = [(); 2].map(|()| fixture.backup(None));
    fixture.expire(&pruned);
    fixture.client.bucket().quota = Some(0);
    assert_eq!(complete(Repository::create(fixture.client.store.clone(), NAME, 0)).unwrap().1, Opened::Attached);
    let new = complete(Repository::create(fixture.client.store.clone(), "new", 0));
    assert_eq!(new.unwrap_err().kind(), ErrorKind::NoSpace);
    let progress = PruneProgress::default();
    complete(fixture.repository().prune_with_progress(&fixture.remover(), false, &progress)).unwrap();
    assert_eq!(progress.to_string(), "deleting objects: 3/3");
    fixture.expire(&expired);
    assert!(!fixture.has_pack(&pruned) && !fixture.has_pack(&expired));
    assert!(fixture.drop_snapshot(&base, &fixture.remover()).unwrap().is_empty());
    fixture.verify(&kept);
    fixture.drop_snapshot(&kept, &fixture.remover()).unwrap();
    assert_eq!(fixture.client.paths(), EMPTY);
}

#[test]
fn full_storage_keeps_what_a_paused_backup_may_commit() {
    let mut fixture = Fixture::new();
    let base = fixture.backup(None);
    let (paused, upload) = fixture.upload(Some(&base));
    fixture.advance(2 * LEASE_MS);
    fixture.backup(None);
    fixture.client.bucket().quota = Some(0);
    let refusal = fixture.drop_snapshot(&base, &fixture.remover()).unwrap_err();
    assert!(refusal.lead().unwrap().contains("paused job"), "{refusal}");
    assert!(fixture.prune().problems[0].contains("too full"));
    fixture.client.bucket().quota = None;
    fixture.commit(&paused, &upload).unwrap();
    fixture.verify(&paused);
}

#[test]
fn a_backup_without_a_lease_does_not_commit_after_its_base_was_dropped() {
    let mut fixture = Fixture::new();
    let base = fixture.backup(None);
    let (late, upload) = fixture.upload(Some(&base));
    complete(fixture.repository().release_lease(&late.lease_name())).unwrap();
    let info = fixture.path(&base, "__info_");
    fixture.client.bucket().remove(&info);
    assert_eq!(fixture.commit(&late, &upload).unwrap_err().kind(), ErrorKind::Conflict);
}

#[test]
fn a_hold_that_races_with_a_drop_on_full_storage_wins() {
    let mut fixture = Fixture::new();
    let job = fixture.backup(None);
    let (client, remover) = (fixture.client.scheduled(), fixture.remover());
    fixture.client.bucket().quota = Some(0);
    let mut task = Task::new(async {
        let refusal = client.repository.drop_snapshot(&job.id, &remover, &|| Ok(())).await.unwrap_err();
        assert!(refusal.message().contains("on hold"), "{refusal}");
    });
    while !task.advance() {
        let waiting = client.next_request(|_| 0);
        if (waiting.request.verb, waiting.request.target) == (Verb::Delete, Target::Info) {
            fixture.client.bucket().quota = None;
            complete(fixture.repository().set_hold(&job.id, true)).unwrap();
        }
        waiting.reply.send(Outcome::Succeed).unwrap();
    }
    fixture.verify(&job);
}
