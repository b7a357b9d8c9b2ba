//! Durable file operations.
//!
//! Under POSIX a file is durable only when both its bytes *and* its directory are synced; see fsync(2) and rename(2). A
//! rename within one file system is atomic, and durable once the target's directory is synced.
//!
//! One fsync costs about as much as thousands of hard links, so small files are synced in groups: [`Batch`] writes them
//! under temporary names, syncs the file system, renames them, and syncs again. A crash at any point leaves the old or
//! the new content under each name, and possibly some `*.tmp` files. A sync of the file system also waits for all that other
//! programs have written, so a small batch can sync its own files instead.

use crate::error::{Context, Error, ErrorKind, Result};
use crate::shared_sync::SharedSync;
use rustix::buffer::spare_capacity;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

/// The suffix of uncommitted temporary files. Such files may be removed when their directory is next opened.
pub const TMP_SUFFIX: &str = "tmp";

/// The most files and directories that [`Batch::commit_with`] syncs one by one.
const MAX_SINGLE_SYNCS: usize = 128;
/// Larger files are not written back ahead of their sync, because that could evict them from the page cache.
const MAX_EARLY_WRITE_BYTES: u64 = 1 << 20;

/// Sync a directory, so that the names in it are durable.
pub fn sync_dir(dir: &Path) -> Result<()> {
    File::open(dir).and_then(|dir| dir.sync_all()).context(|| format!("sync directory {}", dir.display()))
}

/// Syncs the file system that holds `path`. Concurrent callers share one sync.
pub fn sync_filesystem(path: &Path) -> Result<()> {
    let file = File::open(path).context(|| format!("open {}", path.display()))?;
    let device = file.metadata().context(|| format!("look at {}", path.display()))?.dev();
    device_sync(device).run(|| {
        rustix::fs::syncfs(&file)
            .map_err(std::io::Error::from)
            .context(|| format!("sync file system of {}", path.display()))
    })
}

/// Opens a file for reading and, if this process owns it, leaves its access time alone, so that its inode is not written.
pub fn open_untouched(path: &Path) -> std::io::Result<File> {
    match File::options().read(true).custom_flags(rustix::fs::OFlags::NOATIME.bits() as i32).open(path) {
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => File::open(path),
        opened => opened,
    }
}

/// Reads exactly `length` bytes at `offset`, without zeroing the buffer first.
pub fn read_at(file: &File, offset: u64, length: usize) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    read_at_into(file, offset, length, &mut bytes).map(|()| bytes)
}

