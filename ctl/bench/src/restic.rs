//! Runs restic on one backend's tablet directory, with its cache on and compression off (Parquet is already
//! compressed). Every command fails unless restic moved the bytes that it is credited with.

use crate::files::{Amount, Files};
use crate::report;
use crate::store::peers::{Peer, restic};
use crate::timing::Timing;
use coffer_ctl::cluster::state::Home;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use coffer_store::Store;
use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(crate) const RESTIC: &str = "restic";
/// As many as a backend's parallel downloads, which outnumber its uploads. restic's own default is 5 for S3.
const CONNECTIONS: usize = 24;

pub(crate) struct Restic<'a> {
    peer: &'a Peer,
    store: &'a dyn Store,
    /// The repository's folder in `store`.
    folder: String,
    source: PathBuf,
    /// The directory for restic's cache and restored files; removed with the cluster.
    scratch: PathBuf,
    limit: Duration,
    /// What the newest snapshot holds.
    saved: Cell<Amount>,
}

impl<'a> Restic<'a> {
    /// Create an empty repository in `folder`, for backups of `source`.
    pub(crate) async fn init(
        peer: &'a Peer,
        store: &'a dyn Store,
        folder: &str,
        source: PathBuf,
        home: &Home,
        limit: Duration,
    ) -> Result<Restic<'a>> {
        let folder = format!("{folder}/{RESTIC}");
        peer.prepare(&folder).await?;
        Ok(Restic { peer, store, folder, source, scratch: home.repos().join(RESTIC), limit, saved: Cell::default() })
    }

    pub(crate) async fn backup(&self) -> Result<Duration> {
        self.backup_of(&self.source).await
    }

    /// A backup that, like BACKUP, leaves out the files that compaction has replaced but not yet deleted.
    pub(crate) async fn backup_current(&self) -> Result<Duration> {
        let current = self.scratch.join("current");
        Files::link_current(std::slice::from_ref(&self.source), &current)?;
        self.backup_of(&current).await
    }

    pub(crate) async fn backup_of(&self, dir: &Path) -> Result<Duration> {
        // Ignore ctime: BACKUP changes it by creating hard links, which would make restic read every file again.
        let command = ["backup", "--json", "--compression", "off", "--ignore-ctime", "."];
        // restic syncs the files of a local repository itself.
        let (output, timing) = Timing::of(&[], None, self.call(dir, &command)).await?;
        self.saved.set(Amount::on_disk(dir)?);
        self.peer.check_upload(self.store, &self.folder, self.saved.get(), &output).await?;
        Ok(timing.synced)
    }

    /// Times a restore of the newest snapshot, then deletes the restored files.
    pub(crate) async fn restore(&self) -> Result<Timing> {
        let target = self.scratch.join("restored");
        let shown = target.display().to_string();
        let command = ["restore", "latest", "--target", shown.as_str()];
        let (_, timing) = Timing::of(&[], Some(target.as_path()), self.call(&self.source, &command)).await?;
        self.saved.get().require("the restore of restic", Amount::on_disk(&target)?)?;
        fsx::remove(&target)?;
        Ok(timing)
    }

    /// Read and check every byte of the repository.
    pub(crate) async fn check(&self) -> Result<Duration> {
        let (before, command) = (bytes_read_by_children()?, ["check", "--read-data"]);
        let (_, timing) = Timing::of(&[], None, self.call(&self.source, &command)).await?;
        self.saved.get().require_bytes("what restic check read", bytes_read_by_children()? - before)?;
        Ok(timing.synced)
    }

    async fn call(&self, dir: &Path, command: &[&str]) -> Result<String> {
        let mut arguments = restic::options(&self.peer.remote(&self.folder), CONNECTIONS);
        arguments.extend(["--cache-dir".to_owned(), self.scratch.join("cache").display().to_string()]);
        arguments.extend(command.iter().map(|word| (*word).to_owned()));
        let ended = tokio::time::timeout(self.limit, self.peer.execute(arguments, dir)).await;
        ended.map_err(|_| Error::timeout(format!("restic took over {} s; raise --limit", self.limit.as_secs())))?
    }
}

pub(crate) fn print_connections() {
    report::figure("restic, connections", &CONNECTIONS.to_string());
}

/// Bytes that this process and its finished children have read, from files and sockets.
pub(crate) fn bytes_read_by_children() -> Result<u64> {
    let counters = std::fs::read_to_string("/proc/self/io").context(|| "read /proc/self/io")?;
    let count = counters.lines().find_map(|line| line.strip_prefix("rchar: ")?.parse().ok());
    count.ok_or_else(|| Error::not_supported("cannot count restic's reads: /proc/self/io has no rchar"))
}
