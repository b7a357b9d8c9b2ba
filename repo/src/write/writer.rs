//! Writes a snapshot in order: packs, manifest parts, `__meta_`, `__info_`. The last three are named after their
//! content, so repeating such a write replaces an object with an identical one.
//!
//! A crash before [`Repository::write_info`] leaves an incomplete snapshot, which does not reserve its label, cannot be
//! restored and is removed by [`Repository::delete_leftovers`]. A later crash leaves a complete snapshot.

use crate::format::checksum::Checksum;
use crate::format::info::{MetaRef, Origin, SnapshotInfo, StoredInfo, to_json};
use crate::format::layout::{ObjectKind, PackId, SnapshotId, SnapshotObject, checksum_in};
use crate::format::meta::SnapshotMeta;
use crate::read::snapshots::Folder;
use crate::repository::Repository;
use crate::write::body::{Failure, PackBody};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::{ByteStream, PutOptions, from_bytes};
use std::collections::{BTreeSet, HashMap};

impl Repository {
    /// Writes a new pack of `bytes` bytes; it must not exist yet. Use [`Repository::missing_pack`] to confirm many
    /// packs at once.
    pub async fn put_pack(&self, id: &PackId, body: PackBody, bytes: u64) -> Result<()> {
        let path = self.layout.pack(id);
        let failure = body.failure();
        let options = PutOptions { create_new: true, length_hint: Some(bytes) };
        self.put(&path, Box::pin(body), options, || failure.get()).await
    }

    /// Like [`Repository::put_pack`] for an id fresh from [`PackId::random`]. Saves the request that checks it is unused.
    pub async fn put_pack_unchecked(&self, id: &PackId, body: PackBody, bytes: u64) -> Result<()> {
        let (failure, options) = (body.failure(), PutOptions { create_new: false, length_hint: Some(bytes) });
        self.put(&self.layout.pack(id), Box::pin(body), options, || failure.get()).await
    }

    /// Like [`Repository::put_pack_unchecked`], for a caller that assembles the pack itself.
    pub async fn put_pack_stream(&self, id: &PackId, body: ByteStream, bytes: u64) -> Result<()> {
        let ((body, failure), options) =
            (Failure::watch(body), PutOptions { create_new: false, length_hint: Some(bytes) });
        self.put(&self.layout.pack(id), body, options, || failure.get()).await
    }

    /// Like [`Repository::put_pack`], but saves the store from buffering the pack. It does not retry; after a transient
    /// error, use `put_pack`. For a broker of Coffer 0.4.0 or earlier, it may read the files twice.
    pub async fn put_pack_unbuffered(&self, id: &PackId, body: PackBody, bytes: u64) -> Result<()> {
        let (failure, copy) = (body.failure(), body.unverified_copy());
        self.put_unbuffered(&self.layout.pack(id), Box::pin(body), Box::pin(copy), bytes, || failure.get()).await
    }

    /// Returns the first pack that is missing or has the wrong size. Costs one listing per folder; the packs of one
    /// upload task share a folder.
    pub async fn missing_pack(&self, packs: &[(PackId, u64)]) -> Result<Option<PackId>> {
        let folders: BTreeSet<String> = packs.iter().map(|(id, _)| self.layout.pack_folder(id)).collect();
        let found = self.packs_in(folders.into_iter().collect()).await?;
        Ok(packs.iter().find(|(id, bytes)| found.get(id).is_none_or(|stat| stat.bytes != *bytes)).map(|(id, _)| *id))
    }

    /// Whether the pack exists and has the given size.
    pub async fn has_pack(&self, id: &PackId, bytes: u64) -> Result<bool> {
        self.has_object(&self.layout.pack(id), bytes).await
    }

    /// Deletes a pack, for example after a failed write left it in an unknown state.
    pub async fn delete_pack(&self, id: &PackId) -> Result<()> {
        let path = self.layout.pack(id);
        self.store.delete(&path, false).await.context(|| format!("delete pack '{path}'"))
    }

    /// Write a manifest part under the name that [`crate::ManifestWriter::finish`] gave it.
    pub async fn put_manifest(&self, snapshot: &SnapshotId, name: &str, body: ByteStream, bytes: u64) -> Result<()> {
        let object = checksum_in(name, "a manifest part")?;
        if !matches!(object.kind, ObjectKind::Manifest(_)) || object.timestamp != snapshot.timestamp() {
            return Err(Error::bug(format!("'{name}' is not a manifest part of snapshot {snapshot}")));
        }
        self.put_object(snapshot, &object, body, bytes).await
    }

    /// Whether the manifest part exists and has the given size.
    pub async fn has_manifest(&self, snapshot: &SnapshotId, name: &str, bytes: u64) -> Result<bool> {
        checksum_in(name, "a manifest part")?;
        self.has_object(&self.layout.snapshot_object(snapshot.label(), name), bytes).await
    }

