//! The index spares a new process the snapshots of other databases, and never changes what a listing shows.

use crate::archive::{START, head, store};
use coffer_repo::archive::{Change, Record};
use coffer_repo::points::Scope;
use coffer_repo::{Listed, Remover, Repository, SnapshotId, SnapshotInfo, SnapshotMeta, SummaryCache};
use coffer_store::faulty::Faulty;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

const DATABASES: u64 = 20;

fn golden() -> PathBuf {
    PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap()).join("tests/data/index")
}

/// Adds an empty snapshot of the database `d<database>`, and a segment that starts with it.
async fn add(repository: &Repository, label: &str, database: u64) {
    repository.append_record(add_snapshot(repository, label, database).await).await.unwrap();
}

/// Returns the first record of the segment, which is not stored yet.
async fn add_snapshot(repository: &Repository, label: &str, database: u64) -> Record {
    let (id, prefix) = (
        SnapshotId::new(label, "2022-04-08-15-52-29").unwrap(),
        &coffer_repo::Checksum::of(format!("{label} {database}").as_bytes()).to_string()[..16],
    );
    let meta = SnapshotMeta { format: 1, tables: Vec::new(), views: Vec::new(), pack_prefix: prefix.to_owned() };
    let info = SnapshotInfo {
        format: 1,
        label: label.to_owned(),
        timestamp: id.timestamp().to_owned(),
        backup_time_ms: START,
        database: format!("d{database}"),
        database_id: database,
        cluster_id: "9a1f".to_owned(),
        pack_prefix: prefix.to_owned(),
        meta: repository.write_meta(&id, &meta).await.unwrap(),
        manifests: Vec::new(),
        tables: Vec::new(),
        views: Vec::new(),
        content: coffer_repo::Content::All,
        totals: Default::default(),
        shared_prefixes: Some(Vec::new()),
    };
    repository.write_info(&info).await.unwrap();
    let mut head = head(prefix, id, START);
    (head.database, head.database_id) = (info.database, database);
    Record::after(None, head)
}

async fn indexed(dir: &Path) -> Repository {
    let repository = Repository::create(store(dir), "golden", START).await.unwrap().0;
    for database in 0..DATABASES {
        add(&repository, &format!("s{database}"), database).await;
    }
    let repository = repository.with_summary_cache(&SummaryCache::default(), 1);
    repository.update_index().await.unwrap();
    repository
}

/// A handle with an empty cache, and the paths that it reads.
async fn cold(dir: &Path) -> (Repository, Arc<Mutex<Vec<String>>>) {
    let reads = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&reads);
    let store = Faulty::new(store(dir), move |call| {
        noted.lock().unwrap().extend((call.operation == "get").then(|| call.path.to_owned()));
        None
    });
    (Repository::open(Arc::new(store), "golden").await.unwrap().with_summary_cache(&SummaryCache::default(), 1), reads)
}

/// Lists for a restore of `d7` as a new process would. Returns the number of infos and of segments that it read.
async fn choose(dir: &Path) -> (usize, usize) {
    let (repository, reads) = cold(dir).await;
    let listed: Vec<Listed> = repository.begin_listing().await.unwrap().for_restore("d7", u64::MAX).await.unwrap().0;
    let points = repository.recovery_points(&listed, Scope::Named("d7")).await.unwrap();
    let plain = Repository::open(store(dir), "golden").await.unwrap();
    assert_eq!(listed, plain.overview(None).await.unwrap().0);
    assert!(points.iter().eq(plain.recovery_points(&listed, Scope::Named("d7")).await.unwrap().iter()));
    let mut reads = reads.lock().unwrap().clone();
    reads.sort();
    reads.dedup();
    let count = |part| reads.iter().filter(|path| path.contains(part)).count();
    (count("/__info_"), count("/records/"))
}

