//! Tracks a tablet's rowsets that compaction replaced, and the files that readers have pinned.
//!
//! A replaced rowset is kept for a grace period, so that a previously pinned version, or a scan that began on another
//! replica, can still be read. The list is in the file `replaced` next to the meta. It is written before the meta that
//! replaces the rowsets, and shortened before their files are removed. A crash therefore leaves either entries that are
//! still active (ignored on reading) or unlisted files (removed when the store opens). Losing the list only loses the
//! grace period.

use crate::tablet::layout::replaced_file;
use crate::tablet::meta::{self, Rowset, TabletMeta};
use coffer_stdx::error::Context;
use coffer_stdx::{Result, fsx};
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::Path;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Replaced {
    pub(crate) rowset: Rowset,
    /// When the rowset was replaced, in milliseconds on the clock of `Disk::trash_now`.
    pub(crate) since_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    pub(super) replaced: Vec<Replaced>,
    /// Number of readers per file.
    pins: HashMap<String, usize>,
}

impl History {
    pub(crate) fn new(replaced: Vec<Replaced>) -> History {
        History { replaced, pins: HashMap::new() }
    }

    /// Pin the files of `meta`. Returns the list to pass to [`History::unpin`].
    pub(super) fn pin(&mut self, meta: &TabletMeta) -> Vec<String> {
        let files: Vec<String> = meta.files().map(|file| file.name.clone()).collect();
        for file in &files {
            *self.pins.entry(file.clone()).or_default() += 1;
        }
        files
    }

    pub(super) fn unpin(&mut self, files: &[String]) {
        for file in files {
            if let Some(count) = self.pins.get_mut(file) {
                *count -= 1;
                if *count == 0 {
                    self.pins.remove(file);
                }
            }
        }
    }

    pub(super) fn is_pinned(&self, rowset: &Rowset) -> bool {
        rowset.files.iter().any(|file| self.pins.contains_key(&file.name))
    }

    pub(super) fn rowsets(&self) -> Vec<Rowset> {
        self.replaced.iter().map(|replaced| replaced.rowset.clone()).collect()
    }
}

/// Read a tablet's replaced rowsets, omitting any with active or missing files. An unreadable list counts as empty.
pub(crate) fn read(dir: &Path, meta: &TabletMeta) -> Vec<Replaced> {
    let Ok(bytes) = fs::read(replaced_file(dir)) else { return Vec::new() };
    let mut found: Vec<Replaced> = meta::decode(&bytes).unwrap_or_default();
    let in_force: HashSet<&str> = meta.files().map(|file| file.name.as_str()).collect();
    found.retain(|replaced| {
        let mut files = replaced.rowset.files.iter();
        files.all(|file| !in_force.contains(file.name.as_str()) && dir.join(&file.name).exists())
    });
    found
}

pub(super) fn write(dir: &Path, replaced: &[Replaced]) -> Result<()> {
    let path = replaced_file(dir);
    if replaced.is_empty() {
        return fsx::remove(&path);
    }
    let tmp = path.with_extension(fsx::TMP_SUFFIX);
    if let Err(error) = fs::write(&tmp, meta::encode(&replaced)?) {
        // Remove the partial file, which would waste space on a full disk.
        let _ = fs::remove_file(&tmp);
        return Err(error).context(|| format!("write {}", tmp.display()));
    }
    fsx::rename(&tmp, &path)
}
