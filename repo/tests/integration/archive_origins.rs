//! Tablets that start with the rows of another tablet of their segment.

use crate::sample;
use coffer_repo::archive::{Change, Link, Record, SegmentHead};
use coffer_repo::{Checksum, DeleteRecord, OriginClaim, PartitionMeta, Repository, TabletRecord};
use coffer_store::LocalAccess;
use coffer_store::local::LocalStore;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const START: u64 = 1_649_433_149_123;

fn golden() -> PathBuf {
    PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap()).join("tests/data/origins")
}

fn store(dir: &Path) -> Arc<LocalStore> {
    Arc::new(LocalStore::open(dir, &LocalAccess { roots: vec![dir.to_owned()], ..LocalAccess::default() }).unwrap())
}

fn record(previous: Option<Link>) -> Record {
    let mut head = SegmentHead::new(sample::PREFIX.parse().unwrap(), sample::id());
    (head.database, head.database_id, head.cluster_id) = ("shop".to_owned(), 5, "9a1f".to_owned());
    head.start_ms = START;
    let mut record = Record::after(previous, head);
    record.changes.extend(previous.map(|_| Change::default()));
    record.changes.iter_mut().for_each(|change| change.at_ms = START + record.number);
    record
}

/// A record that brings partition `id` with one tablet.
fn bringing(previous: Link, id: u64, tablet: u64, visible_version: u64) -> Record {
    let (mut record, like) = (record(Some(previous)), sample::meta().tables.remove(0).partitions.remove(1));
    record.changes[0].partitions.push((10, PartitionMeta { id, tablets: vec![tablet], visible_version, ..like }));
    record
}

/// The snapshot has tablet 103 at version 3. Versions 4 and 5 are DELETEs, and then its partition is dropped.
async fn start(dir: &Path) -> (Repository, Link) {
    let (repository, scratch) =
        (Repository::create(store(dir), "golden", START).await.unwrap().0, tempfile::tempdir().unwrap());
    let info = sample::write_all_but_info(&repository, scratch.path(), sample::pack_id()).await;
    repository.write_info_as(&info, None).await.unwrap();
    let mut last = repository.append_record(record(None)).await.unwrap().1;
    for version in [4, 5] {
        let (mut next, deletes) = (record(Some(last)), vec![DeleteRecord { version, predicate: "{}".to_owned() }]);
        next.changes[0].versions.insert(21, version);
        next.tablets.push(TabletRecord {
            tablet_id: 103,
            table_id: 10,
            partition_id: 21,
            deletes,
            ..TabletRecord::default()
        });
        last = repository.append_record(next).await.unwrap().1;
    }
    let mut next = record(Some(last));
    next.changes[0].dropped = vec![20, 21];
    let last = repository.append_record(next).await.unwrap().1;
    (repository, last)
}

async fn tablets(repository: &Repository, records: u64) -> Vec<TabletRecord> {
    let all = repository.summaries(vec![sample::id().label().to_owned()]).await.unwrap();
    let located = repository.locate(&all, all[0].summary.as_ref().unwrap(), START + records).await.unwrap().unwrap();
    let point = located.point.unwrap().to_string();
    let (mut reader, mut found) = (repository.tablets(&located.base, &point).await.unwrap(), Vec::new());
    while let Some(tablet) = reader.next().await.unwrap() {
        found.push(tablet);
    }
    // A tablet that is read alone still gets the rows of its origin.
    for tablet in &found {
        let alone = [tablet.tablet_id].into();
        let mut reader = repository.tablets(&located.base, &point).await.unwrap().only(&alone);
        assert_eq!(reader.next().await.unwrap().as_ref(), Some(tablet));
        assert_eq!(reader.next().await.unwrap(), None);
    }
    found.sort_by_key(|tablet| tablet.tablet_id);
    found
}

/// Brings a copy of version 4, a copy of that copy, and the dropped tablet itself.
async fn write(dir: &Path) -> Repository {
    let (repository, mut last) = start(dir).await;
    for (partition, tablet, source, version) in [(30, 301, 103, 4), (40, 401, 301, 4), (21, 103, 103, 5)] {
        let mut next = bringing(last, partition, tablet, version);
        let found = repository.add_origins(&mut next, &[OriginClaim::copied(tablet, source)]).await.unwrap();
        assert_eq!(found, [tablet].into());
        last = repository.append_record(next).await.unwrap().1;
    }
    repository
}

