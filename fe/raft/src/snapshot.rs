//! Snapshot files: written atomically by rename, and transferred in chunks.
//!
//! A crash leaves the old or the new file as `snapshot`, and possibly a `snapshot.*.tmp` that the next start removes. A
//! file that is replaced during a transfer stays readable until the transfer ends.

use crate::image;
use crate::snapshot_file::SnapshotFile;
use crate::types::{LogId, SnapshotMeta};
use coffer_fe_meta::error::{Context, Error, ErrorKind, Result};
use coffer_fe_meta::state::State;
use coffer_stdx::fsx;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use tokio::sync::watch;

/// Bytes written between syncs. A large backlog of dirty pages would delay the log's fsyncs.
const SYNC_EVERY_BYTES: u64 = 4 << 20;
const BUFFER_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub(super) struct Store {
    path: PathBuf,
    /// The last log id of the current snapshot. The lock is held while the file is replaced.
    newest: Mutex<watch::Sender<Option<LogId>>>,
}

impl Store {
    /// Removes temporary files left by a crash and loads the snapshot, if any.
    pub(super) fn open(path: &Path) -> Result<(Store, Option<(SnapshotMeta, State)>)> {
        temp_files(path)?.iter().try_for_each(|file| fsx::remove(file))?;
        let found = load(path)?;
        // A killed process may have renamed the file without syncing its directory.
        path.parent().map_or(Ok(()), fsx::sync_dir)?;
        let newest = Mutex::new(watch::Sender::new(found.as_ref().and_then(|(meta, _)| meta.last_log_id)));
        Ok((Store { path: path.to_owned(), newest }, found))
    }

    /// Watches the last log id of the durable snapshot.
    pub(super) fn durable(&self) -> watch::Receiver<Option<LogId>> {
        self.newest.lock().unwrap_or_else(PoisonError::into_inner).subscribe()
    }

    /// Creates a temporary file for an incoming snapshot.
    pub(super) fn receive(&self) -> Result<SnapshotFile> {
        let path = self.temp_path();
        let file = File::options().create(true).truncate(true).read(true).write(true).mode(0o600).open(&path);
        let file = file.context(|| format!("create {}", path.display()))?;
        Ok(SnapshotFile { file: tokio::fs::File::from_std(file), path: Some(path) })
    }

    /// Verifies a received snapshot and makes it the current one.
    pub(super) fn install(&self, received: &Path, meta: &SnapshotMeta) -> Result<State> {
        let file = File::open(received).context(|| format!("open {}", received.display()))?;
        let (found, state) = image::read(BufReader::with_capacity(BUFFER_BYTES, &file), received)?;
        if found != *meta {
            return Err(Error::corrupt(format!(
                "the metadata snapshot received as {} reaches to {:?}, announced was {:?}",
                received.display(),
                found.last_log_id,
                meta.last_log_id
            )));
        }
        file.sync_all().context(|| format!("sync {}", received.display()))?;
        self.make_current(received, meta.last_log_id)?;
        Ok(state)
    }

    /// Writes `state` as the current snapshot, unless a newer one exists. Returns the length of the written file.
    pub(super) fn write(&self, meta: &SnapshotMeta, state: &State) -> Result<u64> {
        let path = self.temp_path();
        let written = write_image(&path, meta, state);
        let bytes = written.inspect_err(|_| drop(fsx::remove(&path)))?;
        self.make_current(&path, meta.last_log_id)?;
        Ok(bytes)
    }

    /// Writes the state as the current snapshot, even if the existing one is newer.
    pub(super) fn replace(&self, meta: &SnapshotMeta, state: &State) -> Result<()> {
        let path = self.temp_path();
        write_image(&path, meta, state)?;
        fsx::rename_durably(&path, &self.path)
    }

    pub(super) fn current(&self) -> Result<Option<(SnapshotMeta, SnapshotFile)>> {
        let Some(file) = open(&self.path)? else { return Ok(None) };
        let meta = image::read_meta(BufReader::new(&file), &self.path)?;
        io::Seek::rewind(&mut &file).context(|| format!("rewind {}", self.path.display()))?;
        Ok(Some((meta, SnapshotFile { file: tokio::fs::File::from_std(file), path: None })))
    }

    /// Makes `path` the current snapshot, unless a newer one exists, up to which the log may already be purged.
    fn make_current(&self, path: &Path, reaches: Option<LogId>) -> Result<()> {
        let newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        if *newest.borrow() > reaches {
            return fsx::remove(path);
        }
        fsx::rename_durably(path, &self.path)?;
        newest.send_replace(reaches);
        Ok(())
    }

