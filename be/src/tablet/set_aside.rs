//! Handles replicas that disagree with recovered metadata. They move to `set_aside/<folder>/<tablet>`, where only the
//! operator deletes them. The versions that agree are put back in service through hard links.
//!
//! Each step is a rename. After a crash the tablet is in service, set aside, or both, and the leader plans again from
//! there.

use crate::sync;
use crate::tablet::disk::{Disk, id_entries};
use crate::tablet::layout::{BAD, meta_file};
use crate::tablet::meta::{DataFile, FIRST_VERSION, Rowset, TabletMeta};
use crate::tablet::store::TabletStore;
use crate::tablet::trash::newest_trashed;
use crate::tablet::{extra, history};
use coffer_rowset::{Directory, columns_of, has_wider_column, tombstone};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result, fsx};
use coffer_table::Schema;
use coffer_table::condition::TOMBSTONE_COLUMN;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

#[derive(Debug)]
pub(crate) struct SetAside {
    pub(crate) dir: PathBuf,
    pub(crate) meta: TabletMeta,
    pub(crate) replaced: Vec<Rowset>,
}

impl SetAside {
    pub(crate) fn open(disk: &Disk, folder: u64, tablet: u64) -> Result<SetAside> {
        let dir = disk.layout().set_aside_tablet(folder, tablet);
        let meta = TabletMeta::load(&meta_file(&dir))?;
        let replaced = history::read(&dir, &meta).into_iter().map(|replaced| replaced.rowset).collect();
        Ok(SetAside { dir, meta, replaced })
    }

    /// The folder and tablet id of each set-aside tablet on a disk.
    pub(crate) fn list(disk: &Disk) -> Result<Vec<(u64, u64)>> {
        let root = disk.layout().set_aside();
        let mut found = Vec::new();
        for folder in if root.exists() { id_entries(&root)? } else { Vec::new() } {
            found.extend(id_entries(&root.join(folder.to_string()))?.into_iter().map(|tablet| (folder, tablet)));
        }
        Ok(found)
    }

    /// The tablet's meta at `version`, under the catalog's `schema`. `None` if compaction merged that version away, or
    /// if the version needs a file that is missing or damaged, or a file or DELETE that does not fit `schema`.
    pub(crate) fn meta_at(&self, version: u64, schema: &Schema) -> Option<TabletMeta> {
        let same_schema = self.meta.schema == *schema;
        let bad = fs::read_to_string(self.dir.join(BAD)).unwrap_or_default();
        let usable = |rowset: &Rowset| {
            let is_there = |file: &DataFile| file.name != bad && self.dir.join(&file.name).exists();
            rowset
                .files
                .iter()
                .all(|file| is_there(file) && (same_schema || self.fits(file, rowset.from < rowset.to, schema)))
        };
        let meta = self.meta.at_with(version, &self.replaced, usable).ok()?;
        let applies =
            meta.deletes.iter().all(|delete| tombstone::is_marker(delete) || delete.predicate.compile(schema).is_ok());
        applies.then(|| TabletMeta { schema: schema.clone(), boundaries: Vec::new(), ..meta })
    }

    /// Whether `schema` can read `file` without loss. `is_merged` means that the file's rowset spans several versions.
    fn fits(&self, file: &DataFile, is_merged: bool, schema: &Schema) -> bool {
        let origin = Directory(self.dir.clone());
        let Ok(stored) = columns_of(&origin, file) else { return false };
        let stored: BTreeSet<String> = stored.iter().map(|name| name.to_ascii_lowercase()).collect();
        let wanted: BTreeSet<String> =
            schema.columns.iter().map(|column| schema.stored_name(&column.name).to_ascii_lowercase()).collect();
        // Reject unknown columns: a later ALTER TABLE could add a new column under the same stored name.
        let has_unknown =
            stored.difference(&wanted).any(|name| name != TOMBSTONE_COLUMN && !schema.past.retired.contains(name));
        // Reject a file whose merge omitted a dropped column that `schema` still has; it would seem to predate it.
        let has_lost = is_merged && wanted.difference(&stored).any(|name| self.meta.schema.past.retired.contains(name));
        !has_unknown && !has_lost && has_wider_column(&origin, file, schema).is_ok_and(|is_wider| !is_wider)
    }

    /// Write the rows after `version` to `extra/`. A failure is only logged: it must not keep the tablet out of
    /// service, and the set-aside copy still has all files.
    fn write_extra(&self, version: u64, catalog: Option<&Schema>) {
        let rowsets = [&self.meta.rowsets[..], &self.replaced].concat();
        if let Err(error) = extra::write(&self.dir, &self.meta, &rowsets, version, catalog) {
            tracing::error!(path = %self.dir.display(), %error, "cannot prepare the later rows of a set-aside tablet");
            // Remove the partial folder, because it would look complete.
            let _ = fsx::remove(&self.dir.join(extra::EXTRA));
        }
    }
}