fn batches(dir: &Path) -> Vec<PathBuf> {
    let folder = dir.join("__coffer_repository_golden/__coffer_repository_.index");
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[tokio::test]
async fn the_golden_index_is_still_read_and_written() {
    let dir = tempfile::tempdir().unwrap();
    indexed(dir.path()).await;
    let [batch] = &batches(dir.path())[..] else { panic!("expected one batch") };
    let stored = golden().join(batch.file_name().unwrap());
    fs::copy(stored, batch).unwrap();
    assert_eq!(choose(dir.path()).await, (1, 1));
}

#[tokio::test]
async fn an_outdated_index_hides_no_new_dropped_replaced_or_damaged_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let repository = indexed(dir.path()).await;
    let id = |label| SnapshotId::new(label, "2022-04-08-15-52-29").unwrap();
    for label in ["s1", "s2"] {
        repository.drop_snapshot(&id(label), &Remover::default(), &|| Ok(())).await.unwrap();
    }
    repository.prune(&Remover::default(), false).await.unwrap();
    add(&repository, "s2", 7).await;
    add(&repository, "new", 7).await;
    for (label, keeps_size) in [("s3", false), ("s7", true)] {
        let objects = repository.objects(&id(label)).await.unwrap();
        let (path, bytes) = objects.iter().find(|(path, _)| path.contains("/__info_")).unwrap();
        fs::write(dir.path().join(path), vec![b' '; if keeps_size { *bytes as usize } else { 9 }]).unwrap();
    }
    assert_eq!(choose(dir.path()).await.0, 4);
}

#[tokio::test]
async fn a_damaged_index_is_ignored_and_rebuilt_and_batches_do_not_pile_up() {
    let dir = tempfile::tempdir().unwrap();
    let repository = indexed(dir.path()).await;
    let batch = batches(dir.path()).remove(0);
    fs::write(&batch, fs::read_to_string(&batch).unwrap().replace("d7", "d8")).unwrap();
    assert_eq!(choose(dir.path()).await, (DATABASES as usize, DATABASES as usize));
    for number in 0..20 {
        add(&repository, &format!("later{number}"), 100 + number).await;
        repository.update_index().await.unwrap();
        assert!(batches(dir.path()).len() <= 16 && !batch.exists());
    }
    assert_eq!(choose(dir.path()).await, (1, 1));
}

#[tokio::test]
async fn the_snapshots_of_a_renamed_database_are_read_under_its_new_name() {
    let dir = tempfile::tempdir().unwrap();
    let repository = indexed(dir.path()).await;
    let (mut record, mut rename) = (add_snapshot(&repository, "old", 50).await, Change::default());
    (rename.at_ms, rename.database) = (START + 10, Some("renamed".to_owned()));
    record.changes.push(rename);
    repository.append_record(record).await.unwrap();
    repository.update_index().await.unwrap();
    let objects = repository.objects(&SnapshotId::new("old", "2022-04-08-15-52-29").unwrap()).await.unwrap();
    let (path, bytes) = objects.iter().find(|(path, _)| path.contains("/__info_")).unwrap();
    fs::write(dir.path().join(path), vec![b' '; *bytes as usize]).unwrap();

    let (listed, _) = cold(dir.path()).await.0.begin_listing().await.unwrap().for_database("renamed").await.unwrap();
    let unreadable = listed.iter().filter(|one| one.summary.is_none()).map(|one| one.entry.label.as_str());
    assert_eq!(Vec::from_iter(unreadable), ["old"]);
}

#[tokio::test]
async fn the_renames_of_other_databases_are_read_once() {
    let dir = tempfile::tempdir().unwrap();
    let repository = indexed(dir.path()).await;
    let (mut record, mut rename) = (add_snapshot(&repository, "old", 50).await, Change::default());
    (rename.at_ms, rename.database) = (START + 10, Some("renamed".to_owned()));
    record.changes.push(rename);
    let segment = repository.append_record(record).await.unwrap().1.segment.to_string();
    repository.update_index().await.unwrap();

    let (leader, reads) = cold(dir.path()).await;
    for _ in 0..2 {
        let listed = leader.begin_listing().await.unwrap().for_restore("d7", u64::MAX).await.unwrap().0;
        leader.recovery_points(&listed, Scope::Named("d7")).await.unwrap();
    }
    assert_eq!(reads.lock().unwrap().iter().filter(|path| path.contains(&segment)).count(), 1);
}

