//! A store backed by a local directory. Each object is a file, and each folder in its path is a directory.
//!
//! A put writes `.coffer-tmp-<writer>-<random>` beside the target, syncs it, renames it (see `publish` for
//! `create_new`) and syncs the directory. A crash leaves the old object or the new one, and possibly a temporary file,
//! which listings hide. The first put into that directory, or the deletion of its last object, removes the file if its
//! writer is known to be dead (see `temp_owner`) or it is a day old. Reads never write. Directories are created on demand
//! and removed with their last object, so the location behaves like an object store.
//!
//! File I/O runs on blocking threads, one piece at a time, so a slow peer never holds a thread. An unresponsive mount
//! causes a timeout (`threads`).

mod direct;
mod dirs;
mod owner;
mod publish;
mod temp_owner;
mod walk;
mod write;

use crate::blocks::ALIGNMENT;
use crate::buffers::CHUNKS;
use crate::threads::{DropOnThread, Threads};
use crate::{
    ByteStream, ChildStream, EntryStream, LocalAccess, ObjectInfo, ObjectStream, PutOptions, Store, batch, body, entry,
    path,
};
use async_trait::async_trait;
use bytes::Bytes;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use direct::{BLOCKS, MIN_DIRECT_BYTES};
use dirs::Dirs;
use futures::stream::Fuse;
use futures::{StreamExt, TryStreamExt, stream};
use std::fs::{self, File, Metadata};
use std::io;
use std::ops::Range;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use walk::{Depth, Walk, WalkMode};
use write::Pending;

/// Bytes per read, equal to the payload of one gRPC message.
const READ_BYTES: u64 = coffer_proto::channel::MESSAGE_BYTES as u64;
/// Concurrent reads per stream.
const READS_AHEAD: usize = 2;
/// Bytes gathered before they are handed to a writing thread.
const WRITE_BYTES: usize = 1 << 20;
/// Timeout for deleting a folder, which is a single blocking call regardless of its size.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(600);

/// A store backed by a local directory.
#[derive(Debug, Clone)]
pub struct LocalStore {
    dirs: Arc<Dirs>,
    threads: Threads,
}

impl LocalStore {
    /// Opens the directory `location`, which must be below one of the allowed roots. The first put creates it.
    pub fn open(location: &Path, access: &LocalAccess) -> Result<LocalStore> {
        let (base, root) = resolve(location, access)?;
        let threads = Threads::of(&root);
        Ok(LocalStore { dirs: Arc::new(Dirs::new(base, root)), threads })
    }

    /// Sets the timeout for stalled file operations.
    pub fn with_stall_timeout(self, stall_timeout: Duration) -> LocalStore {
        LocalStore { threads: self.threads.with_stall_timeout(stall_timeout), ..self }
    }

    fn file_path(&self, path: &str) -> Result<PathBuf> {
        path::check(path)?;
        Ok(self.dirs.root().join(path))
    }

    async fn walk(&self, prefix: &str, depth: Depth, reach: WalkMode) -> Result<EntryStream> {
        path::check_prefix(prefix)?;
        let prefix = prefix.to_owned();
        self.pages(move |root| Walk::start(root, &prefix, depth, reach)).await
    }

    async fn pages(&self, start: impl FnOnce(&Path) -> Result<Walk> + Send + 'static) -> Result<EntryStream> {
        let dirs = Arc::clone(&self.dirs);
        let start = self.threads.run(move || {
            dirs.check_base()?;
            start(dirs.root())
        });
        let pages = stream::try_unfold((self.threads.clone(), start.await?), |(threads, mut walk)| async move {
            let (page, walk) = threads.run(move || walk.page().map(|page| (page, walk))).await?;
            Ok::<_, Error>((!page.is_empty()).then_some((page, (threads, walk))))
        });
        Ok(pages.map_ok(|page| stream::iter(page.into_iter().map(Ok))).try_flatten().boxed())
    }
}

