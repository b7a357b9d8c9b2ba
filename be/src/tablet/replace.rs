//! Replaces a replica with a complete copy of another one.
//!
//! The copy is built in `clone/<tablet>-<run>.tmp` and renamed to `clone/<tablet>` once it is durable. Then, under the
//! publish lock, the old replica moves to the trash and the copy to `data/<tablet>`. After a crash, the next start
//! removes a `.tmp` directory, and activates a complete copy unless the old replica is still in place; in that case the
//! leader requests the clone again.

use crate::sync;
use crate::tablet::disk::Disk;
use crate::tablet::history::{self, Replaced};
use crate::tablet::layout::meta_file;
use crate::tablet::meta::{Rowset, TabletMeta};
use crate::tablet::store::TabletStore;
use crate::tablet::tablet::{Tablet, hash_file};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// A copy of another backend's replica, in progress. Dropping it before [`Replacement::commit`] removes its files.
#[derive(Debug)]
pub(crate) struct Replacement {
    store: Arc<TabletStore>,
    disk: Arc<Disk>,
    meta: TabletMeta,
    dir: PathBuf,
    /// The old replica's files by size, as candidates for [`Replacement::reuse`].
    old: HashMap<u64, Vec<PathBuf>>,
    /// The hashes of the candidates that were read. Small commits leave thousands of files of one size.
    hashes: Mutex<HashMap<PathBuf, Option<String>>>,
}

impl Replacement {
    /// Begin a copy of the tablet that `meta` describes, on the old replica's disk if that is usable and has room.
    /// Blocking.
    pub(crate) fn begin(store: &Arc<TabletStore>, meta: TabletMeta, run: &str) -> Result<Replacement> {
        let id = meta.tablet_id;
        let home = store.disks().iter().find(|disk| disk.usable() && disk.layout().tablet(id).is_dir());
        let disk = match home {
            Some(disk) if disk.room() > meta.bytes() => disk.clone(),
            _ => store.disk_for(id, meta.bytes())?,
        };
        Replacement::on(store, disk, meta, run)
    }

