//! Runs every backup and restore task against a local store: the full round trip, repeated steps, damage on either
//! side, and missing data.

mod archive;
mod in_flight;
mod sources;

use crate::config::Config;
use crate::snapshot;
use crate::snapshot::bundle::{TabletSnapshot, bundles};
use crate::tablet::testing::{batch, schema};
use crate::tablet::{LoadWriter, Publish, PublishTablet, TabletMeta, TabletStore, rowset};
use crate::task::{ProgressSink, TaskContext};
use crate::transfer::{activate, download, prepare, upload};
use coffer_proto::v1;
use coffer_proto::v1::task_result::Output;
use coffer_repo::Repository;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::faulty::Faulty;
use coffer_store::{LocalAccess, Store};
use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

const JOB: u64 = 900;
const RESTORE: u64 = 901;
const LABEL: &str = "nightly";
const TIME: &str = "2022-04-08-15-52-29";
const PREFIX: &str = "00c0ffee00c0ffee";
const NAME: &str = "r";

/// A backend with two data directories and a repository beside it.
struct Backend {
    dir: TempDir,
    ctx: TaskContext,
}

impl Backend {
    async fn new() -> Backend {
        let dir = tempfile::tempdir().unwrap();
        let repo = dir.path().join("repo");
        std::fs::create_dir(&repo).unwrap();
        let roots = [dir.path().join("d1"), dir.path().join("d2")];
        let ctx = TaskContext {
            id: "test/1/1".to_owned(),
            cluster_id: "c".to_owned(),
            backend_id: 1,
            store: TabletStore::open(&roots).unwrap(),
            config: Arc::new(Config { local_roots: vec![repo], ..Config::default() }),
            progress: ProgressSink::default(),
            cancel: CancellationToken::new(),
        };
        let backend = Backend { dir, ctx };
        Repository::create(backend.store(), NAME, 1).await.unwrap();
        backend
    }

    fn repo(&self) -> PathBuf {
        self.dir.path().join("repo")
    }

    fn storage(&self) -> v1::StorageSpec {
        v1::StorageSpec { location: format!("file://{}", self.repo().display()), ..v1::StorageSpec::default() }
    }

    fn store(&self) -> Arc<dyn Store> {
        coffer_store::open(&self.storage(), &LocalAccess { roots: vec![self.repo()], ..LocalAccess::default() })
            .unwrap()
    }

    /// Run one load: writes rows to some tablets and publishes `version` for all.
    fn load(&self, transaction: u64, version: u64, rows: &[(u64, &[i32])]) {
        let store = &self.ctx.store;
        let mut writer = LoadWriter::begin(store, transaction).unwrap();
        for (tablet, ids) in rows.iter().filter(|(_, ids)| !ids.is_empty()) {
            let dir = writer.dir(*tablet).unwrap();
            writer.add(*tablet, rowset::write_file(&dir, &schema(), &[batch(ids)]).unwrap());
        }
        writer.finish().unwrap();
        let tablet = |(tablet_id, ids): &(u64, &[i32])| PublishTablet {
            tablet_id: *tablet_id,
            partition_id: 2,
            version,
            rows_expected: !ids.is_empty(),
        };
        let tablets = rows.iter().map(tablet).collect();
        let publish = Publish { transaction_id: transaction, table_id: 1, schema: schema(), delete: None, tablets };
        assert!(store.publish(&publish).is_empty());
    }

    /// Tablets 10 (two files), 11 (one file), 12 (none), all at version 3.
    fn load_three(&self) {
        self.load(1, 2, &[(10, &[1, 2, 3]), (11, &[]), (12, &[])]);
        self.load(2, 3, &[(10, &[4]), (11, &[5, 6]), (12, &[])]);
    }

    async fn make(&self, tablets: &[(u64, u64)]) -> v1::SnapshotMade {
        let tablet = |(tablet_id, version): &(u64, u64)| v1::TabletVersion { tablet_id: *tablet_id, version: *version };
        let work = v1::MakeSnapshot { job_id: JOB, tablets: tablets.iter().map(tablet).collect() };
        match snapshot::make::run(&self.ctx, work).await.unwrap() {
            Output::Snapshot(made) => made,
            other => panic!("{other:?}"),
        }
    }

