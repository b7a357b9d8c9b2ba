//! Writes one object: creates a temporary file beside the target, closes it, then renames it.
//!
//! A crash leaves the old object or the new one, and possibly a `.coffer-tmp-<random>` file. Listings hide that file,
//! HDFS closes it when its lease expires, and `sweep` removes it a week later. A failed or cancelled put removes it.
//!
//! hdfs-native drops a DataNode that dies during a write if another one has the block. The write fails if none is left,
//! or if a new block is assigned to a dead DataNode. If the file's bytes are still buffered, it is then rewritten.
//! Later attempts write a single replica, so that one dead DataNode cannot break a pipeline of several, and the
//! NameNode adds the other replicas. If the bytes are gone, the error is transient and the caller retries. To help that
//! retry succeed, files are written as a single block until the NameNode must have noticed the dead DataNode.
//!
//! A put does not wait for safe mode to end. That can take hours, and hdfs-native forgets the last block once the NameNode
//! has refused to complete the file. The error is transient, so the job reports it and writes the file again.

use super::pool::{CALL_TIMEOUT, Cluster, io};
use super::replay::Replay;
use super::umask::Umask;
use super::window::{Admitted, PROBE_BYTES, Window};
use super::{HdfsLocation, diagnose, erasure, failure, parent};
use crate::PutOptions;
use crate::path::TEMPORARY;
use bytes::Bytes;
use coffer_stdx::retry::Policy;
use coffer_stdx::{Error, ErrorKind, Result, retry};
use hdfs_native::file::FileWriter;
use hdfs_native::{HdfsError, WriteOptions};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// Retry policy for rewriting a file whose bytes are still buffered.
const WRITE_RETRY: Policy = Policy { attempts: 5, first_ms: 200, max_ms: 1_600 };
/// After this delay, a put reports unresponsive DataNodes to a caller that has a deadline. hdfs-native's own timeout
/// would fire too late for that caller.
const SLOW_PUT_DELAY: Duration = Duration::from_secs(4);
/// Number of initial attempts that write with full replication.
const FULL_REPLICATION_ATTEMPTS: u32 = 2;
/// Timeout for an acknowledgement from the DataNodes. hdfs-native drops an unresponsive DataNode after 60 s.
const STALL_TIMEOUT: Duration = Duration::from_secs(90);
/// Timeout for a close, long enough to send the remaining packets and drop one unresponsive DataNode.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(180);
/// Initial interval for polling the temporary file's length during a close. Doubles after each poll.
const INITIAL_POLL_INTERVAL: Duration = Duration::from_millis(4);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Largest file whose length is polled during a close. Polling is expensive for files with many blocks.
const MAX_EARLY_CLOSE_BYTES: u64 = 2 << 30;
/// Largest block size used to fit a whole file in one block.
const LARGEST_BLOCK_BYTES: u64 = 4 << 30;
/// Retry policy for a rename whose response was lost.
const RENAME_RETRY: Policy = Policy { attempts: 6, first_ms: 200, max_ms: 3_000 };

pub(super) struct Put {
    pub(super) place: Arc<HdfsLocation>,
    pub(super) target: String,
    pub(super) options: PutOptions,
}

/// A temporary file, removed on drop unless it was renamed to the target.
struct Temporary {
    place: Arc<HdfsLocation>,
    path: String,
    needs_removal: bool,
}

impl Drop for Temporary {
    fn drop(&mut self) {
        let Some(io) = io().ok().filter(|_| self.needs_removal) else { return };
        let (place, path) = (Arc::clone(&self.place), std::mem::take(&mut self.path));
        io.spawn(async move { remove(&place, &path).await });
    }
}

impl Temporary {
    async fn remove(mut self) {
        if std::mem::take(&mut self.needs_removal) {
            remove(&self.place, &self.path).await;
        }
    }
}

