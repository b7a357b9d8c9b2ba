//! Finds and verifies the files that a restored tablet can reuse from other local tablets, its *donors*. Blocking.

use crate::tablet::layout::meta_file;
use crate::tablet::{DataFile, Disk, Pin, TabletMeta, TabletStore, checksum_mismatch, hash_file};
use crate::task::TaskContext;
use crate::transfer::{substitute, verified};
use coffer_stdx::Result;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

/// Maximum number of donors considered per tablet.
const MAX_DONORS: usize = 8;

/// A local tablet whose files a restore may reuse.
pub(super) struct Donor {
    disk: Arc<Disk>,
    meta: TabletMeta,
    /// The donor's files by hash, including those that compaction has replaced.
    by_hash: HashMap<String, DataFile>,
    /// Pins the donor's files. `None` for a bad tablet, whose files are reused only if the snapshot has the same hash.
    pin: Option<Pin>,
}

impl Donor {
    /// Open the tablets among the first [`MAX_DONORS`] of `ids` that are on this backend, healthy or bad.
    pub(super) fn open(store: &TabletStore, ids: &[u64]) -> Vec<Donor> {
        ids.iter()
            .take(MAX_DONORS)
            .filter_map(|id| Donor::healthy(store, *id).or_else(|| Donor::bad(store, *id)))
            .collect()
    }

    fn healthy(store: &TabletStore, id: u64) -> Option<Donor> {
        let tablet = store.tablet(id)?;
        let (meta, pin) = tablet.pin_current();
        let replaced = tablet.replaced_rowsets();
        let by_hash = by_hash(replaced.iter().flat_map(|rowset| &rowset.files).chain(meta.files()));
        Some(Donor { disk: tablet.disk().clone(), meta, by_hash, pin: Some(pin) })
    }

    fn bad(store: &TabletStore, id: u64) -> Option<Donor> {
        store.usable_disks().find_map(|disk| {
            let meta =
                TabletMeta::load(&meta_file(&disk.layout().tablet(id))).ok().filter(|meta| meta.tablet_id == id)?;
            Some(Donor { disk: disk.clone(), by_hash: by_hash(meta.files()), meta, pin: None })
        })
    }

    fn path(&self, file: &DataFile) -> PathBuf {
        self.disk.layout().tablet(self.meta.tablet_id).join(&file.name)
    }
}

fn by_hash<'a>(files: impl Iterator<Item = &'a DataFile>) -> HashMap<String, DataFile> {
    files.map(|file| (file.blake3.clone(), file.clone())).collect()
}

/// A verified file of a donor.
pub(super) struct LocalFile {
    pub(super) disk: Arc<Disk>,
    pub(super) path: PathBuf,
}

pub(super) struct Search<'a> {
    pub(super) ctx: &'a TaskContext,
    pub(super) donors: &'a [Donor],
    /// The id of the tablet that was backed up, if the snapshot is known to be an earlier state of this cluster.
    pub(super) original: Option<u64>,
    /// Whether this is a standby restore, which trusts the hashes cached in [`verified`] instead of rehashing files.
    pub(super) standby: bool,
}

impl Search<'_> {
    /// Returns a meta with the same rows as `meta` that uses as many local files as possible, and those files by name.
    pub(super) fn run(&self, mut meta: TabletMeta) -> Result<(TabletMeta, HashMap<String, LocalFile>)> {
        let mut found = HashMap::new();
        for donor in self.donors.iter().filter(|donor| donor.pin.is_some()) {
            let mut spans = substitute::spans(&meta, &donor.meta, self.original == Some(donor.meta.tablet_id));
            spans.retain(|span| {
                if span.replaced_files().any(|file| found.contains_key(&file.name)) {
                    return false;
                }
                let files = span.taken_files().map(|file| Some((file.name.clone(), self.verify(donor, file)?)));
                files.collect::<Option<Vec<_>>>().map(|files| found.extend(files)).is_some()
            });
            meta = substitute::apply(&meta, &spans);
        }
        for file in meta.files() {
            let equal = |donor: &Donor| {
                self.verify(donor, donor.by_hash.get(&file.blake3).filter(|own| own.bytes == file.bytes)?)
            };
            if !found.contains_key(&file.name) {
                found.extend(self.donors.iter().find_map(equal).map(|local| (file.name.clone(), local)));
            }
        }
        self.ctx.check()?;
        meta.check()?;
        Ok((meta, found))
    }

    /// The location of the donor's `file`, if its hash is correct. A mismatch marks the donor tablet bad.
    fn verify(&self, donor: &Donor, file: &DataFile) -> Option<LocalFile> {
        self.ctx.check().ok()?;
        let path = donor.path(file);
        let stat = std::fs::metadata(&path).ok()?;
        // A bad donor has a damaged file, so ignore hashes that an earlier restore cached.
        if !(self.standby && donor.pin.is_some() && verified::contains(&stat, file)) {
            if hash_file(&path).ok()? != file.blake3 {
                if let Some(pin) = &donor.pin {
                    self.ctx.store.mark_file_bad(pin.tablet(), &file.name, checksum_mismatch(&file.name).message());
                }
                return None;
            }
            if self.standby {
                verified::insert(&stat, file);
            }
        }
        Some(LocalFile { disk: donor.disk.clone(), path })
    }
}