    fn upload_work(&self, tablets: &[u64]) -> v1::UploadSnapshot {
        v1::UploadSnapshot {
            job_id: JOB,
            storage: Some(self.storage()),
            repository: NAME.to_owned(),
            label: LABEL.to_owned(),
            timestamp: TIME.to_owned(),
            part: 3,
            tablet_ids: tablets.to_vec(),
            pack_target_bytes: 2_000,
            pack_prefix: PREFIX.to_owned(),
            reuse: None,
        }
    }

    async fn upload(&self, tablets: &[u64]) -> Result<v1::Uploaded> {
        match upload::run(&self.ctx, self.upload_work(tablets)).await? {
            Output::Uploaded(uploaded) => Ok(uploaded),
            other => panic!("{other:?}"),
        }
    }

    /// A download task that restores each `(id, version)` in `tablets` as tablet `id + 100`.
    fn download_work(&self, manifest: &str, tablets: &[(u64, u64)]) -> v1::DownloadTablets {
        let tablet = |(id, version): &(u64, u64)| v1::RestoreTablet {
            source_tablet_id: *id,
            tablet_id: id + 100,
            table_id: 7,
            partition_id: 8,
            version: *version,
            schema: serde_json::to_string(&schema()).unwrap(),
            ..v1::RestoreTablet::default()
        };
        v1::DownloadTablets {
            job_id: RESTORE,
            storage: Some(self.storage()),
            repository: NAME.to_owned(),
            label: LABEL.to_owned(),
            timestamp: TIME.to_owned(),
            manifests: vec![manifest.to_owned()],
            tablets: tablets.iter().map(tablet).collect(),
            ..v1::DownloadTablets::default()
        }
    }

    async fn download(&self, manifest: &str, tablets: &[(u64, u64)]) -> Result<v1::Downloaded> {
        self.run_download(self.download_work(manifest, tablets)).await
    }

    async fn run_download(&self, work: v1::DownloadTablets) -> Result<v1::Downloaded> {
        match download::run(&self.ctx, work).await? {
            Output::Downloaded(downloaded) => Ok(downloaded),
            other => panic!("{other:?}"),
        }
    }

    async fn activate(&self, tablet_ids: &[u64]) -> Vec<u64> {
        let work = v1::ActivateTablets { job_id: RESTORE, tablet_ids: tablet_ids.to_vec() };
        match activate::run(&self.ctx, work).await.unwrap() {
            Output::Tablets(done) => done.failures.iter().map(|failure| failure.tablet_id).collect(),
            other => panic!("{other:?}"),
        }
    }

    /// The only snapshot of a tablet.
    fn snapshot(&self, tablet: u64) -> TabletSnapshot {
        let bundles = bundles(&self.ctx.store, JOB, &[tablet]).unwrap();
        let all = bundles.iter().flat_map(|bundle| bundle.snapshots().unwrap());
        let mut found: Vec<TabletSnapshot> = all.filter(|snapshot| snapshot.tablet() == tablet).collect();
        assert_eq!(found.len(), 1, "{found:?}");
        found.remove(0)
    }

    fn made(&self, tablet: u64) -> TabletMeta {
        self.snapshot(tablet).meta().unwrap()
    }

    fn meta(&self, tablet: u64) -> TabletMeta {
        (*self.ctx.store.tablet(tablet).unwrap().meta()).clone()
    }

