//! Finds the objects of a snapshot and reads its metadata.

use crate::NEWEST_SNAPSHOT_VERSION;
use crate::format::checksum::Checksum;
use crate::format::info::{MAX_INFO_BYTES, SnapshotInfo, StoredInfo, parse_json};
use crate::format::layout::{ObjectKind, SnapshotId, SnapshotObject, check_label, checksum_in};
use crate::format::meta::{MAX_META_BYTES, SnapshotMeta};
use crate::format::tally::Tally;
use crate::read::bulk_listing::Selection;
use crate::read::census::{LabelFolder, MAX_CONCURRENT_READS};
use crate::repository::Repository;
use crate::repository::objects::{Stat, if_present};
use bytes::Bytes;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use coffer_store::read_all;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};

/// Maximum snapshots, including unfinished ones, in a listing.
pub const MAX_SNAPSHOTS: usize = 1_000_000;

/// A snapshot in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotEntry {
    /// The snapshot's label.
    pub label: String,
    /// The snapshot's timestamp.
    pub timestamp: String,
    /// Whether it can be restored.
    pub status: SnapshotStatus,
}

/// Whether a snapshot can be restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotStatus {
    /// The snapshot's `__info_` object exists.
    Complete,
    /// A job is still writing the snapshot, or abandoned it.
    Incomplete,
    /// Several `__info_` objects exist: two clusters used the label in the same second, and one is undoing its backup.
    Contested,
}

/// A listed snapshot, with the result of reading its `__info_` object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspected {
    /// The snapshot.
    pub entry: SnapshotEntry,
    /// Why the `__info_` object of a complete snapshot is unusable.
    pub damage: Option<Error>,
}

/// The objects in a label's folder, with their sizes.
pub(crate) type Folder = Vec<(SnapshotObject, u64)>;

