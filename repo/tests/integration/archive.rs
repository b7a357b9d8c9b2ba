//! The archive after the sample snapshot: its golden files, retried writes, damage and expiry.

use crate::sample;
use coffer_repo::archive::{Change, CompactHead, Ending, Link, Located, Record, SegmentHead};
use coffer_repo::body::{entries, packed_bytes};
use coffer_repo::verify::{Depth, Request, Scope, Selection};
use coffer_repo::{
    Checksum, FileRecord, PackBody, PackFile, PackId, PruneAdvice, Remover, Repository, RowsetRecord, SnapshotId,
    TabletRecord,
};
use coffer_stdx::ErrorKind;
use coffer_store::LocalAccess;
use coffer_store::local::LocalStore;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

pub(crate) const START: u64 = 1_649_433_149_123;
const ROWS: &[u8] = b"rows of a later commit";

fn golden() -> PathBuf {
    PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap()).join("tests/data/archive")
}

pub(crate) fn store(dir: &Path) -> Arc<LocalStore> {
    Arc::new(LocalStore::open(dir, &LocalAccess { roots: vec![dir.to_owned()], ..LocalAccess::default() }).unwrap())
}

pub(crate) fn head(prefix: &str, snapshot: SnapshotId, start_ms: u64) -> SegmentHead {
    let mut head = SegmentHead::new(prefix.parse().unwrap(), snapshot);
    (head.database, head.database_id, head.cluster_id) = ("shop".to_owned(), 5, "9a1f".to_owned());
    (head.start_ms, head.retention_ms) = (start_ms, 1_000);
    head
}

/// A record in which partition 21 reaches each version, `version * 10` ms after the start.
pub(crate) fn commits(previous: Option<Link>, versions: &[u64]) -> Record {
    let mut record = Record::after(previous, head(sample::PREFIX, sample::id(), START));
    for version in versions {
        let mut change = Change::default();
        (change.at_ms, change.kind, change.versions) =
            (START + version * 10, "INSERT".to_owned(), [(21, *version)].into());
        record.changes.push(change);
    }
    record
}

/// Writes the snapshot and three records. Version 5 adds a file to tablet 103; partition 20 is dropped with version 6.
pub(crate) async fn write(dir: &Path) -> (Repository, Link) {
    let (repository, scratch) =
        (Repository::create(store(dir), "golden", START).await.unwrap().0, tempfile::tempdir().unwrap());
    let info = sample::write_all_but_info(&repository, scratch.path(), sample::pack_id()).await;
    repository.write_info_as(&info, None).await.unwrap();

    let (path, checksum) = (scratch.path().join("later"), Checksum::of(ROWS));
    fs::write(&path, ROWS).unwrap();
    let (pack, files) = (
        format!("{}a", sample::pack_id()).parse::<PackId>().unwrap(),
        vec![PackFile { path, bytes: ROWS.len() as u64, checksum }],
    );
    repository.put_pack(&pack, PackBody::new(files.clone(), |_| {}), packed_bytes(&files)).await.unwrap();
    let file = |entry: coffer_repo::pack::BlobEntry| FileRecord {
        name: "later.parquet".to_owned(),
        blake3: checksum.as_bytes().to_vec().into(),
        pack: pack.encode(),
        offset: entry.offset,
        length: entry.length,
        rows: 2,
    };
    let rowsets = vec![RowsetRecord {
        start_version: 5,
        end_version: 5,
        rows: 2,
        files: entries(&files).into_iter().map(file).collect(),
    }];

    let mut first = commits(Some(repository.append_record(commits(None, &[])).await.unwrap().1), &[4, 5]);
    first.tablets.push(TabletRecord {
        tablet_id: 103,
        table_id: 10,
        partition_id: 21,
        version: 5,
        rows: 2,
        rowsets,
        deletes: Vec::new(),
    });
    let mut second = commits(Some(repository.append_record(first).await.unwrap().1), &[6]);
    second.changes[0].dropped.push(20);
    let last = repository.append_record(second).await.unwrap().1;
    (repository, last)
}

