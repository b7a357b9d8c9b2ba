//! The object store trait, its backends, wrappers and contract test suite.
//!
//! A store holds *objects*: immutable byte strings under relative, `/`-separated paths below one *location*. Every
//! backend gives these guarantees, which `suite` tests:
//!
//! - [`Store::put`] is atomic: all bytes of the body become visible at once, or none do;
//! - when `put` returns, the object survives a crash of this process and of the machine that stores it;
//! - an error in the body aborts the put and leaves neither a new object nor temporary data (a crash may leave
//!   temporary data, which `list` never shows);
//! - a read is `NotFound` only if the storage itself says so, and yields the bytes that were asked for or an error. Callers
//!   take `NotFound` and bytes that fail their check for damage, and every other error for an outage;
//! - memory use is bounded, regardless of object size and listing length.
//!
//! Only [`open`] chooses the backend for a location. The modules, bottom to top:
//! `path`, `entry`, `batch`, `blocks`, `body`, `buffers`, `digest`, `gateway`, `lock`, `keyed`, `budget`, `stall_timer`, `threads`, `rate`,
//! `requests` | `memory`, `local`, `s3`, `hdfs`, `null`, `remote` | `azure` | `retrying`, `limited`, `metered`, `faulty`,
//! `simulated` | `open` | `suite`.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![warn(missing_docs)]

use async_trait::async_trait;
use bytes::Bytes;
use coffer_stdx::Result;
use digest::{BodyDigests, DigestKinds};
use futures::{Stream, StreamExt, TryStreamExt};
use lock::{LockState, LockSupport, Retention};
use std::fmt::Debug;
use std::ops::Range;
use std::path::PathBuf;
use std::pin::Pin;

pub mod azure;
mod batch;
pub mod blocks;
pub mod body;
pub mod budget;
pub mod buffers;
mod compat;
pub mod digest;
mod entry;
#[cfg(feature = "testing")]
pub mod faulty;
mod gateway;
#[expect(clippy::disallowed_methods, reason = "simulations replace this store")]
pub mod hdfs;
pub mod keyed;
pub mod limited;
#[expect(clippy::disallowed_methods, reason = "simulations replace this store")]
pub mod local;
pub mod lock;
pub mod memory;
pub mod metered;
pub mod null;
pub mod open;
pub mod path;
pub mod rate;
pub mod remote;
pub mod requests;
pub mod retrying;
#[expect(clippy::disallowed_methods, reason = "simulations replace this store")]
pub mod s3;
#[cfg(feature = "testing")]
pub mod simulated;
mod stall_timer;
#[cfg(feature = "testing")]
#[expect(clippy::disallowed_methods, reason = "tests real stores")]
pub mod suite;
mod threads;

pub use batch::{MAX_BATCH_PATHS, scan_lazily};
pub use body::{from_bytes, read_all, rechunk};
pub use budget::Budget;
pub use compat::in_open::*;
pub use entry::{Entry, EntryStream};
pub use limited::Limited;
pub use open::{open, open_nonblocking, open_nonblocking_with_budget, open_with_budget};

/// An object's bytes, in order, in chunks of any size. The stream ends after an error.
pub type ByteStream = Pin<Box<dyn Stream<Item = Result<Bytes>> + Send>>;

/// The stream returned by [`Store::list`]. It ends after an error.
pub type ObjectStream = Pin<Box<dyn Stream<Item = Result<ObjectInfo>> + Send>>;

/// The stream returned by [`Store::children`]. It ends after an error.
pub type ChildStream = Pin<Box<dyn Stream<Item = Result<Child>> + Send>>;

/// An object store rooted at one location. All paths are relative to it and must pass [`path::check`].
#[async_trait]
pub trait Store: Send + Sync + Debug {
    /// Stores `body` under `path` atomically; the object is durable on return. An error in the body aborts the put and
    /// keeps any previous object.
    async fn put(&self, path: &str, body: ByteStream, options: PutOptions) -> Result<ObjectInfo>;

    /// Reads an object, or `range` of it. The range is clamped to the object's size, so one that starts at or past the
    /// end is empty.
    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<ByteStream>;

    /// Returns an object's size and modification time.
    async fn stat(&self, path: &str) -> Result<ObjectInfo>;

    /// All objects below the folder `prefix`, at any depth, in any order; `""` is the location itself. A folder that
    /// does not exist is empty.
    async fn list(&self, prefix: &str) -> Result<ObjectStream>;

    /// Lists the objects and subfolders directly in `prefix`, each once, in any order. The cost does not depend on the
    /// contents of the subfolders.
    async fn children(&self, prefix: &str) -> Result<ChildStream>;

    /// Like [`Store::list`] if `recursive`, else [`Store::children`], for callers that must not overlook anything. Also
    /// follows symbolic links, as `get` does, and reports the unreadable entries that `list` and `children` omit.
    async fn entries(&self, prefix: &str, recursive: bool) -> Result<EntryStream> {
        plain_entries(self, prefix, recursive).await
    }

