//! Repository and snapshot lifecycle on an in-memory store: create, attach, write order, commit, damage, races, and
//! cleanup after a cancelled job.

use crate::sample;
use coffer_repo::body::packed_bytes;
use coffer_repo::{
    Checksum, ManifestWriter, Opened, PackBody, PackFile, PackId, PackPrefix, Repository, SnapshotId, SnapshotInfo,
    SnapshotMeta, SnapshotStatus,
};
use coffer_stdx::{Error, ErrorKind};
use coffer_store::faulty::Faulty;
use coffer_store::memory::MemoryStore;
use coffer_store::{ByteStream, PutOptions, Store, from_bytes, read_all};
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;

async fn repository() -> (Arc<MemoryStore>, Repository) {
    let store = Arc::new(MemoryStore::new());
    let (repository, opened) = Repository::create(store.clone(), "r", 7).await.unwrap();
    assert_eq!(opened, Opened::Created);
    (store, repository)
}

async fn paths(store: &dyn Store) -> Vec<String> {
    let mut paths: Vec<String> =
        store.list("").await.unwrap().map_ok(|object| object.path).try_collect().await.unwrap();
    paths.sort();
    paths
}

async fn overwrite(store: &dyn Store, path: &str, bytes: Vec<u8>) {
    store.put(path, from_bytes(bytes), PutOptions::default()).await.unwrap();
}

async fn complete(repository: &Repository) -> SnapshotInfo {
    let dir = tempfile::tempdir().unwrap();
    let info = sample::write_all_but_info(repository, dir.path(), sample::pack_id()).await;
    repository.write_info(&info).await.unwrap();
    info
}

#[tokio::test]
async fn creating_leaves_one_object_and_a_second_cluster_attaches() {
    let (store, repository) = repository().await;
    assert_eq!(paths(&*store).await, ["__coffer_repository_r/__repo_info"]);
    let (again, opened) = Repository::create(store.clone(), "r", 99).await.unwrap();
    assert_eq!(opened, Opened::Attached);
    assert_eq!(again.info(), repository.info());
    assert_eq!((again.info().created_ms, again.info().format), (7, 1));
    let missing = Repository::open(store.clone(), "other").await.unwrap_err();
    assert_eq!(missing.kind(), ErrorKind::NotFound);
    assert!(missing.message().contains("__coffer_repository_other/__repo_info"), "{missing}");
}

#[tokio::test]
async fn an_info_too_large_to_restore_is_not_written() {
    let (store, repository) = repository().await;
    let dir = tempfile::tempdir().unwrap();
    let mut info = sample::write_all_but_info(&repository, dir.path(), sample::pack_id()).await;
    let before = paths(&*store).await;
    info.tables[0].name = "x".repeat(64 << 20);
    let error = repository.write_info(&info).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    assert!(error.message().contains("fewer tables at a time"), "{error}");
    assert_eq!(paths(&*store).await, before);
}

#[tokio::test]
async fn a_location_that_cannot_be_used_is_refused_before_anything_is_made() {
    for (operation, kind) in [("put", ErrorKind::Denied), ("get", ErrorKind::Denied), ("delete", ErrorKind::Denied)] {
        let memory = Arc::new(MemoryStore::new());
        let faulty = Faulty::new(memory.clone(), move |call| {
            (call.operation == operation).then(|| Error::denied("no permission"))
        });
        let error = Repository::create(Arc::new(faulty), "r", 7).await.unwrap_err();
        assert_eq!(error.kind(), kind);
        assert!(error.message().contains("'r' cannot use its location"), "{error}");
        assert!(!paths(&*memory).await.iter().any(|path| path.ends_with("__repo_info")));
    }
}

#[tokio::test]
async fn a_pack_that_is_gone_or_has_another_size_is_reported_as_missing() {
    let (repository, _) = Repository::create(Arc::new(MemoryStore::new()), "r", 7).await.unwrap();
    let (id, bytes) = (sample::pack_id(), packed_bytes(&[]));
    assert_eq!(repository.missing_pack(&[(id, bytes)]).await.unwrap(), Some(id));
    repository.put_pack(&id, PackBody::new(Vec::new(), |_| {}), bytes).await.unwrap();
    assert_eq!(repository.missing_pack(&[(id, bytes)]).await.unwrap(), None);
    assert_eq!(repository.missing_pack(&[(id, bytes + 1)]).await.unwrap(), Some(id));
}

