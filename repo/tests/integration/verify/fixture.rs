//! Three snapshots that share packs, and a reader that restores them.

use bytes::Bytes;
use coffer_repo::body::{entries, packed_bytes};
use coffer_repo::verify::{
    Depth, Examiner, PackContents, PackDamage, Report, Request, Scope, Selection, Stamp, Verified,
};
use coffer_repo::{
    Checksum, Content, Credential, FileRecord, ManifestRef, ManifestWriter, Origin, PackBody, PackFile, PackId,
    PackPrefix, PartitionSummary, Repository, RowsetRecord, SnapshotId, SnapshotInfo, SnapshotMeta, TableSummary,
    TabletRecord, Totals,
};
use coffer_stdx::Result;
use coffer_store::memory::MemoryStore;
use coffer_store::{PutOptions, Store, from_bytes, read_all};
use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;

pub(crate) const LABELS: [&str; 3] = ["s0", "s1", "s2"];
/// Table `t<n>` has one partition `p` with one tablet, and all three have the id n. Each is in its own manifest part.
const TABLES: u64 = 2;
/// File sizes per snapshot and table. The first pack exceeds `TAIL_BYTES`, so a check reads it in two ranges.
const SIZES: [[usize; TABLES as usize]; 3] = [[150_000, 140_000], [3_000, 70_000], [10, 500]];

pub(crate) type Objects = BTreeMap<String, Bytes>;

pub(crate) struct Fixture {
    pub(crate) objects: Objects,
    credential: Credential,
    /// The files of each table, oldest first. Snapshot n contains the first n + 1 files.
    files: Vec<Vec<FileRecord>>,
    /// The source files that the replicas still have, by hash.
    pub(crate) sources: HashMap<Checksum, Vec<PathBuf>>,
    _dir: tempfile::TempDir,
}

pub(crate) fn id(label: &str) -> SnapshotId {
    SnapshotId::new(label, "2026-01-01-00-00-00").unwrap()
}

pub(crate) fn everything() -> Request {
    Request { scope: Scope::Repository, depth: Depth::Full, selection: Selection::All }
}

pub(crate) async fn store_of(objects: &Objects) -> Arc<dyn Store> {
    let store = MemoryStore::new();
    for (path, bytes) in objects {
        store.put(path, from_bytes(bytes.clone()), PutOptions::default()).await.unwrap();
    }
    Arc::new(store)
}

pub(crate) async fn objects_of(store: &dyn Store) -> Objects {
    let mut objects = Objects::new();
    for object in store.list("").await.unwrap().try_collect::<Vec<_>>().await.unwrap() {
        objects.insert(object.path.clone(), read_all(store, &object.path, u64::MAX).await.unwrap());
    }
    objects
}

impl Fixture {
    pub(crate) async fn new(encrypted: bool) -> Fixture {
        let (store, dir): (Arc<dyn Store>, _) = (Arc::new(MemoryStore::new()), tempfile::tempdir().unwrap());
        let passphrase = if encrypted { Credential::passphrase("correct horse") } else { Credential::None };
        let (repository, _) = Repository::create_with(store.clone(), "r", 1, &passphrase).await.unwrap();
        let (mut random, mut files, mut sources) = (StdRng::seed_from_u64(1), vec![Vec::new(); 2], HashMap::new());
        for (label, sizes) in LABELS.into_iter().zip(SIZES) {
            let new = sizes.map(|size| {
                let (mut content, path) = (vec![0; size], dir.path().join(size.to_string()));
                random.fill_bytes(&mut content);
                std::fs::write(&path, &content).unwrap();
                PackFile { path, bytes: size as u64, checksum: Checksum::of(&content) }
            });
            sources.extend(new.iter().map(|file| (file.checksum, vec![file.path.clone()])));
            let pack = PackId::random(PackPrefix::random(), 0);
            repository.put_pack(&pack, PackBody::new(new.to_vec(), |_| {}), packed_bytes(&new)).await.unwrap();
            for (table, entry) in files.iter_mut().zip(entries(&new)) {
                table.push(FileRecord {
                    name: format!("{label}.parquet"),
                    blake3: Bytes::copy_from_slice(entry.checksum.as_bytes()),
                    pack: Bytes::copy_from_slice(pack.as_bytes()),
                    offset: entry.offset,
                    length: entry.length,
                    rows: 1,
                });
            }
            commit(&repository, label, pack.prefix(), &files).await.unwrap();
        }
        let credential = repository.master_key().cloned().map_or(Credential::None, Credential::MasterKey);
        Fixture { objects: objects_of(&*store).await, credential, files, sources, _dir: dir }
    }

    pub(crate) async fn open(&self, store: Arc<dyn Store>) -> Result<Repository> {
        Repository::open_with(store, "r", &self.credential).await
    }

    /// The pack that snapshot `number` wrote, and its path.
    pub(crate) fn pack(&self, number: usize) -> (PackId, String) {
        let pack = self.files[0][number].pack_id().unwrap();
        (pack, coffer_repo::Layout::new("r").unwrap().pack(&pack))
    }