    fn temp_path(&self) -> PathBuf {
        let mut name = self.path.clone().into_os_string();
        name.push(format!(".{}.{}", uuid::Uuid::new_v4().simple(), fsx::TMP_SUFFIX));
        PathBuf::from(name)
    }
}

impl SnapshotFile {
    /// Finishes receiving and returns the path of a temporary file, which may not be synced yet.
    pub(super) async fn received(mut self, store: &Store) -> Result<PathBuf> {
        let failed = || "take in a metadata snapshot";
        tokio::io::AsyncWriteExt::flush(&mut self.file).await.context(failed)?;
        if let Some(path) = self.path.take() {
            return Ok(path);
        }
        // `self` is the current snapshot, opened for sending, so copy the file instead of moving it.
        let mut copy = store.receive()?;
        tokio::io::AsyncSeekExt::rewind(&mut self.file).await.context(failed)?;
        tokio::io::copy(&mut self.file, &mut copy.file).await.context(failed)?;
        tokio::io::AsyncWriteExt::flush(&mut copy.file).await.context(failed)?;
        copy.path.take().ok_or_else(|| Error::bug("a file to receive a snapshot in has no path"))
    }
}

pub(super) fn load(path: &Path) -> Result<Option<(SnapshotMeta, State)>> {
    let Some(file) = open(path)? else { return Ok(None) };
    image::read(BufReader::with_capacity(BUFFER_BYTES, file), path).map(Some)
}

fn open(path: &Path) -> Result<Option<File>> {
    match File::open(path) {
        Ok(file) => Ok(Some(file)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).context(|| format!("open metadata snapshot {}", path.display())),
    }
}

/// Writes and syncs an image to a new file, which the caller then renames. Returns its length.
pub(super) fn write_image(path: &Path, meta: &SnapshotMeta, state: &State) -> Result<u64> {
    // Owner-only, because the image contains password digests and the repositories' encrypted secrets.
    let mut options = File::options();
    let file = options.write(true).create(true).truncate(true).mode(0o600).open(path);
    let file = file.context(|| format!("create {}", path.display()))?;
    let paced = SyncingWriter { file: &file, unsynced: 0 };
    let bytes = image::write(BufWriter::with_capacity(BUFFER_BYTES, paced), meta, state)
        .context(|| format!("write metadata snapshot {}", path.display()))?;
    file.sync_all().context(|| format!("sync {}", path.display()))?;
    Ok(bytes)
}

/// Finishes an interrupted snapshot installation if the snapshot at `path` ends before `purged` and the received file
/// is intact. Earlier releases could purge the log before renaming that file.
pub(super) fn recover_received(path: &Path, purged: LogId) -> Result<()> {
    let current = open(path)?.map(|file| image::read_meta(BufReader::new(file), path)).transpose()?;
    if current.and_then(|meta| meta.last_log_id) >= Some(purged) {
        return Ok(());
    }
    for received in temp_files(path)? {
        match load(&received) {
            Ok(Some((meta, _))) if meta.last_log_id == Some(purged) => {
                File::open(&received)
                    .and_then(|file| file.sync_all())
                    .context(|| format!("sync {}", received.display()))?;
                tracing::warn!(index = purged.index, "finishing an interrupted installation of a metadata snapshot");
                return fsx::rename_durably(&received, path);
            }
            Err(error) if error.kind() != ErrorKind::Corrupt => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(())
}

/// The temporary files beside the snapshot at `path`.
pub(super) fn temp_files(path: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let (Some(dir), Some(name)) = (path.parent(), path.file_name().and_then(|name| name.to_str())) else {
        return Ok(files);
    };
    for entry in std::fs::read_dir(dir).context(|| format!("list {}", dir.display()))? {
        let entry = entry.context(|| format!("list {}", dir.display()))?;
        let found = entry.file_name().to_string_lossy().into_owned();
        let rest = found.strip_prefix(name).filter(|rest| rest.starts_with('.') && rest.ends_with(fsx::TMP_SUFFIX));
        if rest.is_some() {
            files.push(entry.path());
        }
    }
    Ok(files)
}

/// A writer that syncs every [`SYNC_EVERY_BYTES`].
struct SyncingWriter<'a> {
    file: &'a File,
    unsynced: u64,
}

impl Write for SyncingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.unsynced += written as u64;
        if self.unsynced >= SYNC_EVERY_BYTES {
            self.file.sync_data()?;
            self.unsynced = 0;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
