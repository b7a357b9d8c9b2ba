//! A job's snapshots as upload tasks see them: the files, their paths and their manifest records.

use crate::snapshot::bundle::{Size, TabletSnapshot, bundles};
use crate::tablet::{DataFile, Deletion, Rowset, TabletMeta, TabletStore};
use crate::transfer::base::Bases;
use crate::transfer::checkpoint::pack_digest;
use bytes::Bytes;
use coffer_repo::body::entries;
use coffer_repo::plan::PackPlan;
use coffer_repo::{Checksum, DeleteRecord, FileRecord, PackFile, PackId, RowsetRecord, TabletRecord, reuse};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

#[derive(Debug)]
pub(super) struct Source {
    snapshot: TabletSnapshot,
    /// The manifest record; blob locations are filled in during the upload.
    pub(super) record: TabletRecord,
    /// The tablet's [`reuse::turn_of`], if it may be re-uploaded to remove overwritten rows. Tablets that are
    /// re-uploaded in different backups get different packs, so that each pack becomes unused as a whole.
    turn: Option<u64>,
}

/// The position of a file in a `&[Source]`: the indices of its tablet, its rowset and the file itself.
#[derive(Debug, Clone, Copy)]
pub(super) struct FileAt {
    tablet: u32,
    rowset: u32,
    file: u32,
}

/// The job's local snapshots of `tablets`, in the same order. Fails with `NotFound` if one is missing. Blocking.
pub(super) fn find(store: &TabletStore, job: u64, tablets: &[u64]) -> Result<Vec<TabletSnapshot>> {
    let mut found = HashMap::new();
    for bundle in bundles(store, job, tablets)? {
        found.extend(bundle.snapshots()?.map(|snapshot| (snapshot.tablet(), snapshot)));
    }
    let take = |tablet| {
        found.remove(tablet).ok_or_else(|| {
            Error::not_found(format!("job {job} has no snapshot of tablet {tablet} on this backend: make it again"))
        })
    };
    tablets.iter().map(take).collect()
}

impl Source {
    /// Reads the meta of a snapshot, and plans what to reuse from bases, and then through `reuse_more`. Blocking.
    pub(super) fn load(
        snapshot: TabletSnapshot,
        bases: Option<&Bases>,
        reuse_more: impl FnOnce(TabletRecord) -> Result<TabletRecord>,
    ) -> Result<Source> {
        let meta = snapshot.meta()?;
        let may_age = bases.is_some() && !meta.schema.model.is_duplicate() && meta.bytes() >= reuse::MIN_WASTE_BYTES;
        let mut record = reuse_more(plan(&meta, bases)?)?;
        // The conditions of a DELETE may hold erased values, so leave out those that apply to no file.
        let oldest =
            record.rowsets.iter().find(|one| !one.files.is_empty()).map_or(meta.version, |one| one.end_version);
        record.deletes.retain(|delete| delete.version > oldest);
        Ok(Source { snapshot, record, turn: may_age.then(|| reuse::turn_of(meta.tablet_id)) })
    }
}

/// The manifest record of a tablet. Files that must be uploaded have no location yet. Blocking.
pub(super) fn plan(meta: &TabletMeta, bases: Option<&Bases>) -> Result<TabletRecord> {
    let record = TabletRecord {
        tablet_id: meta.tablet_id,
        table_id: meta.table_id,
        partition_id: meta.partition_id,
        version: meta.version,
        rows: meta.rows(),
        rowsets: meta.rowsets.iter().map(rowset_record).collect::<Result<_>>()?,
        deletes: meta.deletes.iter().map(delete_record).collect::<Result<_>>()?,
    };
    match bases {
        Some(bases) => bases.apply(record),
        None => Ok(record),
    }
}

/// The total size of the files that must be uploaded, in a record returned by [`plan`].
pub(super) fn new_size(record: &TabletRecord) -> Size {
    let mut size = Size::default();
    for file in record.files().filter(|file| reuse::is_new(file)) {
        size += Size { files: 1, bytes: file.length, rows: file.rows };
    }
    size
}

