//! The repository calls of a backup and a restore, in the order that frontends and backends make them.

use crate::simulation::store::{Client, START_MS};
use crate::simulation::tablet::{Tablet, decode};
use bytes::Bytes;
use coffer_repo::layout::timestamp_text;
use coffer_repo::pack::{self, BlobEntry};
use coffer_repo::reuse::{self, Rules};
use coffer_repo::{
    BaseContents, BaseIndex, Content, Draft, FORMAT_VERSION, Lease, ManifestRef, ManifestWriter, NewSnapshot, Origin,
    PackId, PackPrefix, PartitionMeta, Published, Repository, Sharing, SnapshotId, SnapshotInfo, SnapshotMeta,
    TableMeta, TabletRecord, Totals,
};
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::{PutOptions, Store, from_bytes};
use futures::TryStreamExt;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

pub(crate) const LEASE_MS: u64 = 90_000;

/// A simulated backup job. Its label, pack prefix and lease name derive from `number`, so that runs are reproducible.
pub(crate) struct Job {
    pub(crate) number: usize,
    pub(crate) cluster: usize,
    pub(crate) id: SnapshotId,
    pub(crate) prefix: PackPrefix,
    pub(crate) same_lineage: bool,
    /// Whether the job shares metadata, and carries over unchanged tablets.
    pub(crate) shares: bool,
    base: Option<SnapshotId>,
    /// The tablets that have their version in the base. Each is a partition with the same id.
    unchanged: Vec<u64>,
    /// What the current leader read from the base.
    contents: RefCell<Rc<BaseContents>>,
    tablets: Vec<Tablet>,
    /// Uploads started so far. Each writes new packs and a new manifest part.
    attempts: Cell<u32>,
    /// Whether it has continued without a lease.
    pub(crate) lacked_lease: Cell<bool>,
}

/// An uploaded snapshot that is not yet committed.
pub(crate) struct Upload {
    pub(crate) info: SnapshotInfo,
    /// Reused files that the replica also has.
    pub(crate) reused_by_hash: usize,
    /// Reused files that the replica has since compacted.
    pub(crate) reused_by_range: usize,
    pub(crate) carried: usize,
}

fn backup_time_ms(number: usize) -> u64 {
    START_MS + 1_000 * number as u64
}

async fn read_part(repository: &Repository, id: &SnapshotId, name: &str) -> Result<Vec<TabletRecord>> {
    let (mut reader, mut records) = (repository.manifest(id, name).await?, Vec::new());
    while let Some(record) = reader.next().await? {
        records.push(record);
    }
    Ok(records)
}

impl Job {
    pub(crate) fn new(number: usize, cluster: usize, tablets: Vec<Tablet>, base: Option<&Job>) -> Job {
        let pairs =
            base.iter().filter(|base| base.cluster == cluster).flat_map(|base| base.tablets.iter().zip(&tablets));
        Job {
            unchanged: pairs.filter(|(old, new)| old.rows == new.rows).map(|(old, _)| old.id).collect(),
            shares: false,
            contents: RefCell::default(),
            number,
            cluster,
            id: SnapshotId::new(&format!("s{number}"), &timestamp_text(backup_time_ms(number))).unwrap(),
            prefix: format!("{number:016x}").parse().unwrap(),
            same_lineage: base.is_some_and(|base| base.cluster == cluster),
            base: base.map(|base| base.id.clone()),
            tablets,
            attempts: Cell::new(0),
            lacked_lease: Cell::new(false),
        }
    }

    pub(crate) fn lease_name(&self) -> String {
        format!("backup-{}", self.number)
    }