/// A set-aside tablet and the version to put in service.
#[derive(Debug)]
pub(crate) struct Reinstatement {
    pub(crate) copy: SetAside,
    pub(crate) version: u64,
    /// `None` if the catalog does not have the table.
    pub(crate) schema: Option<Arc<Schema>>,
}

impl TabletStore {
    /// Raise the required epoch. A failed data directory that comes back with an older epoch stays out of service.
    pub(crate) fn require_epoch(&self, epoch: u64) {
        self.epoch.fetch_max(epoch, Ordering::Relaxed);
    }

    /// Fails if `disk` has tablets and missed a metadata recovery, because the leader has not reconciled them.
    pub(super) fn check_epoch(&self, disk: &Disk) -> Result<()> {
        let required = self.epoch.load(Ordering::Relaxed);
        if disk.epoch()? >= required {
            Ok(())
        } else if id_entries(&disk.layout().data())?.is_empty() {
            disk.set_epoch(required)
        } else {
            Err(Error::conflict(
                "it was offline during a metadata recovery; restart this backend to reconcile its tablets",
            ))
        }
    }

    /// The metas of the tablets in a disk's `data/`, including bad tablets, which may be served again after a restart.
    pub(crate) fn metas_on(&self, disk: &Arc<Disk>) -> Vec<Arc<TabletMeta>> {
        let healthy = self.tablets().into_iter().filter(|tablet| Arc::ptr_eq(tablet.disk(), disk));
        let bad = self.bad_tablets().into_iter().map(|(id, _)| meta_file(&disk.layout().tablet(id)));
        let bad = bad.filter_map(|path| TabletMeta::load(&path).ok().map(Arc::new));
        healthy.map(|tablet| tablet.meta()).chain(bad).collect()
    }

    /// Takes `tablets` out of service and moves them to `set_aside/<epoch>/`. Tablets not on `disk` are skipped.
    pub(crate) fn set_aside(&self, disk: &Arc<Disk>, epoch: u64, tablets: &[u64]) -> Result<()> {
        let _no_publish = sync::lock(self.publishing());
        let layout = disk.layout();
        for &id in tablets.iter().filter(|id| layout.tablet(**id).exists()) {
            move_aside(disk, &layout.tablet(id), epoch, id)?;
            if self.tablet(id).is_some_and(|tablet| Arc::ptr_eq(tablet.disk(), disk)) {
                self.take(id);
            }
            self.take_bad(id);
        }
        self.changed();
        fsx::sync_filesystem(disk.root())
    }

    /// Moves `tablets`, which were dropped after the recovered metadata was saved, from the trash to `set_aside/`.
    pub(crate) fn rescue_trashed(&self, disk: &Arc<Disk>, epoch: u64, tablets: &[u64]) -> Result<()> {
        if tablets.is_empty() {
            return Ok(());
        }
        let trashed = newest_trashed(disk);
        for (id, dir) in tablets.iter().filter_map(|id| trashed.get_key_value(id)) {
            move_aside(disk, dir, epoch, *id)?;
        }
        fsx::sync_filesystem(disk.root())
    }

    /// Puts set-aside tablets back in service. If a tablet is reinstated in full, its set-aside copy is removed.
    pub(crate) fn reinstate(&self, disk: &Arc<Disk>, wanted: &[Reinstatement]) -> Result<()> {
        let (mut built, mut whole) = (Vec::new(), Vec::new());
        for Reinstatement { copy, version, schema } in wanted {
            let id = copy.meta.tablet_id;
            if *version <= FIRST_VERSION {
                copy.write_extra(FIRST_VERSION, schema.as_deref());
            } else if self.find(id).is_err_and(|error| error.kind() == ErrorKind::NotFound)
                && let Some(meta) = schema.as_ref().and_then(|schema| copy.meta_at(*version, schema))
            {
                let dir = disk.layout().clones().join(format!("{id}-recovery.{}", fsx::TMP_SUFFIX));
                build(&copy.dir, &meta, &dir)?;
                built.push(dir);
                if *version == copy.meta.version {
                    whole.push(&copy.dir)
                } else {
                    copy.write_extra(*version, schema.as_deref())
                }
            }
        }
        fsx::sync_filesystem(disk.root())?;
        self.adopt(disk, &built)?;
        whole.into_iter().try_for_each(|dir| fsx::remove(dir))
    }
}

/// Move `dir` to `set_aside/<folder>/<tablet>`. If that path exists, the next free folder number is used.
fn move_aside(disk: &Disk, dir: &Path, mut folder: u64, tablet: u64) -> Result<()> {
    let layout = disk.layout();
    while layout.set_aside_tablet(folder, tablet).exists() {
        folder += 1;
    }
    fsx::create_dir(&layout.set_aside().join(folder.to_string()))?;
    fsx::rename(dir, &layout.set_aside_tablet(folder, tablet))
}