    fn packs(&self) -> Vec<PathBuf> {
        files_below(&self.repo()).into_iter().filter(|path| path.display().to_string().contains("/packs/")).collect()
    }
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

const ALL: [(u64, u64); 3] = [(10, 3), (11, 3), (12, 3)];

/// Snapshot and upload all three tablets. Returns the name of the manifest part.
async fn backed_up(backend: &Backend) -> String {
    backend.load_three();
    assert!(backend.make(&ALL).await.failures.is_empty());
    backend.upload(&[10, 11, 12]).await.unwrap().manifest
}

fn same_rows(restored: &TabletMeta, original: &TabletMeta) {
    assert_eq!((restored.table_id, restored.partition_id), (7, 8));
    assert_eq!((restored.version, &restored.rowsets), (original.version, &original.rowsets));
}

#[tokio::test]
async fn backup_and_restore_round_trip_and_every_step_is_idempotent() {
    let backend = Backend::new().await;
    backend.load_three();
    let made = backend.make(&ALL).await;
    assert_eq!((made.files, made.rows, made.failures.len()), (3, 6, 0));
    assert_eq!(backend.make(&ALL).await, made);
    // Rows loaded later are not in the snapshot.
    backend.load(3, 4, &[(10, &[99])]);
    let uploaded = backend.upload(&[10, 11, 12]).await.unwrap();
    assert_eq!((uploaded.tablets, uploaded.blobs, uploaded.rows, uploaded.bytes), (3, 3, 6, made.bytes));
    assert_eq!(uploaded.packs as usize, backend.packs().len());
    let progress = backend.ctx.progress.get();
    assert_eq!((progress.bytes_done, progress.files_done), (made.bytes, 3));
    assert_eq!((progress.bytes_total, progress.files_total), (made.bytes, 3));
    // A repeated upload sends nothing. It reads its result from disk, so the same is true after a restart.
    let packs = backend.packs();
    assert_eq!(backend.upload(&[10, 11, 12]).await.unwrap(), uploaded);
    assert_eq!(backend.packs(), packs);
    assert_eq!(backend.ctx.store.jobs().unwrap(), [JOB]);

    let wanted = [(10, 3), (11, 3), (12, 3), (13, 1)];
    let room = v1::PrepareRestore { job_id: RESTORE, bytes: made.bytes, tablets: 4 };
    prepare::run(&backend.ctx, room).await.unwrap();
    let downloaded = backend.download(&uploaded.manifest, &wanted).await.unwrap();
    assert_eq!((downloaded.tablets, downloaded.files, downloaded.bytes), (4, 3, made.bytes));
    assert_eq!(backend.download(&uploaded.manifest, &wanted).await.unwrap(), downloaded);
    assert!(backend.ctx.store.tablet(110).is_none());
    for _ in 0..2 {
        assert_eq!(backend.activate(&[110, 111, 112, 113, 114]).await, [114]);
    }
    assert_eq!(backend.download(&uploaded.manifest, &wanted).await.unwrap(), downloaded);
    same_rows(&backend.meta(110), &backend.meta(10).at(3).unwrap());
    same_rows(&backend.meta(111), &backend.meta(11));
    same_rows(&backend.meta(112), &backend.meta(12));
    assert_eq!((backend.meta(113).version, backend.meta(113).rowsets.len()), (1, 0));
    let (old, new) = (backend.ctx.store.tablet(11).unwrap(), backend.ctx.store.tablet(111).unwrap());
    let name = &old.meta().rowsets[1].files[0].name;
    assert_eq!(std::fs::read(old.file_path(name)).unwrap(), std::fs::read(new.file_path(name)).unwrap());

    for job_id in [JOB, RESTORE, JOB] {
        snapshot::release::run(&backend.ctx, v1::ReleaseJob { job_id }).await.unwrap();
    }
    assert!(backend.ctx.store.jobs().unwrap().is_empty());
}

#[tokio::test]
async fn a_moved_but_inactive_tablet_is_activated_on_retry() {
    let backend = Backend::new().await;
    let manifest = backed_up(&backend).await;
    backend.download(&manifest, &ALL).await.unwrap();
    // Simulate an earlier run that failed between the rename and the sync.
    let layouts = backend.ctx.store.disks().iter().map(|disk| disk.layout().clone());
    let layout = layouts.into_iter().find(|layout| layout.restore_tablet(RESTORE, 110).exists()).unwrap();
    std::fs::create_dir_all(layout.tablet(110).parent().unwrap()).unwrap();
    std::fs::rename(layout.restore_tablet(RESTORE, 110), layout.tablet(110)).unwrap();
    assert!(backend.activate(&[110, 111, 112]).await.is_empty());
    same_rows(&backend.meta(110), &backend.meta(10));
}

#[tokio::test]
async fn a_tablet_that_cannot_be_linked_does_not_stop_the_others() {
    let backend = Backend::new().await;
    backend.load_three();
    let tablet = backend.ctx.store.tablet(11).unwrap();
    let file = tablet.file_path(&tablet.meta().rowsets[1].files[0].name);
    std::fs::write(&file, b"short").unwrap();
    let made = backend.make(&[(10, 3), (11, 3), (12, 9), (77, 2)]).await;
    assert_eq!(made.rows, 4);
    let failures: Vec<(u64, String)> =
        made.failures.iter().map(|failure| (failure.tablet_id, failure.error.clone().unwrap().kind)).collect();
    let expected = [(11, "CORRUPT"), (12, "CONFLICT"), (77, "NOT_FOUND")];
    assert_eq!(failures, expected.map(|(tablet, kind)| (tablet, kind.to_owned())));
    assert_eq!(bad(&backend), [11], "what is only behind, or not here, is no damage");
    // A snapshot of another version for the same job replaces the earlier one.
    assert_eq!(backend.make(&[(10, 2)]).await.rows, 3);
    assert_eq!(backend.made(10), backend.meta(10).at(2).unwrap());
}

#[tokio::test]
async fn a_corrupt_file_is_never_uploaded() {
    let backend = Backend::new().await;
    backend.load_three();
    backend.make(&ALL).await;
    let tablet = backend.ctx.store.tablet(11).unwrap();
    let path = tablet.file_path(&tablet.meta().rowsets[1].files[0].name);
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[50] ^= 1;
    // The snapshot is a hard link, so the damage affects both it and the tablet.
    std::fs::write(&path, bytes).unwrap();
    let error = backend.upload(&[11]).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Corrupt);
    assert!(error.message().contains(path.file_name().unwrap().to_str().unwrap()), "{error}");
    assert!(backend.packs().is_empty());
    assert_eq!(backend.ctx.progress.get().bytes_done, 0);
    // The damaged tablet is marked bad for repair, as after a scan; the others are still served.
    assert_eq!(bad(&backend), [11]);
    assert!(backend.ctx.store.tablet(10).is_some());
}

