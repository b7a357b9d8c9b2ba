//! An in-memory store with its own clock, whose requests can be made to wait for a scheduler. Each request is atomic.

use async_trait::async_trait;
use bytes::Bytes;
use coffer_repo::Repository;
use coffer_repo::SummaryCache;
use coffer_stdx::{Error, Result};
use coffer_store::{ByteStream, Child, ChildStream, ObjectInfo, ObjectStream, PutOptions, Store, from_bytes};
use coffer_store::{Entry, EntryStream};
use futures::channel::oneshot;
use futures::future::try_join_all;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

pub(crate) const NAME: &str = "r";
const ROOT: &str = "__coffer_repository_r";
pub(crate) const START_MS: u64 = 1_700_000_000_000;
pub(crate) const DAY_MS: u64 = 86_400_000;

/// Runs a future that never waits, because its client's requests bypass the scheduler.
pub(crate) fn complete<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("an unscheduled client never waits")
}

fn below<'a>(path: &'a str, folder: &str) -> Option<&'a str> {
    (path.as_bytes().get(folder.len()) == Some(&b'/') && path.starts_with(folder)).then(|| &path[folder.len() + 1..])
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    Put,
    Get,
    Stat,
    List,
    Delete,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    Pack,
    Info,
    Marker,
    Intent,
    Lease,
    ClockProbe,
    Other,
}

impl Target {
    fn of(path: &str) -> Target {
        match path.split_once('/').and_then(|(_, path)| path.split_once('/')) {
            Some(("packs", _)) => Target::Pack,
            Some(("deleting", _)) => Target::Intent,
            Some(("leases", name)) if name.starts_with("clock-") => Target::ClockProbe,
            Some(("leases", _)) => Target::Lease,
            Some((_, name)) if name.starts_with("__info_") => Target::Info,
            Some((_, name)) if name.starts_with("__drop_") => Target::Marker,
            _ => Target::Other,
        }
    }
}

/// The simulated outcome of a request. "Before" and "after" are relative to its effect on the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Succeed,
    FailBefore,
    FailAfter,
    CrashBefore,
    CrashAfter,
}

#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) verb: Verb,
    pub(crate) target: Target,
    path: String,
    /// For a `__drop_` marker, its position in creation order.
    marker: Option<usize>,
}

/// Leaves out random names, so that two runs of a seed print the same.
impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (verb, path) = (self.verb, below(&self.path, ROOT).unwrap_or(&self.path));
        let stem = path.rsplit_once('.').map_or(path, |(stem, _)| stem);
        match (self.target, self.marker) {
            (Target::Intent | Target::ClockProbe, _) => write!(f, "{verb:?} {:?}", self.target),
            _ if path.starts_with("verification/") => write!(f, "{verb:?} a health record"),
            (_, Some(number)) => write!(f, "{verb:?} {stem} #{number}"),
            (_, None) => write!(f, "{verb:?} {stem}"),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Waiting {
    pub(crate) request: Request,
    pub(crate) reply: oneshot::Sender<Outcome>,
}

/// The state that all clients share.
#[derive(Debug, Default)]
pub(crate) struct Bucket {
    /// Objects in creation order, which does not depend on random names.
    objects: Vec<(ObjectInfo, Bytes)>,
    /// The path of every `__drop_` marker so far, including deleted ones.
    markers: Vec<String>,
    /// The labels of the backups that had no lease when they wrote their meta, for example because a prune had removed it.
    pub(crate) metas_without_lease: Vec<String>,
    /// Folders of the repository that always list as empty.
    pub(crate) hidden: &'static [&'static str],
    /// Puts are refused while the bucket has this many objects or more.
    pub(crate) quota: Option<usize>,
    pub(crate) now_ms: u64,
    /// Whether it behaves like S3, with listings by prefix and bulk deletes, instead of like a directory.
    pub(crate) is_flat: bool,
    /// What the clients that are created from now on remember of their reads.
    pub(crate) cache: Option<SummaryCache>,
    pub(crate) requests: u64,
    /// Number of puts and deletes.
    pub(crate) writes: u64,
}

impl Bucket {
    fn find(&self, path: &str) -> Result<&(ObjectInfo, Bytes)> {
        let found = self.objects.iter().find(|(info, _)| info.path == path);
        found.ok_or_else(|| Error::not_found("the object does not exist"))
    }

    pub(crate) fn read(&self, path: &str) -> Result<Bytes> {
        self.find(path).map(|(_, bytes)| bytes.clone())
    }

    pub(crate) fn write(&mut self, path: &str, bytes: Vec<u8>) -> ObjectInfo {
        let info = ObjectInfo { path: path.to_owned(), bytes: bytes.len() as u64, modified_ms: self.now_ms };
        self.remove(path);
        self.objects.push((info.clone(), Bytes::from(bytes)));
        info
    }

