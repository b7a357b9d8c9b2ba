//! An active tablet: its meta, which each publish replaces as a whole, and the paths and pins of its files.

use crate::sync;
use crate::tablet::disk::Disk;
use crate::tablet::history::{self, History, Replaced};
use crate::tablet::layout::meta_file;
use crate::tablet::meta::{DataFile, Rowset, TabletMeta};
use crate::tablet::past;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use std::collections::HashMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, RwLock};
use std::time::{Duration, SystemTime};
use tokio::time::Instant;

/// The BLAKE3 of a file, hexadecimal. Blocking.
pub(crate) fn hash_file(path: &Path) -> Result<String> {
    let hash = || -> Result<String> {
        let mut hasher = blake3::Hasher::new();
        hasher.update_reader(File::open(path)?)?;
        Ok(hasher.finalize().to_hex().to_string())
    };
    hash().context(|| format!("file {}", path.display()))
}

pub(crate) fn checksum_mismatch(name: &str) -> Error {
    Error::corrupt(format!("file {name} is corrupt: it does not match its checksum"))
}

/// A healthy tablet. Its files stay until compaction replaces them, then for a grace period and as long as they are
/// pinned (see `history`).
#[derive(Debug)]
pub struct Tablet {
    id: u64,
    disk: Arc<Disk>,
    meta: RwLock<Arc<TabletMeta>>,
    history: Mutex<History>,
    /// Files whose checksums were verified, by name.
    verified: Mutex<HashMap<String, Verified>>,
}

/// When a file's checksum was verified, and its modification time then.
#[derive(Debug, Clone, Copy)]
struct Verified {
    at: Instant,
    modified: Option<SystemTime>,
}

/// How long a verified checksum is trusted before the file is verified again.
const VERIFIED_FOR: Duration = Duration::from_secs(600);

impl Tablet {
    pub(crate) fn new(disk: Arc<Disk>, meta: TabletMeta) -> Tablet {
        Tablet::with_history(disk, meta, History::default())
    }

    /// Reopen a tablet that was on disk at startup, with its replaced rowsets.
    pub(crate) fn reopened(disk: Arc<Disk>, meta: TabletMeta) -> Tablet {
        let replaced = history::read(&disk.layout().tablet(meta.tablet_id), &meta);
        Tablet::with_history(disk, meta, History::new(replaced))
    }

    fn with_history(disk: Arc<Disk>, meta: TabletMeta, history: History) -> Tablet {
        let (id, meta) = (meta.tablet_id, RwLock::new(Arc::new(meta)));
        Tablet { id, disk, meta, history: Mutex::new(history), verified: Mutex::default() }
    }

    pub fn id(&self) -> u64 {
        self.id
    }

    pub fn disk(&self) -> &Arc<Disk> {
        &self.disk
    }

    pub fn dir(&self) -> PathBuf {
        self.disk.layout().tablet(self.id)
    }

    pub fn file_path(&self, name: &str) -> PathBuf {
        self.dir().join(name)
    }

    /// Verify a file's checksum. `NotFound` or `Corrupt` means that it is missing or damaged; other errors are
    /// inconclusive. Blocking.
    pub fn verify(&self, file: &DataFile) -> Result<()> {
        if hash_file(&self.file_path(&file.name))? == file.blake3 {
            return Ok(());
        }
        Err(checksum_mismatch(&file.name))
    }

    /// Open a file for reading. Its checksum is verified first unless that was done recently and the file is
    /// unmodified, because Parquet does not detect every flipped bit. Fails like [`Tablet::verify`]. Blocking.
    pub fn open_verified(&self, file: &DataFile) -> Result<File> {
        let (opened, verified) = self.open_unverified(file)?;
        if !verified {
            let modified = opened.metadata().ok().and_then(|found| found.modified().ok());
            self.verify(file)?;
            sync::lock(&self.verified).insert(file.name.clone(), Verified { at: Instant::now(), modified });
        }
        Ok(opened)
    }

    /// Open a file without verifying it, to read its footer. Also returns whether it was verified recently. Blocking.
    pub(crate) fn open_unverified(&self, file: &DataFile) -> Result<(File, bool)> {
        let path = self.file_path(&file.name);
        let open = || -> Result<(File, Option<SystemTime>)> {
            let opened = File::open(&path)?;
            let modified = opened.metadata()?.modified().ok();
            Ok((opened, modified))
        };
        let (opened, modified) = open().context(|| format!("file {}", path.display()))?;
        let known = sync::lock(&self.verified).get(&file.name).copied();
        let verified = known.is_some_and(|known| known.modified == modified && known.at.elapsed() < VERIFIED_FOR);
        Ok((opened, verified))
    }

