//! An open repository, either newly created or attached and validated.
//!
//! Creation first probes the location (write, read back and delete a small object) and then writes `__repo_info` if it
//! does not exist. A caller that loses the race or finds an existing one attaches instead. A crash in between leaves at
//! most the unused probe object. An encrypted repository's key object is written before `__repo_info`; after a crash in
//! between, the same passphrase attaches to it.
//!
//! `__repo_info` is the oldest object, so a bucket lifecycle rule expires or archives it first. It holds only default
//! settings, so a folder with a complete snapshot opens without it. An unmounted mount point has neither `__repo_info`
//! nor a snapshot.

pub(crate) mod advice;
pub(crate) mod checked_packs;
pub(crate) mod objects;
pub(crate) mod pack_listing;
pub(crate) mod parts;
mod put;
mod recent_packs;
pub(crate) mod segment_cache;
pub(crate) mod shelf;
pub(crate) mod summary_cache;
mod trial;

use crate::crypto::unlock::{Unlocked, not_encrypted, read_key, read_keys, unlock};
use crate::crypto::{Credential, Encrypted, KeyObject, MAGIC, MAX_KEY_OBJECT_BYTES, MasterKey};
use crate::format::checksum::Checksum;
use crate::format::info::{MAX_REPO_INFO_BYTES, RepositoryInfo, to_json_within};
use crate::format::layout::{Layout, ObjectKind, PackId, PackPrefix};
use crate::format::pack::{self, BlobEntry};
use crate::format::record::{Link, SegmentHead};
use crate::format::side;
use crate::verdict::stored::WrongRows;
use checked_packs::{Checked, ObjectName};
use coffer_stdx::error::{Context, Damaged};
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::lock::{LockMode, LockSupport};
use coffer_store::{ByteStream, PutOptions, Store, from_bytes, read_all};
use futures::TryStreamExt;
use objects::Stat;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use summary_cache::SummaryCache;

/// Whether [`Repository::create`] created the repository or attached to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Opened {
    /// The repository is new.
    Created,
    /// The repository already existed, created by this or another cluster.
    Attached,
}

/// How long new snapshots are locked with S3 Object Lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectLock {
    /// The lock mode, which decides whether a lock can be lifted early.
    pub mode: LockMode,
    /// The lock duration, counted from the commit.
    pub period_ms: u64,
}

/// A repository. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Repository {
    /// The store, wrapped with encryption if there is a master key.
    pub(crate) store: Arc<dyn Store>,
    /// The underlying store, without encryption.
    pub(crate) raw: Arc<dyn Store>,
    master: Option<MasterKey>,
    /// If a replaced passphrase opened this handle: until when that is accepted.
    pub(crate) passphrase_until_ms: Option<u64>,
    pub(crate) layout: Layout,
    info: RepositoryInfo,
    /// Whether `__repo_info` exists.
    info_is_stored: bool,
    pub(crate) lists_by_folder: bool,
    pub(crate) summary_cache: Option<SummaryCache>,
    /// See [`Repository::with_listings_since`].
    pub(crate) listings_since_ms: Option<u64>,
    pub(crate) object_lock: Option<ObjectLock>,
    /// `Some` if `object_lock` was adopted; see [`Repository::lock_refusal`].
    pub(crate) lock_refusal: Option<Arc<std::sync::OnceLock<String>>>,
    /// Whether deletes remove object versions and respect locks; see `protect::object_lock`.
    pub(crate) purges: bool,
    /// Whether the bucket supports locks and these credentials can see them; see `protect::object_lock`.
    pub(crate) lock_support: LockSupport,
    /// See [`Repository::with_unrecorded_damage`].
    pub(crate) suspect_packs: Arc<[PackId]>,
    pub(crate) suspect_labels: Arc<BTreeMap<String, String>>,
    /// See [`Repository::with_wrong_rows`].
    pub(crate) known_wrong_rows: Arc<[WrongRows]>,
    /// See [`Repository::with_prune_advice`].
    pub(crate) prune_advice: Option<Arc<dyn advice::PruneAdvice>>,
    /// See [`Repository::with_open_segments`].
    pub(crate) open_segments: Arc<BTreeMap<PackPrefix, (SegmentHead, Link)>>,
}

