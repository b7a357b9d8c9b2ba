//! Downloads that take their files from local tablets and from peers.

use super::*;
use crate::compact::policy::{self, Size};
use crate::repair::ReplicasService;
use crate::tablet::{DataFile, hash_file};
use coffer_proto::v1::replicas_server::ReplicasServer;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;
use tonic::service::Routes;

/// The byte counts of `done`: downloaded, copied from a peer, and reused from local tablets.
fn sources(done: &v1::Downloaded) -> [u64; 3] {
    done.sources.map(|bytes| [bytes.downloaded, bytes.peer_copied, bytes.reused]).unwrap()
}

fn flip_a_byte(path: &Path) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[50] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

async fn serve(routes: Routes) -> (String, AbortOnDropHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let serving = coffer_proto::channel::server().add_routes(routes);
    let serving = serving.serve_with_incoming(coffer_proto::channel::incoming(listener));
    (address, AbortOnDropHandle::new(tokio::spawn(async { serving.await.unwrap() })))
}

impl Backend {
    async fn serve(&self) -> (String, AbortOnDropHandle<()>) {
        serve(Routes::new(ReplicasServer::new(ReplicasService::new(self.ctx.store.clone())))).await
    }

    /// Another backend with access to the same repository.
    async fn neighbour(&self) -> Backend {
        let mut other = Backend::new().await;
        other.ctx.config = self.ctx.config.clone();
        other
    }

    /// Runs the download `work` with `peer` as its source, activates the tablets and checks their files.
    async fn copy(&self, mut work: v1::DownloadTablets, peer: &str) -> [u64; 3] {
        work.tablets.iter_mut().for_each(|tablet| peer.clone_into(&mut tablet.peer));
        self.restore(work).await
    }

    async fn restore(&self, work: v1::DownloadTablets) -> [u64; 3] {
        let ids: Vec<u64> = work.tablets.iter().map(|tablet| tablet.tablet_id).collect();
        let done = self.run_download(work.clone()).await.unwrap();
        assert_eq!(self.run_download(work).await.unwrap(), done, "a repeated task gives the same result");
        assert!(self.activate(&ids).await.is_empty());
        for tablet in ids.iter().map(|id| self.ctx.store.tablet(*id).unwrap()) {
            tablet.meta().files().for_each(|file| tablet.verify(file).unwrap());
        }
        sources(&done)
    }

    fn first_file(&self, tablet: u64) -> (DataFile, PathBuf) {
        let file = self.meta(tablet).files().next().unwrap().clone();
        let path = self.ctx.store.tablet(tablet).unwrap().file_path(&file.name);
        (file, path)
    }

    fn bytes(&self) -> u64 {
        self.meta(10).bytes() + self.meta(11).bytes()
    }
}

/// Change `work` to restore each tablet as `id + to`, with `id + from` as its donor.
fn reusing(mut work: v1::DownloadTablets, from: u64, to: u64) -> v1::DownloadTablets {
    for tablet in &mut work.tablets {
        tablet.donor_tablet_ids = vec![9_999, tablet.source_tablet_id + from];
        tablet.tablet_id = tablet.source_tablet_id + to;
    }
    work
}

#[tokio::test]
async fn local_files_are_linked_and_a_damaged_one_is_downloaded() {
    use std::os::unix::fs::MetadataExt;
    let backend = Backend::new().await;
    let work = backend.download_work(&backed_up(&backend).await, &ALL);
    let bytes = backend.bytes();
    assert_eq!(backend.restore(reusing(work.clone(), 0, 100)).await, [0, 0, bytes]);
    let (file, path) = backend.first_file(10);
    assert_eq!(std::fs::metadata(&path).unwrap().nlink(), 3, "the tablet, the backup and the restored tablet");
    crate::agent::report::tablets(&backend.ctx.store);
    assert_eq!(
        backend.ctx.store.disks().iter().map(|disk| disk.data_bytes()).sum::<u64>(),
        bytes,
        "links take no space"
    );
    flip_a_byte(&path);
    let damaged = hash_file(&path).unwrap();
    for to in [200, 300] {
        assert_eq!(backend.restore(reusing(work.clone(), 0, to)).await, [file.bytes, 0, bytes - file.bytes]);
        assert_eq!(bad(&backend), [10], "a bad donor still gives its good files");
    }
    assert_eq!(hash_file(&path).unwrap(), damaged, "a donor is never written to");
}

