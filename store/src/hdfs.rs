//! A store backed by an HDFS folder. `HDFS.md` describes the operator settings and the client library's limitations.
//!
//! Each object is a file. Folders are created with their first object and removed with their last, except the location
//! itself, which may carry quotas and permissions. A put writes a temporary file and renames it, so objects appear
//! atomically (`put`). An object is durable in the HDFS sense: every replica is on a DataNode, which is asked to sync
//! each block on close.
//!
//! Every call has a timeout. Timeouts, lost connections and NameNode fail-overs are retried for a limited time
//! (`pool`). `window` bounds the memory of a put. A get bounds its memory by requesting limited byte ranges.

mod damage;
mod diagnose;
mod erasure;
mod failure;
mod names;
mod pool;
mod put;
mod refusal;
mod replay;
mod replica;
mod settings;
mod site;
mod spelling;
mod sweep;
mod sweep_schedule;
mod umask;
mod walk;
mod window;

use crate::budget::Permit;
pub use crate::compat::in_spelling::*;
use crate::{
    Budget, ByteStream, ChildStream, Entry, EntryStream, LocalAccess, ObjectInfo, ObjectStream, PutOptions, Store,
    body, entry, path,
};
use async_trait::async_trait;
use bytes::Bytes;
use coffer_proto::v1::StorageSpec;
use coffer_stdx::retry::Policy;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
pub use damage::is_missing_block;
use futures::future::ready;
use futures::stream::TryChunksError;
use futures::{StreamExt, TryStreamExt, stream};
use hdfs_native::client::FileStatus;
use hdfs_native::file::FileReader;
use pool::{BULK_CALL_TIMEOUT, CALL_TIMEOUT, Cluster};
use put::Put;
use replay::Replay;
use settings::Settings;
pub use settings::same_property;
pub use site::{Stamp, stamp};
pub use spelling::suggest_property;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OnceCell, mpsc};
use umask::Umask;
use walk::{Depth, Walk};

/// Memory that hdfs-native uses to read ahead of a slow consumer: 100 packets. A whole range is requested at once only
/// if this much can be reserved.
const READ_AHEAD_BYTES: u64 = 6 << 20;
/// Bytes requested from a DataNode at a time when read-ahead memory cannot be reserved.
const SMALL_PIECE_BYTES: u64 = 1 << 20;
/// HDFS packets (64 KiB each) that are joined into one chunk. Copying them costs less than sending each separately.
const PACKETS_PER_CHUNK: usize = 4;
/// Number of joined chunks that may be queued for the consumer.
const BATCHES_AHEAD: usize = 1;
/// Stall timeout for a read. Long enough for hdfs-native to try every replica.
const STALL_TIMEOUT: Duration = Duration::from_secs(90);
/// Maximum attempts at a rename when another process keeps removing the target's empty parent folders.
const RENAME_ATTEMPTS: u32 = 3;

/// A store backed by an HDFS folder.
#[derive(Debug, Clone)]
pub struct HdfsStore {
    place: Arc<HdfsLocation>,
    pieces: Budget,
}

impl HdfsStore {
    /// Policy for the retrying wrapper, which only resumes interrupted bodies. The store retries other calls itself.
    pub const RETRY: Policy = Policy { attempts: 1, first_ms: 200, max_ms: 2_000 };

    /// Opens the location of `spec` without connecting. `pieces` is the memory budget for read-ahead and retry buffers
    /// above their minimum size.
    pub fn open(spec: &StorageSpec, access: &LocalAccess, pieces: &Budget) -> Result<HdfsStore> {
        let mut site = access.conf_dir.as_deref().map_or_else(|| Ok(BTreeMap::new()), site::read)?;
        if spec.patience_ms > 0 {
            // Use a third of the timeout per DataNode, leaving time to try the other replicas.
            site.insert("dfs.client.socket-timeout".to_owned(), spec.patience_ms.div_ceil(3).to_string());
        }
        let settings = Settings::parse(&spec.location, &spec.properties, site)?;
        let cluster = pool::cluster(&settings.cluster)?;
        let Settings { folder, replication, block_bytes, umask, .. } = settings;
        let place = HdfsLocation { cluster, folder, replication, block_bytes, umask, topmost_created: OnceCell::new() };
        Ok(HdfsStore { place: Arc::new(place), pieces: pieces.clone() })
    }

