//! Golden repositories for each format version. Later releases must read them, and must write the same bytes for the
//! same snapshots.
//!
//! `cargo test -p coffer-repo --test integration golden:: -- --ignored` writes the missing ones, which only a new
//! format version should need.

use crate::sample;
use coffer_repo::{
    DeleteRecord, Lease, ManifestWriter, Origin, PackPrefix, PartitionMeta, Remover, Repository, ScheduleTag,
    SnapshotId, SnapshotMeta, TableMeta, ViewMeta,
};
use coffer_store::faulty::Faulty;
use coffer_store::local::LocalStore;
use coffer_store::memory::MemoryStore;
use coffer_store::{LocalAccess, PutOptions, Store, from_bytes, read_all};
use coffer_table::nested::{Container, Nested, StructField};
use coffer_table::{
    Aggregate, Column, ColumnType, Comparison, Condition, KeyRange, ListValue, Model, Past, Predicate, Schema,
    auto_increment,
};
use futures::TryStreamExt;
use std::path::PathBuf;
use std::sync::Arc;

const CREATED_MS: u64 = 1_649_433_000_000;

fn golden(version: u32) -> PathBuf {
    // Read at run time: a cached test binary may run in a different checkout from the one it was built in.
    PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap()).join(format!("tests/data/v{version}"))
}

fn store(dir: PathBuf) -> Arc<dyn Store> {
    Arc::new(LocalStore::open(&dir, &LocalAccess { roots: vec![dir.clone()], ..LocalAccess::default() }).unwrap())
}

/// Sample content for a format version. Version 2 adds a view, LIST partitioning, key models other than DUPLICATE KEY,
/// altered columns and DELETEs. Version 3 adds a widened SUM column, and version 5 adds PRIMARY KEY and the columns of
/// [`extend`].
fn content(version: u32) -> (SnapshotMeta, Vec<DeleteRecord>) {
    let mut meta = SnapshotMeta { format: version, ..sample::meta() };
    let orders = &mut meta.tables[0];
    (orders.schema.model, orders.had_deletes, orders.buckets) = (Model::Unique, true, 4);
    orders.schema.rename_column(2, "remark");
    orders.schema.add_column(Column::new("rank", ColumnType::Int), 4, Some("7".to_owned()));
    (orders.schema.past.changes, orders.schema.past.changed_ms) = (2, CREATED_MS);
    let mut sold = Column::new("sold", ColumnType::BigInt);
    sold.aggregate = Some(Aggregate::Sum);
    let mut region = Column::new("region", ColumnType::Varchar { length: 20 });
    region.key = true;
    let text = |text: &str| vec![ListValue::Text(text.to_owned())];
    let partition = |id: u64, name: &str, list: Vec<Vec<ListValue>>| PartitionMeta {
        id,
        name: name.to_owned(),
        range: Some(KeyRange::of_list(list)),
        visible_version: 1,
        replication_num: 1,
        tablets: vec![id + 100],
        rows: 0,
        bytes: 0,
    };
    meta.tables.push(TableMeta {
        id: 11,
        name: "regions".to_owned(),
        schema: Schema { columns: vec![region, sold], model: Model::Aggregate, past: Past::default() },
        partition_columns: vec!["region".to_owned()],
        list: true,
        buckets: 1,
        bucket_columns: Vec::new(),
        properties: Default::default(),
        comment: String::new(),
        had_deletes: false,
        create_statement: "CREATE TABLE `regions` (...)".to_owned(),
        partitions: vec![
            partition(30, "north", vec![text("oslo"), text("turku")]),
            partition(31, "rest", vec![text("lima"), vec![ListValue::Null]]),
        ],
    });
    if version >= 3 {
        let regions = &mut meta.tables[1].schema;
        regions.widen_column(1, ColumnType::LargeInt).unwrap();
        regions.past.changes = 1;
    }
    if version >= 5 {
        extend(&mut meta.tables[0].schema);
    }
    meta.views.push(ViewMeta {
        id: 12,
        name: "ranked".to_owned(),
        columns: vec![Column::new("rank", ColumnType::Int)],
        query: "SELECT `rank` FROM `shop`.`orders`".to_owned(),
        comment: "best first".to_owned(),
    });
    let values = vec!["9".to_owned()];
    let condition = Condition { column: "id".to_owned(), comparison: Comparison::Greater, values };
    let predicate = serde_json::to_string(&Predicate { conditions: vec![condition] }).unwrap();
    (meta, vec![DeleteRecord { version: 3, predicate }])
}