    /// Like a recursive [`Store::entries`], for the paths that begin with one of at most [`MAX_BATCH_PATHS`] `starts`.
    /// `a/b/` selects the folder `a/b`, and `a/b` also `a/b1/x`. No start may begin with another. Through an older
    /// broker, anything but whole folders is `NotSupported`.
    async fn scan(&self, starts: &[String]) -> Result<EntryStream> {
        batch::scan(self, starts).await
    }

    /// Deletes at most [`MAX_BATCH_PATHS`] objects, in any order. After an error, any of them may be gone.
    async fn delete_many(&self, paths: &[String]) -> Result<()> {
        batch::delete_many(self, paths).await
    }

    /// Whether the storage has real folders, as a file system does. Otherwise a listing is sorted and costs one request per
    /// 1,000 objects however many folders it covers, and a folder is gone with its last object.
    fn has_folders(&self) -> bool {
        true
    }

    /// [`Store::put`] for a small or short-lived object, which does not get the configured storage class.
    async fn put_metadata(&self, path: &str, body: ByteStream, options: PutOptions) -> Result<ObjectInfo> {
        self.put(path, body, options).await
    }

    /// The digests that [`Store::put_unbuffered`] needs, or `None` if it would be no different from [`Store::put`].
    async fn required_digests(&self) -> Result<Option<DigestKinds>> {
        Ok(None)
    }

    /// [`Store::put`] for a body that the caller can read again. The store keeps no copy, so it needs little memory, but
    /// cannot retry. After a transient error, retry with [`Store::put`].
    async fn put_unbuffered(
        &self,
        path: &str,
        body: ByteStream,
        _digests: BodyDigests,
        options: PutOptions,
    ) -> Result<ObjectInfo> {
        self.put(path, body, options).await
    }

    /// Deletes an object and, with `recursive`, everything below `path/`. A missing object is not an error.
    async fn delete(&self, path: &str, recursive: bool) -> Result<()>;

    /// Renames an object, replacing any object at `to`.
    async fn rename(&self, from: &str, to: &str) -> Result<()>;

    /// Switches to another broker after `tried` brokers did not find an object that must exist, since a broker may lack
    /// a mount. Returns false if no other broker is left, and for stores without brokers.
    fn take_other_way(&self, _tried: usize) -> bool {
        false
    }

    /// Whether the location may be a mount point, which accepts writes even while its file system is not mounted.
    fn may_be_mount_point(&self) -> bool {
        true
    }

    /// The Object Lock state of an object. A storage without Object Lock reports none, even for a missing object.
    async fn lock_state(&self, _path: &str) -> Result<LockState> {
        Ok(LockState::default())
    }

    /// Whether [`Store::lock_state`] can be trusted when it reports no retention. `path` must exist.
    async fn lock_support(&self, _path: &str) -> Result<LockSupport> {
        Ok(LockSupport::Absent)
    }

    /// Protect the current version of an object until `retention` ends. Never shortens an existing retention.
    async fn lock(&self, path: &str, _retention: Retention) -> Result<()> {
        Err(lock::unsupported(path))
    }

    /// [`Store::delete`] for a versioned storage: removes all versions and adds no delete marker. Returns the number of
    /// objects that were kept because they are locked.
    async fn purge(&self, path: &str, recursive: bool) -> Result<u64> {
        self.delete(path, recursive).await.map(|()| 0)
    }
}

/// Implements [`Store::entries`] with `list` and `children`, so it reports no unreadable entries.
async fn plain_entries<S: Store + ?Sized>(store: &S, prefix: &str, recursive: bool) -> Result<EntryStream> {
    Ok(match recursive {
        true => store.list(prefix).await?.map_ok(Entry::Object).boxed(),
        false => store.children(prefix).await?.map_ok(Entry::from).boxed(),
    })
}

/// An object's path, size and modification time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectInfo {
    /// Path below the location.
    pub path: String,
    /// The object's size in bytes.
    pub bytes: u64,
    /// Modification time in milliseconds since the Unix epoch, by the storage's clock.
    pub modified_ms: u64,
}

/// An entry of a folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Child {
    /// An object.
    Object(ObjectInfo),
    /// A non-empty folder: its path below the location, without a trailing slash.
    Folder(String),
}

impl Child {
    /// Path below the location.
    pub fn path(&self) -> &str {
        match self {
            Child::Object(info) => &info.path,
            Child::Folder(path) => path,
        }
    }
}

/// How to store an object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PutOptions {
    /// Fail with `AlreadyExists` if the object exists.
    pub create_new: bool,
    /// The expected length, used to choose part sizes; the body may be longer. A hint above the storage's size limit
    /// fails the put before it starts.
    pub length_hint: Option<u64>,
}

/// The local directories that stores in this process may use, for data and for HDFS configuration.
#[derive(Debug, Clone, Default)]
pub struct LocalAccess {
    /// Directories that may contain `file://` locations. If empty, such locations are disabled.
    pub roots: Vec<PathBuf>,
    /// The folder with `core-site.xml` and `hdfs-site.xml`, for `hdfs://` locations.
    pub conf_dir: Option<PathBuf>,
}
