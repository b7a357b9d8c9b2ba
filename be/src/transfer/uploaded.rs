//! Tells the next backup what an unfinished upload task has stored. Blocking.
//!
//! Before a batch is sent, its records are written to a plan file, with the digest of a pack's content in place of its id. The
//! task's checkpoint has the id of each digest that was stored. A plan is not synced: losing it only costs an upload.

use crate::tablet::TabletStore;
use crate::transfer::{checkpoint, notes};
use bytes::{Buf, Bytes};
use coffer_repo::{Checksum, TabletRecord};
use coffer_stdx::error::Context;
use coffer_stdx::{Result, fsx};
use prost::Message;
use std::path::{Path, PathBuf};

fn plan_path(result: &Path, batch: usize) -> PathBuf {
    let part = result.file_stem().unwrap_or_default().to_string_lossy();
    result.with_file_name(format!("{part}-{batch}.{}", notes::PLAN))
}

/// Writes the plan of a batch whose packs have the target size `pack_bytes`. `result` is the task's [`notes::result_path`].
pub(super) fn write_plan(result: &Path, batch: usize, pack_bytes: u64, records: &[TabletRecord]) {
    let mut content = pack_bytes.to_le_bytes().to_vec();
    records.iter().for_each(|record| content.extend(record.encode_length_delimited_to_vec()));
    if let Err(error) = std::fs::write(plan_path(result, batch), notes::sealed(content)) {
        tracing::warn!(%error, "an upload's plan is not noted: should this backup fail, the next one sends it again");
    }
}

/// The pack size of an earlier attempt. With another one, its checkpoint would match no pack.
pub(super) fn planned_pack_bytes(result: &Path) -> Option<u64> {
    notes::read_sealed(&plan_path(result, 0))?.try_get_u64_le().ok()
}

/// The entries of a job's directories.
fn entries(store: &TabletStore, job: u64) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for dir in store.usable_disks().map(|disk| disk.layout().snapshot_job(job)).filter(|dir| dir.is_dir()) {
        let listed = std::fs::read_dir(&dir).and_then(|all| all.map(|entry| Ok(entry?.path())).collect());
        paths.extend::<Vec<PathBuf>>(listed.context(|| format!("list {}", dir.display()))?);
    }
    paths.sort();
    Ok(paths)
}

fn part_of_plan(path: &Path) -> Option<u32> {
    let name = path.file_name()?.to_str()?.strip_suffix(notes::PLAN)?;
    name.strip_prefix("part-")?.split_once('-')?.0.parse().ok()
}

/// The plan files of the job's tasks that are not `finished`.
pub(crate) fn plans(store: &TabletStore, job: u64, finished: &[u32]) -> Result<Vec<PathBuf>> {
    let mut paths = entries(store, job)?;
    paths.retain(|path| part_of_plan(path).is_some_and(|part| !finished.contains(&part)));
    Ok(paths)
}

/// The encoded records of a plan. Files that were not stored have no pack.
pub(crate) fn records(plan: &Path) -> Vec<Bytes> {
    let Some((part, mut content)) = part_of_plan(plan).zip(notes::read_sealed(plan)) else { return Vec::new() };
    let stored = checkpoint::stored_packs(&plan.with_file_name(format!("part-{part}.{}", notes::PACKS)));
    let mut records = Vec::new();
    let is_whole = content.try_get_u64_le().is_ok();
    while is_whole
        && content.has_remaining()
        && let Ok(mut record) = TabletRecord::decode_length_delimited(&mut content)
    {
        for file in record.rowsets.iter_mut().flat_map(|rowset| &mut rowset.files) {
            if let Ok(digest) = <[u8; 32]>::try_from(&file.pack[..]) {
                let pack = stored.get(&Checksum::from(digest));
                file.pack = pack.map(|pack| Bytes::copy_from_slice(pack.as_bytes())).unwrap_or_default();
            }
        }
        if record.files().any(|file| !file.pack.is_empty()) {
            records.push(record.encode_to_vec().into());
        }
    }
    records
}

/// Removes all that an ended backup has on this backend, its hard links above all, except its plans and checkpoints.
pub(crate) fn suspend(store: &TabletStore, job: u64) -> Result<()> {
    let is_note = |path: &PathBuf| path.extension().is_some_and(|kind| kind == notes::PLAN || kind == notes::PACKS);
    entries(store, job)?.iter().filter(|path| !is_note(path)).try_for_each(|path| fsx::remove(path))
}