/// What a folder's objects other than `__repo_info` reveal about its encryption.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EncryptionEvidence {
    Nothing,
    /// A complete snapshot that is not encrypted.
    Plain,
    /// A key object, or a complete snapshot that is encrypted.
    Encrypted,
}

impl Repository {
    /// Checks write, read and delete access to the location, then creates the plain repository `name` or attaches to it
    /// if it exists. An existing repository may be full.
    pub async fn create(store: Arc<dyn Store>, name: &str, now_ms: u64) -> Result<(Repository, Opened)> {
        Repository::create_with(store, name, now_ms, &Credential::None).await
    }

    /// Like [`Repository::create`]. With a passphrase, encrypts a new repository and rejects an existing plain one.
    pub async fn create_with(
        store: Arc<dyn Store>,
        name: &str,
        now_ms: u64,
        credential: &Credential,
    ) -> Result<(Repository, Opened)> {
        let layout = Layout::new(name)?;
        if let Err(error) = probe(&*store, &layout).await {
            // Attach to a full repository, so that this cluster can free space in it.
            if error.kind() == ErrorKind::NoSpace
                && let Some(found) = Repository::find(&store, name, credential).await?
            {
                found.check_not_downgraded().await?;
                return Ok((found, Opened::Attached));
            }
            return Err(error).context(|| format!("repository '{name}' cannot use its location"));
        }
        let mut new_key = None;
        let (repository, opened) = match (Repository::find(&store, name, credential).await?, credential) {
            (Some(found), _) => (found, Opened::Attached),
            (None, Credential::None) => (Repository::with_defaults(Arc::clone(&store), name, now_ms)?, Opened::Created),
            (None, Credential::Passphrase(passphrase)) => {
                let master = MasterKey::generate()?;
                let key = KeyObject::wrap(&master, passphrase).await?;
                new_key = Some(put_key(&*store, &key, |checksum| layout.key(checksum)).await?);
                (Repository::with_defaults(Arc::clone(&store), name, now_ms)?.encrypted(master)?, Opened::Created)
            }
            (None, Credential::MasterKey(_)) => return Err(not_found_error(name, &layout)),
        };
        if opened == Opened::Attached {
            repository.check_not_downgraded().await?;
        }
        match repository.store_info().await {
            Ok(()) => Ok((Repository { info_is_stored: true, ..repository }, opened)),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                if let (Some(path), RepoInfoState::Info(winner)) = (new_key, read_info(&*store, &layout, name).await?)
                    && winner.key_id() != repository.info.key_id()
                {
                    store.delete(&path, false).await.context(|| format!("delete '{path}'"))?;
                }
                Repository::open_with(store, name, credential).await.map(|repository| (repository, Opened::Attached))
            }
            Err(error) => Err(error).context(|| format!("create repository '{name}'")),
        }
    }

    /// Attach to the plain repository `name`, which must exist. Reads one small object.
    pub async fn open(store: Arc<dyn Store>, name: &str) -> Result<Repository> {
        Repository::open_with(store, name, &Credential::None).await
    }

    /// Like [`Repository::open`], for a plain or an encrypted repository. A missing or wrong key is `Denied`, a passphrase for
    /// a plain repository `Invalid`, and a damaged or missing key object `Corrupt`.
    pub async fn open_with(store: Arc<dyn Store>, name: &str, credential: &Credential) -> Result<Repository> {
        let layout = Layout::new(name)?;
        let (mut found, mut tried) = (Repository::find(&store, name, credential).await?, 1);
        while found.is_none() && store.take_other_way(tried) {
            (found, tried) = (Repository::find(&store, name, credential).await?, tried + 1);
        }
        found.ok_or_else(|| not_found_error(name, &layout))
    }

    /// A handle that makes no request. Its results count only if the repository opens, here with
    /// [`Repository::reopen_with`] or on the leader that checks them. `None` if it must be opened first: to find the broker
    /// that has it mounted, or to derive its key from a passphrase.
    pub fn unchecked(store: Arc<dyn Store>, name: &str, credential: &Credential) -> Result<Option<Repository>> {
        let plain = Repository::with_defaults(store, name, 0)?;
        let plain = Repository { info_is_stored: true, ..plain };
        match credential {
            _ if plain.may_be_mount_point() => Ok(None),
            Credential::None => Ok(Some(plain)),
            Credential::MasterKey(master) => plain.encrypted(master.clone()).map(Some),
            Credential::Passphrase(_) => Ok(None),
        }
    }

    /// Whether the repository is on a file system, where an unmounted folder looks empty and accepts writes.
    pub fn may_be_mount_point(&self) -> bool {
        self.raw.may_be_mount_point()
    }

    /// An unencrypted handle with the default settings. Makes no request to the store.
    pub(crate) fn with_defaults(store: Arc<dyn Store>, name: &str, created_ms: u64) -> Result<Repository> {
        Ok(Repository {
            raw: Arc::clone(&store),
            store,
            master: None,
            passphrase_until_ms: None,
            layout: Layout::new(name)?,
            info: RepositoryInfo::new(name, created_ms),
            info_is_stored: false,
            lists_by_folder: false,
            summary_cache: None,
            listings_since_ms: None,
            object_lock: None,
            lock_refusal: None,
            purges: false,
            lock_support: LockSupport::Absent,
            suspect_packs: Arc::default(),
            known_wrong_rows: Arc::default(),
            suspect_labels: Arc::default(),
            open_segments: Arc::default(),
            prune_advice: None,
        })
    }

    fn encrypted(self, master: MasterKey) -> Result<Repository> {
        let store = Arc::new(Encrypted::new(Arc::clone(&self.raw), self.layout.clone(), master.clone()));
        Ok(Repository { store, info: self.info.encrypted(&master.id()?), master: Some(master), ..self })
    }

    async fn find(store: &Arc<dyn Store>, name: &str, credential: &Credential) -> Result<Option<Repository>> {
        let mut found = Repository::with_defaults(Arc::clone(store), name, 0)?;
        let stored = read_info(&**store, &found.layout, name).await?;
        found.info_is_stored = !matches!(stored, RepoInfoState::Missing);
        let is_encrypted = match stored {
            RepoInfoState::Info(info) => {
                found.info = info;
                found.info.key_id().is_some()
            }
            RepoInfoState::Missing | RepoInfoState::Archived => match found.encryption_evidence().await? {
                EncryptionEvidence::Nothing if !found.info_is_stored => return Ok(None),
                traces => traces == EncryptionEvidence::Encrypted,
            },
        };
        match credential {
            _ if is_encrypted => {
                let Unlocked { master, until_ms } =
                    unlock(&**store, &found.layout, found.info.key_id(), credential).await?;
                Repository { passphrase_until_ms: until_ms, ..found }.encrypted(master).map(Some)
            }
            Credential::None => Ok(Some(found)),
            Credential::Passphrase(_) => {
                Err(not_encrypted(&found.layout, found.encryption_evidence().await? == EncryptionEvidence::Encrypted))
            }
            Credential::MasterKey(_) => Err(not_encrypted(&found.layout, true)),
        }
    }

    pub(crate) async fn encryption_evidence(&self) -> Result<EncryptionEvidence> {
        if !read_keys(&*self.raw, &self.layout).await?.is_empty() {
            return Ok(EncryptionEvidence::Encrypted);
        }
        for label in self.labels().await? {
            let folder = self.folder(&label).await?;
            let Some((info, _)) = folder.iter().find(|(object, _)| object.kind == ObjectKind::Info) else { continue };
            let path = self.layout.snapshot_object(&label, &info.name());
            return match slice(&*self.raw, &path, 0..MAGIC.len() as u64).await {
                Ok(start) if start == MAGIC => Ok(EncryptionEvidence::Encrypted),
                Err(error) if error.kind().is_transient() => Err(error),
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                _ => Ok(EncryptionEvidence::Plain),
            };
        }
        Ok(EncryptionEvidence::Nothing)
    }

    /// Fails if this handle is unencrypted but the folder has key objects or encrypted snapshots. It needs listings, so
    /// it runs only when a cluster attaches.
    pub async fn check_not_downgraded(&self) -> Result<()> {
        if !self.is_encrypted() && self.encryption_evidence().await? == EncryptionEvidence::Encrypted {
            return Err(not_encrypted(&self.layout, true));
        }
        Ok(())
    }

    /// Whether objects are encrypted before they reach the store.
    pub fn is_encrypted(&self) -> bool {
        self.master.is_some()
    }

    /// The master key, which reopens this repository without an Argon2 run; `None` if it is not encrypted.
    pub fn master_key(&self) -> Option<&MasterKey> {
        self.master.as_ref()
    }

    /// Writes `__repo_info` if the repository was opened without it. Fails with `AlreadyExists` if another writer wins.
    pub async fn store_info(&self) -> Result<()> {
        if self.info_is_stored {
            return Ok(());
        }
        let options = PutOptions { create_new: true, length_hint: None };
        let bytes = to_json_within(&self.info, MAX_REPO_INFO_BYTES, "the description of the repository")?;
        self.store.put_metadata(&self.layout.repo_info(), from_bytes(bytes), options).await.map(drop)
    }

    /// Like [`Repository::open`], for a job that has already seen the repository. A missing one is `Unavailable`,
    /// because its file system may only be unmounted.
    pub async fn reopen(store: Arc<dyn Store>, name: &str) -> Result<Repository> {
        Repository::reopen_with(store, name, &Credential::None).await
    }

    /// [`Repository::reopen`] for a plain or an encrypted repository.
    pub async fn reopen_with(store: Arc<dyn Store>, name: &str, credential: &Credential) -> Result<Repository> {
        Repository::open_with(store, name, credential).await.map_err(|error| match error.kind() {
            ErrorKind::NotFound => Error::unavailable(format!("{error}; it existed earlier: is it mounted?")),
            _ => error,
        })
    }

    /// Checks that the repository still exists, with the same errors as [`Repository::reopen`].
    pub async fn check_there(&self) -> Result<()> {
        match self.store.stat(&self.layout.repo_info()).await {
            // Retry with a read, which tries other brokers and gets a more detailed error from S3.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Denied) => {
                let credential = self.master.clone().map_or(Credential::None, Credential::MasterKey);
                Repository::reopen_with(Arc::clone(&self.raw), &self.info.name, &credential).await.map(drop)
            }
            looked => looked.map(drop),
        }
    }

    /// A handle to the same repository that uses `store` as its connection. Makes no request.
    pub fn through(&self, store: Arc<dyn Store>) -> Result<Repository> {
        let plain = Repository { raw: Arc::clone(&store), store, ..self.clone() };
        match self.master.clone() {
            Some(master) => plain.encrypted(master),
            None => Ok(plain),
        }
    }

    /// Makes listings, prunes and replays record what they read in `cache`, so that they need not read it again. Each
    /// repository that shares the cache needs its own `key`.
    pub fn with_summary_cache(self, cache: &SummaryCache, key: u64) -> Repository {
        Repository { summary_cache: Some(cache.for_repository(key)), ..self }
    }

    /// Lets a prune through this handle take over the long listings of packs that began at or after `since_ms`, and that the
    /// [cache](Repository::with_summary_cache) still has. The prune then acts as if it had begun at that time.
    pub fn with_listings_since(self, since_ms: u64) -> Repository {
        Repository { listings_since_ms: Some(since_ms), ..self }
    }

    /// What this process has checked of a pack that was just listed with `stat`.
    pub(crate) fn checked(&self, pack: &impl ObjectName, stat: Stat) -> Checked {
        let Some(cache) = &self.summary_cache else { return Checked::default() };
        cache.checked_packs(|all, repository| all.get(repository, pack, stat, coffer_stdx::time::now_ms()))
    }

    /// Records the result of a check that began at `begun_ms`, after the pack was listed with `stat`.
    pub(crate) fn remember_check(
        &self,
        pack: &impl ObjectName,
        stat: Stat,
        begun_ms: u64,
        change: impl FnOnce(&mut Checked),
    ) {
        let Some(cache) = &self.summary_cache else { return };
        cache.checked_packs(|all, repository| all.update(repository, (pack, stat), begun_ms, change));
    }

    /// Declares that a recursive listing costs a request per folder, as on HDFS. Only the pack folders in use are then listed.
    pub fn listing_by_folder(self, lists_by_folder: bool) -> Repository {
        Repository { lists_by_folder, ..self }
    }

    /// The content of `__repo_info`.
    pub fn info(&self) -> &RepositoryInfo {
        &self.info
    }

    /// The repository's path layout.
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Reads a byte range of a pack. The caller verifies blobs against their BLAKE3.
    pub async fn read_pack(&self, pack: &PackId, range: Range<u64>) -> Result<ByteStream> {
        let path = self.layout.pack(pack);
        let pack = *pack;
        let name = move |error: Error| error.with_damaged(Damaged::Pack(pack.to_string()));
        let body = self.store.get(&path, Some(range)).await.context(|| format!("read pack '{path}'")).map_err(name)?;
        Ok(Box::pin(body.map_err(name)))
    }

    /// The entries in a pack's trailer. For tools; a restore needs only the manifest.
    pub async fn pack_entries(&self, pack: &PackId) -> Result<Vec<BlobEntry>> {
        let path = self.layout.pack(pack);
        let size = self.store.stat(&path).await?.bytes;
        let footer_at = size.saturating_sub(pack::FOOTER_BYTES);
        let footer = pack::parse_footer(&self.slice(&path, footer_at..size).await?, size, &path)?;
        let header = self.slice(&path, 0..pack::HEADER_BYTES).await?;
        let trailer = self.slice(&path, footer.trailer_offset..footer_at).await?;
        pack::parse_trailer(&header, &trailer, &footer, &path)
    }

    pub(crate) async fn slice(&self, path: &str, range: Range<u64>) -> Result<Vec<u8>> {
        slice(&*self.store, path, range).await
    }
}