    pub(crate) fn remove(&mut self, path: &str) {
        self.objects.retain(|(info, _)| info.path != path);
    }

    pub(crate) fn list(&self, folder: &str) -> Vec<ObjectInfo> {
        if self.hidden.iter().any(|name| folder.split_once('/').is_some_and(|(_, folder)| folder == *name)) {
            return Vec::new();
        }
        let inside = self.objects.iter().filter(|(info, _)| below(&info.path, folder).is_some());
        inside.map(|(info, _)| info.clone()).collect()
    }

    fn children(&self, folder: &str) -> Vec<Child> {
        let mut children: Vec<Child> = Vec::new();
        for (info, _) in &self.objects {
            let Some(rest) = below(&info.path, folder) else { continue };
            match rest.find('/').map(|at| &info.path[..folder.len() + 1 + at]) {
                None => children.push(Child::Object(info.clone())),
                Some(path) if children.iter().any(|child| child.path() == path) => {}
                Some(path) => children.push(Child::Folder(path.to_owned())),
            }
        }
        children
    }

    fn marker_number(&mut self, path: &str) -> usize {
        if let Some(number) = self.markers.iter().position(|known| known == path) {
            return number;
        }
        self.markers.push(path.to_owned());
        self.markers.len() - 1
    }
}

/// One client's connection to the bucket.
#[derive(Debug)]
pub(crate) struct Connection {
    bucket: Arc<Mutex<Bucket>>,
    /// Requests waiting for the scheduler; `None` if requests succeed immediately.
    queue: Mutex<Option<Vec<Waiting>>>,
}

impl Connection {
    fn enqueue(&self, verb: Verb, path: &str) -> Option<oneshot::Receiver<Outcome>> {
        let mut guard = self.queue.lock().unwrap();
        let queue = guard.as_mut()?;
        let target = Target::of(path);
        let marker = (target == Target::Marker).then(|| self.bucket.lock().unwrap().marker_number(path));
        let (reply, outcome) = oneshot::channel();
        queue.push(Waiting { request: Request { verb, target, path: path.to_owned(), marker }, reply });
        Some(outcome)
    }

    fn apply<T>(&self, verb: Verb, effect: impl FnOnce(&mut Bucket) -> Result<T>) -> Result<T> {
        let mut bucket = self.bucket.lock().unwrap();
        bucket.requests += 1;
        bucket.writes += u64::from(matches!(verb, Verb::Put | Verb::Delete));
        effect(&mut bucket)
    }

    async fn request<T>(&self, verb: Verb, path: &str, effect: impl FnOnce(&mut Bucket) -> Result<T>) -> Result<T> {
        let outcome = match self.enqueue(verb, path) {
            Some(outcome) => outcome.await.unwrap(),
            None => Outcome::Succeed,
        };
        match outcome {
            Outcome::Succeed => return self.apply(verb, effect),
            Outcome::FailAfter | Outcome::CrashAfter => drop(self.apply(verb, effect)),
            Outcome::FailBefore | Outcome::CrashBefore => {}
        }
        if matches!(outcome, Outcome::CrashBefore | Outcome::CrashAfter) {
            // The caller never sees a response: its task is about to be dropped.
            std::future::pending::<()>().await;
        }
        Err(Error::unavailable("simulated outage"))
    }
}

