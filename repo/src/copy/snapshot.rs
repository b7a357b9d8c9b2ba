//! The metadata of one snapshot on its way to the target.

use crate::format::checksum::Checksum;
use crate::format::fingerprint::Fingerprint;
use crate::format::info::{MAX_INFO_BYTES, MetaRef, SnapshotInfo, StoredInfo, to_json};
use crate::format::layout::{ObjectKind, PackId, SnapshotId, SnapshotObject, checksum_in};
use crate::format::meta::MAX_META_BYTES;
use crate::format::part_summary::PartSummary;
use crate::protect::guard::guard_of;
use crate::protect::intent::Intent;
use crate::read::snapshots::Folder;
use crate::repository::Repository;
use crate::repository::objects::{Packs, concurrently};
use crate::verdict::{self, DamageKind, is_damage};
use crate::write::body::Failure;
use crate::write::references::{References, Unusable};
use crate::write::writer::{check_complete, object};
use bytes::Bytes;
use coffer_stdx::secret::is_secret_key;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::{ByteStream, PutOptions};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) struct Snapshot {
    pub(super) id: SnapshotId,
    /// As the target gets it.
    pub(super) info: SnapshotInfo,
    encoded_info: Bytes,
    /// The meta, if it is not taken from the source as it is.
    other_meta: Option<Bytes>,
    pub(super) references: References,
    /// For each of its manifest parts.
    summaries: Vec<Arc<PartSummary>>,
    pub(super) is_present: bool,
    /// Whether it has lost its info in the target.
    pub(super) has_lost_info: bool,
    /// Whether its objects are written without looking for them first.
    is_new: bool,
    /// Whether the target has some of its objects, so that it may have been locked there.
    may_have_locks: bool,
    /// Whether it is present with damaged metadata.
    pub(super) is_damaged: bool,
    /// Whether the target asks for Object Lock, and the snapshot lacks it or gets new objects.
    pub(super) needs_lock: bool,
    /// Whether its objects that have a governance lock are stored again, to be locked in compliance mode.
    pub(super) replaces_weak_locks: bool,
}

impl Snapshot {
    /// `info` is its only info in the source, if that has been listed.
    pub(super) async fn read(
        source: &Repository,
        target: &Repository,
        id: SnapshotId,
        info: Option<SnapshotObject>,
    ) -> Result<Snapshot> {
        let mut infos = if let Some(info) = info { vec![info] } else { source.objects_of(&id).await? };
        infos.retain(|found| found.kind == ObjectKind::Info);
        let [info] = &infos[..] else { return Err(Error::corrupt(format!("it has {} info files", infos.len()))) };
        let mut snapshot = Snapshot::load(source, id, info).await?;
        if snapshot.info.is_global() && !target.is_encrypted() {
            snapshot.remove_credentials(source).await?;
        }
        let listed = target.listing(snapshot.id.label()).await?;
        // Under Object Lock, writing what another copy has stored meanwhile would hide the locked version.
        snapshot.is_new = listed.is_empty() && target.object_lock.is_none();
        let names = verdict::Folder::of(&snapshot.id, listed.iter().map(|(object, _)| object));
        snapshot.has_lost_info = names.may_have_lost_info()
            && target.verdict_by_names(&snapshot.id, names).boxed().await?.is(DamageKind::LostInfo);
        for (found, _) in listed {
            if snapshot.shares_label_with(&found) {
                continue;
            }
            if found.kind == ObjectKind::Info && found != snapshot.info_object() {
                snapshot = snapshot.variant_in(target, &found).await?;
            }
            snapshot.is_present |= found.kind == ObjectKind::Info;
            snapshot.may_have_locks = true;
        }
        snapshot.summaries = source.summaries_of(&snapshot.info).await?;
        snapshot.references = References::of(&snapshot.summaries);
        snapshot.is_damaged = snapshot.is_present && !snapshot.has_intact_metadata(target).boxed().await?;
        Ok(snapshot)
    }

    /// Its manifest parts that name one of `packs`, each with the hash of what it expects in all of its packs.
    pub(super) fn parts_naming(&self, packs: &BTreeSet<PackId>) -> Vec<(Fingerprint, (SnapshotId, String))> {
        let all = self.info.manifests.iter().zip(&self.summaries);
        let naming = all.filter(|(_, summary)| summary.packs().any(|pack| packs.contains(pack)));
        naming.map(|(part, summary)| (summary.id, (self.id.clone(), part.name.clone()))).collect()
    }

    /// Whether the object belongs to another snapshot that may have the same label. Doris and StarRocks users reuse labels.
    fn shares_label_with(&self, object: &SnapshotObject) -> bool {
        self.info.is_native() && object.timestamp != self.id.timestamp()
    }

