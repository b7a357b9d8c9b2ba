//! A tablet that is in force: its description, replaced as a whole by each publish, and its files: where they are, and who
//! holds them.

use crate::sync;
use crate::tablet::disk::Disk;
use crate::tablet::history::{self, History, Replaced};
use crate::tablet::meta::{DataFile, Rowset, TabletMeta};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use std::collections::HashMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, RwLock};
use std::time::{Duration, Instant, SystemTime};

/// The BLAKE3 of a file, hexadecimal. Blocking.
pub(crate) fn hash_file(path: &Path) -> Result<String> {
    let hash = || -> Result<String> {
        let mut hasher = blake3::Hasher::new();
        hasher.update_reader(File::open(path)?)?;
        Ok(hasher.finalize().to_hex().to_string())
    };
    hash().context(|| format!("file {}", path.display()))
}

/// A file that does not have its checksum.
pub(crate) fn changed_bytes(name: &str) -> Error {
    Error::corrupt(format!("file {name} is corrupt: it does not match its checksum"))
}

/// A healthy tablet. Files of its description stay until compaction replaces them, then for a while, and as long as they
/// are pinned (see `history`).
#[derive(Debug)]
pub struct Tablet {
    id: u64,
    disk: Arc<Disk>,
    meta: RwLock<Arc<TabletMeta>>,
    history: Mutex<History>,
    /// Files that were compared with their checksums.
    verified: Mutex<HashMap<String, Verified>>,
}

/// When a file was compared with its checksum, and what it was like.
#[derive(Debug, Clone, Copy)]
struct Verified {
    at: Instant,
    modified: Option<SystemTime>,
}

/// A file that was compared with its checksum is read for so long before it is compared again.
const VERIFIED_FOR: Duration = Duration::from_secs(600);

impl Tablet {
    pub(crate) fn new(disk: Arc<Disk>, meta: TabletMeta) -> Tablet {
        Tablet::with_history(disk, meta, History::default())
    }

    /// A tablet that was here before the process began.
    pub(crate) fn reopened(disk: Arc<Disk>, meta: TabletMeta) -> Tablet {
        let replaced = history::read(&disk.layout().tablet(meta.tablet_id), &meta);
        Tablet::with_history(disk, meta, History::new(replaced))
    }

    fn with_history(disk: Arc<Disk>, meta: TabletMeta, history: History) -> Tablet {
        let (id, meta) = (meta.tablet_id, RwLock::new(Arc::new(meta)));
        Tablet { id, disk, meta, history: Mutex::new(history), verified: Mutex::default() }
    }

    /// Its id.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The data directory it lies in.
    pub fn disk(&self) -> &Arc<Disk> {
        &self.disk
    }

    /// Its directory.
    pub fn dir(&self) -> PathBuf {
        self.disk.layout().tablet(self.id)
    }

    /// The path of one of its files.
    pub fn file_path(&self, name: &str) -> PathBuf {
        self.dir().join(name)
    }

    /// Whether a file has the bytes that were written: NotFound or Corrupt when not, any other error when it cannot be
    /// told. Blocking.
    pub fn verify(&self, file: &DataFile) -> Result<()> {
        if hash_file(&self.file_path(&file.name))? == file.blake3 {
            return Ok(());
        }
        Err(changed_bytes(&file.name))
    }

    /// Open a file for reading. One that nobody compared with its checksum lately, or that was touched since, is compared
    /// first: the format of the file does not notice every changed bit. Errors as of [`Tablet::verify`]. Blocking.
    pub fn open_verified(&self, file: &DataFile) -> Result<File> {
        let (opened, verified) = self.open_unverified(file)?;
        if !verified {
            let modified = opened.metadata().ok().and_then(|found| found.modified().ok());
            self.verify(file)?;
            sync::lock(&self.verified).insert(file.name.clone(), Verified { at: Instant::now(), modified });
        }
        Ok(opened)
    }

    /// Open a file for a look at its end, and whether it was compared with its checksum lately. Blocking.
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

    /// The description in force.
    pub fn meta(&self) -> Arc<TabletMeta> {
        sync::read(&self.meta).clone()
    }

    /// Conflict when the tablet is not of this table and partition: somebody else's rows bear the id.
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

    /// Put a description in force that is already durable.
    pub(crate) fn replace(&self, meta: TabletMeta) {
        *sync::write(&self.meta) = Arc::new(meta);
    }
}

