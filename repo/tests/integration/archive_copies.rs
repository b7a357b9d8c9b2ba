//! Copies of the archive: complete, interrupted at every request, followed, and cut.

use crate::archive::{START, check, commits, head, locate, records, write};
use crate::sample;
use crate::verify::copies::copy;
use crate::verify::fixture::everything;
use coffer_repo::archive::{Ending, Link, Record};
use coffer_repo::copy::{Copier, LocalMover};
use coffer_repo::verify::Scope;
use coffer_repo::{Credential, Remover, Repository, SnapshotId};
use coffer_stdx::{Error, Result};
use coffer_store::faulty::Faulty;
use coffer_store::memory::MemoryStore;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime};

/// A repository whose storage fails once `writes` is used up.
async fn limited(credential: &Credential) -> (Repository, Arc<AtomicI64>) {
    let writes = Arc::new(AtomicI64::new(i64::MAX));
    let left = Arc::clone(&writes);
    let store = Faulty::new(Arc::new(MemoryStore::new()), move |call| {
        let is_counted = call.operation == "put" && call.path.contains("/archive/");
        (is_counted && left.fetch_sub(1, Ordering::Relaxed) <= 0).then(|| Error::unavailable("down"))
    });
    (Repository::create_with(Arc::new(store), "other", 1, credential).await.unwrap().0, writes)
}

async fn follow(source: &Repository, target: &Repository, copied: Option<Link>, wanted: Link) -> Result<bool> {
    let scratch = tempfile::tempdir()?;
    let mover = LocalMover::new(source.clone(), target.clone(), scratch.path().to_owned(), |_| ());
    Copier::new(source, target, None).follow_archive(copied, wanted, &mover).await
}

async fn copy_snapshot(source: &Repository, target: &Repository) {
    assert_eq!(copy(source, target, Some(&[sample::id().label().to_owned()])).await.unwrap().error(), None);
}

#[tokio::test]
async fn a_copy_brings_the_archive_once_and_under_another_key() {
    let dir = tempfile::tempdir().unwrap();
    let ((source, _), (target, _)) = (write(dir.path()).await, limited(&Credential::passphrase("another")).await);
    let planned = Copier::new(&source, &target, None).estimate().await.unwrap().archive;
    assert_eq!((planned.records, planned.packs), (3, 1));
    for moved in [(3, 1), (0, 0)] {
        let report = copy(&source, &target, None).await.unwrap();
        assert_eq!(((report.archive.records, report.archive.packs), report.error()), (moved, None));
        check(&target).await;
    }
}

#[tokio::test]
async fn an_interrupted_copy_is_no_damage_and_continues() {
    let dir = tempfile::tempdir().unwrap();
    let (source, _) = write(dir.path()).await;
    for allowed in 0..4 {
        let (target, writes) = limited(&Credential::None).await;
        writes.store(allowed, Ordering::Relaxed);
        assert!(copy(&source, &target, None).await.map_or(true, |report| report.error().is_some()), "{allowed}");
        assert_eq!(target.verify(&everything(), &()).await.unwrap().findings, [], "{allowed}");
        writes.store(100, Ordering::Relaxed);
        assert_eq!(copy(&source, &target, None).await.unwrap().error(), None);
        check(&target).await;
    }
}

#[tokio::test]
async fn a_damaged_record_fails_the_copy_after_what_precedes_it() {
    let dir = tempfile::tempdir().unwrap();
    let ((source, _), (target, _)) = (write(dir.path()).await, limited(&Credential::None).await);
    std::fs::write(&records(dir.path())[2], "damage").unwrap();
    let error = copy(&source, &target, None).await.unwrap().error().unwrap();
    assert!(error.message().contains("damaged in the source"), "{error}");
    assert_eq!(locate(&target, 90).await.at_ms, START + 50);
}

