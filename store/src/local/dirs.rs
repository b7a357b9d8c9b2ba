//! Manages a local store's directories: each is synced before its first put and removed with its last object.
//!
//! The first put into a directory, and any attempt to remove it, also deletes temporary files left by a crash.
//!
//! Directories known to be durable are cached, so a typical put syncs only one directory. If another process removes an
//! empty directory between the check and the write, the write is retried.

use super::{owner, temp_owner};
use crate::path::TEMPORARY;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result, fsx};
use std::collections::HashSet;
use std::fs::{self, DirEntry};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Capacity of the durable directory cache, which is cleared when full.
const MAX_CACHED_DIRS: usize = 10_000;
/// Maximum attempts to write into a directory that other processes keep removing.
const MAX_ATTEMPTS: usize = 10;

/// Removes temporary files left by crashes, ignoring errors. Returns whether any was removed.
fn sweep(dir: &Path) -> bool {
    let Ok(entries) = fs::read_dir(dir) else { return false };
    entries.flatten().filter(remove_if_abandoned).count() > 0
}

/// Whether a directory contains only temporary files. Stops at the first other entry.
fn holds_only_temporary(dir: &Path) -> bool {
    let temporary = |entry: DirEntry| entry.file_name().to_string_lossy().starts_with(TEMPORARY);
    fs::read_dir(dir).is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(temporary)))
}

/// Removes `entry` if it is a temporary file left by a crash. Returns whether it was removed.
fn remove_if_abandoned(entry: &DirEntry) -> bool {
    let name = entry.file_name();
    let Some(name) = name.to_str().filter(|name| name.starts_with(TEMPORARY)) else { return false };
    let written = entry.metadata().and_then(|meta| meta.modified()).ok();
    let age = written.and_then(|at| at.elapsed().ok());
    if !temp_owner::is_abandoned(name, age) || fs::remove_file(entry.path()).is_err() {
        return false;
    }
    tracing::info!(path = %entry.path().display(), "removed a temporary file that a crash left");
    true
}

/// The error for a missing root. It is transient, because the root may be mounted again.
pub(super) fn not_mounted(root: &Path) -> Error {
    Error::unavailable(format!("directory {} of local_roots is gone; is it mounted?", root.display()))
}

#[derive(Debug)]
pub(super) struct Dirs {
    base: PathBuf,
    root: PathBuf,
    durable: Mutex<HashSet<PathBuf>>,
}

impl Dirs {
    /// `base` is an existing directory that is never created here. `root` is the store's location, at or below `base`.
    pub(super) fn new(base: PathBuf, root: PathBuf) -> Dirs {
        Dirs { base, root, durable: Mutex::default() }
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// Fails if the base directory is missing, which indicates an unmounted disk rather than an empty store.
    pub(super) fn check_base(&self) -> Result<()> {
        if self.base.is_dir() {
            return Ok(());
        }
        Err(not_mounted(&self.base))
    }

    /// Creates the parent directory of `file` durably if needed, then runs `act`.
    pub(super) fn with_parent<T>(&self, file: &Path, act: impl Fn() -> io::Result<T>) -> Result<T> {
        let dir = file.parent().unwrap_or(&self.root);
        let mut tries = 1;
        loop {
            let made = self.make(&mut self.durable(), dir);
            let done = made.and_then(|()| Ok(act()?));
            match done {
                // Another process removed a cached directory or one of its ancestors.
                Err(error) if error.kind() == ErrorKind::NotFound && tries < MAX_ATTEMPTS => {
                    self.durable().clear();
                    tries += 1;
                }
                other => return other,
            }
        }
    }

    /// Remove the directories above `file` that are empty, up to the location.
    pub(super) fn prune(&self, file: &Path) {
        let mut durable = self.durable();
        for dir in file.ancestors().skip(1).take_while(|dir| *dir != self.root && dir.starts_with(&self.root)) {
            let full = |error: &io::Error| error.kind() == io::ErrorKind::DirectoryNotEmpty;
            let removed = match fs::remove_dir(dir) {
                Err(error) if full(&error) && holds_only_temporary(dir) && sweep(dir) => fs::remove_dir(dir),
                other => other,
            };
            if removed.is_err() {
                return;
            }
            durable.remove(dir);
        }
    }

    /// Deletes an object and, with `recursive`, everything below it. A missing object is not an error.
    pub(super) fn remove(&self, file: &Path, recursive: bool) -> Result<()> {
        use io::ErrorKind::{IsADirectory, NotADirectory, NotFound};
        let removed = match fs::remove_file(file) {
            Err(error) if error.kind() == IsADirectory && recursive => {
                let removed = fs::remove_dir_all(file);
                self.durable().clear();
                removed
            }
            Err(error) if error.kind() == IsADirectory => return Ok(()),
            other => other,
        };
        match removed {
            Err(error) if matches!(error.kind(), NotFound | NotADirectory) => return Ok(()),
            other => other.context(|| format!("remove {}", file.display()))?,
        }
        self.prune(file);
        // Sync the nearest remaining ancestor; the ones below it were pruned.
        for dir in file.ancestors().skip(1) {
            match fsx::sync_dir(dir) {
                // Another process may have just removed this directory, so try its parent.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                synced => return synced,
            }
        }
        Ok(())
    }

    fn make(&self, durable: &mut HashSet<PathBuf>, dir: &Path) -> Result<()> {
        if durable.contains(dir) {
            return Ok(());
        }
        if dir == self.base || !dir.starts_with(&self.base) {
            return self.check_base();
        }
        let Some(parent) = dir.parent() else { return Ok(()) };
        self.make(durable, parent)?;
        match owner::create_dir(dir) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => drop(sweep(dir)),
            other => other.context(|| format!("create directory {}", dir.display()))?,
        }
        fsx::sync_dir(parent)?;
        if durable.len() >= MAX_CACHED_DIRS {
            durable.clear();
        }
        durable.insert(dir.to_owned());
        Ok(())
    }

    fn durable(&self) -> MutexGuard<'_, HashSet<PathBuf>> {
        // Poisoning is harmless: the set is only a cache, and no code panics while changing it.
        self.durable.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_that_another_process_removed_are_made_again() {
        let base = tempfile::tempdir().unwrap();
        let root = base.path().join("r");
        let [one, other] = [(); 2].map(|()| Dirs::new(base.path().to_owned(), root.clone()));
        let file = root.join("packs/a/1");
        one.with_parent(&file, || fs::write(&file, "x")).unwrap();
        other.remove(&file, false).unwrap();
        assert!(!root.join("packs").exists());
        let next = root.join("packs/b/2");
        one.with_parent(&next, || fs::write(&next, "y")).unwrap();
        assert_eq!(fs::read(&next).unwrap(), b"y");
    }
}