async fn remove(place: &HdfsLocation, path: &str) {
    match place.remove_file(path).await {
        // Also remove parent folders that are now empty, including any that the first put created above the location.
        Ok(()) => place.prune(path, place.topmost_created.get().and_then(Option::as_deref)).await,
        // Keep the parents: one of them may be a file, which is an object and must not be removed.
        Err(error) => tracing::warn!(path, %error, "temporary file stays behind"),
    }
}

impl Put {
    /// Writes `body` and returns its size.
    pub(super) async fn run(self, mut body: Replay) -> Result<u64> {
        let mut tries = 1;
        loop {
            let error = match self.attempt(&mut body, tries).await {
                Ok(bytes) => return Ok(bytes),
                Err(error) => error,
            };
            if let Some(cause) = body.failed() {
                return Err(cause.clone());
            }
            if tries >= WRITE_RETRY.attempts || !failure::is_retryable_write(&error) || !body.rewind() {
                return Err(error);
            }
            tries += 1;
            retry::note(&error);
            tracing::warn!(path = self.target, tries, %error, "file is written again");
            tokio::time::sleep(WRITE_RETRY.ceiling(tries)).await;
        }
    }

    async fn attempt(&self, body: &mut Replay, tries: u32) -> Result<u64> {
        let temporary = format!("{}/{TEMPORARY}{}", parent(&self.target), Uuid::new_v4().simple());
        let mut temporary = Temporary { place: Arc::clone(&self.place), path: temporary, needs_removal: true };
        match self.write(&temporary.path, body, tries).await {
            Ok(bytes) => {
                // Once the rename has succeeded, cleanup must not remove the file.
                let outcome = self.publish(&temporary.path).await;
                temporary.needs_removal = outcome.is_err();
                outcome.map(|()| bytes)
            }
            Err(error) => {
                temporary.remove().await;
                Err(error)
            }
        }
    }

    async fn write(&self, temporary: &str, body: &mut Replay, tries: u32) -> Result<u64> {
        let lonely = tries > FULL_REPLICATION_ATTEMPTS && self.place.replication != Some(1);
        let (block_size, replication) = (self.block_bytes(), self.place.replication);
        let umask = self.place.umask;
        let options =
            WriteOptions { block_size, replication, permission: umask.file_mode(), ..WriteOptions::default() };
        let doing = format!("put {}", self.place.url_of(&self.target));
        let cluster = &self.place.cluster;
        self.place.topmost_created.get_or_try_init(|| self.place.topmost_missing_folder()).await?;
        let created = cluster.call_once(&doing, CALL_TIMEOUT, |client| {
            let (path, options) = (temporary.to_owned(), options.clone());
            async move {
                // Create the parent explicitly: an implicitly created directory inherits a mode and ignores the umask.
                if umask != Umask::DEFAULT && !parent(&path).is_empty() {
                    client.mkdirs(parent(&path), umask.directory_mode(), true).await?;
                }
                client.create(&path, options).await
            }
        });
        let writer = created.await.map_err(|error| match error.kind() {
            // `NotFound` on a create means that a parent component of the path is a file.
            ErrorKind::NotFound => Error::invalid(error.message()),
            _ => error,
        })?;
        erasure::check(&self.place, temporary, &doing).await?;
        let copies = if lonely { self.use_single_replica(temporary, &doing).await? } else { None };
        let mut file = OpenFile { cluster, doing: &doing, writer, window: Window::new(), bytes: 0 };
        let written = async {
            while let Some(chunk) = body.chunk().await? {
                file.write(chunk).await?;
            }
            file.close(temporary).await
        };
        let outcome = tokio::select! {
            outcome = written => outcome,
            never = report_slow_datanodes(cluster, temporary, &doing) => match never {},
        };
        if let Err(WriteError { error, datanodes }) = outcome {
            if !datanodes {
                return Err(error);
            }
            cluster.note_failed_datanode();
            return Err(diagnose::explain(cluster, temporary, self.place.block_bytes, error).await);
        }
        let bytes = file.bytes;
        if let Some(copies) = copies {
            self.replicate(temporary, copies, &doing).await?;
        }
        Ok(bytes)
    }