pub(crate) async fn locate(repository: &Repository, after_ms: u64) -> Located {
    let all = repository.summaries(vec![sample::id().label().to_owned()]).await.unwrap();
    repository.locate(&all, all[0].summary.as_ref().unwrap(), START + after_ms).await.unwrap().unwrap()
}

/// The id, version and rows of each tablet.
async fn tablets(repository: &Repository, after_ms: u64) -> Vec<(u64, u64, u64)> {
    let Located { base, point, .. } = locate(repository, after_ms).await;
    let (mut reader, mut found) = (repository.tablets(&base, &point.unwrap().to_string()).await.unwrap(), Vec::new());
    while let Some(tablet) = reader.next().await.unwrap() {
        for file in tablet.files() {
            let blobs = repository.pack_entries(&file.pack_id().unwrap()).await.unwrap();
            assert!(blobs.iter().any(|blob| (blob.offset, blob.checksum) == (file.offset, file.checksum().unwrap())));
        }
        found.push((tablet.tablet_id, tablet.version, tablet.rows));
    }
    found
}

pub(crate) async fn check(repository: &Repository) {
    sample::check(repository).await.unwrap();
    assert_eq!(tablets(repository, 39).await, [(101, 3, 2), (102, 3, 1), (103, 3, 1)]);
    assert_eq!(tablets(repository, 49).await, [(101, 3, 2), (102, 3, 1), (103, 4, 1)]);
    assert_eq!(tablets(repository, 50).await, [(101, 3, 2), (102, 3, 1), (103, 5, 3)]);
    assert_eq!(tablets(repository, 60).await, [(103, 6, 3)]);
}

pub(crate) fn records(dir: &Path) -> Vec<PathBuf> {
    let root = fs::read_dir(dir).unwrap().next().unwrap().unwrap().path();
    let found = fs::read_dir(root.join("archive").join(sample::PREFIX).join("records")).into_iter().flatten();
    let mut paths: Vec<_> = found.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

#[tokio::test]
async fn the_golden_archive_is_still_read() {
    check(&Repository::open(store(&golden()), "golden").await.unwrap()).await;
}

#[tokio::test]
async fn a_restore_reads_each_record_once() {
    let dir = tempfile::tempdir().unwrap();
    let repository = write(dir.path()).await.0.with_summary_cache(&Default::default(), 1);
    let points = [locate(&repository, 49).await, locate(&repository, 60).await];
    records(dir.path()).iter().for_each(|path| fs::remove_file(path).unwrap());
    for (Located { base, point, .. }, version) in points.into_iter().zip([4, 6]) {
        let (mut reader, mut last) = (repository.tablets(&base, &point.unwrap().to_string()).await.unwrap(), None);
        while let Some(tablet) = reader.next().await.unwrap() {
            last = Some((tablet.tablet_id, tablet.version));
        }
        assert_eq!(last, Some((103, version)));
    }
}

#[tokio::test]
async fn a_retry_adopts_the_earlier_attempt_and_other_changes_conflict() {
    let dir = tempfile::tempdir().unwrap();
    let (repository, last) = write(dir.path()).await;
    let first = repository.append_record(commits(Some(last), &[7])).await.unwrap();
    assert_eq!(repository.append_record(commits(Some(last), &[7, 8])).await.unwrap(), first);
    let mut other = commits(Some(last), &[7]);
    other.changes[0].at_ms += 1;
    assert_eq!(repository.append_record(other).await.unwrap_err().kind(), ErrorKind::Conflict);
}

#[tokio::test]
async fn the_end_of_a_segment_is_exact_only_if_the_next_one_continues_it() {
    for continues in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let (repository, last) = write(dir.path()).await;
        let located = locate(&repository, 90).await;
        assert_eq!((located.ending, located.at_ms), (Ending::LastRecord, START + 60));
        let next = head("0123456789abcdef", SnapshotId::new("next", "2022-04-08-15-52-30").unwrap(), START + 100);
        repository.append_record(Record::after(continues.then_some(last), next)).await.unwrap();
        let expected = if continues { Ending::Exact } else { Ending::Gap(START + 100) };
        assert_eq!(locate(&repository, 90).await.ending, expected);
    }
}

