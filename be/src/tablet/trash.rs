//! Dropped tablets move to the trash with one rename and are deleted after a retention period.
//!
//! Ages are measured by the disk's `TrashClock`, which runs only while a backend runs and is saved at every sweep, so a
//! wall-clock jump deletes nothing. An entry dated in the future (by an older build that used wall-clock time, or after
//! the clock file was lost) is re-dated to now and kept for a full period.
//!
//! A crash during a drop leaves the tablet in place or in the trash; the leader's next DropTablets handles both.

use crate::sync;
use crate::tablet::disk::Disk;
use crate::tablet::layout::parse_trashed;
use crate::tablet::start_progress::reported;
use crate::tablet::store::TabletStore;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

impl TabletStore {
    /// Move tablets to the trash; unknown ids are ignored. Returns the tablets that could not be moved.
    pub fn drop_tablets(&self, ids: &[u64]) -> Vec<(u64, Error)> {
        let _no_publish = sync::lock(self.publishing());
        let mut failures = Vec::new();
        for id in ids {
            let (tablet, bad) = (self.take(*id), self.take_bad(*id));
            if tablet.is_none() && bad.is_none() {
                continue;
            }
            if let Err(error) = self.all_to_trash(*id) {
                // The tablet is still on disk, so register it again; the leader will see it and retry.
                tablet.into_iter().for_each(|tablet| self.put_back(tablet));
                bad.into_iter().for_each(|bad| self.put_back_bad(*id, bad));
                failures.push((*id, error));
            }
        }
        for disk in self.usable_disks() {
            if let Err(error) = fsx::sync_dir(&disk.layout().data()) {
                tracing::warn!(%error, "drop may come back after a power loss");
            }
        }
        self.changed();
        failures
    }

    /// Move every copy of a tablet to the trash, including bad ones. Copies on failed disks are dropped when the disk
    /// recovers.
    fn all_to_trash(&self, tablet: u64) -> Result<()> {
        for disk in self.usable_disks() {
            let path = disk.layout().tablet(tablet);
            if path.try_exists().context(|| format!("look at {}", path.display()))? {
                self.move_to_trash(disk, tablet)?;
            }
        }
        Ok(())
    }

    pub(crate) fn move_to_trash(&self, disk: &Disk, tablet: u64) -> Result<()> {
        let (from, to) = (disk.layout().tablet(tablet), disk.layout().trashed(disk.trash_now(), tablet));
        fsx::rename(&from, &to).context(|| format!("move tablet {tablet} to the trash"))
    }

    /// Delete trash entries older than `keep`. Blocking.
    pub fn sweep(&self, keep: Duration) {
        for disk in self.usable_disks() {
            let swept = disk.save_trash_clock().and_then(|()| sweep_disk(disk, keep));
            if let Err(error) = swept {
                tracing::warn!(path = %disk.root().display(), %error, "trash");
            }
            self.measure_trash(disk);
        }
    }

    /// Delete all trash entries. Blocking.
    pub fn empty_trash(&self) -> Result<()> {
        let mut outcome = Ok(());
        for disk in self.usable_disks() {
            for (path, _, _) in trashed(disk) {
                outcome = outcome.and(fsx::remove(&path));
            }
            self.measure_trash(disk);
        }
        outcome
    }

    /// Remove these tablets from the trash. Blocking.
    pub(crate) fn erase_trashed(&self, ids: &[u64]) -> Result<()> {
        let ids: HashSet<u64> = ids.iter().copied().collect();
        for disk in self.usable_disks() {
            let mut found = trashed(disk).into_iter().filter(|(_, _, tablet)| ids.contains(tablet));
            found.try_for_each(|(path, _, _)| fsx::remove(&path))?;
        }
        Ok(())
    }

    pub(super) fn measure_trash_at_start(&self, disk: &Arc<Disk>) {
        let entries = reported(trashed(disk), "entries of the trash", disk.root());
        disk.set_trash_bytes(entries.map(|(path, _, _)| file_bytes(&path)).sum());
    }

    pub(crate) fn measure_trash(&self, disk: &Arc<Disk>) {
        disk.set_trash_bytes(trashed(disk).iter().map(|(path, _, _)| file_bytes(path)).sum());
    }
}

fn sweep_disk(disk: &Disk, keep: Duration) -> Result<()> {
    let now = disk.trash_now();
    for (path, dropped, tablet) in trashed(disk) {
        if dropped > now {
            fsx::rename(&path, &disk.layout().trashed(now, tablet))?;
        } else if now - dropped >= keep.as_millis() as u64 {
            fsx::remove(&path)?;
        }
    }
    Ok(())
}

/// The newest entry of each tablet in the trash.
pub(crate) fn newest_trashed(disk: &Disk) -> HashMap<u64, PathBuf> {
    let mut entries = trashed(disk);
    entries.sort_unstable_by_key(|(_, time, _)| *time);
    entries.into_iter().map(|(path, _, tablet)| (tablet, path)).collect()
}

/// The path, drop time and tablet id of each trash entry.
fn trashed(disk: &Disk) -> Vec<(PathBuf, u64, u64)> {
    let Ok(entries) = fs::read_dir(disk.layout().trash()) else { return Vec::new() };
    let parse =
        |entry: fs::DirEntry| parse_trashed(&entry.file_name()).map(|(time, tablet)| (entry.path(), time, tablet));
    entries.flatten().filter_map(parse).collect()
}

fn file_bytes(dir: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(dir) else { return 0 };
    entries
        .flatten()
        .filter_map(|entry| entry.metadata().ok())
        .filter(fs::Metadata::is_file)
        .map(|meta| meta.len())
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(store: &TabletStore) -> Vec<String> {
        let entries = fs::read_dir(store.disks()[0].layout().trash()).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[test]
    fn trash_ages_ignore_the_wall_clock() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().to_owned();
        let hour = Duration::from_secs(3_600);
        let store = TabletStore::open(std::slice::from_ref(&root)).unwrap();
        let layout = store.disks()[0].layout().clone();
        // An entry from an earlier build, named with an arbitrary wall-clock time.
        fs::create_dir(layout.trashed(1_800_000_000_000, 7)).unwrap();
        store.sweep(hour);
        let [name] = &names(&store)[..] else { panic!("kept") };
        let (time, tablet) = parse_trashed(std::ffi::OsStr::new(name)).unwrap();
        assert!(time < 3_600_000 && tablet == 7, "{name}");
        drop(store);
        // Simulate two hours of uptime.
        fs::write(layout.trash_clock(), (time + 7_200_000).to_string()).unwrap();
        let store = TabletStore::open(&[root]).unwrap();
        assert!(store.disks()[0].trash_now() >= time + 7_200_000);
        store.sweep(3 * hour);
        assert_eq!(names(&store).len(), 1);
        store.sweep(hour);
        assert!(names(&store).is_empty());
        fs::create_dir(layout.trashed(store.disks()[0].trash_now(), 8)).unwrap();
        store.sweep(hour);
        assert_eq!(names(&store).len(), 1);
        store.empty_trash().unwrap();
        assert!(names(&store).is_empty());
    }
}