/// Like [`read_at`], but replaces the content of `bytes`.
pub fn read_at_into(file: &File, offset: u64, length: usize, bytes: &mut Vec<u8>) -> std::io::Result<()> {
    bytes.clear();
    bytes.reserve_exact(length);
    while bytes.len() < length {
        let at = offset + bytes.len() as u64;
        match rustix::io::pread(file, spare_capacity(bytes), at) {
            Ok(0) => return Err(std::io::ErrorKind::UnexpectedEof.into()),
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    // The buffer's capacity may exceed `length`, so more may have been read.
    bytes.truncate(length);
    Ok(())
}

/// Hints the kernel to start writing back a range of a file, so that the final sync has less to do.
pub fn begin_write_back(file: &File, offset: u64, bytes: u64) {
    if let Some(bytes) = std::num::NonZeroU64::new(bytes) {
        // DONTNEED starts write-back of dirty pages. If the advice is ignored, the later sync writes them.
        let _ = rustix::fs::fadvise(file, offset, Some(bytes), rustix::fs::Advice::DontNeed);
    }
}

/// The [`SharedSync`] that merges concurrent syncs of `device`. Entries are never removed; there is only one per disk.
fn device_sync(device: u64) -> Arc<SharedSync> {
    static DEVICES: Mutex<BTreeMap<u64, Arc<SharedSync>>> = Mutex::new(BTreeMap::new());
    Arc::clone(DEVICES.lock().unwrap_or_else(PoisonError::into_inner).entry(device).or_default())
}

/// Durably creates a directory and its missing parents.
pub fn create_dir(dir: &Path) -> Result<()> {
    let mut missing = Vec::new();
    let mut at = dir;
    while !at.try_exists().context(|| format!("look at {}", at.display()))? {
        missing.push(at);
        at = at.parent().ok_or_else(|| Error::invalid(format!("no parent of {}", dir.display())))?;
    }
    fs::create_dir_all(dir).context(|| format!("create directory {}", dir.display()))?;
    for made in missing {
        if let Some(parent) = made.parent() {
            sync_dir(if parent.as_os_str().is_empty() { Path::new(".") } else { parent })?;
        }
    }
    Ok(())
}

/// Atomically and durably replaces `path` with `bytes`.
pub fn write_durably(path: &Path, bytes: &[u8]) -> Result<()> {
    let tmp = tmp_path(path);
    let mut file = File::create(&tmp).context(|| format!("create {}", tmp.display()))?;
    if let Err(error) = file.write_all(bytes).and_then(|()| file.sync_all()) {
        // Free the partial file's space. If removal fails, the next write overwrites it.
        let _ = fs::remove_file(&tmp);
        return Err(error).context(|| format!("write {}", tmp.display()));
    }
    rename_durably(&tmp, path)
}

/// Like [`write_durably`], but on a full disk overwrites the old file in place, where a crash may leave mixed content.
/// Use it only for files that are already damaged, or small enough for one atomic disk write.
pub fn write_at_any_cost(path: &Path, bytes: &[u8]) -> Result<()> {
    match write_durably(path, bytes) {
        Err(full) if full.kind() == ErrorKind::NoSpace => overwrite(path, bytes).map_err(|_| full),
        other => other,
    }
}

fn overwrite(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let mut file = File::options().write(true).open(path)?;
    file.write_all(bytes)?;
    file.set_len(bytes.len() as u64)?;
    file.sync_all()
}

/// Durably appends `bytes` to a file, creating it if needed. A crash may leave a partial append.
pub fn append_durably(path: &Path, bytes: &[u8]) -> Result<()> {
    let is_new = !path.try_exists().context(|| format!("look at {}", path.display()))?;
    let mut file =
        File::options().append(true).create(true).open(path).context(|| format!("open {}", path.display()))?;
    file.write_all(bytes).and_then(|()| file.sync_data()).context(|| format!("write {}", path.display()))?;
    if is_new { sync_dir(parent_of(path)?) } else { Ok(()) }
}

/// Durably renames a path within one file system.
pub fn rename_durably(from: &Path, to: &Path) -> Result<()> {
    rename(from, to)?;
    sync_dir(parent_of(to)?)?;
    let (from_dir, to_dir) = (parent_of(from)?, parent_of(to)?);
    if from_dir != to_dir { sync_dir(from_dir) } else { Ok(()) }
}

/// Rename without syncing; pair it with [`sync_filesystem`] or [`sync_dir`].
pub fn rename(from: &Path, to: &Path) -> Result<()> {
    fs::rename(from, to).context(|| format!("rename {} to {}", from.display(), to.display()))
}

/// Hard-links `from` as `to`; succeeds if `to` already exists. Does not sync.
pub fn link(from: &Path, to: &Path) -> Result<()> {
    match fs::hard_link(from, to) {
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => Ok(()),
        other => other.context(|| format!("link {} to {}", from.display(), to.display())),
    }
}

/// Removes a file or a directory tree; succeeds if it is missing.
pub fn remove(path: &Path) -> Result<()> {
    let removed = match fs::symlink_metadata(path) {
        Ok(meta) if meta.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) => Err(error),
    };
    match removed {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        other => other.context(|| format!("remove {}", path.display())),
    }
}

/// Total and available bytes of the file system that holds `path`. Reserved blocks count for neither, as in `df`'s `Use%`.
pub fn space(path: &Path) -> Result<(u64, u64)> {
    if let Some(simulator) = crate::simulation::simulator() {
        return Ok(simulator.space(path));
    }
    let stat =
        rustix::fs::statvfs(path).map_err(std::io::Error::from).context(|| format!("statvfs {}", path.display()))?;
    let usable_blocks = stat.f_blocks.saturating_sub(stat.f_bfree) + stat.f_bavail;
    Ok((usable_blocks * stat.f_frsize, stat.f_bavail * stat.f_frsize))
}

/// Whether the file system that holds `path` is mounted read-only for this process.
pub fn is_read_only(path: &Path) -> Result<bool> {
    let stat =
        rustix::fs::statvfs(path).map_err(std::io::Error::from).context(|| format!("statvfs {}", path.display()))?;
    Ok(stat.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY))
}