    /// Like [`Replacement::begin`], on the given disk.
    pub(crate) fn on(store: &Arc<TabletStore>, disk: Arc<Disk>, meta: TabletMeta, run: &str) -> Result<Replacement> {
        let id = meta.tablet_id;
        disk.make_room(meta.bytes());
        let dir = disk.layout().clones().join(format!("{id}-{run}.{}", fsx::TMP_SUFFIX));
        fs::create_dir_all(&dir).context(|| format!("create {}", dir.display()))?;
        let old = files_by_length(&disk.layout().tablet(id));
        Ok(Replacement { store: store.clone(), disk, meta, dir, old, hashes: Mutex::default() })
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Hard-link the old replica's file with the same hash as `file`, if any. Returns whether one was found. Blocking.
    pub(crate) fn reuse(&self, file: &crate::tablet::DataFile) -> Result<bool> {
        for candidate in self.old.get(&file.bytes).into_iter().flatten() {
            let mut hashes = sync::lock(&self.hashes);
            if hashes.entry(candidate.clone()).or_insert_with(|| hash_file(candidate).ok()).as_ref()
                == Some(&file.blake3)
            {
                fsx::link(candidate, &self.path(&file.name))?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The free space that remains for replaced rowsets. Blocking.
    pub(crate) fn room(&self) -> u64 {
        self.disk.room()
    }

    /// Lists the replaced rowsets whose files have been copied. Blocking.
    pub(crate) fn keep_replaced(&self, rowsets: Vec<Rowset>) -> Result<()> {
        history::write(&self.dir, &rowsets.into_iter().map(Replaced::without_grace).collect::<Vec<_>>())
    }

    /// Activate the copy once all its files are present. Blocking.
    pub(crate) fn commit(self) -> Result<()> {
        let (layout, id) = (self.disk.layout(), self.meta.tablet_id);
        let meta = meta_file(&self.dir);
        fs::write(&meta, self.meta.encode()?).context(|| format!("write {}", meta.display()))?;
        // Sync the data before taking the lock, so that loads wait only for the renames.
        fsx::sync_filesystem(self.disk.root())?;
        let store = self.store.clone();
        let _no_publish = sync::lock(store.publishing());
        if let Some(here) = store.tablet(id) {
            here.check_owner(self.meta.table_id, self.meta.partition_id)?;
            if here.meta().version >= self.meta.version {
                return Ok(());
            }
        }
        let whole = layout.clone_tablet(id);
        fsx::remove(&whole)?;
        let mut batch = fsx::Batch::new();
        batch.rename(&self.dir, &whole);
        batch.commit(self.disk.root())?;
        let (tablet, bad) = (store.take(id), store.take_bad(id));
        if let Err(error) = store.copies_to_trash(id, &self.disk) {
            tablet.into_iter().for_each(|tablet| store.put_back(tablet));
            bad.into_iter().for_each(|bad| store.put_back_bad(id, bad));
            return Err(error);
        }
        fsx::rename(&whole, &layout.tablet(id))?;
        store.register(Tablet::reopened(self.disk.clone(), self.meta.clone()));
        store.changed();
        fsx::sync_filesystem(self.disk.root())
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        // After a commit the directory has been renamed, so this removes nothing.
        if let Err(error) = fsx::remove(&self.dir) {
            tracing::warn!(%error, "an unfinished copy stays until the next start");
        }
    }
}

impl TabletStore {
    /// Move every copy of tablet `id` to the trash; only a failure on the disk `needed` is an error. A copy on a failed
    /// disk stays; when that disk recovers, the copy is older than the served one.
    fn copies_to_trash(&self, id: u64, needed: &Arc<Disk>) -> Result<()> {
        for disk in self.usable_disks() {
            if !disk.layout().tablet(id).exists() {
                continue;
            }
            match self.move_to_trash(disk, id) {
                Err(error) if Arc::ptr_eq(disk, needed) => return Err(error),
                Err(error) => tracing::warn!(%error, "a replaced copy stays"),
                Ok(()) => {}
            }
        }
        Ok(())
    }
}

fn files_by_length(dir: &Path) -> HashMap<u64, Vec<PathBuf>> {
    let mut files: HashMap<u64, Vec<PathBuf>> = HashMap::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if let Ok(length) = entry.metadata().map(|meta| meta.len()) {
            files.entry(length).or_default().push(entry.path());
        }
    }
    files
}

/// Check that `meta` has the expected ids and is at `version` or later.
pub(crate) fn check_ids_and_version(
    meta: &TabletMeta,
    tablet: u64,
    table: u64,
    partition: u64,
    version: u64,
) -> Result<()> {
    if (meta.tablet_id, meta.table_id, meta.partition_id) != (tablet, table, partition) {
        return Err(Error::corrupt(format!(
            "it describes tablet {} of table {}, partition {}, not tablet {tablet} of table {table}, partition {partition}",
            meta.tablet_id, meta.table_id, meta.partition_id
        )));
    }
    if meta.version < version {
        return Err(Error::conflict(format!("it is at version {}, behind {version}", meta.version)));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tablet::DataFile;
    use crate::tablet::testing::schema;
    use coffer_stdx::ErrorKind;

    fn file(name: &str, bytes: &[u8]) -> DataFile {
        let blake3 = blake3::hash(bytes).to_hex().to_string();
        DataFile { name: name.to_owned(), bytes: bytes.len() as u64, rows: 1, blake3 }
    }

    fn open(dir: &Path) -> Arc<TabletStore> {
        TabletStore::open(&[dir.to_owned()]).unwrap()
    }

    /// Install a replica of tablet 7 with these files, as a repair would.
    fn put(store: &Arc<TabletStore>, files: &[(&str, &[u8])]) -> TabletMeta {
        let metas = files.iter().map(|(name, bytes)| file(name, bytes));
        let meta = metas.fold(TabletMeta::empty(7, 1, 2, schema()), |meta, file| meta.next(vec![file]));
        let copy = Replacement::begin(store, meta.clone(), "r").unwrap();
        for (name, bytes) in files {
            if !copy.reuse(&file(name, bytes)).unwrap() {
                fs::write(copy.path(name), bytes).unwrap();
            }
        }
        copy.commit().unwrap();
        meta
    }

    fn count(path: PathBuf) -> usize {
        fs::read_dir(path).unwrap().count()
    }

    #[test]
    fn a_copy_replaces_the_old_replica() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        put(&store, &[("a", b"one")]);
        let newer = put(&store, &[("x", b"one"), ("y", b"two!")]);
        assert_eq!(*store.tablet(7).unwrap().meta(), newer);
        assert_eq!((count(dir.path().join("trash")), count(dir.path().join("clone"))), (1, 0));
        // An older copy changes nothing.
        put(&store, &[("z", b"one")]);
        assert_eq!((store.tablet(7).unwrap().meta().version, count(dir.path().join("trash"))), (3, 1));
        drop(store);
        let store = open(dir.path());
        assert_eq!(*store.tablet(7).unwrap().meta(), newer);
        for file in newer.files() {
            store.tablet(7).unwrap().verify(file).unwrap();
        }
    }

    #[test]
    fn a_bad_replica_is_set_aside_and_only_its_good_files_are_used_again() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let meta = put(&store, &[("a", b"one"), ("b", b"two")]);
        fs::write(store.tablet(7).unwrap().file_path("b"), b"twx").unwrap();
        store.mark_bad(7, "test");
        let copy = Replacement::begin(&store, meta.clone(), "r").unwrap();
        let reused: Vec<bool> = meta.files().map(|file| copy.reuse(file).unwrap()).collect();
        assert_eq!(reused, [true, false]);
        fs::write(copy.path("b"), b"two").unwrap();
        copy.commit().unwrap();
        assert!(store.bad_tablets().is_empty());
        assert_eq!(*store.tablet(7).unwrap().meta(), meta);
    }

    #[test]
    fn crash_leftovers_are_completed_or_removed() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let meta = put(&store, &[("a", b"one")]);
        let layout = store.disks()[0].layout().clone();
        drop(store);
        // A crash between the two renames: the old replica is in the trash and the copy is complete.
        fs::rename(layout.tablet(7), layout.clone_tablet(7)).unwrap();
        fs::create_dir(layout.clones().join("8-r.tmp")).unwrap();
        let store = open(dir.path());
        assert_eq!(*store.tablet(7).unwrap().meta(), meta);
        assert_eq!(count(layout.clones()), 0);
        drop(store);
        // A crash before the first rename: the old replica is still in place.
        fs::create_dir(layout.clone_tablet(7)).unwrap();
        fs::write(meta_file(&layout.clone_tablet(7)), meta.next(vec![]).encode().unwrap()).unwrap();
        let store = open(dir.path());
        assert_eq!(store.tablet(7).unwrap().meta().version, 2);
        assert_eq!(count(layout.clones()), 0);
    }

    #[test]
    fn an_unfinished_copy_leaves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        drop(Replacement::begin(&store, TabletMeta::empty(7, 1, 2, schema()), "r").unwrap());
        assert_eq!(count(dir.path().join("clone")), 0);
    }

    #[test]
    fn a_meta_of_another_tablet_or_version_is_rejected() {
        let meta = TabletMeta::empty(7, 1, 2, schema()).next(vec![]);
        assert!(check_ids_and_version(&meta, 7, 1, 2, 2).is_ok());
        assert_eq!(check_ids_and_version(&meta, 7, 1, 3, 2).unwrap_err().kind(), ErrorKind::Corrupt);
        assert_eq!(check_ids_and_version(&meta, 7, 1, 2, 3).unwrap_err().kind(), ErrorKind::Conflict);
    }
}