    pub fn meta(&self) -> Arc<TabletMeta> {
        sync::read(&self.meta).clone()
    }

    /// Fails with `Conflict` if the tablet with this id belongs to another table or partition.
    pub(crate) fn check_owner(&self, table: u64, partition: u64) -> Result<()> {
        let meta = self.meta();
        if (meta.table_id, meta.partition_id) == (table, partition) {
            return Ok(());
        }
        Err(Error::conflict(format!(
            "tablet {} at {} belongs to partition {} of table {}, not to partition {partition} of table {table}",
            self.id,
            self.dir().display(),
            meta.partition_id,
            meta.table_id
        )))
    }

    /// Make `meta` current. It must already be durable.
    pub(crate) fn replace(&self, meta: TabletMeta) {
        *sync::write(&self.meta) = Arc::new(meta);
    }
}

/// A guard that keeps a reader's files from being removed.
#[derive(Debug)]
pub(crate) struct Pin {
    tablet: Arc<Tablet>,
    files: Vec<String>,
}

impl Pin {
    pub(crate) fn tablet(&self) -> &Arc<Tablet> {
        &self.tablet
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        sync::lock(&self.tablet.history).unpin(&self.files);
    }
}

impl Tablet {
    /// The meta at exactly `version`, built from rowsets that the predicate `may` accepts, with its files pinned. Fails
    /// with `Conflict` if the tablet has not reached `version` or compaction merged that version away.
    pub(crate) fn pinned(self: &Arc<Self>, version: u64, may: impl Fn(&Rowset) -> bool) -> Result<(TabletMeta, Pin)> {
        let mut history = sync::lock(&self.history);
        let current = self.meta();
        let meta =
            current.at_with(version, &[], &may).or_else(|_| current.at_with(version, &history.rowsets(), &may))?;
        let files = history.pin(&meta);
        Ok((meta, Pin { tablet: Arc::clone(self), files }))
    }

    /// The result of [`past::commits`], with its files pinned.
    pub(crate) fn pin_commits(self: &Arc<Self>, first: u64, last: u64, is_whole: bool) -> Result<(TabletMeta, Pin)> {
        let mut history = sync::lock(&self.history);
        let meta = past::commits(&self.meta(), &history.rowsets(), first, last, is_whole)?;
        let files = history.pin(&meta);
        Ok((meta, Pin { tablet: Arc::clone(self), files }))
    }

    /// The meta and the replaced rowsets at one moment, so that the meta has every DELETE that applies to them.
    pub(crate) fn with_replaced(&self) -> (Arc<TabletMeta>, Vec<Rowset>) {
        let history = sync::lock(&self.history);
        (self.meta(), history.rowsets())
    }

    /// The current meta, with its files pinned.
    pub(crate) fn pin_current(self: &Arc<Self>) -> (TabletMeta, Pin) {
        let mut history = sync::lock(&self.history);
        let meta = (*self.meta()).clone();
        let files = history.pin(&meta);
        (meta, Pin { tablet: Arc::clone(self), files })
    }

    /// The rowsets that compaction replaced and that are still kept.
    pub(crate) fn replaced_rowsets(&self) -> Vec<Rowset> {
        sync::lock(&self.history).rowsets()
    }

    /// Find a file by name, in the current or the replaced rowsets.
    pub(crate) fn find_file(&self, name: &str) -> Option<DataFile> {
        let history = sync::lock(&self.history);
        let mut old = history.replaced.iter().flat_map(|replaced| &replaced.rowset.files);
        self.meta().files().find(|file| file.name == name).or_else(|| old.find(|file| file.name == name)).cloned()
    }

    pub(crate) fn has_file(&self, name: &str) -> bool {
        self.meta().files().any(|file| file.name == name)
    }

    /// Remove the DELETEs that no longer apply to any rowset in `meta`, in `replaced` or in the retained history.
    pub(crate) fn forget_deletes(&self, meta: &mut TabletMeta, replaced: &[Rowset]) {
        let history = sync::lock(&self.history);
        let kept = history.replaced.iter().map(|replaced| &replaced.rowset);
        let full = meta.rowsets.iter().chain(replaced).chain(kept).filter(|rowset| !rowset.files.is_empty());
        let oldest = full.map(|rowset| rowset.to).min().unwrap_or(u64::MAX);
        meta.deletes.retain(|delete| delete.version > oldest);
    }