    async fn has_intact_metadata(&self, target: &Repository) -> Result<bool> {
        let mut objects = vec![self.info_object()];
        for name in self.info.manifests.iter().map(|part| &part.name).chain([&self.info.meta.name]) {
            objects.push(checksum_in(name, "an object of a snapshot")?);
        }
        let intact =
            concurrently(objects, |object| async move { self.is_intact(target, &object).await }.boxed()).await?;
        Ok(!intact.contains(&false))
    }

    async fn load(repository: &Repository, id: SnapshotId, object: &SnapshotObject) -> Result<Snapshot> {
        let (path, encoded_info) = repository.read_object(id.label(), object, MAX_INFO_BYTES).await?;
        let info = StoredInfo::parse(&encoded_info, &path)?.info;
        if info.id()? != id {
            return Err(Error::corrupt(format!("'{path}' describes snapshot '{}': it was moved", info.label)));
        }
        Ok(Snapshot {
            id,
            info,
            encoded_info,
            other_meta: None,
            references: References::default(),
            summaries: Vec::new(),
            is_present: false,
            has_lost_info: false,
            is_new: false,
            may_have_locks: false,
            is_damaged: false,
            needs_lock: false,
            replaces_weak_locks: false,
        })
    }

    async fn read_meta(&self, repository: &Repository) -> Result<Bytes> {
        let meta = checksum_in(&self.info.meta.name, "the meta of a snapshot")?;
        Ok(repository.read_object(self.id.label(), &meta, MAX_META_BYTES).await?.1)
    }

    /// The snapshot that has the label in the target, if it is this global snapshot with or without its credentials.
    async fn variant_in(&self, target: &Repository, info: &SnapshotObject) -> Result<Snapshot> {
        let read = async {
            let other = Snapshot::load(target, self.id.clone(), info).await?;
            if !self.info.is_global() || other.info.pack_prefix != self.info.pack_prefix {
                return Err(label_taken());
            }
            Ok(Snapshot { other_meta: Some(other.read_meta(target).await?), ..other })
        };
        read.await.map_err(|error| match error.kind() {
            kind if kind.is_transient() => error,
            ErrorKind::Corrupt => Error::already_exists(format!(
                "the target has a damaged snapshot with this label, which this one cannot heal because its info differs: \
                 {error}. Drop it there, and copy again"
            )),
            _ => label_taken(),
        })
    }

    /// Only an encrypted repository may hold the credentials of repositories.
    async fn remove_credentials(&mut self, source: &Repository) -> Result<()> {
        let parsed = serde_json::from_slice::<Value>(&self.read_meta(source).await?);
        let (mut meta, mut removed) = (parsed.map_err(|_| Error::corrupt("its meta is not JSON"))?, 0);
        for saved in meta.pointer_mut("/global/repositories").and_then(Value::as_array_mut).into_iter().flatten() {
            let Some(properties) = saved.get_mut("properties").and_then(Value::as_object_mut) else { continue };
            let secrets: Vec<String> = properties.keys().filter(|key| is_secret_key(key)).cloned().collect();
            properties.retain(|key, _| !is_secret_key(key));
            removed += secrets.len();
            if let Some(omitted) = saved.get_mut("omitted").and_then(Value::as_array_mut) {
                omitted.extend(secrets.into_iter().map(Value::String));
            }
        }
        if removed > 0 {
            let meta = to_json(&meta)?;
            self.info.meta =
                MetaRef { name: object(&self.id, ObjectKind::Meta, &meta).name(), bytes: meta.len() as u64 };
            let stored =
                StoredInfo { info: self.info.clone(), ..StoredInfo::parse(&self.encoded_info, self.id.label())? };
            (self.encoded_info, self.other_meta) = (stored.encode()?.into(), Some(meta.into()));
        }
        Ok(())
    }

    fn info_object(&self) -> SnapshotObject {
        object(&self.id, ObjectKind::Info, &self.encoded_info)
    }

    /// Writes the guard, the parts and the meta, unless the target has them intact.
    pub(super) async fn stage(&self, source: &Repository, target: &Repository) -> Result<()> {
        if self.is_new || !self.is_intact(target, &guard_of(&self.id)).await? {
            target.write_guard(&self.id).await?;
        }
        let parts = self.info.manifests.iter().map(|part| (part.name.clone(), part.bytes)).collect();
        concurrently(parts, |(name, bytes)| self.copy_object(source, target, name, bytes).boxed()).await?;
        match &self.other_meta {
            Some(meta) => self.store(target, ObjectKind::Meta, meta).await,
            None => self.copy_object(source, target, self.info.meta.name.clone(), self.info.meta.bytes).await,
        }
    }

    /// Makes the snapshot visible in the target.
    pub(super) async fn publish(&self, target: &Repository) -> Result<()> {
        self.store(target, ObjectKind::Info, &self.encoded_info).await
    }