#[tokio::test]
async fn a_follower_waits_for_the_snapshot_and_then_writes_each_record_once() {
    let dir = tempfile::tempdir().unwrap();
    let ((source, mut last), (target, writes)) = (write(dir.path()).await, limited(&Credential::None).await);
    assert!(!follow(&source, &target, None, last).await.unwrap());
    copy_snapshot(&source, &target).await;
    assert!(follow(&source, &target, None, last).await.unwrap());
    for behind in [1, 20] {
        let copied = last;
        for _ in 0..behind {
            last = source.append_record(commits(Some(last), &[last.number + 5])).await.unwrap().1;
        }
        writes.store(behind, Ordering::Relaxed);
        assert!(follow(&source, &target, Some(copied), last).await.unwrap());
        assert_eq!(locate(&target, 1_000).await.at_ms, START + (last.number + 4) * 10);
    }
}

#[tokio::test]
async fn a_segment_whose_end_never_arrives_is_a_gap_also_in_a_copy_of_the_copy() {
    let dir = tempfile::tempdir().unwrap();
    let ((source, copied), (target, _)) = (write(dir.path()).await, limited(&Credential::None).await);
    assert_eq!(copy(&source, &target, None).await.unwrap().error(), None);
    let end = source.append_record(commits(Some(copied), &[7])).await.unwrap().1;
    let next = head("0123456789abcdef", SnapshotId::new("next", "2022-04-08-15-52-30").unwrap(), START + 100);
    let wanted = source.append_record(Record::after(Some(end), next)).await.unwrap().1;
    std::fs::remove_file(&records(dir.path())[3]).unwrap();
    assert!(follow(&source, &target, Some(copied), wanted).await.is_err());
    let located = locate(&target, 90).await;
    assert_eq!((located.ending, located.at_ms), (Ending::Gap(START + 100), START + 60));

    let (third, _) = limited(&Credential::None).await;
    assert_eq!(copy(&target, &third, None).await.unwrap().error(), None);
    assert_eq!(third.verify(&everything(), &()).await.unwrap().findings, []);
    check(&third).await;
}

/// Copies the start of a segment to a second repository, removes its folder `part` from the first, and copies it back.
async fn copied_back_without_end(dir: &Path, part: &str) -> Repository {
    let ((first, copied), (second, _)) = (write(dir).await, limited(&Credential::None).await);
    assert_eq!(copy(&first, &second, None).await.unwrap().error(), None);
    let end = first.append_record(commits(Some(copied), &[7])).await.unwrap().1;
    let folder = records(dir)[0].ancestors().nth(2).unwrap().join(part);
    let next = head("0123456789abcdef", SnapshotId::new("next", "2022-04-08-15-52-30").unwrap(), START + 100);
    first.append_record(Record::after(Some(end), next)).await.unwrap();
    std::fs::remove_dir_all(folder).unwrap();
    // A prune deletes the marker too.
    std::fs::remove_file(dir.join("__coffer_repository_golden/__coffer_repository_.promised").join(sample::PREFIX))
        .unwrap();
    assert_eq!(copy(&second, &first, None).await.unwrap().error(), None);
    first
}

#[tokio::test]
async fn an_expired_segment_that_comes_back_without_its_end_is_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    let repository = copied_back_without_end(dir.path(), "").await;
    assert_eq!(repository.verify(&everything(), &()).await.unwrap().findings, []);
    let located = locate(&repository, 90).await;
    assert_eq!((located.ending, located.at_ms), (Ending::Gap(START + 100), START + 60));
}

#[tokio::test]
async fn lost_records_that_a_copy_cannot_bring_back_are_still_damage() {
    let dir = tempfile::tempdir().unwrap();
    let repository = copied_back_without_end(dir.path(), "records").await;
    let findings = repository.verify(&everything(), &()).await.unwrap().findings;
    assert!(findings.iter().any(|finding| finding.object.ends_with("records/0000000003")), "{findings:?}");
}

async fn assert_damaged(repository: &Repository, record: &Path) {
    let findings = repository.verify(&everything(), &()).await.unwrap().findings;
    assert!(findings.iter().any(|finding| record.ends_with(&finding.object)), "{findings:?}");
}