async fn slice(store: &dyn Store, path: &str, range: Range<u64>) -> Result<Vec<u8>> {
    let mut body = store.get(path, Some(range.clone())).await?;
    let mut bytes = Vec::new();
    while let Some(chunk) = body.try_next().await? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() as u64 > range.end - range.start {
            return Err(Error::corrupt(format!("'{path}': more bytes than asked for")));
        }
    }
    Ok(bytes)
}

fn not_found_error(name: &str, layout: &Layout) -> Error {
    Error::not_found(format!(
        "repository '{name}' is not at its location: '{}' does not exist; check location and name, and mount it if it is a folder. If a \
         bucket's lifecycle rule has expired it, remove that rule, then DROP REPOSITORY and CREATE REPOSITORY again, which deletes no data",
        layout.repo_info()
    ))
    .with_lead("The repository is not at its location; check the location and the name, and that it is mounted")
}

/// Writes a key object, reads it back, and returns its path.
pub(crate) async fn put_key(
    store: &dyn Store,
    key: &KeyObject,
    path_of: impl FnOnce(&Checksum) -> String,
) -> Result<String> {
    let bytes = to_json_within(key, MAX_KEY_OBJECT_BYTES, "the key object")?;
    let checksum = Checksum::of(&bytes);
    let (path, options) = (path_of(&checksum), PutOptions { create_new: false, length_hint: Some(bytes.len() as u64) });
    store.put_metadata(&path, from_bytes(bytes), options).await.context(|| format!("write '{path}'"))?;
    read_key(store, &path, checksum).await.map(|_| path)
}

