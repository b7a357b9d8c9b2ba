//! Finds a cluster's tablet files and copies them with `cp -r`, as a baseline.

use crate::common::run;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Bytes before the JSON body of a tablet's meta file.
const META_HEADER_BYTES: usize = 20;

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
                let path = tablet.path().join("meta");
                let meta = std::fs::read(&path).context(|| format!("read {}", path.display()))?;
                let names = file_names(&meta).ok_or_else(|| {
                    Error::not_supported(format!(
                        "{} has an unknown format; use the same release for coffer-bench and coffer-be",
                        path.display()
                    ))
                })?;
                for name in &names {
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

    /// Time `cp -r` of all files to `target` plus `sync`, then remove the copy. Earlier writes are synced first, so
    /// that their cost is not counted.
    pub(crate) async fn copy(&self, target: &Path) -> Result<Duration> {
        run("sync", &[]).await?;
        let begun = Instant::now();
        for (number, root) in self.roots.iter().enumerate() {
            let target = target.join(number.to_string());
            std::fs::create_dir_all(&target).context(|| format!("create {}", target.display()))?;
            run("cp", &["-r".as_ref(), root.as_ref(), target.as_ref()]).await?;
        }
        run("sync", &[]).await?;
        let took = begun.elapsed();
        fsx::remove(target)?;
        run("sync", &[]).await?;
        Ok(took)
    }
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