#[tokio::test]
async fn a_record_that_is_lost_before_a_cut_is_damage() {
    let dir = tempfile::tempdir().unwrap();
    let repository = copied_back_without_end(dir.path(), "").await;
    let last = records(dir.path()).pop().unwrap();
    std::fs::remove_file(&last).unwrap();
    assert_damaged(&repository, &last).await;
}

#[tokio::test]
async fn a_record_that_is_lost_before_a_gap_of_whole_segments_is_damage() {
    for is_follower in [false, true] {
        let (here, there) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let ((source, _), (target, copied)) = (write(here.path()).await, write(there.path()).await);
        let last = records(there.path()).pop().unwrap();
        std::fs::remove_dir_all(records(here.path())[0].ancestors().nth(2).unwrap()).unwrap();
        let later = head("0123456789abcdef", sample::id(), START + 100);
        let wanted = source.append_record(Record::after(None, later)).await.unwrap().1;
        if is_follower {
            assert!(follow(&source, &target, Some(copied), wanted).await.unwrap());
        } else {
            assert_eq!(copy(&source, &target, None).await.unwrap().error(), None);
        }
        std::fs::remove_file(&last).unwrap();
        assert_damaged(&target, &last).await;
    }
}

/// Returns the last record of a segment that another one continues, and the path that its cut marker would have.
async fn closed_segment(dir: &Path) -> (Repository, PathBuf, PathBuf) {
    let ((repository, end), last) = (write(dir).await, records(dir).pop().unwrap());
    let next = head("0123456789abcdef", SnapshotId::new("next", "2022-04-08-15-52-30").unwrap(), START + 100);
    repository.append_record(Record::after(Some(end), next)).await.unwrap();
    let cuts = last.ancestors().nth(3).unwrap().join("cuts");
    std::fs::create_dir(&cuts).unwrap();
    (repository, last, cuts.join(end.segment.to_string()))
}

#[tokio::test]
async fn a_cut_marker_of_0_3_0_does_not_hide_the_loss_of_a_record_that_a_prune_has_seen() {
    let dir = tempfile::tempdir().unwrap();
    let (repository, last, marker) = closed_segment(dir.path()).await;
    std::fs::write(&marker, "cut\n").unwrap();
    repository.prune(&Remover::default(), false).await.unwrap();
    std::fs::remove_file(&last).unwrap();
    assert_damaged(&repository, &last).await;
}

#[tokio::test]
async fn a_copy_that_cannot_repair_a_lost_record_does_not_turn_it_into_a_gap() {
    for is_source_cut in [false, true] {
        let (here, there) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (source, missing, marker) = closed_segment(here.path()).await;
        let (target, lost, _) = closed_segment(there.path()).await;
        [&missing, &lost].map(std::fs::remove_file).into_iter().for_each(Result::unwrap);
        if is_source_cut {
            std::fs::write(marker, "cut\n").unwrap();
        }
        copy(&source, &target, None).await.unwrap();
        assert_damaged(&target, &lost).await;
    }
}

#[tokio::test]
async fn a_follower_does_not_take_the_loss_of_a_record_that_it_has_copied_for_a_cut() {
    let (here, there) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let ((source, copied), (target, _)) = (write(here.path()).await, write(there.path()).await);
    let next = head("0123456789abcdef", sample::id(), START + 100);
    let wanted = source.append_record(Record::after(Some(copied), next)).await.unwrap().1;
    let lost = records(there.path()).pop().unwrap();
    std::fs::remove_file(&lost).unwrap();
    assert!(follow(&source, &target, Some(copied), wanted).await.unwrap());
    assert_damaged(&target, &lost).await;
}