#[tokio::test]
async fn a_record_that_the_storage_refuses_to_deliver_is_not_damaged() {
    let dir = tempfile::tempdir().unwrap();
    let name = write(dir.path()).await.0.info().name.clone();
    let record = records(dir.path())[1].strip_prefix(dir.path()).unwrap().to_str().unwrap().to_owned();
    for kind in [ErrorKind::Invalid, ErrorKind::NotSupported, ErrorKind::Denied] {
        let record = record.clone();
        let refusing = coffer_store::faulty::Faulty::new(store(dir.path()), move |call| {
            (call.operation == "get" && call.path == record).then(|| coffer_stdx::Error::new(kind, "refused"))
        });
        let repository = Repository::open(Arc::new(refusing), &name).await.unwrap();
        let outcome = repository.verify(&crate::verify::fixture::everything(), &()).await;
        assert!(outcome.is_err_and(|error| error.message().contains("refused")), "{kind}");
    }
}

#[tokio::test]
async fn a_meta_that_goes_during_a_replay_is_damage_unless_a_drop_has_deleted_the_info() {
    for is_dropped in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (root, objects) = (dir.path().to_owned(), write(dir.path()).await.0.objects(&sample::id()).await.unwrap());
        let info = root.join(&objects.iter().find(|(path, _)| path.contains("/__info_")).unwrap().0);
        let dropping = coffer_store::faulty::Faulty::new(store(dir.path()), move |call| {
            if call.operation == "get" && call.path.contains("/__meta_") {
                fs::write(info.to_str().unwrap().replace("/__info_", "/__drop_"), "").unwrap();
                is_dropped.then(|| fs::remove_file(&info).unwrap());
                fs::remove_file(root.join(call.path)).unwrap();
            }
            None
        });
        let repository = Repository::open(Arc::new(dropping), "golden").await.unwrap();
        let listed = repository.summaries(vec![sample::id().label().to_owned()]).await.unwrap();
        let points = repository.recovery_points(&listed, coffer_repo::points::Scope::Named("shop")).await.unwrap();
        let mut database = points.databases().next().unwrap().clone();
        let state = repository.best_state(&mut database, START + 50, &|point| point.damage.is_none()).await;
        assert_eq!(database.has_discovered_damage(), !is_dropped);
        assert_eq!(state.err().map(|error| error.kind()), is_dropped.then_some(ErrorKind::NotFound));
    }
}

#[tokio::test]
async fn any_flipped_or_missing_byte_of_a_record_ends_the_replay_before_it() {
    let dir = tempfile::tempdir().unwrap();
    let (repository, _) = write(dir.path()).await;
    let path = &records(dir.path())[1];
    let intact = fs::read(path).unwrap();
    for at in 0..intact.len() {
        let mut flipped = intact.clone();
        flipped[at] ^= 0x10;
        for bytes in [&flipped[..], &intact[..at]] {
            // ext4 flushes a file that is overwritten, but not a new one.
            fs::remove_file(path).unwrap();
            fs::write(path, bytes).unwrap();
            let located = locate(&repository, 90).await;
            assert!(matches!(located.ending, Ending::Damage(_)) && located.at_ms == START, "byte {at}: {located:?}");
        }
    }
}

#[tokio::test]
async fn the_writer_tells_a_lost_last_record_from_an_idle_source() {
    let dir = tempfile::tempdir().unwrap();
    let (repository, last) = write(dir.path()).await;
    fs::remove_file(&records(dir.path())[2]).unwrap();
    let repository = repository.with_open_segments(vec![(head(sample::PREFIX, sample::id(), START), last)]);
    assert!(matches!(locate(&repository, 90).await.ending, Ending::Damage(_)));
}