    /// Commits another snapshot that reuses all files of the newest one.
    pub(crate) async fn reuse_all(&self, repository: &Repository) -> Result<()> {
        commit(repository, "again", PackPrefix::random(), &self.files).await
    }

    /// The labels and partitions that a restore cannot read. Asserts that all readable data matches the backup.
    pub(crate) async fn unrestorable(&self, repository: &Repository) -> BTreeSet<(String, String)> {
        let mut lost = BTreeSet::new();
        for (number, label) in LABELS.into_iter().enumerate() {
            for (table, files) in self.files.iter().enumerate() {
                match restore(repository, label, table).await {
                    Ok(restored) => assert_eq!(restored, files[..=number]),
                    Err(_) => drop(lost.insert((label.to_owned(), format!("d.t{table}.p")))),
                }
            }
        }
        lost
    }
}

async fn commit(repository: &Repository, label: &str, job: PackPrefix, files: &[Vec<FileRecord>]) -> Result<()> {
    let (mut manifests, mut tables) = (Vec::new(), Vec::new());
    for (table, files) in (0..).zip(files) {
        let (mut writer, rows) =
            (ManifestWriter::for_job(Vec::new(), &id(label), table as u32, job)?, files.len() as u64);
        let rowsets = vec![RowsetRecord { start_version: 2, end_version: 2, rows, files: files.clone() }];
        let (tablet_id, table_id, partition_id) = (table, table, table);
        writer.tablet(TabletRecord {
            tablet_id,
            table_id,
            partition_id,
            version: 2,
            rows,
            rowsets,
            deletes: vec![],
        })?;
        let (part, bytes) = writer.finish()?;
        repository.put_manifest(&id(label), &part.name, from_bytes(bytes), part.bytes).await?;
        manifests.push(ManifestRef { name: part.name, bytes: part.bytes, tablets: 1 });
        let partitions = vec![PartitionSummary { id: table, name: "p".to_owned(), version: 2, tablets: 1 }];
        tables.push(TableSummary { id: table, name: format!("t{table}"), partitions });
    }
    let meta = SnapshotMeta { format: 1, tables: Vec::new(), views: Vec::new(), pack_prefix: job.to_string() };
    let info = SnapshotInfo {
        format: 1,
        label: label.to_owned(),
        timestamp: id(label).timestamp().to_owned(),
        backup_time_ms: 1,
        database: "d".to_owned(),
        database_id: 1,
        cluster_id: "c".to_owned(),
        content: Content::All,
        tables,
        views: Vec::new(),
        meta: repository.write_meta(&id(label), &meta).await?,
        manifests,
        totals: Totals::default(),
        pack_prefix: job.to_string(),
        shared_prefixes: None,
    };
    repository.commit(info, Origin::default(), &[]).await
}

/// Reads one table as a backend does, and returns its files.
async fn restore(repository: &Repository, label: &str, table: usize) -> Result<Vec<FileRecord>> {
    let info = repository.read_info(&id(label)).await?;
    repository.read_meta(&info).await?;
    let (mut reader, mut files) = (repository.manifest(&id(label), &info.manifests[table].name).await?, Vec::new());
    while let Some(tablet) = reader.next().await? {
        files.extend(tablet.files().cloned());
    }
    for file in &files {
        let body = repository.read_pack(&file.pack_id()?, file.offset..file.offset + file.length).await?;
        if Checksum::of(&body.try_collect::<Vec<_>>().await?.concat()) != file.checksum()? {
            return Err(coffer_stdx::Error::corrupt("wrong blob"));
        }
    }
    Ok(files)
}

/// An `Examiner` that repairs packs from the files in `sources`, as a backend does.
pub(crate) struct Replica<'a> {
    pub(crate) repository: &'a Repository,
    pub(crate) sources: &'a HashMap<Checksum, Vec<PathBuf>>,
}

impl Examiner for Replica<'_> {
    fn examine(&self, packs: Vec<PackContents>) -> BoxFuture<'_, Result<Vec<PackDamage>>> {
        async move {
            for pack in &packs {
                if let Some(damage) = self.repository.diagnose(pack).await? {
                    self.repository.rebuild_pack(pack, &damage, self.sources, tempfile::tempfile()?).await?;
                }
            }
            self.repository.examine(packs).await
        }
        .boxed()
    }
}

/// Runs a verification that records its result, as a job does.
pub(crate) async fn run_job(repository: &Repository, request: &Request, examiner: &dyn Examiner) -> Result<Report> {
    let mut inventory = repository.inventory(request, 0).await?;
    let packs = inventory.packs.drain(..).map(|pack| pack.contents).collect();
    let suspects = repository.check_packs(packs, request.depth, &|_| ()).await?.into_iter().collect();
    let verified =
        (request.depth == Depth::Full).then_some(Verified { since_ms: 7, committed_ms: inventory.newest_ms });
    repository.conclude(&inventory, suspects, examiner, Some(Stamp { checked_ms: 7, verified })).await
}