    /// Removes abandoned temporary files older than `older`, examining `entries` entries per step. Returns the number
    /// removed. Skips files that this user may not remove.
    pub async fn sweep(&self, older: Duration, entries: u64) -> Result<u64> {
        let (mut removed, mut next) = (0, Some(self.place.folder.clone()));
        while let Some(from) = next {
            let swept = self.place.sweep(older, from, entries).await?;
            removed += swept.removed;
            next = swept.next;
        }
        Ok(removed)
    }

    async fn walk(&self, prefix: &str, depth: Depth) -> Result<EntryStream> {
        path::check_prefix(prefix)?;
        let folder = if prefix.is_empty() { self.place.folder.clone() } else { self.place.path(prefix)? };
        let mut walk = Walk::start(Arc::clone(&self.place), folder, depth);
        // Fetch the first entry now, so that an unreachable cluster fails this call.
        let first = walk.next().await?;
        let rest =
            stream::try_unfold(walk, |mut walk| async move { Ok(walk.next().await?.map(|child| (child, walk))) });
        Ok(stream::iter(first.map(Ok)).chain(rest).try_filter_map(|child| ready(Ok(Entry::checked(child)))).boxed())
    }
}

/// A store's folder in an HDFS cluster, with the settings for new files.
#[derive(Debug)]
struct HdfsLocation {
    cluster: Arc<Cluster>,
    folder: String,
    replication: Option<u32>,
    block_bytes: Option<u64>,
    umask: Umask,
    /// The topmost folder that did not exist before the first put: the location or one of its ancestors.
    topmost_created: OnceCell<Option<String>>,
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

impl HdfsLocation {
    /// The path of an object in HDFS.
    fn path(&self, object: &str) -> Result<String> {
        path::check(object)?;
        Ok(format!("{}/{}", self.folder, names::encoded(object)))
    }

    /// Converts an HDFS path to an object path; `None` if it is outside the location.
    fn object(&self, path: &str) -> Option<String> {
        path.strip_prefix(&self.folder)?.strip_prefix('/').map(names::decoded)
    }

    /// The full URL of an HDFS path, for messages.
    fn url_of(&self, path: &str) -> String {
        format!("{}{path}", self.cluster.settings.url)
    }

    async fn file_status(&self, path: &str) -> Result<Option<FileStatus>> {
        let doing = format!("look at {}", self.url_of(path));
        let asked = self.cluster.call(&doing, CALL_TIMEOUT, |client| {
            let path = path.to_owned();
            async move { walk::none_if_missing(client.get_file_info(&path).await) }
        });
        asked.await
    }

    /// The status of `path`, if it is a file.
    async fn file(&self, path: &str) -> Result<Option<FileStatus>> {
        Ok(self.file_status(path).await?.filter(|status| !status.isdir))
    }

    /// The status of the object at `path`. `NotFound` if it is missing or a folder.
    async fn existing(&self, path: &str) -> Result<FileStatus> {
        match self.file_status(path).await? {
            Some(status) if status.isdir => {
                Err(Error::not_found(format!("{} is a folder, not an object", self.url_of(path))))
            }
            Some(status) => Ok(status),
            None => Err(Error::not_found(format!("object {} does not exist", self.url_of(path)))),
        }
    }

    async fn remove_file(&self, path: &str) -> Result<()> {
        let doing = format!("delete {}", self.url_of(path));
        let asked = self.cluster.call(&doing, CALL_TIMEOUT, |client| {
            let path = path.to_owned();
            async move { client.delete(&path, false).await }
        });
        asked.await.map(drop)
    }

    /// The topmost missing folder among the location and its ancestors.
    async fn topmost_missing_folder(&self) -> Result<Option<String>> {
        let (mut folder, mut missing) = (self.folder.as_str(), None);
        while !folder.is_empty() && self.file_status(folder).await?.is_none() {
            missing = Some(folder.to_owned());
            folder = parent(folder);
        }
        Ok(missing)
    }