fn build(source: &Path, meta: &TabletMeta, dir: &Path) -> Result<()> {
    fsx::remove(dir)?;
    fs::create_dir(dir).context(|| format!("create {}", dir.display()))?;
    meta.files().try_for_each(|file| fsx::link(&source.join(&file.name), &dir.join(&file.name)))?;
    fs::write(meta_file(dir), meta.encode()?).context(|| format!("write the metadata in {}", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tablet::testing::{batch, load, load_replacing, schema};
    use coffer_table::Predicate;

    const EPOCH: u64 = 500;
    const TABLET: u64 = 7;

    /// A store with one tablet at version 4, which got one row in each of the versions 2 to 4.
    fn ahead(root: &Path) -> Arc<TabletStore> {
        let store = TabletStore::open(&[root.to_owned()]).unwrap();
        (2..=4).for_each(|version| load(&store, TABLET, version, &schema(), &[batch(&[version as i32])]));
        store
    }

    fn set_aside(store: &TabletStore) -> SetAside {
        store.set_aside(&store.disks()[0], EPOCH, &[TABLET]).unwrap();
        SetAside::open(&store.disks()[0], EPOCH, TABLET).unwrap()
    }

    fn reinstate(store: &TabletStore, version: u64) {
        let copy = SetAside::open(&store.disks()[0], EPOCH, TABLET).unwrap();
        let wanted = Reinstatement { copy, version, schema: Some(Arc::new(schema())) };
        store.reinstate(&store.disks()[0], &[wanted]).unwrap();
    }

    #[test]
    fn a_replica_returns_at_the_recovered_version_and_its_later_files_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let copy = set_aside(&ahead(dir.path()));
        // Restart between setting aside and reinstating, and run each of the two steps twice.
        let store = TabletStore::open(&[dir.path().to_owned()]).unwrap();
        assert!(store.tablet(TABLET).is_none());
        set_aside(&store);
        reinstate(&store, 2);
        reinstate(&store, 2);
        load(&store, TABLET, 3, &schema(), &[batch(&[30, 31])]);
        assert_eq!(store.find(TABLET).unwrap().meta().rows(), 3);
        assert_eq!(fs::read_dir(copy.dir.join(extra::EXTRA)).unwrap().count(), 2);
        store.empty_trash().unwrap();
        assert_eq!(SetAside::list(&store.disks()[0]).unwrap(), [(EPOCH, TABLET)]);
    }

    #[test]
    fn a_fully_reinstated_replica_leaves_no_copy() {
        let dir = tempfile::tempdir().unwrap();
        let store = ahead(dir.path());
        set_aside(&store);
        reinstate(&store, 4);
        assert_eq!(store.find(TABLET).unwrap().meta().rows(), 3);
        assert!(SetAside::list(&store.disks()[0]).unwrap().is_empty());
    }

    #[test]
    fn a_replaced_version_is_available_while_its_files_are() {
        for expired in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let store = ahead(dir.path());
            load_replacing(&store, TABLET, 5, &schema(), &[batch(&[9])], Some(Predicate::ALL));
            if expired {
                store.find(TABLET).unwrap().forget_replaced(std::time::Duration::ZERO, u64::MAX).unwrap();
            }
            let copy = set_aside(&store);
            assert_eq!(copy.meta_at(3, &schema()).map(|meta| meta.rows()), (!expired).then_some(2));
            assert_eq!(copy.meta_at(5, &schema()).unwrap().rows(), 1);
        }
    }

    #[test]
    fn files_with_columns_that_the_catalog_lacks_are_not_used() {
        let dir = tempfile::tempdir().unwrap();
        let copy = set_aside(&ahead(dir.path()));
        let (mut unknown, mut dropped) = (schema(), schema());
        unknown.columns.pop();
        dropped.drop_column(1);
        assert!(copy.meta_at(3, &unknown).is_none());
        assert_eq!(copy.meta_at(3, &dropped).unwrap().schema, dropped);
    }

    #[test]
    fn a_file_merged_after_drop_column_is_not_mistaken_for_an_older_file() {
        let dir = tempfile::tempdir().unwrap();
        let mut copy = set_aside(&ahead(dir.path()));
        let mut catalog = schema();
        catalog.add_column(coffer_table::Column::new("added", coffer_table::ColumnType::Int), 2, Some("0".to_owned()));
        copy.meta.schema = catalog.clone();
        copy.meta.schema.drop_column(2);
        let file = copy.meta.files().next().unwrap();
        assert!(copy.fits(file, false, &catalog) && !copy.fits(file, true, &catalog));
    }

    #[test]
    fn a_disk_that_missed_a_recovery_stays_offline() {
        let dir = tempfile::tempdir().unwrap();
        let (root, away) = (dir.path().join("disk"), dir.path().join("away"));
        let store = ahead(&root);
        fs::rename(&root, &away).unwrap();
        store.look_after_disks();
        store.require_epoch(EPOCH);
        fs::rename(&away, &root).unwrap();
        store.look_after_disks();
        assert!(store.tablet(TABLET).is_none());
        assert!(store.disks()[0].fault().unwrap().contains("restart this backend"));
    }
}
