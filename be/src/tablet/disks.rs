//! Manages the set of data directories: tablet placement and disk failures.
//!
//! A new tablet's directory is chosen from its id, weighted by free space. So directories of any size fill up evenly, a
//! small table's tablets spread over several directories, and concurrent first loads of a tablet choose the same one.
//!
//! All directories are probed every few seconds. The tablets in a failed directory are reported as bad and never read.
//! The leader repairs them from other replicas, into another directory of this backend or, if none is left, on another
//! backend. When a directory recovers, its unrepaired tablets are served again, however stale, and its old copies of
//! repaired tablets go to the trash.

use crate::sync;
use crate::tablet::disk::{Disk, id_entries};
use crate::tablet::store::{BadTablet, TabletStore};
use crate::tablet::tablet::Tablet;
use coffer_stdx::{Error, Result};
use std::sync::Arc;

impl TabletStore {
    pub fn usable_disks(&self) -> impl Iterator<Item = &Arc<Disk>> {
        self.disks().iter().filter(|disk| disk.usable())
    }

    /// Fails with `Unavailable`, listing each fault, if no data directory is usable.
    pub(crate) fn check_some_disk_works(&self) -> Result<()> {
        if self.usable_disks().next().is_some() {
            return Ok(());
        }
        let faults: Vec<String> = self.disks().iter().filter_map(|disk| disk.fault()).collect();
        Err(Error::unavailable(format!("no data directory of this backend works: {}", faults.join("; "))))
    }

    /// The tablet's disk, or for a new tablet the disk to create it on. Fails with `NoSpace` if that disk is full.
    pub(crate) fn disk_of(&self, tablet: u64) -> Result<Arc<Disk>> {
        match self.tablet(tablet) {
            Some(tablet) => tablet.disk().check_room().map(|()| tablet.disk().clone()),
            None => self.disk_for(tablet, 0),
        }
    }

    /// Choose a disk for a new tablet of `bytes` bytes. Fails with `NoSpace` if none has room.
    pub(crate) fn disk_for(&self, tablet: u64, bytes: u64) -> Result<Arc<Disk>> {
        self.check_some_disk_works()?;
        let rooms: Vec<u64> = self.disks().iter().map(|disk| disk.room()).collect();
        if let Some(chosen) = choose(tablet, bytes, &rooms) {
            return Ok(self.disks()[chosen].clone());
        }
        let full: Vec<String> = self.usable_disks().map(|disk| disk.describe_free_space()).collect();
        let wanted = if bytes == 0 { String::new() } else { format!("tablet {tablet} has {} MiB; ", bytes >> 20) };
        Err(Error::no_space(format!(
            "{wanted}{}: add a disk, or check SHOW DATA and SHOW CATALOG RECYCLE BIN for data that is no longer needed",
            full.join("; ")
        )))
    }

    /// The disk with the most free space, for small or temporary files.
    pub(crate) fn disk_with_most_free_space(&self) -> Result<Arc<Disk>> {
        self.check_some_disk_works()?;
        let roomiest = self.usable_disks().max_by_key(|disk| disk.space().1);
        roomiest.cloned().ok_or_else(|| Error::unavailable("no data directory of this backend works"))
    }

    /// Probe all disks: take the tablets on failed disks offline, and reattach the disks that recovered. Blocking.
    pub fn look_after_disks(&self) {
        for disk in self.disks() {
            match (disk.probe(), disk.usable()) {
                (Ok(()), true) => disk.make_headroom(),
                (Ok(()), false) => {
                    if let Err(error) = self.reattach_disk(disk) {
                        disk.set_fault(Some(format!("data directory {}: {error}", disk.root().display())));
                    }
                }
                (Err(error), _) => self.fail(disk, &error),
            }
        }
    }

    /// Probe the usable disks, and take the tablets on failed ones offline. Blocking.
    pub(crate) fn probe_usable_disks(&self) {
        for disk in self.usable_disks() {
            if let Err(error) = disk.probe() {
                self.fail(disk, &error);
            }
        }
    }