    /// Removes the empty ancestors of `path` below the location, or up to and including `last` if given.
    async fn prune(&self, path: &str, last: Option<&str>) {
        let stays = last.map_or(self.folder.as_str(), parent);
        let mut folder = parent(path);
        while folder.len() > stays.len() {
            // Not recursive, so the NameNode refuses to delete a non-empty folder.
            let removed = self.cluster.call_once("remove an empty folder", CALL_TIMEOUT, |client| {
                let folder = folder.to_owned();
                async move { client.delete(&folder, false).await }
            });
            if removed.await.is_err() {
                return;
            }
            folder = parent(folder);
        }
    }

    async fn make_folder(&self, folder: &str) -> Result<()> {
        let doing = format!("create folder {}", self.url_of(folder));
        let asked = self.cluster.call(&doing, CALL_TIMEOUT, |client| {
            let (folder, mode) = (folder.to_owned(), self.umask.directory_mode());
            async move { client.mkdirs(&folder, mode, true).await }
        });
        asked.await
    }

    async fn rename(&self, from: &str, to: &str) -> Result<()> {
        let doing = format!("rename {} to {}", self.url_of(from), self.url_of(to));
        let asked = self.cluster.call_once(&doing, CALL_TIMEOUT, |client| {
            let (from, to) = (from.to_owned(), to.to_owned());
            async move { client.rename(&from, &to, true).await }
        });
        asked.await
    }
}

/// Reads a byte range of a file. It runs in its own task, because an hdfs-native call that is no longer polled may hold
/// a lock that other calls need.
struct RangeReader {
    place: Arc<HdfsLocation>,
    path: String,
    reader: FileReader,
    rest: Range<u64>,
    piece_bytes: u64,
    _memory: Option<Permit>,
}

impl RangeReader {
    /// Sends the range to `batches`. Stops early if the receiver is dropped.
    async fn run(mut self, batches: mpsc::Sender<Result<Bytes>>) {
        loop {
            let piece = self.next_piece(&batches).await;
            let ended = piece.is_err();
            if let Err(Some(error)) = piece {
                let _ = batches.send(Err(error)).await;
            }
            if ended || self.rest.is_empty() {
                return;
            }
        }
    }

    /// Reads and sends one piece. Returns `Err(None)` if the receiver was dropped.
    async fn next_piece(&mut self, batches: &mpsc::Sender<Result<Bytes>>) -> Result<(), Option<Error>> {
        let length = (self.rest.end - self.rest.start).min(self.piece_bytes);
        let piece = self.reader.read_range_stream(self.rest.start as usize, length as usize);
        let piece = piece.try_chunks(PACKETS_PER_CHUNK);
        tokio::pin!(piece);
        loop {
            let next = tokio::time::timeout(STALL_TIMEOUT, piece.next()).await;
            let doing = |at: u64| format!("get {} at {at}", self.place.url_of(&self.path));
            let settings = &self.place.cluster.settings;
            let (packets, fault) = match next {
                Ok(Some(Ok(packets))) => (packets, None),
                Ok(Some(Err(TryChunksError(packets, error)))) => (packets, Some(error)),
                Ok(None) => return Ok(()),
                Err(_) => {
                    let (doing, name, seconds) = (doing(self.rest.start), settings.name(), STALL_TIMEOUT.as_secs());
                    let text = format!("{doing}: DataNodes of {name} sent no data for {seconds} s");
                    return Err(Some(Error::timeout(text)));
                }
            };
            if !packets.is_empty() {
                self.place.cluster.note_read(&self.path, self.rest.start);
                let joined = Bytes::from(packets.concat());
                self.rest.start += joined.len() as u64;
                batches.send(Ok(joined)).await.map_err(|_| None)?;
            }
            if let Some(error) = fault {
                let read =
                    damage::FailedRead { cluster: &self.place.cluster, path: &self.path, rest: self.rest.clone() };
                return Err(Some(read.classify(&doing(self.rest.start), error).await));
            }
        }
    }
}

#[async_trait]
impl Store for HdfsStore {
    fn may_be_mount_point(&self) -> bool {
        false
    }

