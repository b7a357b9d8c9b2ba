//! Snapshots of format version 6, which share manifest layers: damage, repair, deletion and the golden repository.

use crate::archive::{START, head};
use crate::verify::fixture::{Objects, Replica, everything, id, objects_of, run_job, store_of};
use coffer_repo::archive::Record;
use coffer_repo::pack::{self, BlobEntry};
use coffer_repo::verify::{Request, Scope};
use coffer_repo::{
    Checksum, Draft, FileRecord, ManifestWriter, Origin, PackId, Published, Remover, Repository, RowsetRecord, Sharing,
    SnapshotInfo, SnapshotMeta, TabletRecord,
};
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::faulty::Faulty;
use coffer_store::local::LocalStore;
use coffer_store::{LocalAccess, PutOptions, Store, from_bytes};
use serde_json::json;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Enough partitions, of one tablet each, for a shared meta and a compressed list of tables.
const PARTITIONS: u64 = 200;
/// How many tablets get a file before each snapshot. That gives a first layer, a second one, and an inline delta.
const LOADED: [u64; 4] = [PARTITIONS, 30, 1, 0];
const LABELS: [&str; 4] = ["s0", "s1", "s2", "s3"];

fn data_pack(snapshot: usize) -> PackId {
    format!("{snapshot:016x}{:016x}", 0).parse().unwrap()
}

fn file(snapshot: usize, tablet: u64) -> ([u8; 8], BlobEntry) {
    let content = (tablet << 8 | snapshot as u64).to_le_bytes();
    (content, BlobEntry { checksum: Checksum::of(&content), offset: 16 + 8 * tablet, length: 8 })
}

fn record(snapshot: usize, tablet_id: u64) -> TabletRecord {
    let rowset = |load: usize| {
        let (BlobEntry { checksum, offset, length }, version) = (file(load, tablet_id).1, load as u64 + 2);
        let (blake3, pack) = (checksum.as_bytes().to_vec().into(), data_pack(load).as_bytes().to_vec().into());
        let files = vec![FileRecord { name: format!("{version}.parquet"), blake3, pack, offset, length, rows: 1 }];
        RowsetRecord { start_version: version, end_version: version, rows: 1, files }
    };
    let rowsets: Vec<_> = (0..=snapshot).filter(|load| tablet_id < LOADED[*load]).map(rowset).collect();
    let rows = rowsets.len() as u64;
    TabletRecord { tablet_id, table_id: 1, partition_id: tablet_id, version: rows + 1, rows, rowsets, deletes: vec![] }
}

fn meta(snapshot: usize) -> SnapshotMeta {
    let partition = |id| {
        let version = record(snapshot, id).version;
        json!({"id": id, "name": format!("p{id}"), "visible_version": version, "replication_num": 1, "tablets": [id]})
    };
    let partitions: Vec<_> = (0..PARTITIONS).map(partition).collect();
    let table = json!({"id": 1, "name": "t", "schema": {"columns": []}, "partitions": partitions});
    serde_json::from_value(json!({"format": 1, "tables": [table], "pack_prefix": data_pack(snapshot).prefix()}))
        .unwrap()
}

/// Uploads the loaded tablets, and commits with the previous snapshot as the base.
async fn back_up(store: &Arc<dyn Store>, number: usize, is_ancestor: bool) -> Result<()> {
    let (repository, _) = Repository::create(store.clone(), "golden", 1).await?;
    let info = upload(store, &repository, number).await?;
    repository.confirm(publish(&repository, info, number, is_ancestor).await?).await
}

async fn upload(store: &Arc<dyn Store>, repository: &Repository, number: usize) -> Result<SnapshotInfo> {
    let (snapshot, job, meta) = (id(LABELS[number]), data_pack(number).prefix(), meta(number));
    let mut manifests = Vec::new();
    if LOADED[number] > 0 {
        let (contents, entries): (Vec<_>, Vec<_>) = (0..LOADED[number]).map(|tablet| file(number, tablet)).unzip();
        let bytes =
            [&pack::header()[..], &contents.concat(), &pack::trailer(&entries, 16 + 8 * LOADED[number])].concat();
        store.put(&repository.layout().pack(&data_pack(number)), from_bytes(bytes), PutOptions::default()).await?;
        let mut writer = ManifestWriter::for_job(Vec::new(), &snapshot, 1, job)?;
        (0..LOADED[number]).try_for_each(|tablet| writer.tablet(record(number, tablet)))?;
        let (part, bytes) = writer.finish()?;
        repository.put_manifest(&snapshot, &part.name, from_bytes(bytes), part.bytes).await?;
        manifests.push(json!({"name": part.name, "bytes": part.bytes, "tablets": LOADED[number]}));
    }
    let partition =
        |id| json!({"id": id, "name": format!("p{id}"), "version": record(number, id).version, "tablets": 1});
    let info = json!({
        "format": 1, "label": snapshot.label(), "timestamp": snapshot.timestamp(), "backup_time_ms": 1_767_225_600_000_u64,
        "database": "d", "database_id": 1, "cluster_id": "c", "content": "ALL", "pack_prefix": job, "manifests": manifests,
        "tables": [{"id": 1, "name": "t", "partitions": (0..PARTITIONS).map(partition).collect::<Vec<_>>()}],
        "meta": repository.write_meta(&snapshot, &meta.placeholder().unwrap()).await?,
        "totals": coffer_repo::Totals::default(),
    });
    Ok(serde_json::from_value(info).unwrap())
}