#[derive(Debug)]
struct OtherCluster;

impl PruneAdvice for OtherCluster {
    fn promised_ms(&self, _: &CompactHead) -> Option<u64> {
        None
    }

    fn is_lingering(&self, _: &SnapshotId) -> bool {
        false
    }

    fn is_foreign(&self, _: &CompactHead) -> bool {
        true
    }
}

#[tokio::test]
async fn another_cluster_keeps_the_newest_segment_for_a_week_after_its_last_record() {
    let dir = tempfile::tempdir().unwrap();
    let repository = write(dir.path()).await.0.with_prune_advice(Arc::new(OtherCluster));
    repository.remove_snapshot(&sample::id(), START, &|| Ok(())).await.unwrap();
    for (ages_in_days, left) in [([0, 0, 0], 3), ([8, 8, 6], 3), ([8, 8, 8], 0)] {
        for (path, days) in records(dir.path()).iter().zip(ages_in_days) {
            fs::File::open(path).unwrap().set_modified(SystemTime::now() - Duration::from_secs(days * 86_400)).unwrap();
        }
        repository.prune(&Remover::default(), false).await.unwrap();
        assert_eq!(records(dir.path()).len(), left, "{ages_in_days:?}");
    }
}

#[tokio::test]
async fn prune_keeps_a_segment_until_no_snapshot_leads_to_it() {
    let dir = tempfile::tempdir().unwrap();
    let (repository, _) = write(dir.path()).await;
    repository.prune(&Remover::default(), false).await.unwrap();
    check(&repository).await;
    repository.remove_snapshot(&sample::id(), START, &|| Ok(())).await.unwrap();
    for (dry_run, left) in [(true, 3), (false, 0)] {
        repository.prune(&Remover::default(), dry_run).await.unwrap();
        assert_eq!(records(dir.path()).len(), left);
    }
}

#[tokio::test]
async fn prune_reports_each_segment_that_it_keeps_without_a_snapshot() {
    for (is_open, advice) in [(true, "resume"), (false, "VERIFY")] {
        let dir = tempfile::tempdir().unwrap();
        let (mut repository, last) = write(dir.path()).await;
        if is_open {
            repository = repository.with_open_segments(vec![(head(sample::PREFIX, sample::id(), START), last)]);
            assert_eq!(repository.prune(&Remover::default(), true).await.unwrap().items, []);
            repository.remove_snapshot(&sample::id(), START, &|| Ok(())).await.unwrap();
        } else {
            let folder =
                fs::read_dir(dir.path().join(repository.layout().snapshot_folder(sample::id().label()))).unwrap();
            let info = folder.flatten().find(|file| file.file_name().to_string_lossy().starts_with("__info_"));
            fs::remove_file(info.unwrap().path()).unwrap();
        }
        for dry_run in [true, false] {
            let items = repository.prune(&Remover::default(), dry_run).await.unwrap().items;
            let kept = Vec::from_iter(items.iter().filter(|item| !item.deleted && item.path.contains("/archive/")));
            assert!(
                matches!(kept[..], [one] if one.reason.contains(advice) && one.objects >= 3),
                "{advice}: {items:?}"
            );
            assert_eq!(records(dir.path()).len(), 3);
        }
    }
}

#[tokio::test]
async fn prune_reports_a_kept_segment_that_it_cannot_list() {
    let dir = tempfile::tempdir().unwrap();
    let (repository, last) = write(dir.path()).await;
    repository.remove_snapshot(&sample::id(), START, &|| Ok(())).await.unwrap();
    let refusing = coffer_store::faulty::Faulty::new(store(dir.path()), |call| {
        let is_segment = call.path.ends_with(&format!("/archive/{}", sample::PREFIX));
        (call.operation == "list" && is_segment).then(|| coffer_stdx::Error::new(ErrorKind::Denied, "refused"))
    });
    let repository = Repository::open(Arc::new(refusing), &repository.info().name).await.unwrap();
    let repository = repository.with_open_segments(vec![(head(sample::PREFIX, sample::id(), START), last)]);
    let report = repository.prune(&Remover::default(), false).await.unwrap();
    assert!(
        matches!(&report.problems[..], [one] if one.contains("so it is kept") && one.ends_with("refused")),
        "{report:?}"
    );
    assert_eq!(records(dir.path()).len(), 3);
}

