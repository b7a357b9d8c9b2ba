//! Stores one native snapshot, by the steps of any backup: a lease, packs, manifest parts, the meta, and last the info.
//!
//! A failure or a crash before the info leaves objects that a prune deletes once the lease has ended.

use super::catalog::{Catalog, Description, Stored};
use super::lease::Held;
use super::packing::Packer;
use super::reuse::{self, Place, Reuse};
use super::rowsets::Files;
use crate::native::finding::Fault;
use crate::native::format::layout::split_folder;
use crate::native::retention::Extent;
use crate::native::source::{Footers, Listing, Segments, Snapshot, Source};
use coffer_repo::layout::timestamp_text;
use coffer_repo::{
    Content, Draft, FileRecord, ManifestRef, ManifestWriter, NATIVE_SNAPSHOT_VERSION, NewSnapshot, Origin, PackPrefix,
    Remover, Repository, RowsetRecord, SnapshotId, SnapshotInfo, SnapshotMeta, TabletRecord, Totals,
};
use coffer_stdx::retry::Policy;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::TryStreamExt;
use std::sync::Arc;

/// Maximum files in a record. A manifest part ends once it has as many.
const FILES_PER_PART: usize = 10_000;

/// One attempt to store a snapshot.
pub(crate) struct Job<'a> {
    pub(crate) source: &'a Source,
    pub(crate) vault: &'a Repository,
    pub(crate) snapshot: &'a mut Snapshot,
    pub(crate) label: &'a str,
    pub(crate) prefix: PackPrefix,
    /// Whether to store again the files in packs that are mostly unused, so that retention can free those.
    pub(crate) repacks: bool,
    /// Whether `native backup` took it.
    pub(crate) is_whole: bool,
}

pub(crate) struct Done {
    /// `None` if the snapshot has a missing or damaged file.
    pub(crate) stored: Option<Stored>,
    /// The files that were new to the vault.
    pub(crate) new_files: Vec<usize>,
}

const REFUSED: Done = Done { stored: None, new_files: Vec::new() };

