//! Gives a finished file its name without replacing another file.
//!
//! A hard link does that atomically, also on NFS. FAT, exFAT, and many SMB and FUSE mounts have no hard links, and some of
//! them have no exclusive rename either.

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Once;

/// The errors with which file systems refuse an operation that they lack. If one has another cause, such as a missing
/// permission, the plain rename fails too.
const UNSUPPORTED: [Errno; 7] =
    [Errno::PERM, Errno::ACCESS, Errno::OPNOTSUPP, Errno::NOSYS, Errno::INVAL, Errno::XDEV, Errno::MLINK];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Published {
    /// The file still has its old name too.
    Linked,
    Renamed,
}

/// Fails with `AlreadyExists` if `to` exists.
pub(super) fn exclusively(from: &Path, to: &Path) -> io::Result<Published> {
    with_fallbacks(fs::hard_link(from, to), || rename_exclusively(from, to), || check_and_rename(from, to))
}

fn with_fallbacks(
    linked: io::Result<()>,
    exclusive_rename: impl FnOnce() -> io::Result<()>,
    plain_rename: impl FnOnce() -> io::Result<()>,
) -> io::Result<Published> {
    let is_unsupported =
        |error: &io::Error| Errno::from_io_error(error).is_some_and(|code| UNSUPPORTED.contains(&code));
    if !linked.as_ref().is_err_and(is_unsupported) {
        return linked.map(|()| Published::Linked);
    }
    exclusive_rename().or_else(|error| if is_unsupported(&error) { plain_rename() } else { Err(error) })?;
    Ok(Published::Renamed)
}

fn rename_exclusively(from: &Path, to: &Path) -> io::Result<()> {
    Ok(renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE)?)
}

/// Locks the directory if it can, which excludes the other writers of this host.
fn check_and_rename(from: &Path, to: &Path) -> io::Result<()> {
    static WARNING: Once = Once::new();
    let dir = to.parent().unwrap_or(to);
    let _lock = File::open(dir).and_then(|dir| dir.lock().map(|()| dir));
    if to.try_exists()? {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    fs::rename(from, to)?;
    WARNING.call_once(|| {
        tracing::warn!(
            dir = %dir.display(),
            "the file system has neither hard links nor an exclusive rename; two hosts that create one object at the \
             same time can both succeed"
        );
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_of_many_writers_wins_without_hard_links() {
        for (link_error, rename_error) in
            [(Errno::PERM, None), (Errno::OPNOTSUPP, Some(Errno::INVAL)), (Errno::NOSYS, Some(Errno::NOSYS))]
        {
            let dir = tempfile::tempdir().unwrap();
            let (to, start) = (dir.path().join("object"), std::sync::Barrier::new(4));
            let write = |name: &'static str| {
                let from = dir.path().join(name);
                fs::write(&from, name).unwrap();
                start.wait();
                let rename = || rename_error.map_or_else(|| rename_exclusively(&from, &to), |code| Err(code.into()));
                let result = with_fallbacks(Err(link_error.into()), rename, || check_and_rename(&from, &to));
                (name, result.map_err(|error| error.kind()))
            };
            let results = std::thread::scope(|scope| {
                ["a", "b", "c", "d"].map(|name| scope.spawn(move || write(name))).map(|writer| writer.join().unwrap())
            });
            let winner = fs::read_to_string(&to).unwrap();
            for (name, result) in results {
                assert_eq!(
                    result,
                    if name == winner { Ok(Published::Renamed) } else { Err(io::ErrorKind::AlreadyExists) }
                );
            }
        }
    }

    #[test]
    fn other_errors_get_no_fallback() {
        for code in [Errno::EXIST, Errno::IO, Errno::NOSPC] {
            assert!(with_fallbacks(Err(code.into()), || Ok(()), || Ok(())).is_err());
            assert!(with_fallbacks(Err(Errno::PERM.into()), || Err(code.into()), || Ok(())).is_err());
        }
    }
}