#[tokio::test]
async fn prune_is_not_silent_when_an_unreadable_lease_keeps_a_segment() {
    for (age_in_days, is_blocked) in [(0, true), (400, false)] {
        let dir = tempfile::tempdir().unwrap();
        let (repository, _) = write(dir.path()).await;
        repository.remove_snapshot(&sample::id(), START, &|| Ok(())).await.unwrap();
        let lease = dir.path().join("__coffer_repository_golden/leases/restore-0123456789abcdef");
        fs::create_dir_all(lease.parent().unwrap()).unwrap();
        fs::write(&lease, "{").unwrap();
        let written = SystemTime::now() - Duration::from_secs(age_in_days * 86_400);
        fs::File::open(lease).unwrap().set_modified(written).unwrap();
        let report = repository.prune(&Remover::default(), false).await.unwrap();
        let is_listed = report.items.iter().any(|item| !item.deleted && item.path.contains("/archive/"));
        assert_eq!(records(dir.path()).len(), 3);
        assert_eq!((!report.problems.is_empty(), is_listed), (is_blocked, !is_blocked), "{report:?}");
    }
}

#[tokio::test]
#[ignore = "writes the golden files"]
async fn write_golden_files() {
    fs::create_dir(golden()).unwrap();
    check(&write(&golden()).await.0).await;
}

/// Adds segment `number` with one commit. Its snapshot has expired.
pub(crate) async fn add_segment(repository: &Repository, mut last: Link, number: u64, is_promised: bool) -> Link {
    let snapshot = SnapshotId::new(&format!("gone{number}"), sample::id().timestamp()).unwrap();
    let mut head = head(&format!("{number:016x}"), snapshot, START + 55 + number * 10);
    (head.job, head.is_promised) = (number, is_promised);
    for versions in [&[][..], &[6 + number]] {
        let mut record = Record::after(Some(last), head.clone());
        record.changes = commits(None, versions).changes;
        last = repository.append_record(record).await.unwrap().1;
    }
    last
}

#[tokio::test]
async fn a_lost_first_record_is_damage_and_costs_no_other_object() {
    for (is_promised, is_missing) in [(false, false), (false, true), (true, false), (true, true)] {
        let dir = tempfile::tempdir().unwrap();
        let (repository, mut last) = write(dir.path()).await;
        for number in 1..=3 {
            last = add_segment(&repository, last, number, is_promised).await;
        }
        let folder = dir.path().join("__coffer_repository_golden/archive/0000000000000001");
        let (path, remover) = (folder.join("records/0000000000"), Remover::default());
        let bytes = fs::read(&path).unwrap();
        if is_missing { fs::remove_file(&path) } else { fs::write(&path, &bytes[1..]) }.unwrap();
        let request = Request { scope: Scope::Repository, depth: Depth::Full, selection: Selection::All };
        let damaged = async || repository.verify_and_record(&request, &()).await.unwrap().damaged_objects;
        assert_eq!(damaged().await, 1, "{is_promised}, {is_missing}");
        repository.prune(&remover, false).await.unwrap();
        fs::write(&path, bytes).unwrap();
        assert_eq!((damaged().await, tablets(&repository, 90).await), (0, vec![(103, 9, 3)]));

        // A prune that was killed leaves the same, and its marker.
        fs::write(folder.join("expired"), "expired\n").unwrap();
        fs::remove_file(&path).unwrap();
        repository.prune(&remover, false).await.unwrap();
        assert!(!folder.exists());
    }
}

