//! The tablets that interrupted restores have downloaded to a disk. They count as free space, and are removed when it is needed.

use crate::sync;
use crate::tablet::Disk;
use coffer_stdx::{Result, fsx};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// Empty after a restart, until the leader suspends the jobs that this backend reports.
#[derive(Debug, Default)]
pub(super) struct KeptTablets {
    /// The size of each, by job and source key. Locked while a directory is removed or renamed.
    sizes: Mutex<BTreeMap<(u64, u64), u64>>,
    bytes: AtomicU64,
}

impl KeptTablets {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// All of these are blocking.
impl Disk {
    /// Renames `dir` to the [kept tablet](super::layout::DirLayout::kept_tablet) of `job`, unless that is its name already.
    pub(crate) fn keep_tablet(&self, job: u64, key: u64, dir: &Path, bytes: u64) -> Result<()> {
        let (mut sizes, path) = (sync::lock(&self.kept.sizes), self.layout().kept_tablet(job, key));
        if dir != path {
            fsx::remove(&path).and_then(|()| fsx::rename(dir, &path))?;
        } else if !path.exists() {
            return Ok(());
        }
        self.kept.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.kept.bytes.fetch_sub(sizes.insert((job, key), bytes).unwrap_or(0), Ordering::Relaxed);
        Ok(())
    }

    /// Renames a kept tablet to `to`. Returns false if there is none.
    pub(crate) fn take_kept_tablet(&self, job: u64, key: u64, to: &Path) -> bool {
        let mut sizes = sync::lock(&self.kept.sizes);
        self.kept.bytes.fetch_sub(sizes.remove(&(job, key)).unwrap_or(0), Ordering::Relaxed);
        fsx::rename(&self.layout().kept_tablet(job, key), to).is_ok()
    }

    /// Call when a job's directory is removed.
    pub(crate) fn forget_kept_tablets(&self, job: u64) {
        let mut sizes = sync::lock(&self.kept.sizes);
        let bytes = sizes.extract_if((job, 0)..=(job, u64::MAX), |_, _| true).map(|(_, bytes)| bytes).sum();
        self.kept.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Removes kept tablets, those of the oldest job first, until `bytes` can be written beside the reserve.
    pub(crate) fn make_room(&self, bytes: u64) {
        while self.kept.bytes() > 0 && self.usable() && self.room_beside_kept() < bytes {
            let mut sizes = sync::lock(&self.kept.sizes);
            let Some(((job, key), size)) = sizes.pop_first() else { return };
            match fsx::remove(&self.layout().kept_tablet(job, key)) {
                Ok(()) => {
                    tracing::info!(job, bytes = size, "removed a download of an interrupted restore to free space")
                }
                Err(error) => tracing::warn!(job, %error, "cannot remove a download of an interrupted restore"),
            }
            self.kept.bytes.fetch_sub(size, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::DataDir;

    #[test]
    fn kept_tablets_count_as_free_and_the_oldest_go_when_the_space_is_needed() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::open(&DataDir { capacity_bytes: Some(1_000_000), path: dir.path().to_owned() }).unwrap();
        let (empty_room, path) = (disk.room(), |job| disk.layout().kept_tablet(job, 5));
        for job in [2, 1] {
            std::fs::create_dir_all(path(job)).unwrap();
            disk.keep_tablet(job, 5, &path(job), 400_000).unwrap();
        }
        assert_eq!((disk.room(), disk.space().1, disk.space_without_kept().1), (empty_room, 200_000, 1_000_000));
        for (needed, left) in [(100_000, [true, true]), (300_000, [false, true]), (900_000, [false, false])] {
            disk.make_room(needed);
            assert_eq!([1, 2].map(|job| path(job).exists()), left, "{needed}");
        }
    }
}