async fn publish(repository: &Repository, info: SnapshotInfo, number: usize, is_ancestor: bool) -> Result<Published> {
    let (meta, base) = (meta(number), number.checked_sub(1).map(|base| id(LABELS[base])));
    let infos = if let Some(base) = &base { vec![repository.read_info(base).await?] } else { Vec::new() };
    let contents = repository.read_bases(&infos, &Default::default()).await?;
    let mut sharing = Sharing::new(&meta, &contents, if is_ancestor { base.as_slice() } else { &[] });
    sharing.inline_bytes = 400;
    let mut draft = Draft::new(info, Origin::default(), base.as_slice());
    draft.sharing = Some(sharing);
    repository.publish(draft).await
}

async fn restore(repository: &Repository, number: usize) -> Result<()> {
    let (info, mut tablets) = (repository.read_info(&id(LABELS[number])).await?, Vec::new());
    assert_eq!((info.format, info.tables[0].partitions.len() as u64), (6, PARTITIONS));
    assert_eq!(repository.read_meta(&info).await?, meta(number));
    for part in &info.manifests {
        let mut reader = repository.manifest(&info.id()?, &part.name).await?;
        while let Some(tablet) = reader.next().await? {
            tablets.push(tablet);
        }
    }
    assert!(tablets.into_iter().eq((0..PARTITIONS).map(|tablet| record(number, tablet))));
    Ok(())
}

async fn three_snapshots(store: Arc<dyn Store>) -> Objects {
    for number in 0..3 {
        back_up(&store, number, true).await.unwrap();
    }
    objects_of(&*store).await
}

fn golden_dir() -> PathBuf {
    PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap()).join("tests/data/v6")
}

fn golden_store() -> Arc<dyn Store> {
    let access = LocalAccess { roots: vec![golden_dir()], ..LocalAccess::default() };
    Arc::new(LocalStore::open(&golden_dir(), &access).unwrap())
}

pub(crate) async fn golden() -> Objects {
    objects_of(&*golden_store()).await
}

async fn open(objects: &Objects) -> (Arc<dyn Store>, Repository) {
    let store = store_of(objects).await;
    (store.clone(), Repository::open(store, "golden").await.unwrap())
}

fn is_metadata_pack(path: &str) -> bool {
    path.contains("/fe/") || path.contains("/ff/")
}

#[tokio::test]
#[ignore = "writes the golden files"]
async fn write_golden_files() {
    std::fs::create_dir(golden_dir()).unwrap();
    three_snapshots(golden_store()).await;
}

/// Returns the snapshot's info and the old leader's unfinished commit.
async fn commit_with_two_leaders(store: &Arc<dyn Store>, repository: &Repository) -> (SnapshotInfo, Published) {
    let info = upload(store, repository, 0).await.unwrap();
    let late = publish(repository, info.clone(), 0, true).await.unwrap();
    // The old leader's info arrives only after the new leader has committed the uploaded parts as they are.
    let (path, bytes) = objects_of(&**store).await.into_iter().find(|(path, _)| path.contains("/__info_")).unwrap();
    store.delete(&path, false).await.unwrap();
    repository.commit(info.clone(), Origin::default(), &[]).await.unwrap();
    store.put(&path, from_bytes(bytes), PutOptions::default()).await.unwrap();
    (info, late)
}

#[tokio::test]
async fn cancelling_a_backup_with_two_infos_frees_its_label() {
    let store = store_of(&Objects::new()).await;
    let (repository, _) = Repository::create(store.clone(), "golden", 1).await.unwrap();
    drop(commit_with_two_leaders(&store, &repository).await);

    repository.withdraw(&id("s0"), &data_pack(0).prefix(), &meta(0), &Remover::default()).await.unwrap();
    let left = Vec::from_iter(objects_of(&*store).await.into_keys().filter(|path| path.contains("/__info_")));
    assert!(left.is_empty(), "{left:?}");
    back_up(&store, 0, true).await.unwrap();
    restore(&repository, 0).await.unwrap();
}