/// Returns the allowed root that contains `location`, and the location itself, both with symlinks resolved.
fn resolve(location: &Path, access: &LocalAccess) -> Result<(PathBuf, PathBuf)> {
    let shown = location.display();
    if !location.is_absolute() || location.components().any(|part| matches!(part, Component::ParentDir)) {
        return Err(Error::invalid(format!("location '{shown}' must be an absolute path without '..'")));
    }
    if access.roots.is_empty() {
        return Err(Error::denied(format!(
            "location '{shown}': local repositories are disabled; list the allowed directories in the option \
             local_roots of this process"
        )));
    }
    let real = real_path(location).context(|| format!("look at {shown}"))?;
    let (mut missing, mut gone) = (Vec::new(), None);
    for root in &access.roots {
        match fs::canonicalize(root) {
            Ok(root) if real.starts_with(&root) => return Ok((root, real)),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound && location.starts_with(root) => gone = Some(root),
            Err(error) => missing.push(format!("{}: {error}", root.display())),
        }
    }
    if let Some(root) = gone {
        return Err(dirs::not_mounted(root));
    }
    let roots: Vec<String> = access.roots.iter().map(|root| root.display().to_string()).collect();
    let roots = roots.join(", ");
    let mut reason = format!("location '{shown}' is not below any of the local_roots of this process: {roots}");
    if !missing.is_empty() {
        reason = format!("{reason} (of which some cannot be used: {})", missing.join(", "));
    }
    Err(Error::denied(reason))
}

/// Canonicalizes the part of `path` that exists, and appends the rest.
fn real_path(path: &Path) -> io::Result<PathBuf> {
    match fs::canonicalize(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => match (path.parent(), path.file_name()) {
            (Some(parent), Some(name)) => Ok(real_path(parent)?.join(name)),
            _ => Err(error),
        },
        other => other,
    }
}

fn info(path: &str, meta: &Metadata) -> ObjectInfo {
    let modified = meta.modified().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    let modified_ms = modified.map_or(0, |since| since.as_millis() as u64);
    ObjectInfo { path: path.to_owned(), bytes: meta.len(), modified_ms }
}

/// Opens an object's file. Fails for a directory.
fn open_object(file: &Path) -> Result<(File, Metadata)> {
    let doing = || format!("open {}", file.display());
    let opened = File::open(file).map_err(not_a_directory_as_not_found).context(doing)?;
    let meta = opened.metadata().context(doing)?;
    if meta.is_file() { Ok((opened, meta)) } else { Err(no_object(file)) }
}

/// Maps `NotADirectory` to `NotFound`, to match object stores.
fn not_a_directory_as_not_found(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::NotADirectory => io::Error::new(io::ErrorKind::NotFound, error),
        _ => error,
    }
}

fn no_object(file: &Path) -> Error {
    Error::not_found(format!("{} is a directory, not an object", file.display()))
}

/// Collects the next batch of chunks to write, which is empty at the end of the body.
async fn next_batch(body: &mut Fuse<ByteStream>) -> Result<Vec<Bytes>> {
    let mut gather = body::ChunkBuffer::new();
    while gather.bytes() < WRITE_BYTES {
        let Some(chunk) = body.try_next().await? else { break };
        gather.push(chunk);
    }
    Ok(gather.take())
}

/// Writes `body` to the pending object, reading the next batch while the previous one is written.
async fn feed(
    body: ByteStream,
    mut pending: DropOnThread<Pending>,
    threads: &Threads,
) -> Result<DropOnThread<Pending>> {
    let mut body = body.fuse();
    let mut next = next_batch(&mut body).await;
    loop {
        let chunks = match next {
            Ok(chunks) if chunks.is_empty() => return Ok(pending),
            Ok(chunks) => chunks,
            Err(error) => {
                // Remove the temporary file before the caller sees the error.
                threads.run(move || pending.take().map(drop)).await.ok();
                return Err(error);
            }
        };
        let keeper = threads.clone();
        let write = threads.run(move || Ok(keeper.drop_on_thread(pending.take()?.write(&chunks)?)));
        (pending, next) = tokio::try_join!(write, async { Ok(next_batch(&mut body).await) })?;
    }
}