#[tokio::test]
async fn corruption_of_a_replaced_file_marks_no_tablet_bad() {
    let backend = Backend::new().await;
    backend.load_three();
    backend.make(&ALL).await;
    let tablet = backend.ctx.store.tablet(11).unwrap();
    let name = tablet.meta().rowsets[1].files[0].name.clone();
    // Corrupt only the snapshot's copy; the tablet's file stays intact.
    let linked = backend.snapshot(11).file_path(&name);
    let mut bytes = std::fs::read(&linked).unwrap();
    bytes[50] ^= 1;
    std::fs::remove_file(&linked).unwrap();
    std::fs::write(&linked, bytes).unwrap();
    assert_eq!(backend.upload(&[11]).await.unwrap_err().kind(), ErrorKind::Corrupt);
    assert!(bad(&backend).is_empty());
}

#[tokio::test]
async fn a_missing_file_during_a_snapshot_marks_the_replica_bad() {
    let backend = Backend::new().await;
    backend.load_three();
    let tablet = backend.ctx.store.tablet(11).unwrap();
    std::fs::remove_file(tablet.file_path(&tablet.meta().rowsets[1].files[0].name)).unwrap();
    let made = backend.make(&ALL).await;
    assert_eq!(made.failures.iter().map(|failure| failure.tablet_id).collect::<Vec<_>>(), [11]);
    assert_eq!(bad(&backend), [11]);
}

fn bad(backend: &Backend) -> Vec<u64> {
    backend.ctx.store.bad_tablets().iter().map(|(id, _)| *id).collect()
}

#[tokio::test]
async fn transient_store_failures_are_retried() {
    let backend = Backend::new().await;
    backend.load_three();
    let made = backend.make(&ALL).await;
    // Fail the first put of a pack and of the manifest, and the first lookup of a pack that exists.
    let seen = std::sync::Mutex::new(HashSet::new());
    let faulty = Faulty::new(backend.store(), move |call| {
        let kind = if call.path.contains("/packs/") { "pack" } else { "other" };
        let counts = call.operation == "put" || call.operation == "stat" && kind == "pack";
        (counts && seen.lock().unwrap().insert((call.operation, kind))).then(|| Error::unavailable("try again"))
    });
    let repository = Repository::open(Arc::new(faulty), NAME).await.unwrap();
    let work = backend.upload_work(&[10, 11, 12]);
    let uploaded = upload::upload(&backend.ctx, repository, work).await.unwrap();
    let progress = backend.ctx.progress.get();
    assert_eq!((progress.bytes_done, progress.files_done), (made.bytes, 3));
    assert_eq!(backend.packs().len() as u64, uploaded.packs);
    backend.download(&uploaded.manifest, &ALL).await.unwrap();
}