/// Makes many small files durable together. Dropping an uncommitted batch removes its temporary files.
#[derive(Debug, Default)]
pub struct Batch {
    pending: Vec<(PathBuf, PathBuf)>,
    written: Vec<PathBuf>,
}

impl Drop for Batch {
    fn drop(&mut self) {
        for tmp in &self.written {
            // If removal fails, the file is cleaned up when its directory is next opened.
            let _ = fs::remove_file(tmp);
        }
    }
}

impl Batch {
    /// An empty batch.
    pub fn new() -> Batch {
        Batch::default()
    }

    /// Writes `bytes` under a temporary name, which [`Batch::commit`] renames to `path`.
    pub fn write(&mut self, path: &Path, bytes: &[u8]) -> Result<()> {
        let tmp = tmp_path(path);
        self.written.push(tmp.clone());
        fs::write(&tmp, bytes).context(|| format!("write {}", tmp.display()))?;
        self.pending.push((tmp, path.to_owned()));
        Ok(())
    }

    /// Also rename `from` to `to` when the batch commits.
    pub fn rename(&mut self, from: &Path, to: &Path) {
        self.pending.push((from.to_owned(), to.to_owned()));
    }

    /// Syncs the files, renames them in the order added, and syncs again. `anchor` is any path on their file system.
    pub fn commit(mut self, anchor: &Path) -> Result<()> {
        if self.pending.is_empty() {
            return Ok(());
        }
        sync_filesystem(anchor)?;
        self.rename_all()?;
        sync_filesystem(anchor)
    }

    /// Like [`Batch::commit`], but a small batch does not sync the whole file system. `others` must therefore list all else
    /// that has to be durable before the renames: new files, and directories with new entries.
    pub fn commit_with(mut self, anchor: &Path, others: &[PathBuf]) -> Result<()> {
        if self.pending.is_empty() || self.pending.len() + others.len() > MAX_SINGLE_SYNCS {
            return self.commit(anchor);
        }
        sync_each(self.written.iter().chain(others).map(PathBuf::as_path))?;
        self.rename_all()?;
        let parents = self.pending.iter().flat_map(|(from, to)| [parent_of(from), parent_of(to)]);
        sync_each(parents.collect::<Result<BTreeSet<_>>>()?)
    }

    fn rename_all(&mut self) -> Result<()> {
        for (tmp, path) in &self.pending {
            rename(tmp, path)?;
        }
        self.written.clear();
        Ok(())
    }
}

/// Starts writing all files before it waits for the first, so that they can share one commit of the journal.
fn sync_each<'a>(paths: impl IntoIterator<Item = &'a Path>) -> Result<()> {
    let begin = |path| {
        let file = File::open(path)?;
        let stat = file.metadata()?;
        if stat.is_file() && stat.len() <= MAX_EARLY_WRITE_BYTES {
            begin_write_back(&file, 0, stat.len());
        }
        Ok::<_, std::io::Error>(file)
    };
    let begun = Vec::from_iter(paths.into_iter().map(|path| (path, begin(path))));
    begun.into_iter().try_for_each(|(path, file)| {
        file.and_then(|file| file.sync_all()).context(|| format!("sync {}", path.display()))
    })
}

