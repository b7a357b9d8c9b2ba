//! Finds a cluster's tablet files and copies them with `cp -r`, as a baseline.

use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::process::Command;

const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);

/// Every file below the backends' tablet directories.
#[derive(Debug)]
pub(crate) struct Files {
    roots: Vec<PathBuf>,
    pub(crate) paths: Vec<PathBuf>,
    pub(crate) bytes: u64,
}

impl Files {
    /// List the files, waiting until dropped tablets are deleted and only about `bytes` remain.
    pub(crate) async fn find_settled(roots: &[PathBuf], bytes: u64) -> Result<Files> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        loop {
            match Files::find(roots) {
                Ok(files) if files.bytes <= bytes + bytes / 50 => return Ok(files),
                // Retry until the deadline, also after an error, because files may be deleted during the scan.
                other if Instant::now() >= deadline => return other,
                _ => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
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

async fn run(program: &str, arguments: &[&Path]) -> Result<()> {
    let status = Command::new(program).args(arguments).stdin(Stdio::null()).status().await;
    let status = status.context(|| format!("run {program}"))?;
    if status.success() { Ok(()) } else { Err(Error::unavailable(format!("{program} ended with {status}"))) }
}

#[cfg(test)]
mod tests {
    use super::*;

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