#[tokio::test]
async fn only_links_of_uploaded_tablets_are_removed() {
    let backend = Backend::new().await;
    backend.load_three();
    backend.make(&ALL).await;
    let links = |tablet| {
        let snapshot = backend.snapshot(tablet);
        let names: Vec<String> = snapshot.meta().unwrap().files().map(|file| file.name.clone()).collect();
        names.iter().filter(|name| snapshot.file_path(name).exists()).count()
    };
    assert_eq!((links(10), links(11)), (2, 1));
    for _ in 0..2 {
        let work = v1::UnlinkSnapshots { job_id: JOB, tablet_ids: vec![10, 12, 77] };
        snapshot::release::unlink(&backend.ctx, work).await.unwrap();
        assert_eq!((links(10), links(11)), (0, 1));
    }
    let tablet = backend.ctx.store.tablet(10).unwrap();
    assert!(tablet.meta().files().all(|file| tablet.file_path(&file.name).exists()));
    backend.upload(&[11]).await.unwrap();
}

#[tokio::test]
async fn a_repeated_upload_sends_only_what_is_not_stored() {
    let backend = Backend::new().await;
    backend.load_three();
    let made = backend.make(&ALL).await;
    // One pack per file.
    let work = || v1::UploadSnapshot { pack_target_bytes: 1, ..backend.upload_work(&[10, 11, 12]) };
    let refuses = |call: &coffer_store::faulty::Call| call.operation == "put" && call.path.contains("__manifest_");
    let faulty = Faulty::new(backend.store(), move |call| refuses(call).then(|| Error::denied("no manifest")));
    let repository = Repository::open(Arc::new(faulty), NAME).await.unwrap();
    let error = upload::upload(&backend.ctx, repository, work()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
    let before = backend.packs();
    assert_eq!(before.len(), 3);
    std::fs::remove_file(&before[0]).unwrap();
    // Simulate a restart: only the state on disk is left.
    let ctx = TaskContext { progress: ProgressSink::default(), ..backend.ctx.clone() };
    let repository = Repository::open(backend.store(), NAME).await.unwrap();
    let uploaded = upload::upload(&ctx, repository, work()).await.unwrap();
    let after = backend.packs();
    assert!(after.len() == 3 && before[1..].iter().all(|pack| after.contains(pack)), "{before:?} {after:?}");
    assert_eq!((ctx.progress.get().bytes_done, ctx.progress.get().files_done), (made.bytes, 3));
    let downloaded = backend.download(&uploaded.manifest, &ALL).await.unwrap();
    assert_eq!((downloaded.files, downloaded.bytes), (3, made.bytes));
}

#[tokio::test]
async fn repository_damage_is_reported_by_name() {
    let backend = Backend::new().await;
    let manifest = backed_up(&backend).await;
    let pack = backend.packs().remove(0);
    let good = std::fs::read(&pack).unwrap();
    let name = pack.file_name().unwrap().to_str().unwrap();
    let mut flipped = good.clone();
    flipped[40] ^= 1;
    for (damaged, says) in [(flipped, "at offset 16"), (good[..100].to_vec(), "it was cut")] {
        std::fs::write(&pack, damaged).unwrap();
        let error = backend.download(&manifest, &ALL).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Corrupt);
        assert!(error.message().contains(name) && error.message().contains(says), "{error}");
    }
    std::fs::remove_file(&pack).unwrap();
    assert_eq!(backend.download(&manifest, &ALL).await.unwrap_err().kind(), ErrorKind::NotFound);
    std::fs::write(&pack, good).unwrap();
    backend.download(&manifest, &ALL).await.unwrap();
    // A successful run leaves no temporary files.
    let left =
        files_below(&backend.dir.path().join("d1")).into_iter().chain(files_below(&backend.dir.path().join("d2")));
    assert_eq!(left.filter(|path| path.display().to_string().contains(".tmp/")).count(), 0);
}

#[tokio::test]
async fn tablets_that_do_not_fit_the_snapshot_are_refused() {
    let backend = Backend::new().await;
    let manifest = backed_up(&backend).await;
    let missing = backend.download(&manifest, &[(10, 3), (55, 2)]).await.unwrap_err();
    assert_eq!(missing.kind(), ErrorKind::Corrupt);
    assert!(missing.message().contains("tablet 55"), "{missing}");
    let version = backend.download(&manifest, &[(11, 2)]).await.unwrap_err();
    assert!(version.message().contains("tablet 11") && version.message().contains("version 3"), "{version}");
    let not_made = backend.upload(&[10, 44]).await.unwrap_err();
    assert_eq!(not_made.kind(), ErrorKind::NotFound);
    assert!(not_made.message().contains("tablet 44"), "{not_made}");
    let room = v1::PrepareRestore { job_id: RESTORE, bytes: u64::MAX, tablets: 1 };
    let full = prepare::run(&backend.ctx, room).await.unwrap_err();
    assert_eq!(full.kind(), ErrorKind::NoSpace);
}