    async fn store(&self, target: &Repository, kind: ObjectKind, bytes: &[u8]) -> Result<()> {
        let object = object(&self.id, kind, bytes);
        let path = target.layout.path_of(&self.id, &object);
        self.write_if_needed(target, &object, || target.put_small(&path, bytes.to_vec()).boxed()).await
    }

    async fn copy_object(&self, source: &Repository, target: &Repository, name: String, bytes: u64) -> Result<()> {
        let object = &checksum_in(&name, "an object of a snapshot")?;
        let put = || async move {
            let body = source.store.get(&source.layout.path_of(&self.id, object), None).await?;
            let (body, failure) = Failure::watch(checked(body, object.checksum));
            let options = PutOptions { create_new: false, length_hint: Some(bytes) };
            target.put(&target.layout.path_of(&self.id, object), body, options, || failure.get()).await
        };
        self.write_if_needed(target, object, || put().boxed()).await
    }

    /// A healed object gets its earlier lock back. If that is too weak, a further version follows, which the commit locks.
    async fn write_if_needed<'a>(
        &self,
        target: &Repository,
        object: &SnapshotObject,
        put: impl Fn() -> BoxFuture<'a, Result<()>>,
    ) -> Result<()> {
        let path = target.layout.path_of(&self.id, object);
        if self.is_new || !self.is_intact(target, object).await? {
            if !self.may_have_locks {
                return put().await;
            }
            target.rewrite(&path, put()).await?;
        }
        if self.replaces_weak_locks && target.governance_lock(&path).await?.is_some() { put().await } else { Ok(()) }
    }

    pub(super) async fn is_unlocked(&self, target: &Repository) -> Result<bool> {
        target.lacks_lock(&target.layout.path_of(&self.id, &self.info_object()), &self.info).await
    }

    async fn is_intact(&self, target: &Repository, object: &SnapshotObject) -> Result<bool> {
        match target.check_hash(&target.layout.path_of(&self.id, object), object.checksum).await {
            Err(error) if is_damage(&error) => Ok(false),
            checked => checked.map(|()| true),
        }
    }

    /// Checks that the target has all that the snapshot needs, and is deleting none of it. This is free of races if the
    /// info was written first, then `known` was read, and then the packs and the folder were listed.
    pub(super) fn check(
        &self,
        target: &Repository,
        known: &Unusable,
        stored: &Packs,
        folder: &Folder,
        is_published: bool,
    ) -> Result<()> {
        let (own, objects) = (self.info_object(), || folder.iter().map(|(found, _)| found));
        if objects().any(|found| found.kind == ObjectKind::Info && *found != own && !self.shares_label_with(found)) {
            return Err(label_taken());
        }
        let mut packs = self.references.packs.iter();
        let has_packs = packs.all(|(pack, usage)| stored.get(pack).is_some_and(|stat| usage.fits(stat.bytes)));
        let is_leaving = self.is_announced(target, &known.deletions)
            || objects().any(|found| found.timestamp == own.timestamp && found.kind == ObjectKind::Drop);
        let has_info = !is_published || objects().any(|found| *found == own);
        if has_packs && has_info && !is_leaving && check_complete(&self.info, folder).is_ok() {
            return Ok(());
        }
        Err(being_deleted())
    }

    /// Whether an intent covers one of its packs or metadata objects, even if the target does not have that object.
    pub(super) fn is_announced(&self, target: &Repository, deletions: &Intent) -> bool {
        let names = self.info.manifests.iter().map(|part| &part.name).chain([&self.info.meta.name]);
        let paths = names.map(|name| target.layout.snapshot_object(self.id.label(), name));
        paths.chain([target.guard_path(&self.id)]).any(|path| deletions.objects.contains(&path))
            || self.references.packs.keys().any(|pack| deletions.covers(pack))
    }
}

pub(super) fn being_deleted() -> Error {
    Error::conflict(
        "a DROP SNAPSHOT or PRUNE in the target is deleting objects that it needs. Copy again when it has ended. If \
         it was interrupted, run PRUNE REPOSITORY there, and again after a week. A new full backup can be copied at once",
    )
}

fn label_taken() -> Error {
    Error::already_exists("the target has another snapshot with this label; drop one of the two")
}

/// Passes `body` on, but fails in place of its last chunk unless it has this hash.
fn checked(body: ByteStream, expected: Checksum) -> ByteStream {
    let next = move |(mut body, mut hasher): (std::pin::Pin<Box<stream::Peekable<ByteStream>>>, blake3::Hasher)| async move {
        let chunk = body.try_next().await?;
        hasher.update(chunk.as_deref().unwrap_or_default());
        if body.as_mut().peek().await.is_none() && Checksum::finish(&hasher) != expected {
            return Err(Error::corrupt("the content does not match the BLAKE3 in its name"));
        }
        Ok(chunk.map(|chunk| (chunk, (body, hasher))))
    };
    stream::try_unfold((Box::pin(body.peekable()), blake3::Hasher::new()), next).boxed()
}