fn extend(schema: &mut Schema) {
    let nested = |container| ColumnType::Nested(Nested::new(container).unwrap());
    let record = nested(Container::Struct(vec![StructField { name: "a".to_owned(), kind: ColumnType::Int }]));
    let map = nested(Container::Map { key: ColumnType::String, value: nested(Container::Array(record)) });
    schema.model = Model::Primary;
    schema.columns.extend([
        Column::new("json", ColumnType::Json),
        Column::new("variant", ColumnType::Variant),
        Column::new("bytes", ColumnType::Binary { length: 16 }),
        Column::new("map", map),
        Column { aggregate: Some(Aggregate::Sequence), ..Column::new("sequence", ColumnType::Date) },
        Column { default: Some(auto_increment::default_text(7)), ..Column::new("serial", ColumnType::BigInt) },
    ]);
    assert_eq!(coffer_repo::version_for([(&*schema, false)]), 5);
}

async fn write(version: u32, store: Arc<dyn Store>) {
    let dir = tempfile::tempdir().unwrap();
    let repository = match Repository::open(store.clone(), "golden").await {
        Ok(repository) => repository,
        Err(_) => Repository::create(store, "golden", CREATED_MS).await.unwrap().0,
    };
    let info = if version == 1 {
        sample::write_all_but_info(&repository, dir.path(), sample::pack_id()).await
    } else {
        let (meta, deletes) = content(version);
        sample::write_with(&repository, dir.path(), sample::pack_id(), &meta, &deletes).await
    };
    repository.write_info_as(&info, (version >= 3).then_some("nightly")).await.unwrap();
}

async fn is_still_read(version: u32) {
    let repository = Repository::open(store(golden(version)), "golden").await.unwrap();
    assert_eq!(repository.info().created_ms, CREATED_MS);
    if version == 1 {
        sample::check(&repository).await.unwrap();
    } else {
        let (meta, deletes) = content(version);
        sample::check_with(&repository, &meta, &deletes).await.unwrap();
    }
}

async fn is_still_written(version: u32) {
    let (kept, now) = (store(golden(version)), Arc::new(MemoryStore::new()));
    let info = "__coffer_repository_golden/__repo_info";
    let bytes = read_all(&*kept, info, 1 << 20).await.unwrap();
    now.put(info, from_bytes(bytes), PutOptions::default()).await.unwrap();
    write(version, now.clone()).await;
    for path in [names(&*kept).await, names(&*now).await].concat() {
        let (kept, now) = (read_all(&*kept, &path, 1 << 20).await, read_all(&*now, &path, 1 << 20).await);
        assert_eq!(now.unwrap(), kept.unwrap(), "{path}");
    }
}

#[tokio::test]
async fn version_1_is_still_read() {
    is_still_read(1).await;
}

#[tokio::test]
async fn version_1_is_still_written() {
    is_still_written(1).await;
}

#[tokio::test]
async fn version_2_is_still_read() {
    is_still_read(2).await;
}

#[tokio::test]
async fn version_2_is_still_written() {
    is_still_written(2).await;
}

#[tokio::test]
async fn version_3_is_still_read_and_written() {
    is_still_read(3).await;
    is_still_written(3).await;
}

#[tokio::test]
async fn version_5_is_still_read_and_written() {
    is_still_read(5).await;
    is_still_written(5).await;
}

fn golden_shared() -> PathBuf {
    golden(1).with_file_name("shared")
}

fn snapshot(label: &str) -> SnapshotId {
    SnapshotId::new(label, "2022-04-09-00-00-00").unwrap()
}

