//! Finds a cluster's tablet files, copies them with `cp -r` as a baseline, and checks what a transfer moved.

use crate::common::run;
use crate::timing::Timing;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result, fsx};
use coffer_store::Store;
use futures::TryStreamExt;
use serde_json::Value;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// Bytes before the JSON body of a tablet's meta file.
const META_HEADER_BYTES: usize = 20;

/// A number of files and their total size.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Amount {
    pub(crate) files: u64,
    pub(crate) bytes: u64,
}

impl Amount {
    pub(crate) fn on_disk(dir: &Path) -> Result<Amount> {
        Ok(Files::find(&[dir.to_owned()])?.amount())
    }

    pub(crate) async fn stored(store: &dyn Store, folder: &str) -> Result<Amount> {
        let mut objects = store.list(folder).await?;
        let mut amount = Amount::default();
        while let Some(object) = objects.try_next().await? {
            amount.files += 1;
            amount.bytes += object.bytes;
        }
        Ok(amount)
    }

    /// Fails unless `what`, which is credited with this amount, moved exactly that.
    pub(crate) fn require(self, what: &str, moved: Amount) -> Result<()> {
        if moved == self {
            return Ok(());
        }
        Err(Error::corrupt(format!(
            "cannot compare the times: {what} has {} files of {} bytes instead of {} files of {} bytes",
            moved.files, moved.bytes, self.files, self.bytes
        )))
    }

    /// Like [`Amount::require`], for a format that packs files together and adds metadata.
    pub(crate) fn require_bytes(self, what: &str, moved: u64) -> Result<()> {
        if moved >= self.bytes {
            return Ok(());
        }
        Err(Error::corrupt(format!(
            "cannot compare the times: {what} has {moved} bytes instead of at least {}",
            self.bytes
        )))
    }
}

/// Every file below some directories.
#[derive(Debug)]
pub(crate) struct Files {
    roots: Vec<PathBuf>,
    pub(crate) paths: Vec<PathBuf>,
    pub(crate) bytes: u64,
}

impl Files {
    /// Replace `target` with hard links to the current data files of the tablets in `roots`. Other tools copy these
    /// links, because a data directory also holds files that compaction replaced, and gains tablets with each restore.
    pub(crate) fn link_current(roots: &[PathBuf], target: &Path) -> Result<Files> {
        fsx::remove(target)?;
        for root in roots {
            for tablet in std::fs::read_dir(root).context(|| format!("list {}", root.display()))? {
                let tablet = tablet.context(|| format!("list {}", root.display()))?;
                let links = target.join(tablet.file_name());
                std::fs::create_dir_all(&links).context(|| format!("create {}", links.display()))?;
                for name in &current_names(&tablet.path())? {
                    fsx::link(&tablet.path().join(name), &links.join(name))?;
                }
            }
        }
        Files::find(&[target.to_owned()])
    }

    pub(crate) fn find(roots: &[PathBuf]) -> Result<Files> {
        let (mut paths, mut bytes) = (Vec::new(), 0);
        let mut folders = roots.to_vec();
        while let Some(folder) = folders.pop() {
            let entries = std::fs::read_dir(&folder).context(|| format!("list {}", folder.display()))?;
            for entry in entries {
                let entry = entry.context(|| format!("list {}", folder.display()))?;
                let meta = entry.metadata().context(|| format!("look at {}", entry.path().display()))?;
                if meta.is_dir() {
                    folders.push(entry.path());
                } else {
                    bytes += meta.len();
                    paths.push(entry.path());
                }
            }
        }
        Ok(Files { roots: roots.to_vec(), paths, bytes })
    }

    pub(crate) fn amount(&self) -> Amount {
        Amount { files: self.paths.len() as u64, bytes: self.bytes }
    }

    /// Reads the files into the page cache.
    pub(crate) fn cache(&self) -> Result<()> {
        self.paths.iter().try_for_each(|path| {
            let read = File::open(path).and_then(|mut file| io::copy(&mut file, &mut io::sink()));
            read.map(drop).context(|| format!("read {}", path.display()))
        })
    }

    /// Time `cp -r` of all files to `target` plus `sync`, then check and remove the copy.
    pub(crate) async fn copy(&self, target: &Path) -> Result<Timing> {
        fsx::create_dir(target)?;
        let ((), timing) = Timing::of(&[], Some(target), self.copy_roots(target)).await?;
        self.amount().require("the copy of cp", Amount::on_disk(target)?)?;
        fsx::remove(target)?;
        Ok(timing)
    }

    async fn copy_roots(&self, target: &Path) -> Result<()> {
        for (number, root) in self.roots.iter().enumerate() {
            let arguments = cp_arguments(root, &target.join(number.to_string()));
            run("cp", &arguments.iter().map(Path::new).collect::<Vec<_>>()).await?;
        }
        Ok(())
    }
}