#[tokio::test]
async fn a_segment_expires_only_if_the_snapshot_that_replaces_it_is_readable() {
    let flip: fn(&Path) = |path| fs::write(path, vec![b' '; fs::read(path).unwrap().len()]).unwrap();
    let truncate: fn(&Path) = |path| fs::write(path, b"{").unwrap();
    let remove: fn(&Path) = |path| fs::remove_file(path).unwrap();
    for (object, damage, segments_left) in [
        ("", flip, 2),
        ("/__info_", flip, 3),
        ("/__info_", truncate, 3),
        ("/__meta_", remove, 3),
        ("/__meta_", flip, 3),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let repository = Repository::create(store(dir.path()), "golden", START).await.unwrap().0;
        // The archive keeps one second. That is in the segment of `s1`, which `s0` also leads to.
        let mut previous = None;
        for (label, after_ms) in [("s0", 0), ("s1", 100), ("s2", 5_000)] {
            let mut head = add_snapshot(&repository, label, 7).await.segment;
            (head.job, head.start_ms) = (after_ms, START + after_ms);
            previous = Some(repository.append_record(Record::after(previous, head)).await.unwrap().1);
        }
        let objects = repository.objects(&SnapshotId::new("s1", "2022-04-08-15-52-29").unwrap()).await.unwrap();
        let paths = Vec::from_iter(objects.iter().map(|(path, _)| dir.path().join(path)));
        let backdate = || {
            for file in paths.iter().flat_map(fs::File::open) {
                file.set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_secs(1)).unwrap();
            }
        };
        backdate();
        let leader = cold(dir.path()).await.0;
        leader.cached_overview().await.unwrap();
        paths
            .iter()
            .filter(|path| !object.is_empty() && path.to_str().unwrap().contains(object))
            .for_each(|path| damage(path));
        backdate();

        let problems = leader.prune(&Remover::default(), false).await.unwrap().problems;
        let is_reported = problems.iter().any(|problem| problem.contains("changes before snapshot 's1'"));
        assert_eq!(is_reported, !object.is_empty(), "{object}: {problems:?}");
        let segments = fs::read_dir(dir.path().join("__coffer_repository_golden/archive")).unwrap();
        assert_eq!(segments.flatten().filter(|one| one.file_name() != "cuts").count(), segments_left, "{object}");
    }
}

#[tokio::test]
async fn an_entry_that_differs_from_its_info_is_replaced_once_the_info_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let repository = indexed(dir.path()).await;
    let batch = batches(dir.path()).remove(0);
    let mut wrong: serde_json::Value = serde_json::from_slice(&fs::read(&batch).unwrap()).unwrap();
    let entry = wrong["snapshots"].as_array_mut().unwrap().iter_mut().find(|one| one["database"] == "d7").unwrap();
    (entry["database"], entry["database_id"]) = ("other".into(), 99.into());
    let wrong = serde_json::to_vec(&wrong).unwrap();
    fs::remove_file(&batch).unwrap();
    fs::write(batch.with_file_name(coffer_repo::Checksum::of(&wrong).to_string()), wrong).unwrap();
    // The cache does not keep what it read from an object that was only just written.
    for (path, _) in repository.objects(&SnapshotId::new("s7", "2022-04-08-15-52-29").unwrap()).await.unwrap() {
        fs::File::open(dir.path().join(path))
            .unwrap()
            .set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_secs(1))
            .unwrap();
    }

    let (leader, _) = cold(dir.path()).await;
    leader.cached_overview().await.unwrap();
    leader.update_index().await.unwrap();
    assert_eq!(choose(dir.path()).await, (1, 1));
}

#[tokio::test]
async fn a_prune_does_not_rely_on_the_index() {
    let dir = tempfile::tempdir().unwrap();
    indexed(dir.path()).await;
    let (repository, reads) = cold(dir.path()).await;
    repository.begin_listing().await.unwrap().unchecked().await.unwrap();
    let count = |part| reads.lock().unwrap().iter().filter(|path| path.contains(part)).count() as u64;
    assert_eq!(count("/__info_"), 0);
    assert_eq!(repository.prune(&Remover::default(), false).await.unwrap(), Default::default());
    assert_eq!((count("/__info_"), count("/records/")), (DATABASES, DATABASES));
}

#[tokio::test]
#[ignore = "writes the golden files"]
async fn write_golden_index() {
    let dir = tempfile::tempdir().unwrap();
    indexed(dir.path()).await;
    fs::create_dir(golden()).unwrap();
    let batch = batches(dir.path()).remove(0);
    fs::copy(&batch, golden().join(batch.file_name().unwrap())).unwrap();
}