#[tokio::test]
async fn storage_not_found_errors_are_not_mistaken_for_a_missing_source_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    std::fs::write(&path, "bytes").unwrap();
    let file = PackFile { path: path.clone(), bytes: 5, checksum: Checksum::of(b"bytes") };
    let put = async |operation: &'static str| {
        let faulty = Faulty::new(Arc::new(MemoryStore::new()), move |call| {
            (call.operation == operation && call.path.contains("/packs/")).then(|| Error::not_found("NoSuchUpload"))
        });
        let (repository, _) = Repository::create(Arc::new(faulty), "r", 7).await.unwrap();
        let body = PackBody::new(vec![file.clone()], |_| {});
        repository.put_pack(&sample::pack_id(), body, packed_bytes(std::slice::from_ref(&file))).await.unwrap_err()
    };
    let error = put("put").await;
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    assert!(error.message().contains("NoSuchUpload"), "{error}");
    std::fs::remove_file(&path).unwrap();
    assert_eq!(put("none").await.kind(), ErrorKind::NotFound);
}

#[tokio::test]
async fn write_errors_distinguish_storage_failures_from_source_failures() {
    let put = async |body: ByteStream, storage: Option<Error>| {
        let faulty = Faulty::new(Arc::new(MemoryStore::new()), move |call| {
            storage.clone().filter(|_| call.operation == "put" && call.path.contains("/__manifest_"))
        });
        let (repository, _) = Repository::create(Arc::new(faulty), "r", 7).await.unwrap();
        let (part, _) = ManifestWriter::new(Vec::new(), &sample::id(), 0).unwrap().finish().unwrap();
        repository.put_manifest(&sample::id(), &part.name, body, part.bytes).await.unwrap_err()
    };
    for cause in [Error::not_found("open /spool: gone"), Error::corrupt("read /spool: torn"), Error::denied("no")] {
        let said = format!(": {cause}");
        let error = put(stream::iter([Err(cause.clone())]).boxed(), None).await;
        assert_eq!(error.kind(), cause.kind(), "{error}");
        assert!(error.message().starts_with("read the bytes for '") && error.message().ends_with(&said), "{error}");
        let error = put(from_bytes("x"), Some(cause.clone())).await;
        assert!(error.message().starts_with("write '") && error.message().ends_with(&said), "{error}");
        // The error kind must not suggest that the caller's own files are missing or corrupt.
        assert!(!matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Corrupt), "{error}");
    }
}

#[tokio::test]
async fn a_repository_of_another_name_or_a_newer_format_is_refused() {
    let (store, _) = repository().await;
    let info = read_all(&*store, "__coffer_repository_r/__repo_info", 1 << 20).await.unwrap();
    overwrite(&*store, "__coffer_repository_s/__repo_info", info.to_vec()).await;
    let error = Repository::open(store.clone(), "s").await.unwrap_err();
    assert!(error.message().contains("named 'r', not 's'"), "{error}");
    let newer = String::from_utf8(info.to_vec()).unwrap().replace("\"format\":1", "\"format\":2");
    overwrite(&*store, "__coffer_repository_r/__repo_info", newer.into_bytes()).await;
    let error = Repository::open(store, "r").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotSupported);
    assert!(error.message().contains("format version 2"), "{error}");
}

#[tokio::test]
async fn a_snapshot_exists_once_its_info_does() {
    let (_, repository) = repository().await;
    let dir = tempfile::tempdir().unwrap();
    let info = sample::write_all_but_info(&repository, dir.path(), sample::pack_id()).await;
    let id = sample::id();
    assert!(!repository.label_exists(id.label()).await.unwrap());
    assert_eq!(repository.snapshots().await.unwrap()[0].status, SnapshotStatus::Incomplete);
    assert_eq!(repository.read_info(&id).await.unwrap_err().kind(), ErrorKind::NotFound);
    let name = repository.write_info(&info).await.unwrap();
    // A new leader repeats the commit and gets the same name, even if its clock or counts differ.
    assert_eq!(repository.write_info(&info).await.unwrap(), name);
    assert_eq!(repository.write_info(&SnapshotInfo { backup_time_ms: 1, ..info.clone() }).await.unwrap(), name);
    assert!(repository.label_exists(id.label()).await.unwrap());
    assert!(!repository.label_exists("NIGHTLY-1").await.unwrap());
    let listed = repository.snapshots().await.unwrap();
    assert_eq!(listed, repository.snapshots_of(id.label()).await.unwrap());
    assert_eq!((listed.len(), listed[0].status), (1, SnapshotStatus::Complete));
    assert_eq!((listed[0].label.as_str(), listed[0].timestamp.as_str()), (id.label(), id.timestamp()));
    assert_eq!(repository.read_info(&id).await.unwrap(), info);
    sample::check(&repository).await.unwrap();
}