#[tokio::test]
async fn a_late_commit_of_an_old_leader_keeps_the_parts_of_the_finished_snapshot() {
    let store = store_of(&Objects::new()).await;
    let (repository, _) = Repository::create(store.clone(), "golden", 1).await.unwrap();
    let (info, late) = commit_with_two_leaders(&store, &repository).await;

    // Until the old leader withdraws it, a repeated commit must neither succeed nor delete parts.
    let repeated = publish(&repository, info.clone(), 0, true).await.unwrap();
    assert_eq!(repository.confirm(repeated).await.unwrap_err().kind(), ErrorKind::Unavailable);
    assert_eq!(repository.confirm(late).await.unwrap_err().kind(), ErrorKind::Unavailable);
    assert_eq!(repository.read_info(&id("s0")).await.unwrap().manifests, info.manifests);
    let mut reader = repository.manifest(&id("s0"), &info.manifests[0].name).await.unwrap();
    assert_eq!(reader.next().await.unwrap(), Some(record(0, 0)));
}

#[tokio::test]
async fn a_segment_stays_if_the_snapshot_that_replaces_it_has_a_bad_part_or_pack() {
    let store = store_of(&three_snapshots(store_of(&Objects::new()).await).await).await;
    let (repository, mut previous) = (Repository::open(store.clone(), "golden").await.unwrap(), None);
    // The archive keeps one second. That is in the segment of `s1`, which `s0` also leads to.
    for (number, after_ms) in [0, 100, 5_000].into_iter().enumerate() {
        let mut head = head(&data_pack(number).prefix().to_string(), id(LABELS[number]), START + after_ms);
        head.job = after_ms;
        previous = Some(repository.append_record(Record::after(previous, head)).await.unwrap().1);
    }
    let (intact, pack) = (objects_of(&*store).await, repository.layout().pack(&data_pack(1)));
    let part = intact.keys().find(|path| path.contains("__ss_s1/__manifest")).unwrap().clone();
    let blanked = |path: &String| Some(vec![0; intact[path].len()]);
    let mirror = intact.keys().find(|path| is_metadata_pack(path)).unwrap();
    let cases = [
        (mirror, None, false),
        (&part, Some(intact[&part].to_vec()), false),
        (&part, blanked(&part), true),
        (&part, None, true),
        (&pack, Some(vec![0; 20]), true),
        (&pack, None, true),
    ];
    for (path, content, stays) in cases {
        let mut objects = intact.clone();
        objects.remove(path);
        objects.extend(content.map(|content| (path.clone(), content.into())));
        let (store, repository) = open(&objects).await;
        let problems = repository.prune(&Remover::default(), false).await.unwrap().problems;
        let first = format!("/archive/{}/", data_pack(0).prefix());
        assert_eq!(objects_of(&*store).await.keys().any(|path| path.contains(&first)), stays, "{path}");
        assert_eq!(problems.iter().any(|text| text.contains("before snapshot 's1'")), stays, "{problems:?}");
        assert_eq!(problems.iter().any(|text| text.contains("restores, but")), path == mirror, "{problems:?}");
        // The prune has recorded what is missing, so start again.
        let (_, repository) = open(&objects).await;
        let checks = repository.quick_checks().await.unwrap();
        let damage = checks.first_damage("s1", &repository.archives().await.unwrap()).await.unwrap();
        assert_eq!(
            (damage.is_some(), checks.unrecorded().len()),
            (stays, usize::from(stays || path == mirror)),
            "{path}"
        );
    }
}

#[tokio::test]
async fn version_6_is_read_extended_and_dropped_in_any_order() {
    let written = three_snapshots(store_of(&Objects::new()).await).await;
    for (objects, order) in [(&golden().await, [0, 1, 2, 3]), (&written, [3, 2, 1, 0]), (&written, [1, 3, 0, 2])] {
        let (store, repository) = open(objects).await;
        back_up(&store, 3, true).await.unwrap();
        assert_eq!(objects_of(&*store).await.keys().filter(|path| is_metadata_pack(path)).count(), 4);
        assert!(repository.prune(&Remover::default(), false).await.unwrap().items.is_empty());
        for (at, dropped) in order.into_iter().enumerate() {
            for kept in &order[at..] {
                restore(&repository, *kept).await.unwrap();
            }
            assert_eq!(repository.verify(&everything(), &()).await.unwrap().findings, []);
            repository.remove_snapshot(&id(LABELS[dropped]), 1, &|| Ok(())).await.unwrap();
        }
        assert_eq!(objects_of(&*store).await.len(), 1);
    }
}