#[async_trait]
impl Store for Connection {
    async fn put(&self, path: &str, mut body: ByteStream, options: PutOptions) -> Result<ObjectInfo> {
        let mut bytes = Vec::new();
        while let Some(chunk) = body.try_next().await? {
            bytes.extend_from_slice(&chunk);
        }
        self.request(Verb::Put, path, move |bucket| {
            if options.create_new && bucket.find(path).is_ok() {
                return Err(Error::already_exists(format!("object '{path}' already exists")));
            }
            if bucket.quota.is_some_and(|quota| bucket.objects.len() >= quota) {
                return Err(Error::no_space("the bucket is full"));
            }
            if let Some((number, _)) = path.split_once("/__ss_s").and_then(|(_, rest)| rest.split_once("/__meta_"))
                && bucket.find(&format!("{ROOT}/leases/backup-{number}")).is_err()
            {
                bucket.metas_without_lease.push(format!("s{number}"));
            }
            Ok(bucket.write(path, bytes))
        })
        .await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<ByteStream> {
        let bytes = self.request(Verb::Get, path, |bucket| bucket.read(path)).await?;
        let length = bytes.len() as u64;
        let range = range.unwrap_or(0..length);
        Ok(from_bytes(bytes.slice(range.start.min(length) as usize..range.end.min(length) as usize)))
    }

    async fn stat(&self, path: &str) -> Result<ObjectInfo> {
        self.request(Verb::Stat, path, |bucket| Ok(bucket.find(path)?.0.clone())).await
    }

    async fn list(&self, prefix: &str) -> Result<ObjectStream> {
        let objects = self.request(Verb::List, prefix, |bucket| Ok(bucket.list(prefix))).await?;
        Ok(stream::iter(objects.into_iter().map(Ok)).boxed())
    }

    async fn children(&self, prefix: &str) -> Result<ChildStream> {
        let children = self.request(Verb::List, prefix, |bucket| Ok(bucket.children(prefix))).await?;
        Ok(stream::iter(children.into_iter().map(Ok)).boxed())
    }

    async fn delete(&self, path: &str, recursive: bool) -> Result<()> {
        self.request(Verb::Delete, path, |bucket| {
            bucket.remove(path);
            if recursive {
                bucket.objects.retain(|(info, _)| below(&info.path, path).is_none());
            }
            Ok(())
        })
        .await
    }

    async fn scan(&self, starts: &[String]) -> Result<EntryStream> {
        let mut found = Vec::new();
        for start in starts {
            let list = |bucket: &mut Bucket| Ok(Vec::from_iter(bucket.objects.iter().map(|(info, _)| info.clone())));
            let objects = self.request(Verb::List, start, list).await?;
            found.extend(objects.into_iter().filter(|object| object.path.starts_with(start)).map(Entry::Object));
        }
        Ok(stream::iter(found).map(Ok).boxed())
    }

    /// A bulk delete is not atomic, so the scheduler sees each object.
    async fn delete_many(&self, paths: &[String]) -> Result<()> {
        if self.queue.lock().unwrap().is_some() {
            return try_join_all(paths.iter().map(|path| self.delete(path, false))).await.map(drop);
        }
        self.apply(Verb::Delete, |bucket| {
            paths.iter().for_each(|path| bucket.remove(path));
            Ok(())
        })
    }

    fn may_be_mount_point(&self) -> bool {
        self.has_folders()
    }

    fn has_folders(&self) -> bool {
        !self.bucket.lock().unwrap().is_flat
    }

    async fn rename(&self, from: &str, _to: &str) -> Result<()> {
        Err(Error::bug(format!("'{from}' was renamed, but a repository is write-once")))
    }
}

pub(crate) struct Client {
    pub(crate) store: Arc<Connection>,
    pub(crate) repository: Repository,
}

impl Client {
    /// Creates a repository and returns a client whose requests succeed at once, bypassing the scheduler.
    pub(crate) fn create() -> Client {
        let bucket = Arc::new(Mutex::new(Bucket { now_ms: START_MS, ..Bucket::default() }));
        let store = Arc::new(Connection { bucket, queue: Mutex::new(None) });
        let (repository, _) = complete(Repository::create(store.clone(), NAME, START_MS)).unwrap();
        assert_eq!(repository.layout().root(), ROOT);
        Client { store, repository }
    }

    /// Another client of the same repository, whose requests each wait for the scheduler to choose an `Outcome`.
    pub(crate) fn scheduled(&self) -> Client {
        let store = Arc::new(Connection { bucket: Arc::clone(&self.store.bucket), queue: Mutex::new(None) });
        let repository = complete(Repository::open(store.clone(), NAME)).unwrap();
        *store.queue.lock().unwrap() = Some(Vec::new());
        let cache = self.bucket().cache.clone();
        let repository = cache.iter().fold(repository, |repository, cache| repository.with_summary_cache(cache, 0));
        Client { store, repository }
    }

    /// Opens another repository in the bucket, bypassing the scheduler.
    pub(crate) fn open(&self, name: &str) -> Repository {
        let queue = self.store.queue.lock().unwrap().take();
        let repository = complete(Repository::open(self.store.clone(), name)).unwrap();
        *self.store.queue.lock().unwrap() = queue;
        repository
    }

    /// Dequeues one of the waiting requests. `choose` maps the number of waiting requests to an index.
    pub(crate) fn next_request(&self, choose: impl FnOnce(usize) -> usize) -> Waiting {
        let mut guard = self.store.queue.lock().unwrap();
        let queue = guard.as_mut().unwrap();
        queue.retain(|waiting| !waiting.reply.is_canceled());
        assert!(!queue.is_empty(), "the task waits for something other than the store");
        // Sort `__drop_` markers by creation, for replay: PRUNE visits them in the order of their random names.
        queue.sort_by_key(|waiting| waiting.request.marker);
        let chosen = choose(queue.len());
        queue.remove(chosen)
    }

    pub(crate) fn bucket(&self) -> MutexGuard<'_, Bucket> {
        self.store.bucket.lock().unwrap()
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.bucket().now_ms
    }

    /// All objects, relative to the repository's root and sorted.
    pub(crate) fn paths(&self) -> Vec<String> {
        let objects = self.bucket().list(ROOT);
        let mut paths: Vec<String> = objects.iter().map(|info| below(&info.path, ROOT).unwrap().to_owned()).collect();
        paths.sort();
        paths
    }
}