#[tokio::test]
async fn the_check_before_an_expiry_notices_that_a_segment_has_lost_its_end() {
    let dir = tempfile::tempdir().unwrap();
    let (repository, last, _) = closed_segment(dir.path()).await;
    let check = async || {
        repository
            .quick_checks()
            .await
            .unwrap()
            .first_damage(sample::id().label(), &repository.archives().await.unwrap())
            .await
            .unwrap()
    };
    assert_eq!(check().await, None);
    std::fs::remove_file(&last).unwrap();
    assert!(last.to_string_lossy().contains(&check().await.unwrap().object));
}

#[tokio::test]
async fn prune_deletes_an_old_cut_marker_whose_segment_never_arrived() {
    let dir = tempfile::tempdir().unwrap();
    let (repository, last) = write(dir.path()).await;
    let cuts = records(dir.path())[0].ancestors().nth(3).unwrap().join("cuts");
    std::fs::create_dir(&cuts).unwrap();
    let markers = [(last.segment.to_string(), 8), ("1".repeat(16), 6), ("2".repeat(16), 8)];
    for (name, days) in &markers {
        let written = SystemTime::now() - Duration::from_secs(days * 86_400);
        std::fs::File::create(cuts.join(name)).unwrap().set_modified(written).unwrap();
    }
    repository.prune(&Remover::default(), false).await.unwrap();
    assert_eq!(markers.map(|(name, _)| cuts.join(name).exists()), [true, true, false]);
}

/// An archive that nobody continues, after a copy has brought it or a verification has seen it.
async fn ended_archive(dir: &Path, witness: &str) -> Repository {
    let (repository, _) = write(dir).await;
    match witness {
        "verify" => drop(repository.verify_and_record(&everything(), &()).await.unwrap()),
        _ => {
            let (other, _) = limited(&Credential::None).await;
            copy(&repository, &other, None).await.unwrap();
            std::fs::remove_dir_all(records(dir)[0].ancestors().nth(2).unwrap()).unwrap();
            assert_eq!(copy(&other, &repository, None).await.unwrap().error(), None);
        }
    }
    repository
}

#[tokio::test]
async fn the_loss_of_the_last_record_or_segment_of_an_ended_timeline_is_damage_until_it_is_put_back() {
    for (witness, levels_up) in ["verify", "copy"].into_iter().flat_map(|one| [(one, 0), (one, 2)]) {
        let dir = tempfile::tempdir().unwrap();
        let repository = ended_archive(dir.path(), witness).await;
        let (all, aside) = (records(dir.path()), dir.path().join("aside"));
        let lost = all[2].ancestors().nth(levels_up).unwrap();
        std::fs::rename(lost, &aside).unwrap();
        repository.prune(&Remover::default(), false).await.unwrap();
        assert_damaged(&repository, &all[2 - levels_up]).await;
        std::fs::rename(&aside, lost).unwrap();
        check(&repository).await;
    }
}

#[tokio::test]
async fn an_end_marker_goes_when_retention_would_not_have_kept_its_absent_segment() {
    let dir = tempfile::tempdir().unwrap();
    let repository = ended_archive(dir.path(), "verify").await;
    let folder = records(dir.path())[0].ancestors().nth(2).unwrap().to_owned();
    let marker = folder.with_file_name("cuts").join(format!("{}_2", folder.file_name().unwrap().display()));
    assert!(marker.exists());
    // This is what a prune by release 0.3.0 leaves.
    std::fs::remove_dir_all(folder).unwrap();
    let mut previous = None;
    for (id, after_ms) in [("1", 100), ("2", 2_000)] {
        let mut next = head(&id.repeat(16), sample::id(), START + after_ms);
        next.retention_ms = 1_000;
        previous = Some(repository.append_record(Record::after(previous, next)).await.unwrap().1);
    }
    assert_eq!(repository.verify(&everything(), &()).await.unwrap().findings, []);
    repository.prune(&Remover::default(), false).await.unwrap();
    assert!(!marker.exists());
}