    /// Like [`Tablet::forget_deletes`] for the stored meta, because conditions may hold erased values. The caller must
    /// prevent concurrent changes of the meta.
    pub(crate) fn erase_spent_deletes(&self) -> Result<()> {
        let current = self.meta();
        if current.deletes.is_empty() {
            return Ok(());
        }
        let mut meta = (*current).clone();
        self.forget_deletes(&mut meta, &[]);
        if meta.deletes.len() < current.deletes.len() {
            fsx::write_durably(&meta_file(&self.dir()), &meta.encode()?)?;
            self.replace(meta);
        }
        Ok(())
    }

    /// Record on disk that these rowsets are being replaced. Call this before writing the new meta.
    pub(crate) fn begin_replacing(&self, rowsets: &[Rowset]) -> Result<()> {
        let since_ms = self.disk().trash_now();
        self.store_replaced(
            &rowsets.iter().map(|rowset| Replaced { rowset: rowset.clone(), since_ms }).collect::<Vec<_>>(),
        )
    }

    /// Adds entries to the list on disk. The caller must prevent concurrent rowset replacement.
    fn store_replaced(&self, more: &[Replaced]) -> Result<()> {
        let stored = sync::lock(&self.history).stored.take();
        let count = if let Some(count) = stored {
            history::append(&self.dir(), more)?;
            count + more.len()
        } else {
            let all = [&sync::lock(&self.history).replaced, more].concat();
            history::write(&self.dir(), &all)?;
            all.len()
        };
        sync::lock(&self.history).stored = Some(count);
        Ok(())
    }

    /// Adds the merge of some replaced rowsets. The caller must prevent concurrent rowset replacement.
    pub(crate) fn add_replaced(&self, rowset: Rowset) -> Result<()> {
        let entry = Replaced::without_grace(rowset);
        self.store_replaced(std::slice::from_ref(&entry))?;
        sync::lock(&self.history).replaced.push(entry);
        Ok(())
    }

    /// Switch to the durable `meta` and move the `rowsets` that it replaces to the history.
    pub(crate) fn finish_replacing(&self, rowsets: Vec<Rowset>, meta: TabletMeta) {
        let since_ms = self.disk().trash_now();
        let mut history = sync::lock(&self.history);
        history.replaced.extend(rowsets.into_iter().map(|rowset| Replaced { rowset, since_ms }));
        self.replace(meta);
    }

    /// Removes the unpinned rowsets that were replaced at least `keep` ago and that no version from `floor` on needs.
    /// Returns their number. The caller must prevent concurrent rowset replacement.
    pub(crate) fn forget_replaced(&self, keep: Duration, floor: u64) -> Result<usize> {
        let now_ms = self.disk().trash_now();
        let mut history = sync::lock(&self.history);
        let is_needed = past::needed(&self.meta(), &history.rowsets(), floor);
        let all = std::mem::take(&mut history.replaced).into_iter();
        let (kept, gone): (Vec<_>, Vec<_>) = all
            .partition(|one| one.is_in_grace(keep, now_ms) || history.is_pinned(&one.rowset) || is_needed(&one.rowset));
        history.replaced = kept;
        if gone.is_empty() {
            return Ok(0);
        }
        // If a file cannot be removed, its entry must leave the list before the meta forgets its DELETEs.
        let stored = history.stored.take().filter(|count| *count <= 2 * history.replaced.len());
        drop(history);
        for file in gone.iter().flat_map(|replaced| &replaced.rowset.files) {
            sync::lock(&self.verified).remove(&file.name);
            fsx::remove(&self.file_path(&file.name))?;
        }
        match stored {
            Some(_) => sync::lock(&self.history).stored = stored,
            None => self.store_replaced(&[])?,
        }
        Ok(gone.len())
    }

    /// The size of the rowsets that were replaced at least `keep` ago; `None` if there are none.
    pub(crate) fn history_bytes(&self, keep: Duration) -> Option<u64> {
        let (now_ms, history) = (self.disk().trash_now(), sync::lock(&self.history));
        let old = history.replaced.iter().filter(|one| !one.is_in_grace(keep, now_ms));
        old.map(|one| one.rowset.files.iter().map(|file| file.bytes).sum()).reduce(|sum, bytes| sum + bytes)
    }
}
