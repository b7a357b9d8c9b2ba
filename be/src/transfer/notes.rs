//! The files in which an upload task notes its work, in `snapshot/<job>/`. Blocking.
//!
//! | file | content |
//! |---|---|
//! | `part-<n>.json` | the result of the finished task |
//! | `part-<n>.packs` | the stored packs; see `checkpoint` |
//! | `part-<n>-<batch>.plan` | the files in each planned pack; see `uploaded` |
//! | `part-<n>.offer` | what interrupted backups have uploaded; see `offer` |

use crate::tablet::TabletStore;
use bytes::Bytes;
use coffer_repo::Checksum;
use coffer_stdx::{Error, Result};
use std::path::{Path, PathBuf};

pub(super) const PACKS: &str = "packs";
pub(super) const PLAN: &str = "plan";
pub(super) const OFFER: &str = "offer";
const CHECKSUM_BYTES: usize = 32;

/// The path of a task's result. Its other notes are beside that.
pub(super) fn result_path(store: &TabletStore, job: u64, part: u32) -> Result<PathBuf> {
    store.check_some_disk_works()?;
    let disk = store.usable_disks().next().ok_or_else(|| Error::unavailable("a data directory failed"))?;
    Ok(disk.layout().snapshot_job(job).join(format!("part-{part}.json")))
}

/// `content` followed by its BLAKE3.
pub(super) fn sealed(mut content: Vec<u8>) -> Vec<u8> {
    let checksum = Checksum::of(&content);
    content.extend_from_slice(checksum.as_bytes());
    content
}

/// The content of a [`sealed`] file; `None` if it is missing or damaged, which only costs an upload.
pub(super) fn read_sealed(path: &Path) -> Option<Bytes> {
    let mut content = Bytes::from(std::fs::read(path).ok()?);
    let checksum = content.split_off(content.len().checked_sub(CHECKSUM_BYTES)?);
    (Checksum::of(&content).as_bytes()[..] == checksum).then_some(content)
}