#[tokio::test]
async fn a_verification_warns_of_a_segment_that_is_gone_with_its_marker() {
    let dir = tempfile::tempdir().unwrap();
    let (repository, mut last) = write(dir.path()).await;
    let middle = records(dir.path())[0].ancestors().nth(3).unwrap().join("1".repeat(16));
    for (id, after_ms) in [("1", 100), ("2", 200)] {
        let mut next = head(&id.repeat(16), sample::id(), START + after_ms);
        next.retention_ms = 1_000;
        last = repository.append_record(Record::after(Some(last), next)).await.unwrap().1;
    }
    assert!(repository.verify(&everything(), &()).await.unwrap().warnings.is_empty());
    std::fs::remove_dir_all(middle.parent().unwrap().with_file_name("__coffer_repository_.promised")).unwrap();
    std::fs::remove_dir_all(middle).unwrap();
    let warnings = repository.verify(&everything(), &()).await.unwrap().warnings;
    assert!(warnings.concat().contains(&"1".repeat(16)), "{warnings:?}");
}

#[tokio::test]
async fn a_follower_brings_a_timeline_that_began_and_ended_during_an_outage() {
    let (here, there) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let ((source, copied), (target, _)) = (write(here.path()).await, write(there.path()).await);
    let (archive, mut wanted) = (records(there.path())[0].ancestors().nth(3).unwrap().to_owned(), copied);
    for (id, after_ms) in [("1", 100), ("2", 200)] {
        let next = head(&id.repeat(16), sample::id(), START + after_ms);
        wanted = source.append_record(Record::after(None, next)).await.unwrap().1;
    }
    assert!(follow(&source, &target, Some(copied), wanted).await.unwrap());
    assert!(archive.join("1".repeat(16)).join("records/0000000000").exists());
}

#[tokio::test]
async fn the_golden_end_marker_describes_a_lost_segment() {
    let dir = tempfile::tempdir().unwrap();
    let ((repository, last), first) = (write(dir.path()).await, records(dir.path()).remove(0));
    let folder = first.ancestors().nth(2).unwrap();
    std::fs::remove_dir_all(folder).unwrap();
    std::fs::create_dir(folder.with_file_name("cuts")).unwrap();
    let marker = folder.with_file_name(format!("cuts/{}_2", last.segment));
    std::fs::write(marker, include_bytes!("../data/markers/end.json")).unwrap();
    assert_damaged(&repository, &first).await;
}

/// A timeline of five promised segments, and a copy that was brought up to date after each. The clock jumps before the last.
async fn promised_archives(dirs: [&Path; 2]) -> [Repository; 2] {
    let ((source, _), (target, _), mut last) = (write(dirs[0]).await, write(dirs[1]).await, None);
    for (id, after_ms) in [("1", 100), ("2", 200), ("3", 300), ("4", 400), ("5", 1 << 40)] {
        let mut next = head(&id.repeat(16), sample::id(), START + after_ms);
        next.is_promised = true;
        last = Some(source.append_record(Record::after(last, next)).await.unwrap().1);
        assert_eq!(copy(&source, &target, None).await.unwrap().error(), None);
    }
    [source, target]
}

#[tokio::test]
async fn the_loss_of_any_promised_segment_is_damage_until_a_copy_brings_it_back() {
    for (side, id) in [0, 1].into_iter().flat_map(|side| ["1", "2", "5"].map(|id| (side, id))) {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let both = promised_archives([dirs[0].path(), dirs[1].path()]).await;
        let lost = records(dirs[side].path())[0].ancestors().nth(3).unwrap().join(id.repeat(16));
        std::fs::remove_dir_all(&lost).unwrap();
        both[side].prune(&Remover::default(), false).await.unwrap();
        both[side].verify_and_record(&everything(), &()).await.unwrap();
        assert_damaged(&both[side], &lost.join("records/0000000000")).await;
        assert_eq!(copy(&both[1 - side], &both[side], None).await.unwrap().error(), None);
        assert_eq!(both[side].verify(&everything(), &()).await.unwrap().findings, []);
    }
}