/// Drops the files below `dir` from the page cache, except for pages that are not synced. A server may be deleting some.
pub(crate) fn evict(dir: &Path) -> Result<()> {
    for entry in std::fs::read_dir(dir).context(|| format!("list {}", dir.display()))? {
        let entry = entry.context(|| format!("list {}", dir.display()))?;
        let path = entry.path();
        let evicted = match entry.file_type() {
            Ok(kind) if kind.is_dir() => evict(&path),
            Ok(kind) if !kind.is_file() => Ok(()),
            kind => {
                let advise = |file: File| Ok(rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?);
                kind.and_then(|_| File::open(&path)).and_then(advise).context(|| format!("evict {}", path.display()))
            }
        };
        evicted.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
    }
    Ok(())
}

/// The arguments with which `cp` copies the contents of the directory `from` to `to`.
pub(crate) fn cp_arguments(from: &Path, to: &Path) -> Vec<String> {
    vec!["-r".to_owned(), cp_reflink(from).to_owned(), format!("{}/.", from.display()), to.display().to_string()]
}

/// A clone moves no bytes. This option forbids it only where it is possible, because that also turns off
/// `copy_file_range`.
pub(crate) fn cp_reflink(from: &Path) -> &'static str {
    if can_clone(from) { "--reflink=never" } else { "--reflink=auto" }
}

/// Whether files on the file system of `dir` can share their blocks, as on Btrfs and XFS.
fn can_clone(dir: &Path) -> bool {
    match (tempfile::tempfile_in(dir), tempfile::tempfile_in(dir)) {
        (Ok(one), Ok(other)) => rustix::fs::ioctl_ficlone(&one, &other).is_ok(),
        _ => false,
    }
}

/// The data files of the tablet in this directory, without those that compaction has replaced.
pub(crate) fn current_names(tablet: &Path) -> Result<Vec<String>> {
    let path = tablet.join("meta");
    let meta = std::fs::read(&path).context(|| format!("read {}", path.display()))?;
    file_names(&meta).ok_or_else(|| {
        Error::not_supported(format!(
            "{} has an unknown format; use the same release for coffer-bench and coffer-be",
            path.display()
        ))
    })
}

/// The data files that a tablet's meta file lists.
fn file_names(meta: &[u8]) -> Option<Vec<String>> {
    let meta: Value = serde_json::from_slice(meta.get(META_HEADER_BYTES..)?).ok()?;
    let mut names = Vec::new();
    for rowset in meta["rowsets"].as_array()? {
        for file in rowset["files"].as_array()? {
            names.push(file["name"].as_str()?.to_owned());
        }
    }
    Some(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_transfer_fails() {
        let credited = Amount { files: 2, bytes: 5 };
        credited.require("cp", credited).unwrap();
        for (files, bytes) in [(1, 5), (2, 4), (3, 6), (0, 0)] {
            assert!(credited.require("cp", Amount { files, bytes }).is_err(), "{files} {bytes}");
        }
        assert!(credited.require_bytes("restic", 5).is_ok() && credited.require_bytes("restic", 4).is_err());
    }

    #[test]
    fn only_current_data_files_are_linked() {
        let dir = tempfile::tempdir().unwrap();
        let roots = [dir.path().join("data")];
        let (tablet, links) = (roots[0].join("7"), dir.path().join("links"));
        std::fs::create_dir_all(&tablet).unwrap();
        for name in ["loaded", "compacted"] {
            let meta = serde_json::json!({"rowsets": [{"files": [{"name": name}]}, {"files": []}]});
            std::fs::write(tablet.join("meta"), format!("{}{meta}", "h".repeat(META_HEADER_BYTES))).unwrap();
            std::fs::write(tablet.join(name), b"abc").unwrap();
            assert_eq!(Files::link_current(&roots, &links).unwrap().paths, [links.join("7").join(name)]);
        }
        std::fs::write(tablet.join("meta"), b"other").unwrap();
        assert!(Files::link_current(&roots, &links).is_err());
    }

    #[test]
    fn eviction_skips_special_files_but_needs_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("blocks")).unwrap();
        std::fs::write(dir.path().join("blocks/1"), b"abc").unwrap();
        std::os::unix::fs::symlink(dir.path(), dir.path().join("blocks/loop")).unwrap();
        let _socket = std::os::unix::net::UnixListener::bind(dir.path().join("admin")).unwrap();
        evict(dir.path()).unwrap();
        assert_eq!(evict(&dir.path().join("mistyped")).unwrap_err().kind(), ErrorKind::NotFound);
    }

    #[tokio::test]
    async fn files_are_found_and_copied() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("data");
        std::fs::create_dir_all(root.join("7")).unwrap();
        std::fs::write(root.join("7/meta"), b"abc").unwrap();
        std::fs::write(root.join("x"), b"de").unwrap();
        let files = Files::find(&[root]).unwrap();
        assert_eq!((files.paths.len(), files.bytes), (2, 5));
        files.copy(&dir.path().join("copy")).await.unwrap();
        assert!(!dir.path().join("copy").exists());
    }
}
