//! Runs restic on one backend's tablet directory, with its cache on and compression off (Parquet is already
//! compressed).

use crate::common;
use crate::files::Files;
use crate::store::peers::Peer;
use coffer_ctl::cluster::state::Home;
use coffer_stdx::{Error, Result, fsx};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub(crate) const RESTIC: &str = "restic";

pub(crate) struct Restic<'a> {
    peer: &'a Peer,
    repository: String,
    source: PathBuf,
    /// The directory for restic's cache and restored files; removed with the cluster.
    scratch: PathBuf,
    limit: Duration,
}

impl<'a> Restic<'a> {
    /// Create an empty repository in `folder`, for backups of `source`.
    pub(crate) async fn init(
        peer: &'a Peer,
        folder: &str,
        source: PathBuf,
        home: &Home,
        limit: Duration,
    ) -> Result<Restic<'a>> {
        let folder = format!("{folder}/{RESTIC}");
        peer.prepare(&folder).await?;
        Ok(Restic { peer, repository: peer.remote(&folder), source, scratch: home.repos().join(RESTIC), limit })
    }

    pub(crate) async fn backup(&self) -> Result<Duration> {
        self.backup_of(&self.source).await
    }

    /// An untimed backup that, like BACKUP, leaves out the files that compaction has replaced but not yet deleted.
    pub(crate) async fn backup_during_compaction(&self) -> Result<()> {
        let current = self.scratch.join("current");
        Files::link_current(std::slice::from_ref(&self.source), &current)?;
        self.backup_of(&current).await.map(drop)
    }

    async fn backup_of(&self, dir: &Path) -> Result<Duration> {
        // Ignore ctime: BACKUP changes it by creating hard links, which would make restic read every file again.
        self.call(dir, &["backup", "--compression", "off", "--ignore-ctime", "."]).await
    }

    /// Times a restore of the newest snapshot, then deletes the restored files.
    pub(crate) async fn restore(&self) -> Result<Duration> {
        let target = self.scratch.join("restored");
        common::settle().await?;
        let took =
            self.call(&self.source, &["restore", "latest", "--target", target.display().to_string().as_str()]).await?;
        fsx::remove(&target)?;
        Ok(took)
    }

    /// Read and check every byte of the repository.
    pub(crate) async fn check(&self) -> Result<Duration> {
        self.call(&self.source, &["check", "--read-data"]).await
    }

    async fn call(&self, dir: &Path, command: &[&str]) -> Result<Duration> {
        let cache = self.scratch.join("cache").display().to_string();
        let options = ["-r", self.repository.as_str(), "--cache-dir", cache.as_str(), "--quiet"];
        let arguments = options.iter().chain(command).map(|word| (*word).to_owned()).collect();
        let begun = Instant::now();
        let ended = tokio::time::timeout(self.limit, self.peer.execute(arguments, dir)).await;
        ended.map_err(|_| Error::timeout(format!("restic took over {} s; raise --limit", self.limit.as_secs())))??;
        Ok(begun.elapsed())
    }
}