/// Files that somebody reads: they stay until this is dropped.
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
    /// The tablet at exactly `version`, of rowsets that `may` accepts, and its files held. Conflict when the tablet is
    /// behind, or the version was merged away.
    pub(crate) fn pinned(self: &Arc<Self>, version: u64, may: impl Fn(&Rowset) -> bool) -> Result<(TabletMeta, Pin)> {
        let mut history = sync::lock(&self.history);
        let meta = self.meta().at_with(version, &history.rowsets(), may)?;
        let files = history.pin(&meta);
        Ok((meta, Pin { tablet: Arc::clone(self), files }))
    }

    /// The description in force, and its files held.
    pub(crate) fn hold(self: &Arc<Self>) -> (TabletMeta, Pin) {
        let mut history = sync::lock(&self.history);
        let meta = (*self.meta()).clone();
        let files = history.pin(&meta);
        (meta, Pin { tablet: Arc::clone(self), files })
    }

    /// The rowsets that compaction replaced and that are still kept.
    pub(crate) fn replaced_rowsets(&self) -> Vec<Rowset> {
        sync::lock(&self.history).rowsets()
    }

    /// A file of the tablet, also of a replaced rowset.
    pub(crate) fn find_file(&self, name: &str) -> Option<DataFile> {
        let history = sync::lock(&self.history);
        let mut old = history.replaced.iter().flat_map(|replaced| &replaced.rowset.files);
        self.meta().files().find(|file| file.name == name).or_else(|| old.find(|file| file.name == name)).cloned()
    }

    /// Whether a file is in force.
    pub(crate) fn has_file(&self, name: &str) -> bool {
        self.meta().files().any(|file| file.name == name)
    }

    /// Leave out DELETEs that no rowset is older than, of those in `meta`, those about to be replaced, and those kept.
    pub(crate) fn forget_deletes(&self, meta: &mut TabletMeta, replaced: &[Rowset]) {
        let history = sync::lock(&self.history);
        let kept = history.replaced.iter().map(|replaced| &replaced.rowset);
        let full = meta.rowsets.iter().chain(replaced).chain(kept).filter(|rowset| !rowset.files.is_empty());
        let oldest = full.map(|rowset| rowset.to).min().unwrap_or(u64::MAX);
        meta.deletes.retain(|delete| delete.version > oldest);
    }

    /// Note that these rowsets are being replaced; before the meta that does it.
    pub(crate) fn begin_replacing(&self, rowsets: &[Rowset]) -> Result<()> {
        let mut all = sync::lock(&self.history).replaced.clone();
        let since_ms = self.disk().trash_now();
        all.extend(rowsets.iter().map(|rowset| Replaced { rowset: rowset.clone(), since_ms }));
        history::write(&self.dir(), &all)
    }

    /// A durable meta replaces these rowsets.
    pub(crate) fn finish_replacing(&self, rowsets: Vec<Rowset>, meta: TabletMeta) {
        let since_ms = self.disk().trash_now();
        let mut history = sync::lock(&self.history);
        history.replaced.extend(rowsets.into_iter().map(|rowset| Replaced { rowset, since_ms }));
        self.replace(meta);
    }

    /// Remove what was replaced at least `keep` ago and is read by nobody. Returns how many rowsets went. Nobody may replace
    /// rowsets meanwhile.
    pub(crate) fn forget_replaced(&self, keep: Duration) -> Result<usize> {
        let now = self.disk().trash_now();
        let mut history = sync::lock(&self.history);
        let held = |replaced: &Replaced| {
            // A time of the future is that of a clock that was lost.
            let young = replaced.since_ms <= now && now - replaced.since_ms < keep.as_millis() as u64;
            young || history.is_pinned(&replaced.rowset)
        };
        let (kept, gone): (Vec<Replaced>, Vec<Replaced>) = history.replaced.iter().cloned().partition(held);
        if gone.is_empty() {
            return Ok(0);
        }
        history::write(&self.dir(), &kept)?;
        history.replaced = kept;
        drop(history);
        for file in gone.iter().flat_map(|replaced| &replaced.rowset.files) {
            sync::lock(&self.verified).remove(&file.name);
            fsx::remove(&self.file_path(&file.name))?;
        }
        Ok(gone.len())
    }

    /// Whether anything replaced is kept.
    pub(crate) fn has_replaced(&self) -> bool {
        !sync::lock(&self.history).replaced.is_empty()
    }
}