#[tokio::test]
async fn an_info_is_refused_when_a_part_is_missing_or_the_label_is_taken() {
    let (store, repository) = repository().await;
    let info = complete(&repository).await;
    let other = SnapshotInfo { pack_prefix: PackPrefix::random().to_string(), ..info.clone() };
    assert_eq!(repository.write_info(&other).await.unwrap_err().kind(), ErrorKind::AlreadyExists);
    let later = SnapshotInfo { timestamp: "2023-01-01-00-00-00".to_owned(), ..other };
    assert_eq!(repository.write_info(&later).await.unwrap_err().kind(), ErrorKind::AlreadyExists);
    let part = format!("__coffer_repository_r/__ss_nightly-1/{}", info.manifests[0].name);
    repository
        .delete_leftovers(
            &SnapshotId::new("nightly-1", "2023-01-01-00-00-00").unwrap(),
            &PackPrefix::random(),
            &sample::meta(),
        )
        .await
        .unwrap();
    assert!(paths(&*store).await.contains(&part));
    store.delete(&part, false).await.unwrap();
    for path in paths(&*store).await.iter().filter(|path| path.contains("/__info_")) {
        store.delete(path, false).await.unwrap();
    }
    let error = repository.write_info(&info).await.unwrap_err();
    assert!(error.message().contains(&info.manifests[0].name), "{error}");
    assert!(!repository.label_exists("nightly-1").await.unwrap());
}

#[tokio::test]
async fn at_most_one_concurrent_commit_of_a_label_survives() {
    let (store, repository) = repository().await;
    let dir = tempfile::tempdir().unwrap();
    let mine = sample::write_all_but_info(&repository, dir.path(), sample::pack_id()).await;
    // Make the other cluster commit just before our `__info_` is written, which is after our first listing.
    let theirs = SnapshotInfo { pack_prefix: PackPrefix::random().to_string(), ..mine.clone() };
    let other = repository.clone();
    let raced = std::sync::Mutex::new(Some((other, theirs)));
    let faulty = Faulty::new(store.clone(), move |call| {
        if call.operation == "put" && call.path.contains("/__info_") {
            let (other, theirs) = raced.lock().unwrap().take()?;
            let write = async move { other.write_info(&theirs).await.unwrap() };
            std::thread::scope(|scope| {
                scope.spawn(|| tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(write));
            });
        }
        None
    });
    let racing = Repository::open(Arc::new(faulty), "r").await.unwrap();
    // The other cluster might undo its commit too, so only the retry returns a final error.
    assert_eq!(racing.write_info(&mine).await.unwrap_err().kind(), ErrorKind::Unavailable);
    assert_eq!(racing.write_info(&mine).await.unwrap_err().kind(), ErrorKind::AlreadyExists);
    let listed = repository.snapshots().await.unwrap();
    assert_eq!((listed.len(), listed[0].status), (1, SnapshotStatus::Complete));
    assert_ne!(repository.read_info(&sample::id()).await.unwrap().pack_prefix, mine.pack_prefix);
}

#[tokio::test]
async fn a_cancelled_job_deletes_all_its_own_objects_and_no_others() {
    let (store, repository) = repository().await;
    let kept = complete(&repository).await;
    let before = paths(&*store).await;
    // Another job with the same label and timestamp crashed after writing some packs, one of them unreferenced.
    let dir = tempfile::tempdir().unwrap();
    let prefix = PackPrefix::random();
    sample::write_all_but_info(&repository, dir.path(), PackId::random(prefix, 3)).await;
    let orphan = repository.layout().pack(&PackId::random(prefix, 200));
    overwrite(&*store, &orphan, b"half a pack".to_vec()).await;
    for _ in 0..2 {
        repository.delete_leftovers(&sample::id(), &prefix, &sample::meta()).await.unwrap();
        assert_eq!(paths(&*store).await, before);
    }
    sample::check(&repository).await.unwrap();
    // Cancel the complete job, whose `__info_` exists. All its objects are deleted; the repository remains.
    let own: PackPrefix = kept.pack_prefix.parse().unwrap();
    repository.delete_leftovers(&sample::id(), &own, &sample::meta()).await.unwrap();
    assert_eq!(paths(&*store).await, ["__coffer_repository_r/__repo_info"]);
}