impl Repository {
    /// Concatenates the results of these futures in order. They are created lazily and run with bounded concurrency,
    /// because a repository may have very many labels.
    pub(crate) async fn gather<T: Send + 'static>(
        &self,
        all: impl Iterator<Item = BoxFuture<'static, Result<Vec<T>>>> + Send,
    ) -> Result<Vec<T>> {
        let mut found = stream::iter(all).buffered(MAX_CONCURRENT_READS);
        let mut together = Vec::new();
        while let Some(some) = found.try_next().await? {
            together.extend(some);
            self.check_count(together.len())?;
        }
        Ok(together)
    }

    /// Every `__info_` object of the repository.
    pub(crate) async fn all_infos(&self) -> Result<Vec<(SnapshotId, SnapshotObject)>> {
        let mut all = Vec::new();
        for folder in self.label_folders(&self.labels().await?, Selection::AllStartingWith("")).await? {
            let LabelFolder { label, objects, .. } = folder?;
            for (object, _) in objects.into_iter().filter(|(object, _)| object.kind == ObjectKind::Info) {
                all.push((SnapshotId::new(&label, &object.timestamp)?, object));
            }
        }
        self.check_count(all.len()).map(|()| all)
    }

    /// The sorted labels that have a folder. Costs one listing, which does not walk the packs.
    pub async fn labels(&self) -> Result<Vec<String>> {
        Ok(self.root_folder().await?.labels)
    }

    pub(crate) fn check_count(&self, count: usize) -> Result<()> {
        if count <= MAX_SNAPSHOTS {
            return Ok(());
        }
        Err(Error::limit(format!("repository '{}' has more than {MAX_SNAPSHOTS} snapshots", self.info().name)))
    }

    /// Reads the `__info_` object of a complete snapshot.
    pub async fn read_info(&self, snapshot: &SnapshotId) -> Result<SnapshotInfo> {
        Ok(self.read_tallied(snapshot).await?.0)
    }

    /// Like [`Repository::read_info`], with the snapshot's tally. That is empty if none was recorded.
    pub async fn read_tallied(&self, snapshot: &SnapshotId) -> Result<(SnapshotInfo, Tally)> {
        let mut infos = self.objects_of(snapshot).await?;
        infos.retain(|object| object.kind == ObjectKind::Info);
        match infos.as_slice() {
            [] => Err(Error::not_found(format!(
                "snapshot {snapshot} does not exist in repository '{}', or is not complete: see SHOW SNAPSHOT",
                self.info().name
            ))),
            [object] => {
                let stored = self.read_stored_info(snapshot, object).await?;
                Ok((stored.info, stored.tally.unwrap_or_default()))
            }
            _ => Err(self.several_infos(snapshot, infos.len())),
        }
    }

    /// The info of the only complete snapshot with this label; `None` unless there is exactly one.
    pub async fn read_sole_info(&self, label: &str) -> Result<Option<SnapshotInfo>> {
        let mut infos = self.folder(label).await?;
        infos.retain(|(object, _)| object.kind == ObjectKind::Info);
        let [(object, _)] = infos.as_slice() else { return Ok(None) };
        self.read_info_object(&SnapshotId::new(label, &object.timestamp)?, object).await.map(Some)
    }

    pub(crate) fn several_infos(&self, snapshot: &SnapshotId, count: usize) -> Error {
        Error::conflict(format!(
            "snapshot {snapshot} has {count} info files in repository '{}': two clusters wrote it at once",
            self.info().name
        ))
    }

    /// The sorted paths and sizes of a snapshot's objects in its label's folder. Costs one listing.
    pub async fn objects(&self, snapshot: &SnapshotId) -> Result<Vec<(String, u64)>> {
        let folder = self.folder(snapshot.label()).await?;
        let ours = folder.into_iter().filter(|(object, _)| object.timestamp == snapshot.timestamp());
        let path = |object: &SnapshotObject| self.layout.snapshot_object(snapshot.label(), &object.name());
        let mut found: Vec<(String, u64)> = ours.map(|(object, bytes)| (path(&object), bytes)).collect();
        found.sort();
        Ok(found)
    }

    /// The catalog objects of a snapshot. `Invalid` for a [native](SnapshotInfo::is_native) one, which has none.
    pub async fn read_meta(&self, info: &SnapshotInfo) -> Result<SnapshotMeta> {
        if info.is_native() {
            return Err(crate::format::native::refusal(&info.label));
        }
        let name = &info.meta.name;
        let object = checksum_in(name, "the meta of a snapshot")?;
        check_label(&info.label)?;
        let (path, bytes) = self.read_object(&info.label, &object, MAX_META_BYTES).await?;
        let meta: SnapshotMeta = parse_json(&bytes, &path, NEWEST_SNAPSHOT_VERSION)?;
        if meta.format == crate::LAYERED_VERSION { self.read_catalog(info).boxed().await } else { Ok(meta) }
    }

    pub(crate) async fn read_info_object(
        &self,
        snapshot: &SnapshotId,
        object: &SnapshotObject,
    ) -> Result<SnapshotInfo> {
        Ok(self.read_stored_info(snapshot, object).await?.info)
    }

    pub(crate) async fn read_stored_info(
        &self,
        snapshot: &SnapshotId,
        object: &SnapshotObject,
    ) -> Result<StoredInfo<SnapshotInfo>> {
        let read = self.read_object(snapshot.label(), object, MAX_INFO_BYTES).await;
        if let Some(cache) = &self.summary_cache
            && read.as_ref().is_err_and(|error| !error.kind().is_transient())
        {
            cache.forget_info(&self.layout.path_of(snapshot, object));
        }
        let (path, bytes) = read?;
        let stored = StoredInfo::parse(&bytes, &path)?;
        let info = &stored.info;
        if info.label != snapshot.label() || info.timestamp != object.timestamp {
            let text = format!("'{path}' describes snapshot '{}' of {}: it was moved", info.label, info.timestamp);
            return Err(Error::corrupt(text));
        }
        Ok(stored)
    }

    /// Reads an `__info_` object found by a listing. `NotFound` only if a new listing confirms that it is gone.
    pub(crate) async fn read_listed(&self, id: &SnapshotId, info: &SnapshotObject) -> Result<StoredInfo<SnapshotInfo>> {
        if let Some(stored) = if_present(self.read_stored_info(id, info).await)? {
            return Ok(stored);
        }
        let is_listed = self.objects_of(id).await?.contains(info);
        let path = self.layout.path_of(id, info);
        match is_listed {
            true => if_present(self.read_stored_info(id, info).await)?
                .ok_or_else(|| Error::invalid(format!("the storage lists '{path}', but does not find it"))),
            false => Err(Error::not_found(format!("'{path}' was deleted"))),
        }
    }

    /// The content of an object, checked against the BLAKE3 in its name.
    pub(crate) async fn read_object(
        &self,
        label: &str,
        object: &SnapshotObject,
        limit: u64,
    ) -> Result<(String, Bytes)> {
        let path = self.layout.snapshot_object(label, &object.name());
        let bytes = read_all(&*self.store, &path, limit).await.context(|| format!("read '{path}'"))?;
        if Checksum::of(&bytes) != object.checksum {
            return Err(Error::corrupt(format!("'{path}' does not match the BLAKE3 in its name")));
        }
        Ok((path, bytes))
    }

    /// Streams an object that may be large, and compares it with the BLAKE3 in its name.
    pub(crate) async fn check_hash(&self, path: &str, checksum: Checksum) -> Result<()> {
        let (mut body, mut hasher) = (self.store.get(path, None).await?, blake3::Hasher::new());
        while let Some(chunk) = body.try_next().await? {
            hasher.update(&chunk);
        }
        if Checksum::finish(&hasher) == checksum {
            return Ok(());
        }
        Err(Error::corrupt("the content does not match the BLAKE3 in its name"))
    }

    /// The objects with a snapshot's label and timestamp, except the dummy manifest part of `protect::guard`.
    pub(crate) async fn objects_of(&self, snapshot: &SnapshotId) -> Result<Vec<SnapshotObject>> {
        let objects = self.folder(snapshot.label()).await?.into_iter().map(|(object, _)| object);
        Ok(objects.filter(|object| object.timestamp == snapshot.timestamp()).collect())
    }

    /// For the steps of a protocol that depend on the info alone. [`Repository::verdict`] tells why an info is absent.
    pub(crate) async fn has_info(&self, snapshot: &SnapshotId) -> Result<bool> {
        Ok(self.objects_of(snapshot).await?.iter().any(|object| object.kind == ObjectKind::Info))
    }

    /// The objects in the folder of a label, except the dummy manifest parts of `protect::guard`.
    pub(crate) async fn folder(&self, label: &str) -> Result<Folder> {
        self.listing(label).await.map(without_guards)
    }

    pub(crate) async fn listing(&self, label: &str) -> Result<Vec<(SnapshotObject, Stat)>> {
        Ok(self.label_folder(label).await?.objects)
    }
}

pub(crate) fn without_guards(listing: Vec<(SnapshotObject, Stat)>) -> Folder {
    listing.into_iter().filter(|(object, _)| !object.is_guard()).map(|(object, stat)| (object, stat.bytes)).collect()
}