    pub(crate) fn meta(&self) -> SnapshotMeta {
        let partition = |tablet: &Tablet| PartitionMeta {
            id: tablet.id,
            name: tablet.id.to_string(),
            range: None,
            visible_version: tablet.rows.len() as u64 + 1,
            replication_num: 1,
            tablets: vec![tablet.id],
            rows: 0,
            bytes: 0,
        };
        let table = serde_json::from_str(r#"{"id": 1, "name": "t", "schema": {"columns": []}, "partitions": []}"#);
        SnapshotMeta {
            format: FORMAT_VERSION,
            tables: vec![TableMeta { partitions: self.tablets.iter().map(partition).collect(), ..table.unwrap() }],
            views: Vec::new(),
            pack_prefix: self.prefix.to_string(),
        }
    }

    /// The pack with a tablet's new files in the latest upload.
    pub(crate) fn pack(&self, tablet_id: u64) -> PackId {
        format!("{}{:08x}{tablet_id:08x}", self.prefix, self.attempts.get()).parse().unwrap()
    }

    pub(crate) async fn put_lease(&self, repository: &Repository) -> Result<()> {
        let lease = Lease {
            holder: self.lease_name(),
            duration_ms: LEASE_MS,
            writes: Some(NewSnapshot { snapshot: self.id.clone(), pack_prefix: self.prefix }),
            reads: self.base.as_slice().to_vec(),
        };
        repository.put_lease(&self.lease_name(), &lease).await
    }

    /// Writes the job's lease and returns the base snapshot's blob index, which is empty if there is no base or it is
    /// being dropped.
    pub(crate) async fn begin(&self, repository: &Repository) -> Result<BaseIndex> {
        self.contents.take();
        let Some(base) = &self.base else {
            // A full backup continues without its lease.
            self.lacked_lease.set(self.put_lease(repository).await.is_err() || self.lacked_lease.get());
            return Ok(BaseIndex::default());
        };
        let info = match repository.read_info(base).await {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            read => Some(read?),
        };
        self.put_lease(repository).await?;
        if info.is_some() && repository.claim_base(base).await? {
            let unchanged = self.unchanged.iter().copied().filter(|_| self.shares).collect();
            self.contents.replace(Rc::new(repository.read_bases(info.as_slice(), &unchanged).await?));
        }
        Ok(self.contents.borrow().index().clone())
    }

    /// Writes the packs, one manifest part and the `__meta_` object.
    pub(crate) async fn upload(&self, client: &Client, index: BaseIndex) -> Result<Upload> {
        let repository = &client.repository;
        self.attempts.set(self.attempts.get() + 1);
        let mut bases: Vec<TabletRecord> = Vec::new();
        for part in &index.parts {
            bases.extend(read_part(repository, &part.snapshot, &part.name).await?);
        }
        let rules = Rules { unusable: index.unusable, sparse: index.sparse, round: Some(self.number as u64) };
        let mut writer = ManifestWriter::for_job(Vec::<u8>::new(), &self.id, self.attempts.get(), self.prefix)?;
        let (mut reused_by_hash, mut reused_by_range, mut carried) = (0, 0, 0);
        for tablet in &self.tablets {
            if self.base.iter().any(|base| self.contents.borrow().reusable_partition(base, tablet.id, 1).is_some()) {
                carried += 1;
                continue;
            }
            let local = tablet.record();
            let mut record = match bases.iter().position(|base| base.tablet_id == tablet.id) {
                Some(at) => reuse::plan(local.clone(), bases.remove(at), self.same_lineage, &rules),
                None => local.clone(),
            };
            for file in record.files().filter(|file| !reuse::is_new(file)) {
                match local.files().any(|own| own.blake3 == file.blake3) {
                    true => reused_by_hash += 1,
                    false => reused_by_range += 1,
                }
            }
            self.put_pack(client, tablet, &mut record).await?;
            writer.tablet(record)?;
        }
        let (part, bytes) = writer.finish()?;
        let mut manifests = Vec::new();
        if carried < self.tablets.len() {
            repository.put_manifest(&self.id, &part.name, from_bytes(bytes), part.bytes).await?;
            manifests.push(ManifestRef { name: part.name, bytes: part.bytes, tablets: part.counts.tablets });
        }
        let meta = match self.defers_meta(&manifests) {
            true => self.meta().reference(&self.id)?,
            false => repository.write_meta(&self.id, &self.meta()).await?,
        };
        let info = SnapshotInfo {
            format: FORMAT_VERSION,
            label: self.id.label().to_owned(),
            timestamp: self.id.timestamp().to_owned(),
            backup_time_ms: backup_time_ms(self.number),
            database: "shop".to_owned(),
            database_id: 1,
            cluster_id: self.cluster.to_string(),
            content: Content::All,
            tables: Vec::new(),
            views: Vec::new(),
            meta,
            manifests,
            totals: Totals::default(),
            pack_prefix: self.prefix.to_string(),
            shared_prefixes: None,
        };
        Ok(Upload { info, reused_by_hash, reused_by_range, carried })
    }

    fn defers_meta(&self, manifests: &[ManifestRef]) -> bool {
        self.shares && self.base.is_some() && !manifests.is_empty()
    }

    /// Uploads the new files of `record` and fills in their locations. Avoids `PackBody`, which needs real files.
    async fn put_pack(&self, client: &Client, tablet: &Tablet, record: &mut TabletRecord) -> Result<()> {
        let (id, mut bytes, mut entries) = (self.pack(tablet.id), pack::header().to_vec(), Vec::new());
        for rowset in &mut record.rowsets {
            for file in rowset.files.iter_mut().filter(|file| reuse::is_new(file)) {
                (file.pack, file.offset) = (Bytes::copy_from_slice(id.as_bytes()), bytes.len() as u64);
                entries.push(BlobEntry { checksum: file.checksum()?, offset: file.offset, length: file.length });
                bytes.extend(tablet.file(rowset.start_version, rowset.end_version));
            }
        }
        if entries.is_empty() {
            return Ok(());
        }
        let trailer = pack::trailer(&entries, bytes.len() as u64);
        bytes.extend_from_slice(&trailer);
        let options = PutOptions { create_new: true, length_hint: None };
        client.store.put(&client.repository.layout().pack(&id), from_bytes(bytes), options).await.map(drop)
    }

    pub(crate) async fn commit(&self, repository: &Repository, info: &SnapshotInfo) -> Result<()> {
        repository.confirm(self.publish(repository, info).await?).await
    }

    pub(crate) async fn publish(&self, repository: &Repository, info: &SnapshotInfo) -> Result<Published> {
        let origin = Origin { incremental: self.base.is_some(), ..Origin::default() };
        let (meta, contents, bases) = (self.meta(), self.contents.borrow().clone(), self.base.as_slice());
        let mut sharing = Sharing::new(&meta, &contents, if self.same_lineage { bases } else { &[] });
        // The manifests are tiny, so only lower limits put them into packs.
        (sharing.plain_bytes, sharing.inline_bytes) = (0, if self.number.is_multiple_of(3) { 0 } else { 120 });
        let mut draft = Draft::new(info.clone(), origin, bases);
        draft.unwritten_meta = self.defers_meta(&info.manifests).then_some(&meta);
        (draft.sharing, draft.fresh_bases) = self.shares.then_some((sharing, &*contents)).unzip();
        let committed = repository.publish(draft).await;
        if committed.as_ref().is_err_and(|error| error.kind() == ErrorKind::Corrupt) && !info.manifests.is_empty() {
            // Like the real leader, rewrite `__meta_` in case it is missing, so that a retry can commit.
            repository.write_meta(&self.id, &self.meta()).await?;
        }
        committed
    }

    /// Reads the snapshot that `info` describes. `Corrupt` unless it has exactly the rows that were backed up.
    pub(crate) async fn download(&self, repository: &Repository, info: &SnapshotInfo) -> Result<()> {
        repository.read_meta(info).await?;
        let mut restored: Vec<(u64, Vec<u64>)> = Vec::new();
        for part in &info.manifests {
            for record in read_part(repository, &self.id, &part.name).await? {
                let mut rows = Vec::new();
                for file in record.files() {
                    let body = repository.read_pack(&file.pack_id()?, file.offset..file.offset + file.length).await?;
                    let chunks: Vec<Bytes> = body.try_collect().await?;
                    let content: Vec<u8> = chunks.concat();
                    rows.extend(decode(&content));
                }
                restored.push((record.tablet_id, rows));
            }
        }
        restored.sort();
        let expected: Vec<(u64, Vec<u64>)> =
            self.tablets.iter().map(|tablet| (tablet.id, tablet.rows.clone())).collect();
        if restored != expected {
            return Err(Error::corrupt(format!("restored the rows {restored:?} instead of {expected:?}")));
        }
        Ok(())
    }

    pub(crate) async fn verify(&self, repository: &Repository) -> Result<()> {
        let info = repository.read_info(&self.id).await?;
        self.download(repository, &info).await
    }
}