    async fn put(&self, path: &str, body: ByteStream, options: PutOptions) -> Result<ObjectInfo> {
        let target = self.place.path(path)?;
        if options.create_new && self.place.file_status(&target).await?.is_some() {
            return Err(put::exists(&self.place, &target));
        }
        let put = Put { place: Arc::clone(&self.place), target, options };
        let bytes = pool::on_io(put.run(Replay::new(body, &self.pieces))).await??;
        self.place.sweep_if_due();
        // Use this host's clock: a stat would add one more call to the few that a small put needs.
        Ok(ObjectInfo { path: path.to_owned(), bytes, modified_ms: now_ms() })
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<ByteStream> {
        let file = self.place.path(path)?;
        let doing = format!("get {}", self.place.url_of(&file));
        let opened = self.place.cluster.call(&doing, CALL_TIMEOUT, |client| {
            let file = file.clone();
            async move { client.read(&file).await }
        });
        let reader = opened.await?;
        let rest = body::clamp(range, reader.file_length() as u64);
        let memory = self.pieces.try_take(READ_AHEAD_BYTES).filter(|_| rest.end - rest.start > SMALL_PIECE_BYTES);
        let piece_bytes = if memory.is_some() { u64::MAX } else { SMALL_PIECE_BYTES };
        if rest.is_empty() {
            return Ok(stream::empty().boxed());
        }
        let place = Arc::clone(&self.place);
        let reading = RangeReader { place, path: file, reader, rest, piece_bytes, _memory: memory };
        let (send, batches) = mpsc::channel(BATCHES_AHEAD);
        let task = pool::spawn(reading.run(send))?;
        // Dropping the stream aborts the task. If the task fails, the stream ends with an error, not silently.
        let batches = stream::unfold(Some((batches, task)), |reading| async {
            let (mut batches, mut task) = reading?;
            match batches.recv().await {
                Some(batch) => Some((batch, Some((batches, task)))),
                None => task.join().await.err().map(|error| (Err(error), None)),
            }
        });
        Ok(batches.boxed())
    }

    async fn stat(&self, path: &str) -> Result<ObjectInfo> {
        let status = self.place.existing(&self.place.path(path)?).await?;
        Ok(walk::info(path.to_owned(), &status))
    }

    async fn list(&self, prefix: &str) -> Result<ObjectStream> {
        self.walk(prefix, Depth::All).await.map(entry::objects)
    }

    async fn children(&self, prefix: &str) -> Result<ChildStream> {
        self.walk(prefix, Depth::One).await.map(entry::children)
    }

    async fn entries(&self, prefix: &str, recursive: bool) -> Result<EntryStream> {
        self.walk(prefix, if recursive { Depth::All } else { Depth::One }).await
    }

    async fn delete(&self, path: &str, recursive: bool) -> Result<()> {
        let target = self.place.path(path)?;
        if recursive {
            let doing = format!("delete {}", self.place.url_of(&target));
            let asked = self.place.cluster.call(&doing, BULK_CALL_TIMEOUT, |client| {
                let target = target.clone();
                async move { client.delete(&target, true).await }
            });
            asked.await?;
        } else if self.place.file(&target).await?.is_some() {
            self.place.remove_file(&target).await?;
        } else {
            return Ok(());
        }
        self.place.prune(&target, None).await;
        Ok(())
    }

    async fn rename(&self, from: &str, to: &str) -> Result<()> {
        let (source, target) = (self.place.path(from)?, self.place.path(to)?);
        self.place.existing(&source).await?;
        let mut tries = 1;
        loop {
            self.place.make_folder(parent(&target)).await?;
            match self.place.rename(&source, &target).await {
                Err(error) if error.kind() == ErrorKind::NotFound && tries < RENAME_ATTEMPTS => {
                    self.place.existing(&source).await?;
                    tries += 1;
                }
                outcome => {
                    self.place.prune(if outcome.is_ok() { &source } else { &target }, None).await;
                    return outcome;
                }
            }
        }
    }
}