    /// The block size, or `None` for the cluster's default. While a DataNode may be dead, the file is fitted into one
    /// block, because only the first block can be retried from the buffered bytes.
    fn block_bytes(&self) -> Option<u64> {
        let usual = self.place.block_bytes.unwrap_or(diagnose::DEFAULT_BLOCK_BYTES);
        let whole =
            self.options.length_hint.filter(|bytes| *bytes > usual && self.place.cluster.may_have_dead_datanode());
        whole.map(|bytes| bytes.min(LARGEST_BLOCK_BYTES).next_multiple_of(1 << 20)).max(self.place.block_bytes)
    }

    /// Lowers the file's replication to 1 for the write. Returns the factor to restore afterwards.
    async fn use_single_replica(&self, temporary: &str, doing: &str) -> Result<Option<u32>> {
        let copies =
            self.place.file(temporary).await?.and_then(|status| status.replication).filter(|copies| *copies > 1);
        if copies.is_some() {
            self.replicate(temporary, 1, doing).await?;
        }
        Ok(copies)
    }

    async fn replicate(&self, temporary: &str, copies: u32, doing: &str) -> Result<()> {
        let asked = self.place.cluster.call(doing, CALL_TIMEOUT, |client| {
            let path = temporary.to_owned();
            async move { client.set_replication(&path, copies).await }
        });
        asked.await.map(drop)
    }

    /// Renames the temporary file to the target. After a lost response, checks whether the temporary file still exists;
    /// no other writer knows its name.
    async fn publish(&self, temporary: &str) -> Result<()> {
        let doing = format!("put {}", self.place.url_of(&self.target));
        let mut tries = 1;
        loop {
            let renamed = self.place.cluster.call_once(&doing, CALL_TIMEOUT, |client| {
                let (from, to, overwrite) = (temporary.to_owned(), self.target.clone(), !self.options.create_new);
                async move { client.rename(&from, &to, overwrite).await }
            });
            let error = match renamed.await {
                Ok(()) => return Ok(()),
                Err(error) => error,
            };
            let lost = tries > 1 && matches!(error.kind(), ErrorKind::NotFound | ErrorKind::AlreadyExists);
            if lost && self.place.file(temporary).await?.is_none() && self.place.file(&self.target).await?.is_some() {
                return Ok(());
            }
            if error.kind() == ErrorKind::AlreadyExists {
                return Err(exists(&self.place, &self.target));
            }
            if tries >= RENAME_RETRY.attempts || !failure::is_retryable(&error) {
                return Err(error);
            }
            tries += 1;
            tokio::time::sleep(RENAME_RETRY.ceiling(tries)).await;
        }
    }
}

/// Reports once which DataNode a slow put is waiting for, if the caller has a deadline. Never returns.
async fn report_slow_datanodes(cluster: &Cluster, temporary: &str, doing: &str) -> Infallible {
    if retry::is_awaited() {
        tokio::time::sleep(SLOW_PUT_DELAY).await;
        if let Some(said) = diagnose::unresponsive_datanodes(&cluster.settings, temporary).await {
            retry::note(&Error::timeout(format!("{doing}: {said}")));
        }
    }
    std::future::pending().await
}

pub(super) fn exists(place: &HdfsLocation, target: &str) -> Error {
    Error::already_exists(format!("object {} exists already", place.url_of(target)))
}

/// A failed write. `datanodes` is true if a DataNode caused the failure.
struct WriteError {
    error: Error,
    datanodes: bool,
}

impl From<Error> for WriteError {
    fn from(error: Error) -> WriteError {
        WriteError { error, datanodes: false }
    }
}

struct OpenFile<'a> {
    cluster: &'a Arc<Cluster>,
    doing: &'a str,
    writer: FileWriter,
    window: Window,
    bytes: u64,
}