fn delete_record(delete: &Deletion) -> Result<DeleteRecord> {
    let predicate = serde_json::to_string(&delete.predicate);
    let predicate = predicate.map_err(|error| Error::bug(format!("conditions of DELETE: {error}")))?;
    Ok(DeleteRecord { version: delete.version, predicate })
}

fn rowset_record(rowset: &Rowset) -> Result<RowsetRecord> {
    let file = |file: &DataFile| -> Result<FileRecord> {
        let checksum: Checksum = file.blake3.parse().context(|| format!("file {}", file.name))?;
        Ok(FileRecord {
            name: file.name.clone(),
            blake3: Bytes::copy_from_slice(checksum.as_bytes()),
            pack: Bytes::new(),
            offset: 0,
            length: file.bytes,
            rows: file.rows,
        })
    };
    Ok(RowsetRecord {
        start_version: rowset.from,
        end_version: rowset.to,
        rows: rowset.rows,
        files: rowset.files.iter().map(file).collect::<Result<_>>()?,
    })
}

/// The files to upload, grouped into packs of about `target` bytes. The largest come first, so that concurrent uploads
/// finish together.
pub(super) fn packs(sources: &[Source], target: u64) -> Vec<Vec<FileAt>> {
    let mut by_turn: BTreeMap<Option<u64>, Vec<FileAt>> = BTreeMap::new();
    for (tablet, source) in sources.iter().enumerate() {
        for (rowset, record) in source.record.rowsets.iter().enumerate() {
            let at = |file| FileAt { tablet: tablet as u32, rowset: rowset as u32, file: file as u32 };
            let new = (0..record.files.len()).filter(|file| reuse::is_new(&record.files[*file]));
            by_turn.entry(source.turn).or_default().extend(new.map(at));
        }
    }
    let mut packs: Vec<Vec<FileAt>> = Vec::new();
    for files in by_turn.values() {
        let plan = PackPlan::new(files.iter().map(|at| record(sources, *at).length), target);
        packs.extend(plan.packs.iter().map(|pack| pack.iter().map(|index| files[*index]).collect()));
    }
    packs.sort_by_cached_key(|pack| Reverse(pack.iter().map(|at| record(sources, *at).length).sum::<u64>()));
    packs
}

pub(super) fn record(sources: &[Source], at: FileAt) -> &FileRecord {
    &sources[at.tablet as usize].record.rowsets[at.rowset as usize].files[at.file as usize]
}

pub(super) fn name(sources: &[Source], at: FileAt) -> (u64, String) {
    (sources[at.tablet as usize].record.tablet_id, record(sources, at).name.clone())
}

pub(super) fn pack_file(sources: &[Source], at: FileAt) -> Result<PackFile> {
    let record = record(sources, at);
    let path = sources[at.tablet as usize].snapshot.file_path(&record.name);
    Ok(PackFile { path, bytes: record.length, checksum: record.checksum()? })
}

/// The records as they will be once `packs` are stored, with each pack's digest in place of its id.
pub(super) fn planned_records(sources: &[Source], packs: &[Vec<FileAt>]) -> Result<Vec<TabletRecord>> {
    let mut records = Vec::from_iter(sources.iter().map(|source| source.record.clone()));
    for pack in packs {
        let files = pack.iter().map(|at| pack_file(sources, *at)).collect::<Result<Vec<PackFile>>>()?;
        let digest = Bytes::copy_from_slice(pack_digest(&files).as_bytes());
        for (at, entry) in pack.iter().zip(entries(&files)) {
            let file = &mut records[at.tablet as usize].rowsets[at.rowset as usize].files[at.file as usize];
            (file.pack, file.offset) = (digest.clone(), entry.offset);
        }
    }
    Ok(records)
}

pub(super) fn set_location(sources: &mut [Source], at: FileAt, pack: &PackId, offset: u64) {
    let record = &mut sources[at.tablet as usize].record.rowsets[at.rowset as usize].files[at.file as usize];
    record.pack = Bytes::copy_from_slice(pack.as_bytes());
    record.offset = offset;
}