enum RepoInfoState {
    Info(RepositoryInfo),
    /// `__repo_info` exists but cannot be read, as in an archive storage class.
    Archived,
    Missing,
}

async fn read_info(store: &dyn Store, layout: &Layout, name: &str) -> Result<RepoInfoState> {
    let path = layout.repo_info();
    let bytes = match read_all(store, &path, MAX_REPO_INFO_BYTES).await {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(RepoInfoState::Missing),
        Err(error) if error.kind() == ErrorKind::Invalid && store.stat(&path).await.is_ok() => {
            return Ok(RepoInfoState::Archived);
        }
        Err(error) => return Err(error).context(|| format!("read '{path}' of repository '{name}'")),
    };
    let info = RepositoryInfo::parse(&bytes, &path)?;
    if info.name != name {
        let text =
            format!("'{path}' belongs to a repository named '{}', not '{name}': the folder was renamed", info.name);
        return Err(Error::invalid(text));
    }
    Ok(RepoInfoState::Info(info))
}

/// Write, read back and delete a small object.
async fn probe(store: &dyn Store, layout: &Layout) -> Result<()> {
    let unique = uuid::Uuid::new_v4().simple().to_string();
    let path = layout.probe(&unique);
    let options = PutOptions { create_new: true, length_hint: Some(unique.len() as u64) };
    store.put(&path, from_bytes(unique.clone()), options).await.context(|| format!("write '{path}'"))?;
    let read = read_all(store, &path, side::WRITE_TEST.max_bytes).await.context(|| format!("read back '{path}'"));
    let deleted = store.delete(&path, false).await.context(|| format!("delete '{path}'"));
    if read? != unique.as_bytes() {
        return Err(Error::corrupt(format!("'{path}' read back differently than it was written")));
    }
    deleted
}