#[tokio::test]
async fn a_standby_is_not_compacted_and_hashes_a_file_again_once_it_was_modified() {
    let backend = Backend::new().await;
    (2..12).for_each(|version| backend.load(version, version, &[(10, &[version as i32])]));
    backend.make(&[(10, 11)]).await;
    let manifest = backend.upload(&[10]).await.unwrap().manifest;
    let work = v1::DownloadTablets { standby: true, ..backend.download_work(&manifest, &[(10, 11)]) };
    let bytes = backend.meta(10).bytes();
    assert_eq!(backend.restore(work.clone()).await, [bytes, 0, 0]);
    let merges = |tablet| policy::choose(&backend.meta(tablet), &[], Size::Small).is_some();
    assert!(merges(10) && !merges(110));
    let (file, path) = backend.first_file(110);
    assert!(crate::transfer::verified::contains(&std::fs::metadata(&path).unwrap(), &file));
    assert_eq!(backend.restore(reusing(work.clone(), 100, 200)).await, [0, 0, bytes]);
    flip_a_byte(&path);
    // Change the modification time explicitly: the file system's clock may not have ticked since the download.
    std::fs::File::open(&path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    assert_eq!(backend.restore(reusing(work, 200, 300)).await, [file.bytes, 0, bytes - file.bytes]);
}

#[tokio::test]
async fn a_standby_with_too_many_rowsets_accepts_the_load_that_starts_compaction() {
    let backend = Backend::new().await;
    backend.load(2, 2, &[(10, &[1])]);
    let (store, mut meta) = (&backend.ctx.store, TabletMeta::clone(&backend.meta(10)));
    let files = meta.rowsets[0].files.clone();
    (0..crate::limits::MAX_ROWSETS).for_each(|_| meta = meta.next(files.clone()));
    let takes_load = |transaction, meta: &TabletMeta| {
        store.tablet(10).unwrap().replace(meta.clone());
        LoadWriter::begin(store, transaction).unwrap().dir(10).map(drop).map_err(|error| error.kind())
    };
    assert_eq!(takes_load(3, &meta), Err(ErrorKind::Limit));
    meta.boundaries = meta.rowsets.iter().map(|rowset| rowset.to).collect();
    assert_eq!(takes_load(4, &meta), Ok(()));
}

#[tokio::test]
async fn later_loads_are_not_merged_into_what_was_restored() {
    let backend = Backend::new().await;
    backend.restore(backend.download_work(&backed_up(&backend).await, &ALL)).await;
    for version in 4..12 {
        let store = &backend.ctx.store;
        let mut writer = LoadWriter::begin(store, version).unwrap();
        let staged = writer.dir(110).unwrap();
        writer.add(110, rowset::write_file(&staged, &schema(), &[batch(&[1])]).unwrap());
        writer.finish().unwrap();
        let tablets = vec![PublishTablet { tablet_id: 110, partition_id: 8, version, rows_expected: true }];
        let publish = Publish { transaction_id: version, table_id: 7, schema: schema(), delete: None, tablets };
        assert!(store.publish(&publish).is_empty());
    }
    assert_eq!(policy::choose(&backend.meta(110), &[], Size::Small), Some(2..10));
}

#[tokio::test]
async fn a_replica_copies_from_its_peer_without_the_repository() {
    let reader = Backend::new().await;
    let work = reader.download_work(&backed_up(&reader).await, &ALL);
    reader.run_download(work.clone()).await.unwrap();
    let (peer, _server) = reader.serve().await;
    let other = reader.neighbour().await;
    assert_eq!(other.copy(v1::DownloadTablets { storage: None, ..work }, &peer).await, [0, reader.bytes(), 0]);
    same_rows(&other.meta(110), &reader.meta(10));
}

#[tokio::test]
async fn files_that_the_peer_rewrote_for_the_table_are_copied_too() {
    let reader = Backend::new().await;
    let mut work = reader.download_work(&backed_up(&reader).await, &ALL);
    let mut to = schema();
    to.drop_column(1);
    to.add_column(schema().columns.remove(1), 1, None);
    let converted = serde_json::to_string(&coffer_table::schema::RestoreSchema::new(&schema(), Some(&to))).unwrap();
    work.tablets.iter_mut().for_each(|tablet| tablet.schema.clone_from(&converted));
    reader.restore(work.clone()).await;
    let (peer, _server) = reader.serve().await;
    let other = reader.neighbour().await;
    assert_eq!(other.copy(work, &peer).await, [0, reader.meta(110).bytes() + reader.meta(111).bytes(), 0]);
    assert_ne!(other.first_file(110).0.blake3, reader.first_file(10).0.blake3);
}

#[tokio::test]
async fn a_peer_that_fails_is_replaced_by_the_repository() {
    let reader = Backend::new().await;
    let work = reader.download_work(&backed_up(&reader).await, &ALL);
    let all = [reader.bytes(), 0, 0];
    let (peer, _server) = reader.serve().await;
    assert_eq!(reader.neighbour().await.copy(work.clone(), &peer).await, all, "it does not have the tablets");
    reader.restore(work.clone()).await;
    let (_, path) = reader.first_file(110);
    flip_a_byte(&path);
    assert_eq!(reader.neighbour().await.copy(work.clone(), &peer).await, all, "wrong bytes");
    std::fs::write(&path, b"short").unwrap();
    assert_eq!(reader.neighbour().await.copy(work.clone(), &peer).await, all, "a short file");
    let (older, _server) = serve(Routes::default()).await;
    assert_eq!(reader.neighbour().await.copy(work, &older).await, all, "it does not know the calls");
}

#[tokio::test]
async fn a_peer_serves_only_the_files_of_its_tablets() {
    let reader = Backend::new().await;
    reader.download(&backed_up(&reader).await, &ALL).await.unwrap();
    let (peer, _server) = reader.serve().await;
    let mut client = v1::replicas_client::ReplicasClient::new(coffer_proto::channel::connect(&peer).unwrap());
    let file = v1::ReadTabletFile { tablet_id: 110, name: "meta".to_owned() };
    for (count, kind) in [(1, ErrorKind::NotFound), (5_000, ErrorKind::Limit)] {
        let refused = client.read_restored(v1::ReadRestoredFiles { job_id: RESTORE, files: vec![file.clone(); count] });
        assert_eq!(coffer_proto::status::from_status(&refused.await.unwrap_err(), "peer").kind(), kind);
    }
}

#[tokio::test]
async fn erased_tablets_leave_nothing_in_the_trash() {
    let backend = Backend::new().await;
    backend.load_three();
    for (tablet, erase) in [(10, false), (11, true)] {
        crate::task::drop_tablets::run(&backend.ctx, v1::DropTablets { tablet_ids: vec![tablet], erase })
            .await
            .unwrap();
    }
    let trash = backend.ctx.store.disks().iter().flat_map(|disk| std::fs::read_dir(disk.layout().trash()).unwrap());
    let names: Vec<String> = trash.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    assert!(matches!(&names[..], [name] if name.ends_with("-10")), "{names:?}");
}

#[tokio::test]
async fn files_of_other_types_fail_the_restore_whether_they_are_downloaded_or_reused() {
    let backend = Backend::new().await;
    let manifest = backed_up(&backend).await;
    let mut other = schema();
    other.columns[1].kind = coffer_table::ColumnType::Int;
    for donors in [vec![], vec![10]] {
        let mut work = backend.download_work(&manifest, &ALL[..1]);
        (work.tablets[0].schema, work.tablets[0].donor_tablet_ids) = (serde_json::to_string(&other).unwrap(), donors);
        let error = backend.run_download(work).await.unwrap_err();
        assert!(error.kind() == ErrorKind::Corrupt && error.message().contains("'name' is stored as"), "{error}");
    }
}