    /// Take the ids of jobs that own data on recovered directories; each is returned once.
    pub(crate) fn take_returned_jobs(&self) -> Vec<u64> {
        std::mem::take(&mut *sync::lock(&self.returned_jobs)).into_iter().collect()
    }

    /// Mark a disk as failed and stop serving its tablets.
    fn fail(&self, disk: &Arc<Disk>, error: &Error) {
        let is_new = disk.usable();
        disk.set_fault(Some(error.message().to_owned()));
        // Do this after every failed probe, because an in-flight publish may have registered more tablets on the disk.
        let lost: Vec<u64> =
            self.tablets().iter().filter(|tablet| Arc::ptr_eq(tablet.disk(), disk)).map(|tablet| tablet.id()).collect();
        let bad = |id: &u64| (*id, BadTablet { path: disk.layout().tablet(*id), reason: error.message().to_owned() });
        // Mark the tablets bad before removing them, so that they never appear to be merely absent.
        sync::write(&self.bad).extend(lost.iter().map(bad));
        sync::write(&self.tablets).retain(|_, tablet| !Arc::ptr_eq(tablet.disk(), disk));
        if is_new || !lost.is_empty() {
            let path = disk.root().display();
            tracing::error!(%path, tablets = lost.len(), %error, "data directory failed: its replicas are offline");
            self.changed();
        }
    }

    /// Reattach a recovered disk and serve its tablets that were not repaired elsewhere in the meantime.
    fn reattach_disk(&self, disk: &Arc<Disk>) -> Result<()> {
        if let (Some(theirs), Some(ours)) = (disk.cluster_id()?, self.cluster_id()?)
            && theirs != ours
        {
            return Err(Error::conflict(format!("it belongs to cluster {theirs}, not to {ours}")));
        }
        self.check_epoch(disk)?;
        // Jobs may have ended while the disk was offline, so list the jobs with data here for the leader to release.
        let jobs = disk.jobs()?;
        self.staging().load(disk)?;
        let (mut back, mut old) = (0, 0);
        for id in id_entries(&disk.layout().data())? {
            // Lock per tablet: there may be 100,000 of them, and loads into other tablets must continue.
            let _no_publish = sync::lock(self.publishing());
            match self.tablet(id) {
                // Already registered by an earlier reattach attempt, or by a publish in flight when the disk failed.
                Some(here) if Arc::ptr_eq(here.disk(), disk) => continue,
                Some(_) => {
                    self.move_to_trash(disk, id)?;
                    old += 1;
                    continue;
                }
                None => {}
            }
            self.take_bad(id);
            if let Some(copy) = self.load_tablet(disk, id)? {
                self.register(Tablet::reopened(copy.disk, copy.meta));
                back += 1;
            }
        }
        if disk.cluster_id()?.is_none()
            && let Some(cluster) = self.cluster_id()?
        {
            disk.set_cluster_id(&cluster)?;
        }
        disk.set_fault(None);
        // Report the jobs only after clearing the fault: releasing a job only searches usable disks.
        sync::lock(&self.returned_jobs).extend(jobs);
        self.measure_trash(disk);
        self.changed();
        let path = disk.root().display();
        tracing::info!(%path, tablets = back, repaired_elsewhere = old, "data directory works again");
        Ok(())
    }
}