#[async_trait]
impl Store for LocalStore {
    async fn put(&self, path: &str, body: ByteStream, options: PutOptions) -> Result<ObjectInfo> {
        let target = self.file_path(path)?;
        let dirs = Arc::clone(&self.dirs);
        let keeper = self.threads.clone();
        let create = move || {
            Ok(keeper.drop_on_thread(Pending::create(dirs, target, options.create_new)?.sized(options.length_hint)))
        };
        let pending = feed(body, self.threads.run(create).await?, &self.threads).await?;
        let path = path.to_owned();
        self.threads.run(move || pending.take()?.commit().map(|meta| info(&path, &meta))).await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<ByteStream> {
        let file = self.file_path(path)?;
        let shown = file.display().to_string();
        let keeper = self.threads.clone();
        let open = move || {
            let (opened, meta) = open_object(&file)?;
            let range = body::clamp(range, meta.len());
            let is_direct = range.end - range.start >= MIN_DIRECT_BYTES && direct::enable(&opened);
            Ok((Arc::new(keeper.drop_on_thread(opened)), range, is_direct))
        };
        let (opened, range, is_direct) = self.threads.run(open).await?;
        let first = if is_direct { range.start - range.start % ALIGNMENT as u64 } else { range.start };
        let starts = (first..range.end).step_by(READ_BYTES as usize);
        let threads = self.threads.clone();
        let chunks = stream::iter(starts).map(move |start| {
            let (opened, shown, threads) = (Arc::clone(&opened), shown.clone(), threads.clone());
            let length = (range.end - start).min(READ_BYTES) as usize;
            // Allocated here: the heap of each blocking thread would keep the chunks that other threads free.
            let (block, mut chunk) =
                if is_direct { (Some(BLOCKS.take()), CHUNKS.take(0)) } else { (None, CHUNKS.take(length)) };
            let unwanted = range.start.saturating_sub(start) as usize;
            let read = move || {
                let (file, doing) = (opened.get()?, || format!("read {shown} at {start}"));
                match block {
                    Some(block) => Ok(direct::read(block, file, start, length).context(doing)?.slice(unwanted..)),
                    None => {
                        fsx::read_at_into(file, start, length, &mut chunk).context(doing).map(|_| Bytes::from(chunk))
                    }
                }
            };
            async move { threads.run(read).await }
        });
        Ok(chunks.buffered(READS_AHEAD).boxed())
    }

    async fn stat(&self, path: &str) -> Result<ObjectInfo> {
        let file = self.file_path(path)?;
        let path = path.to_owned();
        let look = move || {
            let meta = fs::metadata(&file)
                .map_err(not_a_directory_as_not_found)
                .context(|| format!("look at {}", file.display()))?;
            if meta.is_file() { Ok(info(&path, &meta)) } else { Err(no_object(&file)) }
        };
        self.threads.run(look).await
    }

    async fn list(&self, prefix: &str) -> Result<ObjectStream> {
        self.walk(prefix, Depth::All, WalkMode::Plain).await.map(entry::objects)
    }

    async fn children(&self, prefix: &str) -> Result<ChildStream> {
        self.walk(prefix, Depth::One, WalkMode::Plain).await.map(entry::children)
    }

    async fn entries(&self, prefix: &str, recursive: bool) -> Result<EntryStream> {
        self.walk(prefix, if recursive { Depth::All } else { Depth::One }, WalkMode::Complete).await
    }

    async fn scan(&self, starts: &[String]) -> Result<EntryStream> {
        batch::check_count(starts)?;
        let split = |start: &String| batch::split(start).map(|(folder, name)| (folder.to_owned(), name.to_owned()));
        let starts = starts.iter().map(split).collect::<Result<_>>()?;
        self.pages(move |root| Ok(Walk::scan(root, starts))).await
    }

    async fn delete(&self, path: &str, recursive: bool) -> Result<()> {
        let file = self.file_path(path)?;
        let dirs = Arc::clone(&self.dirs);
        let threads = self.threads.clone();
        let threads = if recursive { threads.with_stall_timeout(REMOVE_TIMEOUT) } else { threads };
        threads.run(move || dirs.remove(&file, recursive)).await
    }

    async fn rename(&self, from: &str, to: &str) -> Result<()> {
        let (from, to) = (self.file_path(from)?, self.file_path(to)?);
        let dirs = Arc::clone(&self.dirs);
        let rename = move || {
            open_object(&from)?;
            dirs.with_parent(&to, || fs::rename(&from, &to))
                .context(|| format!("rename {} to {}", from.display(), to.display()))?;
            for dir in [to.parent(), from.parent()].into_iter().flatten() {
                fsx::sync_dir(dir)?;
            }
            dirs.prune(&from);
            Ok(())
        };
        self.threads.run(rename).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::ErrorKind;

    fn access(root: &Path) -> LocalAccess {
        LocalAccess { roots: vec![root.to_owned()], ..LocalAccess::default() }
    }

    #[test]
    fn a_location_must_lie_below_a_root() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        fs::create_dir(&root).unwrap();
        std::os::unix::fs::symlink(dir.path(), root.join("out")).unwrap();
        resolve(&root, &access(&root)).unwrap();
        resolve(&root.join("not/yet"), &access(&root)).unwrap();
        for (location, access, says) in [
            (root.join("a"), LocalAccess::default(), "local_roots"),
            (dir.path().join("a"), access(&root), "not below any"),
            (root.join("out/a"), access(&root), "not below any"),
            (dir.path().join("rooter"), access(&root), "not below any"),
            (root.join("a"), access(&dir.path().join("gone")), "No such file"),
        ] {
            let error = resolve(&location, &access).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Denied);
            for root in &access.roots {
                assert!(error.message().contains(&root.display().to_string()), "{error}");
            }
            assert!(error.message().contains(says), "{error}");
        }
        let unmounted = resolve(&root.join("gone/a"), &access(&root.join("gone"))).unwrap_err();
        assert!(unmounted.kind().is_transient() && unmounted.message().contains("is it mounted"), "{unmounted}");
        for location in ["relative", "/a/../b"] {
            assert_eq!(resolve(Path::new(location), &access(&root)).unwrap_err().kind(), ErrorKind::Invalid);
        }
    }

