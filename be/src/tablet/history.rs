//! Tracks a tablet's rowsets that compaction replaced, and the files that readers have pinned.
//!
//! A replaced rowset is kept for a grace period, so that a pinned version or a scan that began on another replica can
//! still be read, and after that while time travel or an archive needs it. The file `replaced` next to the meta lists
//! them. It is appended to before the meta that replaces the rowsets is written, and rewritten only once most entries
//! are outdated. Entries with active or missing files are ignored on reading.

use crate::tablet::layout::replaced_file;
use crate::tablet::meta::{self, Rowset, TabletMeta};
use std::time::Duration;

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

impl Replaced {
    /// An entry for a rowset that was never active on this replica.
    pub(super) fn without_grace(rowset: Rowset) -> Replaced {
        Replaced { rowset, since_ms: u64::MAX }
    }

    /// A time in the future, as after the loss of the disk's `trash_clock` file, counts as expired.
    pub(super) fn is_in_grace(&self, keep: Duration, now_ms: u64) -> bool {
        now_ms.checked_sub(self.since_ms).is_some_and(|age_ms| u128::from(age_ms) < keep.as_millis())
    }
}

#[derive(Debug, Default)]
pub(crate) struct History {
    pub(super) replaced: Vec<Replaced>,
    /// The number of entries in the file; `None` if it must be rewritten before the next append.
    pub(super) stored: Option<usize>,
    /// Number of readers per file.
    pins: HashMap<String, usize>,
}

impl History {
    pub(crate) fn new(replaced: Vec<Replaced>) -> History {
        History { replaced, stored: None, pins: HashMap::new() }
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

/// Read a tablet's replaced rowsets, omitting any with active or missing files. The list ends at the first damage.
pub(crate) fn read(dir: &Path, meta: &TabletMeta) -> Vec<Replaced> {
    let Ok(bytes) = fs::read(replaced_file(dir)) else { return Vec::new() };
    let lists = meta::frames(&bytes).map_while(|frame| meta::decode::<Vec<Replaced>>(frame).ok());
    let (mut found, mut seen): (Vec<Replaced>, _) = (lists.flatten().collect(), HashSet::new());
    // A failed merge leaves an entry that its retry repeats with a later time.
    found.reverse();
    found.retain(|Replaced { rowset, .. }| {
        seen.insert((rowset.from, rowset.to, rowset.files.first().map(|file| file.name.clone())))
    });
    found.reverse();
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
    fsx::write_durably(&path, &meta::encode(&replaced)?)
}

pub(super) fn append(dir: &Path, replaced: &[Replaced]) -> Result<()> {
    fsx::append_durably(&replaced_file(dir), &meta::encode(&replaced)?)
}