/// Choose the index of a disk with more than `bytes` free, weighted by `rooms` (free bytes per disk). Consecutive
/// tablet ids are spread over the disks, and small changes in free space rarely change a tablet's disk.
fn choose(tablet: u64, bytes: u64, rooms: &[u64]) -> Option<usize> {
    let fitting = || rooms.iter().enumerate().filter(|(_, room)| **room > bytes);
    let all = fitting().fold(0_u64, |sum, (_, room)| sum.saturating_add(*room));
    // Fibonacci hashing: multiplying by 2^64 / golden ratio spreads consecutive ids evenly.
    let turned = u128::from(tablet.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let mut point = ((turned * u128::from(all)) >> 64) as u64;
    for (disk, room) in fitting() {
        if point < *room {
            return Some(disk);
        }
        point -= room;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tablet::LoadWriter;
    use crate::tablet::testing::{batch, load, schema};
    use coffer_stdx::ErrorKind;
    use std::fs;
    use std::path::{Path, PathBuf};

    #[test]
    fn tablets_are_placed_in_proportion_to_free_space() {
        let mut counts = [0; 4];
        (0..10_000).for_each(|tablet| counts[choose(tablet, 10, &[1_000, 3_000, 10, 0]).unwrap()] += 1);
        assert!((2_490..2_510).contains(&counts[0]) && counts[0] + counts[1] == 10_000, "{counts:?}");
        let of_few = (100..108).filter(|tablet| choose(*tablet, 0, &[1_000, 1_000]) == Some(0)).count();
        assert_eq!(of_few, 4);
        assert_eq!((choose(1, 10, &[10, 0]), choose(1, 0, &[])), (None, None));
        // A small change in free space moves few tablets.
        let same = |tablet: &u64| choose(*tablet, 0, &[1_000, 1_000]) == choose(*tablet, 0, &[1_000, 1_010]);
        assert!((0..1_000).filter(same).count() > 980);
    }

    fn two(dir: &Path) -> (Arc<TabletStore>, [PathBuf; 2]) {
        let dirs = [dir.join("a"), dir.join("b")];
        (TabletStore::open(&dirs).unwrap(), dirs)
    }

    fn on(store: &TabletStore, dir: &Path) -> Vec<u64> {
        let mut ids: Vec<u64> =
            store.tablets().iter().filter(|tablet| tablet.disk().root() == dir).map(|tablet| tablet.id()).collect();
        ids.sort_unstable();
        ids
    }

    #[test]
    fn a_failed_directory_affects_only_its_tablets_until_it_recovers() {
        let dir = tempfile::tempdir().unwrap();
        let (store, dirs) = two(dir.path());
        store.join_cluster("c").unwrap();
        (1..=20).for_each(|tablet| load(&store, tablet, 2, &schema(), &[batch(&[1])]));
        let (lost, kept) = (on(&store, &dirs[0]), on(&store, &dirs[1]));
        assert!(lost.len() > 3 && kept.len() > 3, "{lost:?} {kept:?}");
        store.look_after_disks();
        assert_eq!(store.count(), 20);
        fs::create_dir_all(store.disks()[0].layout().snapshot_job(3)).unwrap();

        let aside = dir.path().join("aside");
        fs::rename(&dirs[0], &aside).unwrap();
        store.look_after_disks();
        assert_eq!((on(&store, &dirs[1]), store.bad_tablets().len()), (kept.clone(), lost.len()));
        assert!(store.find(lost[0]).unwrap_err().message().contains("unmounted"));
        assert!(store.disks()[0].fault().is_some() && store.check_some_disk_works().is_ok());
        store.set_leader_term(7).unwrap();
        // Jobs on the failed directory are hidden, and reported once it recovers.
        assert_eq!(crate::snapshot::find_in(&store, |layout| layout.snapshot_job(3)).unwrap().map(|(_, at)| at), None);
        assert_eq!((store.jobs().unwrap(), store.take_returned_jobs()), (vec![], vec![]));
        // Loads and drops work without the failed directory.
        (21..=30).for_each(|tablet| load(&store, tablet, 2, &schema(), &[batch(&[1])]));
        assert_eq!(on(&store, &dirs[1]).len(), kept.len() + 10);
        assert!(store.drop_tablets(&[kept[0]]).is_empty());
        // Recreate one of the lost tablets, as a repair would.
        store.take_bad(lost[0]);
        load(&store, lost[0], 2, &schema(), &[batch(&[1, 2])]);

        fs::rename(&aside, &dirs[0]).unwrap();
        store.look_after_disks();
        assert_eq!((on(&store, &dirs[0]), store.bad_tablets().len()), (lost[1..].to_vec(), 0));
        assert_eq!(store.tablet(lost[0]).unwrap().meta().rows(), 2);
        assert_eq!(fs::read_dir(dirs[0].join("trash")).unwrap().count(), 1);
        assert!(store.disks()[0].usable());
        assert_eq!((store.take_returned_jobs(), store.take_returned_jobs()), (vec![3], vec![]));
    }

    #[test]
    fn an_active_tablet_stays_active_when_its_directory_recovers() {
        let dir = tempfile::tempdir().unwrap();
        let (store, dirs) = two(dir.path());
        (1..=20).for_each(|tablet| load(&store, tablet, 2, &schema(), &[batch(&[1])]));
        let lost = on(&store, &dirs[0]);
        let aside = dir.path().join("aside");
        let under_way = store.tablet(lost[0]).unwrap();
        fs::rename(&dirs[0], &aside).unwrap();
        store.look_after_disks();
        // A publish that started before the failure finishes after the probe.
        store.take_bad(lost[0]);
        store.put_back(under_way);
        fs::rename(&aside, &dirs[0]).unwrap();
        // The first attempt to reattach the directory fails partway.
        let jobs = dirs[0].join("restore");
        fs::rename(&jobs, &aside).unwrap();
        store.look_after_disks();
        assert!(!store.disks()[0].usable() && store.take_returned_jobs().is_empty());
        fs::rename(&aside, &jobs).unwrap();
        store.look_after_disks();
        assert_eq!((on(&store, &dirs[0]), store.bad_tablets().len()), (lost.clone(), 0));
        assert_eq!(fs::read_dir(dirs[0].join("trash")).unwrap().count(), 0);
        assert!(lost.iter().all(|tablet| store.tablet(*tablet).unwrap().dir().join("meta").exists()));
    }

    #[test]
    fn a_backend_starts_with_the_directories_that_work() {
        let dir = tempfile::tempdir().unwrap();
        let (store, dirs) = two(dir.path());
        store.join_cluster("c").unwrap();
        (1..=20).for_each(|tablet| load(&store, tablet, 2, &schema(), &[batch(&[1])]));
        let (lost, kept) = (on(&store, &dirs[0]), on(&store, &dirs[1]));
        drop(store);
        let aside = dir.path().join("aside");
        fs::rename(&dirs[0], &aside).unwrap();
        fs::write(&dirs[0], b"no directory").unwrap();
        let store = TabletStore::open(&dirs).unwrap();
        assert_eq!((on(&store, &dirs[1]), store.cluster_id().unwrap().as_deref()), (kept, Some("c")));
        fs::remove_file(&dirs[0]).unwrap();
        fs::rename(&aside, &dirs[0]).unwrap();
        store.look_after_disks();
        assert_eq!(on(&store, &dirs[0]), lost);
        drop(store);
        dirs.iter().for_each(|dir| fs::remove_dir_all(dir).and_then(|()| fs::write(dir, b"")).unwrap());
        let error = TabletStore::open(&dirs).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        assert!(dirs.iter().all(|dir| error.message().contains(&dir.display().to_string())), "{error}");
    }

    #[test]
    fn a_directory_of_another_cluster_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let (store, dirs) = two(dir.path());
        store.join_cluster("c").unwrap();
        fs::rename(&dirs[0], dir.path().join("aside")).unwrap();
        store.look_after_disks();
        fs::rename(dir.path().join("aside"), &dirs[0]).unwrap();
        fs::write(dirs[0].join("cluster_id"), b"other").unwrap();
        store.look_after_disks();
        assert!(store.disks()[0].fault().unwrap().contains("belongs to cluster other"));
    }

    #[test]
    fn a_full_directory_rejects_rows_and_is_named_in_the_error() {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = two(dir.path());
        load(&store, 1, 2, &schema(), &[batch(&[1])]);
        let error = store.disk_for(2, u64::MAX).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NoSpace);
        assert!(error.message().contains("/a: ") && error.message().contains("/b: "), "{error}");
        assert!(LoadWriter::begin(&store, 9).unwrap().dir(1).is_ok());
    }
}