#[tokio::test]
async fn a_cancelled_job_leaves_what_another_cluster_is_still_writing() {
    let (store, repository) = repository().await;
    // Both jobs have the same label and timestamp, and neither has written `__info_`.
    let dir = tempfile::tempdir().unwrap();
    let theirs = sample::write_all_but_info(&repository, dir.path(), sample::pack_id()).await;
    let before = paths(&*store).await;
    let prefix = PackPrefix::random();
    let mut meta = sample::meta();
    meta.tables[0].name = "ours".to_owned();
    sample::write_with(&repository, dir.path(), PackId::random(prefix, 3), &meta, &[]).await;
    repository.delete_leftovers(&sample::id(), &prefix, &meta).await.unwrap();
    assert_eq!(paths(&*store).await, before);
    repository.write_info(&theirs).await.unwrap();
    sample::check(&repository).await.unwrap();
}

#[tokio::test]
async fn every_bit_flip_and_truncation_of_any_object_is_detected() {
    let (store, repository) = repository().await;
    complete(&repository).await;
    for path in paths(&*store).await {
        let good = read_all(&*store, &path, 1 << 20).await.unwrap().to_vec();
        let step = if path.contains("/__meta_") || path.contains("/__info_") { 7 } else { 1 };
        for at in (0..good.len()).step_by(step) {
            let mut bad = good.clone();
            bad[at] ^= 1 << (at % 8);
            for damaged in [bad, good[..at].to_vec()] {
                overwrite(&*store, &path, damaged).await;
                assert!(read_everything(store.clone()).await.is_err(), "{path} at {at}");
            }
        }
        overwrite(&*store, &path, good).await;
    }
    read_everything(store).await.unwrap();
}

/// Opens the repository and reads everything. Only the trailer check detects a bit flip in a pack header.
async fn read_everything(store: Arc<dyn Store>) -> coffer_stdx::Result<()> {
    sample::check(&Repository::open(store, "r").await?).await
}

#[tokio::test]
async fn unknown_objects_are_ignored() {
    let (store, repository) = repository().await;
    complete(&repository).await;
    for path in ["__coffer_repository_r/README", "__coffer_repository_r/__ss_nightly-1/notes.txt", "elsewhere/__ss_x/y"]
    {
        overwrite(&*store, path, b"hello".to_vec()).await;
    }
    assert_eq!(repository.snapshots().await.unwrap().len(), 1);
    sample::check(&repository).await.unwrap();
}

#[tokio::test]
async fn a_snapshot_of_a_newer_format_is_refused_by_its_version() {
    let (store, repository) = repository().await;
    let dir = tempfile::tempdir().unwrap();
    let format = coffer_repo::NEWEST_SNAPSHOT_VERSION + 1;
    let newer = SnapshotMeta { format, ..sample::meta() };
    let info = sample::write_with(&repository, dir.path(), sample::pack_id(), &newer, &[]).await;
    let refused = |error: Error| {
        assert_eq!(error.kind(), ErrorKind::NotSupported, "{error}");
        assert!(error.message().contains(&format!("has repository format version {format}")), "{error}");
    };
    // First case: `__info_` is readable, but `__meta_` has a newer format.
    let readable = SnapshotInfo { format: 2, ..info.clone() };
    let name = repository.write_info(&readable).await.unwrap();
    let read = repository.read_info(&sample::id()).await.unwrap();
    refused(repository.read_meta(&read).await.unwrap_err());
    store.delete(&format!("__coffer_repository_r/__ss_nightly-1/{name}"), false).await.unwrap();
    repository.write_info(&info).await.unwrap();
    refused(repository.read_info(&sample::id()).await.unwrap_err());
}

#[tokio::test]
async fn an_archived_repo_info_does_not_disable_the_repository() {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
    Repository::create(Arc::clone(&store), "r", 1).await.unwrap();
    let archived = Faulty::new(store, |call| {
        (call.operation == "get" && call.path.ends_with("__repo_info"))
            .then(|| Error::invalid("the object is archived"))
    });
    let repository = Repository::open(Arc::new(archived), "r").await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let info = sample::write_all_but_info(&repository, dir.path(), sample::pack_id()).await;
    repository.write_info(&info).await.unwrap();
    sample::check(&repository).await.unwrap();
}