    #[tokio::test]
    async fn an_unresponsive_directory_times_out_and_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("a");
        // Opening a FIFO without a writer blocks, like a call on a dead network mount.
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        let store =
            LocalStore::open(dir.path(), &access(dir.path())).unwrap().with_stall_timeout(Duration::from_millis(50));
        let error = store.get("a", None).await.err().unwrap();
        assert_eq!(error.kind(), ErrorKind::Timeout);
        assert!(error.message().contains(&dir.path().display().to_string()), "{error}");
        File::options().write(true).open(&pipe).unwrap();
    }

    #[tokio::test]
    async fn only_objects_remain_on_disk() {
        let dir = tempfile::tempdir().unwrap();
        let store = LocalStore::open(dir.path(), &access(dir.path())).unwrap();
        let count = || walk_all(dir.path()).len();
        let broken = stream::iter([Ok(Bytes::from("half")), Err(Error::cancelled("stop"))]).boxed();
        let error = store.put("a/b/c", broken, PutOptions::default()).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Cancelled);
        assert_eq!(count(), 0, "neither the temporary file nor its directories");
        store.put("a/b/c", body::from_bytes("x"), PutOptions::default()).await.unwrap();
        store.delete("a/b/c", false).await.unwrap();
        assert_eq!(count(), 0, "empty directories go with their last object");
    }

    #[tokio::test]
    async fn abandoned_temporary_files_are_hidden_and_eventually_removed() {
        let dir = tempfile::tempdir().unwrap();
        let store = LocalStore::open(dir.path(), &access(dir.path())).unwrap();
        let (old, new) = (dir.path().join("d/.coffer-tmp-1"), dir.path().join("d/.coffer-tmp-2"));
        fs::create_dir(dir.path().join("d")).unwrap();
        for path in [&old, &new] {
            fs::write(path, "half").unwrap();
        }
        let yesterday = std::time::SystemTime::now() - std::time::Duration::from_secs(25 * 3600);
        File::options().write(true).open(&old).unwrap().set_modified(yesterday).unwrap();
        let listed: Vec<_> = store.list("").await.unwrap().try_collect().await.unwrap();
        assert_eq!(listed, []);
        store.put("d/a", body::from_bytes("x"), PutOptions::default()).await.unwrap();
        assert!(!old.exists() && new.exists());
    }

    #[tokio::test]
    async fn temporary_files_of_dead_writers_are_removed_and_live_ones_kept() {
        let dir = tempfile::tempdir().unwrap();
        let store = LocalStore::open(dir.path(), &access(dir.path())).unwrap();
        let leave = |folder: &str, name: &str| {
            fs::create_dir_all(dir.path().join(folder)).unwrap();
            let path = dir.path().join(folder).join(name);
            fs::write(&path, "half").unwrap();
            path
        };
        let left = |folder: &str| leave(folder, &temp_owner::tests::name_of_a_dead_writer());
        // A put removes the dead writer's file and keeps this process's own.
        let (dead, own) = (left("a"), leave("a", &temp_owner::name()));
        store.put("a/x", body::from_bytes("x"), PutOptions::default()).await.unwrap();
        assert!(!dead.exists() && own.exists());
        // Deleting the last object of a folder that a put has already swept removes the abandoned file and the folder.
        store.put("b/x", body::from_bytes("x"), PutOptions::default()).await.unwrap();
        let dead = left("b");
        store.delete("b/x", false).await.unwrap();
        assert!(!dead.exists() && !dir.path().join("b").exists());
        // A listing removes nothing, because the repository may be read-only.
        let (deep, kept) = (left("c/d"), leave("e", &temp_owner::name()));
        let listed: Vec<_> = store.list("").await.unwrap().try_collect().await.unwrap();
        assert_eq!(listed.iter().map(|object| object.path.as_str()).collect::<Vec<_>>(), ["a/x"]);
        assert!(deep.exists() && kept.exists() && own.exists());
    }

    #[tokio::test]
    async fn what_is_written_belongs_to_the_owner_of_the_folder() {
        use std::os::unix::fs::MetadataExt;
        let dir = tempfile::tempdir().unwrap();
        if rustix::process::geteuid().is_root() {
            std::os::unix::fs::chown(dir.path(), Some(4_711), Some(4_712)).unwrap();
        }
        let store = LocalStore::open(dir.path(), &access(dir.path())).unwrap();
        store.put("a/b/c", body::from_bytes("x"), PutOptions::default()).await.unwrap();
        let owner = |path: &str| fs::metadata(dir.path().join(path)).map(|found| (found.uid(), found.gid())).unwrap();
        assert_eq!(["a", "a/b", "a/b/c"].map(owner), [owner(""); 3]);
    }

    #[tokio::test]
    async fn a_file_in_the_way_of_a_directory_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let store = LocalStore::open(dir.path(), &access(dir.path())).unwrap();
        store.put("a", body::from_bytes("x"), PutOptions::default()).await.unwrap();
        let error = store.put("a/b", body::from_bytes("x"), PutOptions::default()).await.unwrap_err();
        assert!(error.message().contains("/a"), "{error}");
        assert_eq!(store.stat("a/b").await.unwrap_err().kind(), ErrorKind::NotFound);
        assert_eq!(store.get("a/b", None).await.err().map(|error| error.kind()), Some(ErrorKind::NotFound));
    }

    fn walk_all(dir: &Path) -> Vec<PathBuf> {
        let mut found = Vec::new();
        for entry in fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                found.extend(walk_all(&path));
            }
            found.push(path);
        }
        found
    }
}