#[tokio::test]
async fn one_damaged_copy_loses_nothing_is_not_reused_and_is_repaired() {
    let intact = golden().await;
    for (path, bytes) in intact.iter().filter(|(path, _)| is_metadata_pack(path)) {
        for flipped in [None, Some([&bytes[..40], &[!bytes[40]], &bytes[41..]].concat())] {
            let mut objects = intact.clone();
            objects.remove(path);
            objects.extend(flipped.map(|bytes| (path.clone(), bytes.into())));
            let (store, repository) = open(&objects).await;
            restore(&repository, 2).await.unwrap();
            back_up(&store, 3, true).await.unwrap();
            let findings = run_job(&repository, &everything(), &repository).await.unwrap().findings;
            assert_eq!((findings.len(), &findings[0].object, findings[0].partitions.len()), (1, path, 0));
            let snapshots = &findings[0].snapshots;
            assert!(snapshots.contains("s2") && !snapshots.contains("s3"), "{snapshots:?}");
            let repair = Replica { repository: &repository, sources: &HashMap::new() };
            assert_eq!(run_job(&repository, &everything(), &repair).await.unwrap().damaged_snapshots, 0);
            assert_eq!(objects_of(&*store).await[path], bytes);
        }
    }
}

#[tokio::test]
async fn a_lost_layer_damages_every_snapshot_that_shares_it_and_frees_no_data() {
    let mut objects = golden().await;
    objects.retain(|path, _| !(is_metadata_pack(path) && path.contains("/0000000000000001/")));
    let (store, repository) = open(&objects).await;
    restore(&repository, 0).await.unwrap();
    assert_eq!(restore(&repository, 2).await.unwrap_err().kind(), ErrorKind::Corrupt);
    let one = Request { scope: Scope::Label { label: "s1".to_owned(), timestamp: None }, ..everything() };
    let report = run_job(&repository, &one, &repository).await.unwrap();
    assert_eq!((report.damaged_snapshots, report.findings[0].partitions.len() as u64), (2, PARTITIONS));
    assert!(back_up(&store, 3, true).await.unwrap_err().message().contains("was dropped or damaged"));

    repository.remove_snapshot(&id("s0"), 1, &|| Ok(())).await.unwrap();
    assert!(!repository.prune(&Remover::default(), false).await.unwrap().problems.is_empty());
    let left = objects_of(&*store).await;
    assert!(objects.keys().filter(|path| path.contains("/packs/")).all(|pack| left.contains_key(pack)));
}

#[tokio::test]
async fn tablets_are_carried_over_only_from_an_ancestor() {
    let (store, repository) = open(&golden().await).await;
    assert_eq!(back_up(&store, 3, false).await.unwrap_err().kind(), ErrorKind::Conflict);
    assert!(!repository.label_exists("s3").await.unwrap());
}

#[tokio::test]
async fn a_prune_completes_a_drop_that_died_at_any_delete() {
    let (store, repository) = open(&golden().await).await;
    for label in ["s0", "s1"] {
        repository.remove_snapshot(&id(label), 1, &|| Ok(())).await.unwrap();
    }
    let objects = objects_of(&*store).await;
    for allowed in 1.. {
        let ((store, repository), deletes) = (open(&objects).await, AtomicUsize::new(0));
        let dying = Faulty::new(store.clone(), move |call| {
            let is_dead = call.operation == "delete" && deletes.fetch_add(1, Ordering::SeqCst) >= allowed;
            is_dead.then(|| Error::unavailable("killed"))
        });
        let dying = Repository::open(Arc::new(dying), "golden").await.unwrap();
        if dying.remove_snapshot(&id("s2"), 1, &|| Ok(())).await.is_ok() {
            break;
        }
        repository.prune(&Remover::default(), false).await.unwrap();
        assert_eq!(objects_of(&*store).await.len(), 1, "after {allowed} deletes");
    }
}

#[tokio::test]
async fn a_changed_part_with_a_matching_name_never_yields_other_records() {
    let objects = golden().await;
    let (store, repository) = open(&objects).await;
    let (path, intact) =
        objects.iter().find(|(path, _)| path.contains("s2/__manifest") && path.contains(".1.")).unwrap();
    for at in 0..intact.len() {
        let changed = [&intact[..at], &[intact[at] ^ 0x81], &intact[at + 1..]].concat();
        let path = format!("{}.{}", path.rsplit_once('.').unwrap().0, Checksum::of(&changed));
        store.put(&path, from_bytes(changed), PutOptions::default()).await.unwrap();
        let read = async { repository.manifest(&id("s2"), path.rsplit('/').next().unwrap()).await?.next().await };
        match read.await {
            Ok(first) => assert_eq!(first, Some(record(2, 0))),
            Err(error) => assert!(matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::NotSupported), "{error}"),
        }
    }
}