#[tokio::test]
async fn a_prune_writes_the_promise_markers_that_a_crash_has_left_out() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [repository, _] = promised_archives([dirs[0].path(), dirs[1].path()]).await;
    let archive = records(dirs[0].path())[0].ancestors().nth(3).unwrap().to_owned();
    std::fs::remove_dir_all(archive.with_file_name("__coffer_repository_.promised")).unwrap();
    repository.prune(&Remover::default(), false).await.unwrap();
    std::fs::remove_dir_all(archive.join("1".repeat(16))).unwrap();
    assert_damaged(&repository, &archive.join("1".repeat(16)).join("records/0000000000")).await;
}

#[tokio::test]
async fn the_verification_of_one_snapshot_finds_that_its_segment_has_no_readable_record() {
    let dir = tempfile::tempdir().unwrap();
    let ((repository, _), all) = (write(dir.path()).await, records(dir.path()));
    all.iter().for_each(|record| std::fs::write(record, "rot").unwrap());
    let mut request = everything();
    request.scope = Scope::Label { label: sample::id().label().to_owned(), timestamp: None };
    assert_eq!(repository.verify(&request, &()).await.unwrap().damaged_objects, 1);
}

#[tokio::test]
async fn a_segment_that_was_lost_while_it_was_open_stays_damage_when_its_timeline_ends() {
    let dir = tempfile::tempdir().unwrap();
    let ((repository, last), first) = (write(dir.path()).await, records(dir.path()).remove(0));
    std::fs::remove_dir_all(first.ancestors().nth(2).unwrap()).unwrap();
    repository.mark_ended(&head(sample::PREFIX, sample::id(), START), last.number).await.unwrap();
    assert_damaged(&repository, &first).await;
}

#[tokio::test]
async fn the_loss_of_the_whole_archive_folder_is_damage_if_it_was_promised() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [repository, _] = promised_archives([dirs[0].path(), dirs[1].path()]).await;
    let archive = records(dirs[0].path())[0].ancestors().nth(3).unwrap().to_owned();
    std::fs::remove_dir_all(&archive).unwrap();
    repository.prune(&Remover::default(), false).await.unwrap();
    assert_damaged(&repository, &archive.join("1".repeat(16)).join("records/0000000000")).await;
}

#[tokio::test]
async fn the_verification_of_one_snapshot_finds_that_the_whole_archive_is_lost() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [repository, _] = promised_archives([dirs[0].path(), dirs[1].path()]).await;
    std::fs::remove_dir_all(records(dirs[0].path())[0].ancestors().nth(3).unwrap()).unwrap();
    let mut request = everything();
    request.scope = Scope::Label { label: sample::id().label().to_owned(), timestamp: None };
    assert_eq!(repository.verify(&request, &()).await.unwrap().damaged_objects, 6);
}

#[tokio::test]
async fn a_later_promise_covers_the_earlier_segments() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [repository, _] = promised_archives([dirs[0].path(), dirs[1].path()]).await;
    repository.prune(&Remover::default(), false).await.unwrap();
    assert!(
        dirs[0]
            .path()
            .join(repository.layout().root())
            .join("__coffer_repository_.promised")
            .join(sample::PREFIX)
            .exists()
    );
}

#[tokio::test]
async fn a_prune_visits_the_marker_of_an_expired_segment_once() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [repository, _] = promised_archives([dirs[0].path(), dirs[1].path()]).await;
    std::fs::remove_dir_all(dirs[0].path().join(repository.layout().snapshot_folder(sample::id().label()))).unwrap();
    let (sender, deleted) = std::sync::mpsc::channel();
    let store = coffer_store::faulty::Faulty::new(crate::archive::store(dirs[0].path()), move |call| {
        if call.path.contains(".promised/2222") {
            sender.send(call.operation).unwrap();
        }
        None
    });
    repository.through(std::sync::Arc::new(store)).unwrap().prune(&Remover::default(), false).await.unwrap();
    assert_eq!(Vec::from_iter(deleted.try_iter()), ["delete"]);
}