/// Writes the sample under a lease, an incremental snapshot of it that is on hold, and a half-dropped third snapshot.
async fn write_shared(store: Arc<dyn Store>) {
    write(1, store.clone()).await;
    let repository = Repository::open(store.clone(), "golden").await.unwrap();
    let base = repository.read_info(&sample::id()).await.unwrap();
    let lease = Lease { holder: "job 7".to_owned(), duration_ms: 3_600_000, writes: None, reads: vec![sample::id()] };
    repository.put_lease("restore-7", &lease).await.unwrap();
    for id in [snapshot("held"), snapshot("dropped")] {
        let job = PackPrefix::random();
        let mut writer = ManifestWriter::for_job(Vec::new(), &id, 1, job).unwrap();
        let mut reader = repository.manifest(&sample::id(), &base.manifests[0].name).await.unwrap();
        while let Some(tablet) = reader.next().await.unwrap() {
            writer.tablet(tablet).unwrap();
        }
        let (part, bytes) = writer.finish().unwrap();
        repository.put_manifest(&id, &part.name, from_bytes(bytes), part.bytes).await.unwrap();
        let mut info = base.clone();
        (info.label, info.timestamp, info.pack_prefix) = (id.label().into(), id.timestamp().into(), job.to_string());
        (info.manifests[0].name, info.manifests[0].bytes) = (part.name, part.bytes);
        info.meta =
            repository.write_meta(&id, &SnapshotMeta { pack_prefix: job.to_string(), ..sample::meta() }).await.unwrap();
        let schedule = Some(ScheduleTag { id: "a1".to_owned(), name: "hourly".to_owned(), sequence: 5 });
        repository.commit(info, Origin { incremental: true, schedule, ..Origin::default() }, &[]).await.unwrap();
    }
    repository.set_hold(&snapshot("held"), true).await.unwrap();
    let dying = Faulty::new(store, |call| {
        (call.operation == "delete" && call.path.contains("/packs")).then(|| coffer_stdx::Error::unavailable("killed"))
    });
    let dying = Repository::open(Arc::new(dying), "golden").await.unwrap();
    dying.remove_snapshot(&snapshot("dropped"), CREATED_MS, &|| Ok(())).await.unwrap_err();
}

#[tokio::test]
async fn shared_packs_holds_leases_and_intents_are_still_read() {
    let (kept, copy) = (store(golden_shared()), Arc::new(MemoryStore::new()));
    for path in names(&*kept).await {
        copy.put(&path, kept.get(&path, None).await.unwrap(), PutOptions::default()).await.unwrap();
    }
    let repository = Repository::open(copy.clone(), "golden").await.unwrap();
    for (id, reason) in [(sample::id(), "in use by job 7"), (snapshot("held"), "on hold")] {
        let refusal = repository.remove_snapshot(&id, CREATED_MS, &|| Ok(())).await.unwrap_err();
        assert!(refusal.message().contains(reason), "{refusal}");
    }
    let summary = repository.summaries(vec!["held".to_owned()]).await.unwrap().remove(0).summary.unwrap();
    assert_eq!((summary.incremental, summary.new_bytes, summary.reused_bytes), (true, 0, 61));
    assert_eq!(summary.schedule.unwrap().sequence, 5);

    let leftovers = async || {
        names(&*copy).await.iter().filter(|path| path.contains("/deleting/") || path.contains("__ss_dropped")).count()
    };
    assert_eq!(leftovers().await, 5);
    repository.release_lease("restore-7").await.unwrap();
    repository.remove_snapshot(&sample::id(), CREATED_MS, &|| Ok(())).await.unwrap();
    repository.prune(&Remover::default(), false).await.unwrap();
    assert_eq!(leftovers().await, 0);
    assert_eq!(repository.pack_entries(&sample::pack_id()).await.unwrap().len(), 4);
}

async fn names(store: &dyn Store) -> Vec<String> {
    store.list("").await.unwrap().map_ok(|object| object.path).try_collect().await.unwrap()
}

#[tokio::test]
#[ignore = "writes the golden files"]
async fn write_golden_files() {
    if std::fs::create_dir(golden_shared()).is_ok() {
        write_shared(store(golden_shared())).await;
    }
    for version in [1, 2, 3, 5] {
        // Existing golden files are never overwritten; delete them first to regenerate them.
        if !golden(version).exists() {
            std::fs::create_dir_all(golden(version)).unwrap();
            write(version, store(golden(version))).await;
        }
    }
}