#[tokio::test]
async fn a_lost_folder_is_damage_and_costs_no_other_object() {
    for (is_promised, has_bad_marker) in [(false, false), (false, true), (true, false), (true, true)] {
        let dir = tempfile::tempdir().unwrap();
        let (repository, mut last) = write(dir.path()).await;
        for number in 1..=3 {
            last = add_segment(&repository, last, number, is_promised).await;
        }
        let path = |name| dir.path().join("__coffer_repository_golden").join(name);
        fs::rename(path("archive/0000000000000001"), dir.path().join("away")).unwrap();
        if has_bad_marker {
            fs::write(path("__coffer_repository_.promised/0000000000000001"), "{").unwrap();
        }
        let request = Request { scope: Scope::Repository, depth: Depth::Full, selection: Selection::All };
        for _ in 0..2 {
            assert_eq!(repository.verify_and_record(&request, &()).await.unwrap().damaged_objects, 1);
            repository.prune(&Remover::default(), false).await.unwrap();
        }
        fs::create_dir_all(path("archive/0000000000000001")).unwrap();
        fs::rename(dir.path().join("away/records"), path("archive/0000000000000001/records")).unwrap();
        assert_eq!(repository.verify_and_record(&request, &()).await.unwrap().damaged_objects, 0);
        assert_eq!(tablets(&repository, 90).await, [(103, 9, 3)]);
    }
}

#[tokio::test]
async fn the_markers_that_an_older_release_leaves_after_a_drop_are_no_damage_and_are_erased() {
    let dir = tempfile::tempdir().unwrap();
    let (repository, last) = write(dir.path()).await;
    add_segment(&repository, last, 1, false).await;
    let path = |name: &str| dir.path().join("__coffer_repository_golden").join(name);
    for folder in ["archive", &format!("__ss_{}", sample::id().label())] {
        fs::remove_dir_all(path(folder)).unwrap();
    }
    let markers = || fs::read_dir(path("__coffer_repository_.promised")).into_iter().flatten().count();
    assert_eq!(markers(), 2);
    let request = Request { scope: Scope::Repository, depth: Depth::Full, selection: Selection::All };
    assert_eq!(repository.verify_and_record(&request, &()).await.unwrap().damaged_objects, 0);
    repository.prune(&Remover::default(), false).await.unwrap();
    assert_eq!(markers(), 0);
}

#[tokio::test]
async fn the_health_record_names_a_damaged_segment_until_it_is_healed_or_gone() {
    let dir = tempfile::tempdir().unwrap();
    let (repository, _) = write(dir.path()).await;
    let everything = Request { scope: Scope::Repository, depth: Depth::Full, selection: Selection::All };
    let is_known = async || {
        let (_, on_record) = repository.summaries_and_damage(Vec::new()).await.unwrap();
        repository.known_damage(&on_record).await.unwrap().is_some()
    };
    let path = records(dir.path()).remove(1);
    let intact = fs::read(&path).unwrap();
    for content in [b"rot", &intact[..], b"rot"] {
        fs::write(&path, content).unwrap();
        repository.verify_and_record(&everything, &()).await.unwrap();
        assert_eq!(is_known().await, content != intact);
    }
    repository.remove_snapshot(&sample::id(), START, &|| Ok(())).await.unwrap();
    repository.prune(&Remover::default(), false).await.unwrap();
    assert!(!is_known().await);
}

#[tokio::test]
async fn the_golden_health_record_with_a_damaged_segment_is_still_read() {
    let dir = tempfile::tempdir().unwrap();
    let (repository, _) = write(dir.path()).await;
    let record = fs::read(golden().with_file_name("health-with-segments.json")).unwrap();
    let folder = dir.path().join("__coffer_repository_golden/verification");
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join(Checksum::of(&record).to_string()), record).unwrap();
    let (_, on_record) = repository.summaries_and_damage(Vec::new()).await.unwrap();
    let known = repository.known_damage(&on_record).await.unwrap();
    assert_eq!(known, Some(coffer_repo::view::KnownDamage::Segment(sample::pack_id().prefix())));
}