impl OpenFile<'_> {
    fn stopped(&self, error: HdfsError) -> WriteError {
        let datanodes = failure::blames_datanodes(&error);
        WriteError { error: failure::convert_write(self.doing, &self.cluster.settings, error), datanodes }
    }

    fn stalled(&self, limit: Duration) -> WriteError {
        let (doing, name) = (self.doing, self.cluster.settings.name());
        let seconds = limit.as_secs();
        let error = Error::timeout(format!("{doing}: DataNodes of {name} accepted no data for {seconds} s"));
        WriteError { error, datanodes: true }
    }

    async fn write(&mut self, mut chunk: Bytes) -> Result<(), WriteError> {
        let (mut probes, mut moved) = (0, Instant::now());
        while !chunk.is_empty() {
            let piece = match self.window.admit(&mut chunk, probes).await {
                Admitted::Piece(piece) => {
                    (probes, moved) = (0, Instant::now());
                    piece
                }
                Admitted::Probe(_) if moved.elapsed() > STALL_TIMEOUT => return Err(self.stalled(STALL_TIMEOUT)),
                Admitted::Probe(piece) => {
                    probes += 1;
                    assert!(piece.len() <= PROBE_BYTES);
                    piece
                }
            };
            let length = piece.len() as u64;
            match tokio::time::timeout(STALL_TIMEOUT, self.writer.write_bytes(piece)).await {
                Ok(Ok(_)) => self.bytes += length,
                Ok(Err(error)) => return Err(self.stopped(error)),
                Err(_) => return Err(self.stalled(STALL_TIMEOUT)),
            }
        }
        Ok(())
    }

    async fn close(&mut self, temporary: &str) -> Result<(), WriteError> {
        match tokio::time::timeout(CLOSE_TIMEOUT, self.close_early(temporary)).await {
            Ok(outcome) => outcome,
            Err(_) => Err(self.stalled(CLOSE_TIMEOUT)),
        }
    }

    /// Closes the file without the 0.5 s sleep that hdfs-native adds when the last block has not been reported yet,
    /// which would dominate the time for small files. Polls the NameNode during the close; once the NameNode reports
    /// the full length, a second close returns at once.
    async fn close_early(&mut self, temporary: &str) -> Result<(), WriteError> {
        let (cluster, window, bytes) = (self.cluster, &self.window, self.bytes);
        let known = async {
            let mut look = INITIAL_POLL_INTERVAL;
            let hurried = bytes > 0 && bytes <= MAX_EARLY_CLOSE_BYTES;
            while !(hurried && window.is_empty() && known_bytes(cluster, temporary).await == Some(bytes)) {
                tokio::time::sleep(look).await;
                look = (look * 2).min(MAX_POLL_INTERVAL);
            }
        };
        // Drive both futures together: a suspended close may hold a lock that the length query needs.
        let outcome = tokio::select! {
            outcome = self.writer.close() => Some(outcome),
            () = known => None,
        };
        let error = match outcome {
            Some(Ok(())) => return Ok(()),
            Some(Err(error)) => error,
            None => match self.writer.close().await {
                Ok(()) => return Ok(()),
                Err(error) => error,
            },
        };
        // The response may have been lost, so check the file's length at the NameNode.
        let stopped = self.stopped(error);
        for next in 2..=WRITE_RETRY.attempts {
            if self.bytes > 0 && known_bytes(self.cluster, temporary).await == Some(self.bytes) {
                return Ok(());
            }
            tokio::time::sleep(WRITE_RETRY.ceiling(next)).await;
            if !failure::is_retryable(&stopped.error) || stopped.datanodes {
                break;
            }
        }
        Err(stopped)
    }
}

/// The file's length, counting only blocks that the NameNode considers complete.
async fn known_bytes(cluster: &Cluster, path: &str) -> Option<u64> {
    let asked = cluster.call_once("look at a file being closed", CALL_TIMEOUT, |client| {
        let path = path.to_owned();
        async move { client.read(&path).await.map(|reader| reader.file_length() as u64) }
    });
    asked.await.ok()
}