    async fn has_object(&self, path: &str, bytes: u64) -> Result<bool> {
        match self.store.stat(path).await {
            Ok(found) => Ok(found.bytes == bytes),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error).context(|| format!("look for '{path}'")),
        }
    }

    /// Writes the snapshot's `__meta_` object, which holds its catalog definitions.
    pub async fn write_meta(&self, snapshot: &SnapshotId, meta: &SnapshotMeta) -> Result<MetaRef> {
        let bytes = meta.encode()?;
        let object = object(snapshot, ObjectKind::Meta, &bytes);
        let length = bytes.len() as u64;
        self.put_object(snapshot, &object, from_bytes(bytes), length).await?;
        Ok(MetaRef { name: object.name(), bytes: length })
    }

    /// Commits the snapshot. Fails if a part that it names is missing or has the wrong size, or if another complete
    /// snapshot has the label. Succeeds if this job has already committed, e.g. before a crash.
    ///
    /// Two clusters may commit the same label concurrently. Each lists the folder again after writing, and deletes its
    /// own `__info_` object if it sees another, so at most one remains. That listing also detects a concurrent unmount
    /// or deletion. Both cases return `Unavailable`; a retry shows whether the failure is permanent.
    pub async fn write_info(&self, info: &SnapshotInfo) -> Result<String> {
        self.write_info_as(info, None).await
    }

    /// Like [`Repository::write_info`], and records the name that the writing cluster uses for the repository.
    pub async fn write_info_as(&self, info: &SnapshotInfo, repository_name: Option<&str>) -> Result<String> {
        let origin = Origin { repository_name: repository_name.map(str::to_owned), ..Origin::default() };
        let before = self.folder(&info.label).await?;
        let committed = self.committed(info, &before).await?;
        check_complete(info, &before)?;
        if let Some((name, _)) = committed {
            return Ok(name);
        }
        let written = self.put_info(StoredInfo { info: info.clone(), origin, reused_bytes: 0, tally: None }).await?;
        self.withdraw_unless_alone(info, &written, &self.folder(&info.label).await?).await?;
        Ok(written.0.name())
    }

    /// Writes `__info_`, and returns it as a listing shows it.
    pub(super) async fn put_info(&self, stored: StoredInfo<SnapshotInfo>) -> Result<(SnapshotObject, u64)> {
        let (snapshot, bytes) = (stored.info.id()?, stored.encode()?);
        let (object, length) = (object(&snapshot, ObjectKind::Info, &bytes), bytes.len() as u64);
        self.put_object(&snapshot, &object, from_bytes(bytes), length).await?;
        Ok((object, length))
    }

    /// Deletes the `__info_` that was just `written` if its folder, listed `after` that, has another one or lacks an object.
    pub(super) async fn withdraw_unless_alone(
        &self,
        info: &SnapshotInfo,
        written: &(SnapshotObject, u64),
        after: &Folder,
    ) -> Result<()> {
        let snapshot = info.id()?;
        let infos = after.iter().filter(|(other, _)| other.kind == ObjectKind::Info);
        if !infos.eq([written]) || check_complete(info, after).is_err() {
            let path = self.layout.snapshot_object(&info.label, &written.0.name());
            self.delete(path, false).await.context(|| format!("withdraw snapshot {snapshot}"))?;
            return Err(Error::unavailable(format!(
                "snapshot {snapshot} was withdrawn because its folder changed during the commit: check that no other \
                 cluster writes this label and that the repository stays mounted"
            )));
        }
        Ok(())
    }

    /// The name and content of this job's `__info_`, if it has already committed. Fails if another job has the label.
    pub(super) async fn committed(
        &self,
        info: &SnapshotInfo,
        folder: &Folder,
    ) -> Result<Option<(String, SnapshotInfo)>> {
        let mut ours = None;
        for (object, _) in folder.iter().filter(|(object, _)| object.kind == ObjectKind::Info) {
            if object.timestamp != info.timestamp {
                return Err(label_taken_error(info));
            }
            let stored = self.read_info_object(&info.id()?, object).await?;
            if stored.pack_prefix != info.pack_prefix {
                return Err(label_taken_error(info));
            }
            ours = Some((object.name(), stored));
        }
        Ok(ours)
    }

    async fn put_object(
        &self,
        snapshot: &SnapshotId,
        object: &SnapshotObject,
        body: ByteStream,
        bytes: u64,
    ) -> Result<()> {
        let path = self.layout.snapshot_object(snapshot.label(), &object.name());
        let options = PutOptions { create_new: false, length_hint: Some(bytes) };
        let (body, failure) = Failure::watch(body);
        self.put(&path, body, options, || failure.get()).await
    }
}

pub(crate) fn object(snapshot: &SnapshotId, kind: ObjectKind, bytes: &[u8]) -> SnapshotObject {
    SnapshotObject { timestamp: snapshot.timestamp().to_owned(), kind, checksum: Checksum::of(bytes) }
}

/// The `__meta_` object that `meta` is stored as.
pub(crate) fn meta_object(snapshot: &SnapshotId, meta: &SnapshotMeta) -> Result<SnapshotObject> {
    Ok(object(snapshot, ObjectKind::Meta, &to_json(meta)?))
}

fn label_taken_error(info: &SnapshotInfo) -> Error {
    Error::already_exists(format!(
        "label '{}' is already used by a complete snapshot in the repository: choose another label",
        info.label
    ))
}

/// Checks that the `__meta_` object and all manifest parts named by `info` exist with the right sizes.
pub(crate) fn check_complete(info: &SnapshotInfo, folder: &Folder) -> Result<()> {
    let sizes: HashMap<String, u64> = folder.iter().map(|(object, bytes)| (object.name(), *bytes)).collect();
    let parts = info.manifests.iter().map(|part| (&part.name, part.bytes));
    for (name, bytes) in parts.chain([(&info.meta.name, info.meta.bytes)]) {
        if sizes.get(name) != Some(&bytes) {
            return Err(Error::corrupt(format!(
                "snapshot '{}' cannot be completed: '{name}' is not in the repository with its {bytes} bytes",
                info.label
            )));
        }
    }
    Ok(())
}