fn tmp_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".");
    name.push(TMP_SUFFIX);
    PathBuf::from(name)
}

fn parent_of(path: &Path) -> Result<&Path> {
    match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => Ok(Path::new(".")),
        Some(parent) => Ok(parent),
        None => Err(Error::invalid(format!("no parent of {}", path.display()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_replaces_and_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("meta");
        write_durably(&path, b"one").unwrap();
        write_durably(&path, b"two").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"two");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn appends_follow_the_existing_content() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        append_durably(&path, b"one").unwrap();
        append_durably(&path, b" two").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"one two");
        assert!(append_durably(&dir.path().join("none/log"), b"x").is_err());
    }

    #[test]
    fn a_full_disk_falls_back_to_overwriting_in_place() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("meta");
        // Point the temporary file at /dev/full to simulate a full disk.
        let fill = || std::os::unix::fs::symlink("/dev/full", tmp_path(&path)).unwrap();
        fill();
        assert_eq!(write_at_any_cost(&path, b"one").unwrap_err().kind(), ErrorKind::NoSpace);
        assert!(!path.exists());
        fs::write(&path, b"a longer text").unwrap();
        for bytes in [&b"short"[..], b"as long again"] {
            fill();
            assert_eq!(write_durably(&path, bytes).unwrap_err().kind(), ErrorKind::NoSpace);
            fill();
            write_at_any_cost(&path, bytes).unwrap();
            assert_eq!((fs::read(&path).unwrap(), fs::read_dir(dir.path()).unwrap().count()), (bytes.to_vec(), 1));
        }
    }

    #[test]
    fn a_batch_is_visible_only_after_commit() {
        let dir = tempfile::tempdir().unwrap();
        let (a, b) = (dir.path().join("a"), dir.path().join("b"));
        let mut batch = Batch::new();
        batch.write(&a, b"1").unwrap();
        batch.write(&b, b"2").unwrap();
        assert!(!a.exists() && !b.exists());
        batch.commit(dir.path()).unwrap();
        assert_eq!((fs::read(&a).unwrap(), fs::read(&b).unwrap()), (b"1".to_vec(), b"2".to_vec()));
        let mut given_up = Batch::new();
        given_up.write(&a, b"3").unwrap();
        drop(given_up);
        assert_eq!((fs::read(&a).unwrap(), fs::read_dir(dir.path()).unwrap().count()), (b"1".to_vec(), 2));
    }

    #[test]
    fn a_range_is_read_whole_or_not_at_all() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        fs::write(&path, b"0123456789").unwrap();
        let file = File::open(&path).unwrap();
        assert_eq!(read_at(&file, 0, 10).unwrap(), b"0123456789");
        assert_eq!(read_at(&file, 3, 4).unwrap(), b"3456");
        assert_eq!(read_at(&file, 10, 0).unwrap(), b"");
        for (offset, length) in [(5, 6), (10, 1), (99, 1)] {
            let error = read_at(&file, offset, length).unwrap_err();
            assert_eq!(error.kind(), std::io::ErrorKind::UnexpectedEof);
        }
    }

    #[test]
    fn removing_and_linking_twice_is_fine() {
        let dir = tempfile::tempdir().unwrap();
        let (file, linked) = (dir.path().join("f"), dir.path().join("l"));
        fs::write(&file, b"x").unwrap();
        link(&file, &linked).unwrap();
        link(&file, &linked).unwrap();
        remove(&file).unwrap();
        remove(&file).unwrap();
        assert_eq!(fs::read(&linked).unwrap(), b"x");
        create_dir(&dir.path().join("d/e")).unwrap();
        remove(&dir.path().join("d")).unwrap();
        assert!(!dir.path().join("d").exists());
    }
}