#[tokio::test]
async fn a_lost_manifest_or_another_request_is_uploaded_again() {
    let backend = Backend::new().await;
    let manifest = backed_up(&backend).await;
    let one = backend.upload(&[10]).await.unwrap();
    assert_eq!(one.tablets, 1);
    assert_ne!(one.manifest, manifest);
    for path in files_below(&backend.repo()) {
        if path.display().to_string().contains("__manifest_") {
            std::fs::remove_file(path).unwrap();
        }
    }
    let again = backend.upload(&[10]).await.unwrap();
    backend.download(&again.manifest, &[(10, 3)]).await.unwrap();
}

#[tokio::test]
async fn a_cancelled_task_stops() {
    let backend = Backend::new().await;
    let manifest = backed_up(&backend).await;
    backend.ctx.cancel.cancel();
    let stopped = |error: Error| assert_eq!(error.kind(), ErrorKind::Cancelled, "{error}");
    stopped(backend.upload(&[10, 11]).await.unwrap_err());
    stopped(backend.download(&manifest, &ALL).await.unwrap_err());
    let work = v1::MakeSnapshot { job_id: JOB, tablets: Vec::new() };
    stopped(snapshot::make::run(&backend.ctx, work).await.unwrap_err());
}

#[tokio::test]
async fn leftovers_of_other_runs_and_tablets_of_other_tables_are_not_reused() {
    let backend = Backend::new().await;
    backend.load_three();
    // A partial bundle under a final name, and the leftovers of a killed run.
    for disk in backend.ctx.store.disks() {
        for path in ["9-12-x", "9-12-y.tmp"].map(|name| disk.layout().snapshot_job(JOB).join(name)) {
            std::fs::create_dir_all(&path).unwrap();
            std::fs::write(path.join("10-x.parquet"), b"half").unwrap();
            std::fs::write(path.join("index"), b"half").unwrap();
        }
    }
    assert!(backend.make(&[(10, 3)]).await.failures.is_empty());
    assert_eq!(backend.made(10), backend.meta(10));
    // Corrupt the bundle's `metas` file, but keep its index.
    let made = backend.snapshot(10).file_path("x").with_file_name("metas");
    std::fs::write(&made, b"half").unwrap();
    assert_eq!(backend.upload(&[10]).await.unwrap_err().kind(), ErrorKind::Corrupt);
    assert!(backend.make(&[(10, 3)]).await.failures.is_empty());
    assert_eq!(backend.made(10), backend.meta(10));

    assert!(backend.make(&[(11, 3)]).await.failures.is_empty());
    let manifest = backend.upload(&[11]).await.unwrap().manifest;
    // Tablet 110 is already active in table 1, so it conflicts with the restore of table 7.
    backend.load(9, 2, &[(110, &[])]);
    let error = backend.download(&manifest, &[(10, 3)]).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Conflict, "{error}");
}

#[tokio::test]
async fn an_upload_fails_if_a_stored_object_disappears() {
    for (kind, says) in [("/packs/", "is gone from"), ("__manifest_", "is gone from"), ("__repo_info", "is it mounted")]
    {
        let backend = Backend::new().await;
        backend.load_three();
        backend.make(&ALL).await;
        // Once the manifest part (the last object) is stored, delete the objects whose path contains `kind`.
        let (stored, repo) = (AtomicBool::new(false), backend.repo());
        let faulty = Faulty::new(backend.store(), move |call| {
            let is_last = call.operation == "put" && call.path.contains("__manifest_");
            if stored.fetch_or(is_last, Ordering::SeqCst) {
                let lost = files_below(&repo).into_iter().filter(|path| path.display().to_string().contains(kind));
                lost.for_each(|path| std::fs::remove_file(path).unwrap());
            }
            None
        });
        let repository = Repository::open(Arc::new(faulty), NAME).await.unwrap();
        let error = upload::upload(&backend.ctx, repository, backend.upload_work(&[10, 11, 12])).await.unwrap_err();
        assert!(error.kind().is_transient() && error.message().contains(says), "{kind}: {error}");
    }
}