async fn check(repository: &Repository) {
    sample::check(repository).await.unwrap();
    let describe = |tablet: &TabletRecord| {
        let files: Vec<_> = tablet.files().map(|file| &file.name).collect();
        let deletes: Vec<_> = tablet.deletes.iter().map(|delete| delete.version).collect();
        format!("{} of {} at {}: {files:?} {deletes:?}", tablet.tablet_id, tablet.partition_id, tablet.version)
    };
    assert_eq!(tablets(repository, 3).await, []);
    let expected = [
        r#"103 of 21 at 5: ["103_0.parquet"] [4, 5]"#,
        r#"301 of 30 at 4: ["103_0.parquet"] [4]"#,
        r#"401 of 40 at 4: ["103_0.parquet"] [4]"#,
    ];
    assert_eq!(tablets(repository, 6).await.iter().map(describe).collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn a_tablet_gets_the_rows_of_its_origin_and_only_such_records_have_version_2() {
    let dir = tempfile::tempdir().unwrap();
    check(&write(dir.path()).await).await;
    let records = dir.path().join("__coffer_repository_golden/archive").join(sample::PREFIX).join("records");
    let version = |number: u64| std::fs::read(records.join(format!("{number:010}"))).unwrap()[8];
    assert_eq!([3, 4, 5, 6].map(version), [1, 2, 2, 1]);
}

#[tokio::test]
async fn a_claim_holds_only_for_the_same_rows_at_a_version_within_the_segment() {
    let dir = tempfile::tempdir().unwrap();
    let (repository, last) = start(dir.path()).await;
    let fourth = tablets(&repository, 1).await.pop().unwrap();
    let without_delete = TabletRecord { deletes: Vec::new(), ..fourth.clone() };
    let restored = |source: u64, digest: Checksum| OriginClaim::restored(301, source, digest);
    for (version, claim, holds) in [
        (2, OriginClaim::copied(301, 103), false),
        (3, OriginClaim::copied(301, 103), true),
        (6, OriginClaim::copied(301, 103), false),
        (3, OriginClaim::copied(301, 301), false),
        (4, restored(103, fourth.content_digest()), true),
        (5, restored(103, fourth.content_digest()), false),
        (4, restored(999, fourth.content_digest()), false),
        (4, restored(103, without_delete.content_digest()), false),
    ] {
        let found = repository.add_origins(&mut bringing(last, 30, 301, version), &[claim]).await.unwrap();
        assert_eq!(found.contains(&301), holds, "{claim:?} at {version}");
    }
    for version in [4, 6] {
        let itself = [OriginClaim::copied(103, 103)];
        assert!(repository.add_origins(&mut bringing(last, 21, 103, version), &itself).await.unwrap().is_empty());
    }
}

#[tokio::test]
async fn the_golden_origins_are_still_read() {
    check(&Repository::open(store(&golden()), "golden").await.unwrap()).await;
}

#[tokio::test]
#[ignore = "writes the golden files"]
async fn write_golden_files() {
    std::fs::create_dir(golden()).unwrap();
    check(&write(&golden()).await).await;
}

/// Replaces a copy of version 4 twice, as the passes of a standby do. Each replacement adds one DELETE.
async fn write_continued(dir: &Path) -> Repository {
    let (repository, last) = start(dir).await;
    let mut copy = bringing(last, 40, 401, 4);
    repository.add_origins(&mut copy, &[OriginClaim::copied(401, 103)]).await.unwrap();
    let mut last = repository.append_record(copy).await.unwrap().1;
    for (partition_id, tablet_id, version) in [(50, 501, 5), (60, 601, 6)] {
        let mut next = bringing(last, partition_id, tablet_id, version);
        next.changes[0].dropped = vec![partition_id - 10];
        next.continue_tablet(tablet_id, tablet_id - 100, version - 1);
        let deletes = vec![DeleteRecord { version, predicate: "{}".to_owned() }];
        next.tablets.push(TabletRecord { tablet_id, table_id: 10, partition_id, deletes, ..TabletRecord::default() });
        last = repository.append_record(next).await.unwrap().1;
    }
    repository
}

#[tokio::test]
async fn a_tablet_continues_the_one_that_it_replaces_also_in_the_golden_files() {
    let dir = tempfile::tempdir().unwrap();
    let stored = Repository::open(store(&golden().with_file_name("continued")), "golden").await.unwrap();
    for repository in [write_continued(dir.path()).await, stored] {
        for (records, id, deletes) in [(5, 501, vec![4, 5]), (6, 601, vec![4, 5, 6])] {
            let [tablet] = <[_; 1]>::try_from(tablets(&repository, records).await).unwrap();
            assert_eq!(Vec::from_iter(tablet.files().map(|file| &file.name)), ["103_0.parquet"]);
            assert_eq!((tablet.tablet_id, Vec::from_iter(tablet.deletes.iter().map(|one| one.version))), (id, deletes));
        }
    }
}

#[tokio::test]
#[ignore = "writes the golden files"]
async fn write_golden_continued() {
    let dir = golden().with_file_name("continued");
    std::fs::create_dir(&dir).unwrap();
    assert_eq!(tablets(&write_continued(&dir).await, 6).await.len(), 1);
}