impl Job<'_> {
    /// What [`Job::run`] would do, after a quick check. Writes nothing.
    pub(crate) async fn estimate(mut self, catalog: &Catalog) -> Result<Done> {
        let reuse = self.check(catalog, &reuse::bases(catalog, self.snapshot)).await?;
        if self.snapshot.findings.has_lost_data() {
            return Ok(REFUSED);
        }
        Ok(Done { stored: Some(self.describe(Vec::new(), Footers::All)?), new_files: reuse.fresh })
    }

    /// The lease stays unless the snapshot was stored.
    pub(crate) async fn run(mut self, catalog: &Catalog) -> Result<Done> {
        let (wanted, mut bases) = (reuse::bases(catalog, self.snapshot), Vec::new());
        let writes = NewSnapshot { snapshot: self.id()?, pack_prefix: self.prefix };
        let lease = Held::take(self.vault, wanted.iter().map(|base| base.id.clone()).collect(), Some(writes)).await?;
        for base in wanted {
            bases.extend(self.vault.claim_base(&base.id).await?.then_some(base));
        }
        let mut reuse = self.check(catalog, &bases).await?;
        if self.snapshot.findings.has_lost_data() {
            lease.release().await;
            return Ok(REFUSED);
        }
        let Some(segments) = self.transfer(&mut reuse).await? else { return Ok(REFUSED) };
        let plain = catalog.tables_with_footers(&self.source.id(), &self.snapshot.backup.database);
        let footers = self.source.judge_segments(self.snapshot, segments, plain).await?;
        let Reuse { places, fresh, .. } = reuse;
        self.source.reader.meter.begin(format!("committing {}", self.snapshot.head.label), None);
        let manifests = self.write_manifests(places).await?;
        let stored = self.commit(self.describe(manifests, footers)?, &bases).await?;
        lease.finish().await?;
        Ok(Done { stored: Some(stored), new_files: fresh })
    }

    fn id(&self) -> Result<SnapshotId> {
        SnapshotId::new(self.label, &timestamp_text(self.snapshot.backup.time_ms))
    }

    /// Finds the reusable files, and checks the headers of the tablets that have changed.
    async fn check(&mut self, catalog: &Catalog, bases: &[&Stored]) -> Result<Reuse> {
        let listing = Arc::clone(&self.snapshot.listing);
        let lost = catalog
            .lost_file(self.vault, &self.describe(Vec::new(), Footers::All)?.info, Files::Listed(&listing))
            .await?;
        let mut reuse = Reuse::find(self.vault, self.snapshot, bases, self.repacks, self.source.is_encrypted).await?;
        let proven = std::mem::take(&mut reuse.proven);
        let is_proven = |folder: &_| !proven.is_empty() && proven.contains(&listing.digest_of(folder));
        self.snapshot.check_headers(&self.source.reader, is_proven).await?;
        if let Some((path, problem)) = lost.filter(|_| self.snapshot.findings.worst().is_none()) {
            let (folder, name) = split_folder(&path);
            self.snapshot.report(Fault::Unknown, folder, name, &problem);
        }
        Ok(reuse)
    }

    /// Gives every file its place. `None` as soon as one is damaged.
    async fn transfer(&mut self, reuse: &mut Reuse) -> Result<Option<Segments>> {
        let (listing, reader) = (Arc::clone(&self.snapshot.listing), &self.source.reader);
        let bytes = reuse.fresh.iter().chain(reuse.twins.keys()).map(|file| listing.files[*file].bytes).sum();
        reader.meter.begin(format!("storing {}", self.snapshot.head.label), Some(bytes));
        let mut segments = std::mem::take(&mut reuse.segments);
        if !self.pack(reuse.fresh.clone(), &mut reuse.places, &mut segments).await? {
            return Ok(None);
        }
        let (mut twins, mut different) = (Vec::from_iter(reuse.twins.keys().copied()), Vec::new());
        twins.sort_unstable();
        let mut hashed = self.snapshot.hash(reader, twins);
        while let Some((file, hashes)) = hashed.try_next().await? {
            let hashes = hashes?;
            if !self.snapshot.judge(file, &hashes, &mut segments) {
                return Ok(None);
            }
            reuse.places[file] = reuse.places[reuse.twins[&file]].filter(|place| place.checksum == hashes.blake3);
            different.extend(reuse.places[file].is_none().then_some(file));
        }
        reuse.fresh.extend(&different);
        let is_intact = self.pack(different, &mut reuse.places, &mut segments).await?;
        Ok(is_intact.then_some(segments))
    }

    /// Returns whether all `files` are intact.
    async fn pack(&mut self, files: Vec<usize>, places: &mut [Option<Place>], segments: &mut Segments) -> Result<bool> {
        let (reader, listing) = (self.source.reader.clone(), Arc::clone(&self.snapshot.listing));
        let mut packs = Packer { vault: self.vault.clone(), reader, listing, job: self.prefix }.store(files);
        while let Some(packed) = packs.try_next().await? {
            for one in packed {
                if !self.snapshot.judge(one.file, &one.hashes, segments) {
                    return Ok(false);
                }
                places[one.file] = Some(one.place);
            }
        }
        Ok(true)
    }

    /// Writes one record per folder.
    async fn write_manifests(&self, places: Vec<Option<Place>>) -> Result<Vec<ManifestRef>> {
        let (listing, mut parts, mut records, mut files) = (&self.snapshot.listing, Vec::new(), Vec::new(), 0);
        for folder in &listing.folders {
            let owner = folder.tablet().and_then(|path| Some((path.tablet, self.snapshot.owner(path)?)));
            let ids = owner.map(|(tablet, (table, partition))| (tablet, table.id, partition.id, partition.version));
            let (tablet_id, table_id, partition_id, version) = ids.unwrap_or_default();
            for start in folder.files.clone().step_by(FILES_PER_PART) {
                let range = start..folder.files.end.min(start + FILES_PER_PART);
                files += range.len();
                let listed = range.map(|file| file_record(listing, file, places[file])).collect::<Result<_>>()?;
                let rowsets = vec![RowsetRecord { files: listed, ..RowsetRecord::default() }];
                records.push(TabletRecord {
                    tablet_id,
                    table_id,
                    partition_id,
                    version,
                    rowsets,
                    ..TabletRecord::default()
                });
                if files >= FILES_PER_PART {
                    parts.push(self.write_part(parts.len() as u32, std::mem::take(&mut records)).await?);
                    files = 0;
                }
            }
        }
        if !records.is_empty() {
            parts.push(self.write_part(parts.len() as u32, records).await?);
        }
        Ok(parts)
    }

    async fn write_part(&self, number: u32, records: Vec<TabletRecord>) -> Result<ManifestRef> {
        let id = self.id()?;
        let mut writer = ManifestWriter::for_job(Vec::new(), &id, number, self.prefix)?;
        records.into_iter().try_for_each(|record| writer.tablet(record))?;
        let (part, content) = writer.finish()?;
        let content = bytes::Bytes::from(content);
        let put = || self.vault.put_manifest(&id, &part.name, coffer_store::from_bytes(content.clone()), part.bytes);
        Policy::STORE.run(put).await?;
        Ok(ManifestRef { name: part.name, bytes: part.bytes, tablets: part.counts.tablets })
    }

    fn meta(&self) -> SnapshotMeta {
        let pack_prefix = self.prefix.to_string();
        SnapshotMeta { format: NATIVE_SNAPSHOT_VERSION, tables: Vec::new(), views: Vec::new(), pack_prefix }
    }

    fn describe(&self, manifests: Vec<ManifestRef>, footers: Footers) -> Result<Stored> {
        let (id, Snapshot { head, backup, listing, findings, is_self_contained, .. }) = (self.id()?, &*self.snapshot);
        let info = SnapshotInfo {
            format: NATIVE_SNAPSHOT_VERSION,
            label: id.label().to_owned(),
            timestamp: id.timestamp().to_owned(),
            backup_time_ms: backup.time_ms,
            database: backup.database.clone(),
            database_id: backup.database_id,
            cluster_id: self.source.id(),
            content: if backup.has_data { Content::All } else { Content::MetadataOnly },
            tables: backup.tables.clone(),
            views: Vec::new(),
            meta: self.meta().reference(&id)?,
            manifests,
            totals: Totals::default(),
            pack_prefix: self.prefix.to_string(),
            shared_prefixes: None,
        };
        let native = Description {
            product: backup.product,
            version: backup.version.clone(),
            root: self.source.root.clone(),
            repo_info: self.source.repo_info.as_ref().map(|content| content.to_vec()),
            label: head.label.clone(),
            info: head.info_name().unwrap_or_default().to_owned(),
            listing: listing.digest.to_string(),
            status: findings.status(),
            problem: findings.worst().map(ToString::to_string),
            footers,
            self_contained: *is_self_contained,
            meta: head.meta.clone(),
            whole: self.is_whole,
            encrypted: self.source.is_encrypted,
        };
        Ok(Stored { id, info, native, is_held: false, extent: Extent::Unknown, damage: None, is_dropped: false })
    }

    async fn commit(&self, stored: Stored, bases: &[&Stored]) -> Result<Stored> {
        let listing = &self.snapshot.listing;
        if Listing::digest_now(&*self.source.reader.store, &listing.root).await? != listing.digest {
            return Err(Error::conflict("its files changed while they were being stored; run the command again"));
        }
        let origin = Origin { database_properties: stored.native.properties()?, ..Origin::default() };
        let (meta, bases) = (self.meta(), Vec::from_iter(bases.iter().map(|base| base.id.clone())));
        let commit = || async {
            self.vault.write_meta(&stored.id, &meta).await?;
            let published = self.vault.publish(Draft::new(stored.info.clone(), origin.clone(), &bases)).await?;
            let info = published.info().clone();
            self.vault.confirm(published).await.map(|()| info)
        };
        let committed = Policy::STORE.run(commit).await;
        // The info may be visible although a prune has taken a pack. After other errors the snapshot is whole or absent.
        if committed.as_ref().is_err_and(|error| error.kind() == ErrorKind::Conflict) {
            self.vault.withdraw(&stored.id, &self.prefix, &meta, &Remover::default()).await?;
        }
        Ok(Stored { info: committed?, ..stored })
    }
}

fn file_record(listing: &Listing, file: usize, place: Option<Place>) -> Result<FileRecord> {
    let name = listing.path(file);
    let Place { checksum, pack, offset } = place.ok_or_else(|| Error::bug(format!("'{name}' is in no pack")))?;
    let (blake3, length) = (checksum.as_bytes().to_vec().into(), listing.files[file].bytes);
    Ok(FileRecord { name, blake3, pack: pack.encode(), offset, length, rows: 0 })
}
