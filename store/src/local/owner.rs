//! Gives what root creates to the owner of its directory.
//!
//! A broker runs under its own account. If `cofferctl` in a root shell left a folder of its own in the repository, the
//! broker's next backup could not write there.

use rustix::fs::{Mode, OFlags};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

/// `file` has just been created at `path`.
pub(super) fn inherit(file: impl AsFd, path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|_| rustix::process::geteuid().is_root()) else { return Ok(()) };
    let parent = std::fs::metadata(parent)?;
    if parent.uid() != 0
        && let Err(error) = fchown(file, Some(parent.uid()), Some(parent.gid()))
    {
        // A network file system may map root to another account, or have no owners.
        tracing::debug!(path = %path.display(), %error, "cannot give a new file to the owner of its directory");
    }
    Ok(())
}

/// Creates a directory, and follows no link that has been put in its place.
pub(super) fn create_dir(path: &Path) -> io::Result<()> {
    std::fs::create_dir(path)?;
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    inherit(rustix::fs::open(path, flags, Mode::empty())?, path)
}
