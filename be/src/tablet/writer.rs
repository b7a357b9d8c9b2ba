//! Writes the rows of one load to disk; `staging` describes what happens to them afterwards.

use crate::limits::MAX_ROWSETS;
use crate::tablet::meta::DataFile;
use crate::tablet::staging::{StagedLoad, StagedTablet, remove_all, write_manifests};
use crate::tablet::store::TabletStore;
use crate::throttle::UserWork;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use std::path::PathBuf;
use std::sync::Arc;

/// Writes the rows of one load. Dropped before [`LoadWriter::finish`], it removes what it wrote.
#[derive(Debug)]
pub struct LoadWriter {
    store: Arc<TabletStore>,
    transaction: u64,
    load: StagedLoad,
    finished: bool,
}

impl LoadWriter {
    /// Begin writing; fails with `Conflict` if the transaction already has rows on this backend.
    pub fn begin(store: &Arc<TabletStore>, transaction: u64) -> Result<LoadWriter> {
        store.staging().begin(transaction)?;
        Ok(LoadWriter { store: store.clone(), transaction, load: StagedLoad::new(), finished: false })
    }

    /// The directory for the next file of a tablet. Each call checks for `NoSpace`, because a load may exceed the free
    /// space.
    pub fn dir(&mut self, tablet: u64) -> Result<PathBuf> {
        if !self.load.contains_key(&tablet) {
            self.check_rowsets(tablet)?;
            let disk = self.store.disk_of(tablet)?;
            let dir = disk.layout().staged_tablet(self.transaction, tablet);
            std::fs::create_dir_all(&dir).context(|| format!("create {}", dir.display()))?;
            self.load.insert(tablet, StagedTablet { disk, files: Vec::new() });
        }
        let disk = &self.load[&tablet].disk;
        disk.check_room()?;
        Ok(disk.layout().staged_tablet(self.transaction, tablet))
    }

    /// Removes kept downloads from the load's disks until each has room for `bytes`.
    pub(crate) fn make_room(&self, bytes: u64) {
        self.load.values().for_each(|tablet| tablet.disk.make_room(bytes));
    }

    /// Fail if the tablet has too many rowsets, as loads that outpace compaction slow down every read. Restored rowsets
    /// are exempt: a standby cannot compact before its first load, and the archive gives one for each commit.
    fn check_rowsets(&self, tablet: u64) -> Result<()> {
        let meta = self.store.tablet(tablet).map(|tablet| tablet.meta());
        let count = meta.map_or(0, |meta| {
            let restored = meta.provenance.as_ref().map_or(0, |provenance| provenance.version);
            meta.rowsets
                .len()
                .saturating_sub(meta.rowsets.partition_point(|rowset| rowset.to <= restored).max(meta.boundaries.len()))
        });
        if count < MAX_ROWSETS {
            return Ok(());
        }
        Err(Error::limit(format!(
            "tablet {tablet} has {count} rowsets that wait to be merged, {MAX_ROWSETS} are allowed: load fewer and larger \
             batches, or raise compaction_mib_s and compaction_workers"
        )))
    }

    /// Record a file that was written to the tablet's directory.
    pub fn add(&mut self, tablet: u64, file: DataFile) {
        if let Some(staged) = self.load.get_mut(&tablet) {
            staged.files.push(file);
        }
    }

    /// Make the load durable. Returns `(tablet id, rows, bytes)` for each tablet.
    pub fn finish(mut self) -> Result<Vec<(u64, u64, u64)>> {
        let _serving = UserWork::begin();
        write_manifests(self.transaction, &self.load)?;
        let count = |staged: &StagedTablet| {
            staged.files.iter().fold((0, 0), |(rows, bytes), file| (rows + file.rows, bytes + file.bytes))
        };
        let written = self.load.iter().map(|(tablet, staged)| {
            let (rows, bytes) = count(staged);
            (*tablet, rows, bytes)
        });
        let written = written.collect();
        self.finished = true;
        Ok(written)
    }
}

impl Drop for LoadWriter {
    fn drop(&mut self) {
        let load = std::mem::take(&mut self.load);
        if self.finished {
            self.store.staging().end(self.transaction, Some(load));
            return;
        }
        let gone: Vec<PathBuf> =
            load.values().map(|staged| staged.disk.layout().staged_load(self.transaction)).collect();
        remove_all(&gone);
        self.store.staging().end(self.transaction, None);
    }
}
