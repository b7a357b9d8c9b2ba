//! Commits a snapshot and confirms that no concurrent DROP or PRUNE can take its objects; see [`crate::protect::intent`].
//!
//! Round trips dominate a small backup, so requests whose order does not matter run together.

use crate::format::info::{DropMarker, MAX_INFO_BYTES, ManifestRef, Origin, SnapshotInfo, StoredInfo, parse_json};
use crate::format::layout::SnapshotObject;
use crate::format::layout::{ObjectKind, PackPrefix, SnapshotId};
use crate::format::meta::SnapshotMeta;
use crate::format::part_summary::PartSummary;
use crate::format::tally::Tally;
use crate::read::snapshots::Folder;
use crate::repository::Repository;
use crate::repository::objects::{Packs, concurrently, if_present};
use crate::repository::pack_listing::Listing;
use crate::write::base::BaseContents;
use crate::write::references::{References, Unusable};
use crate::write::sharing::Sharing;
use crate::write::writer::{check_complete, meta_object};
use crate::{FORMAT_VERSION, LAYERED_VERSION};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use futures::{FutureExt, join, try_join};
use std::sync::Arc;

const ADVICE: &str = "This happens when a job is paused for longer than repository_lease_s, or when files are deleted or \
                      changed from outside. Run the backup again";

/// A snapshot whose packs and manifest parts are uploaded.
#[derive(Debug)]
#[non_exhaustive]
pub struct Draft<'a> {
    /// Its `totals` and `shared_prefixes` are taken from the manifests.
    pub info: SnapshotInfo,
    /// How the snapshot was requested.
    pub origin: Origin,
    /// The snapshots whose packs it may use.
    pub bases: &'a [SnapshotId],
    /// The content of `info.meta`, if the commit is to write it. Only for a snapshot with uploaded parts: their absence
    /// is what stops a repeated commit from bringing back a dropped snapshot.
    pub unwritten_meta: Option<&'a SnapshotMeta>,
    /// Bases that were read a moment ago, whose packs, deletion intents and known damage need no listing before `__info_` is written.
    pub fresh_bases: Option<&'a BaseContents>,
    /// `None` keeps the uploaded parts.
    pub sharing: Option<Sharing<'a>>,
    /// The row counts of a scheduled snapshot.
    pub tally: Option<Tally>,
    /// False if the job has most likely uploaded no pack. Its folder is then listed only if a manifest names it.
    pub expects_own_packs: bool,
    /// The uploaded parts, once `info` names layered ones.
    replaced: Vec<ManifestRef>,
}

impl<'a> Draft<'a> {
    /// A snapshot whose `__meta_` is stored, and which shares no metadata.
    pub fn new(info: SnapshotInfo, origin: Origin, bases: &'a [SnapshotId]) -> Draft<'a> {
        Draft {
            info,
            origin,
            bases,
            unwritten_meta: None,
            fresh_bases: None,
            sharing: None,
            tally: None,
            expects_own_packs: true,
            replaced: Vec::new(),
        }
    }
}

enum Prepared {
    Ready(References),
    /// An earlier attempt wrote this info.
    Committed(Box<SnapshotInfo>),
}

/// A snapshot whose `__info_` exists, and protects it in place of the job's lease.
#[must_use = "the backup is finished only after Repository::confirm"]
#[derive(Debug)]
pub struct Published {
    info: SnapshotInfo,
    /// The info as a listing shows it, unless an earlier attempt wrote it.
    written: Option<(SnapshotObject, u64)>,
    references: References,
    /// Read after `__info_` was written.
    unusable: Unusable,
    uploaded: Vec<ManifestRef>,
}

impl Published {
    /// The stored info.
    pub fn info(&self) -> &SnapshotInfo {
        &self.info
    }
}

impl Repository {
    /// Writes `__info_`, with `totals` and `shared_prefixes` taken from the manifests. Idempotent. The backup is
    /// finished only once this succeeds. After a failure `__info_` may exist: retry, or call [`Repository::withdraw`].
    pub async fn commit(&self, info: SnapshotInfo, origin: Origin, bases: &[SnapshotId]) -> Result<()> {
        self.confirm(self.publish(Draft::new(info, origin, bases)).await?).await
    }

    /// The first half of [`Repository::commit`], which makes the snapshot visible.
    pub async fn publish(&self, mut draft: Draft<'_>) -> Result<Published> {
        let uploaded = draft.info.manifests.clone();
        let prepared = match draft.sharing.filter(|sharing| sharing.applies_to(&draft.info)) {
            Some(sharing) => self.prepare_layered(&mut draft, sharing).boxed().await?,
            None => self.prepare(&draft, None).boxed().await?,
        };
        let (references, is_committed) = match prepared {
            Prepared::Ready(references) => (references, false),
            // An earlier attempt may have chosen other layers and deleted the uploaded parts, so check what it stored.
            Prepared::Committed(stored) => {
                draft.info = *stored;
                self.check_own_folder(&draft.info, &self.folder(&draft.info.label).await?).await?;
                (self.references_in(&draft.info).await?, true)
            }
        };
        let (Draft { mut info, origin, bases, tally, .. }, mut written) = (draft, None);
        if !is_committed {
            let own = info.pack_prefix.parse()?;
            let shared = references.jobs().iter().filter(|job| **job != own).map(ToString::to_string).collect();
            (info.totals, info.shared_prefixes) = (references.totals, Some(shared));
            let stored = StoredInfo { info: info.clone(), origin, reused_bytes: references.reused_bytes(own), tally };
            written = Some(self.put_info(stored).await?);
        }
        let drops = concurrently(bases.to_vec(), |base| self.check_no_unannounced_drop(base).boxed());
        let (drops, unusable) = join!(drops, self.unusable_objects());
        Ok(Published { unusable: drops.and(unusable)?, info, written, references, uploaded })
    }

    /// The second half of [`Repository::commit`]: checks that nothing the snapshot needs is gone, and locks it.
    pub async fn confirm(&self, published: Published) -> Result<()> {
        let Published { info, written, references, unusable, uploaded } = published;
        let packs = self.check_references(&info, &references, &unusable, Listing::default());
        let own_folder = async {
            let folder = self.folder(&info.label).await?;
            match &written {
                Some(written) => self.withdraw_unless_alone(&info, written, &folder).await?,
                None => check_one_info(&info, &folder)?,
            }
            self.check_own_folder(&info, &folder).await?;
            // Only now is it certain that no other info names the uploaded parts.
            if let Err(error) = self.remove_replaced(&info, uploaded).boxed().await {
                tracing::warn!(label = info.label, %error, "replaced manifest parts stay until the next prune");
            }
            Ok(())
        };
        let (stored, own_folder): (_, Result<()>) = join!(packs, own_folder);
        let stored = own_folder.and(stored)?;
        self.lock_snapshot(&info, references.packs.into_keys().collect(), &stored).await
    }

    /// If this handle has a retention period, locks a snapshot that never got its lock, as after a crash in its commit.
    pub async fn lock_if_unlocked(&self, info: &SnapshotInfo) -> Result<()> {
        if self.object_lock.is_none() {
            return Ok(());
        }
        let id = info.id()?;
        for object in self.objects_of(&id).await?.iter().filter(|object| object.kind == ObjectKind::Info) {
            if self.lacks_lock(&self.layout.path_of(&id, object), info).await? {
                self.lock_snapshot(info, self.references_in(info).await?.packs.into_keys().collect(), &Packs::new())
                    .await?;
            }
        }
        Ok(())
    }

    /// Replaces the draft's parts with layered ones first. Writes nothing if the snapshot is committed or was dropped.
    async fn prepare_layered(&self, draft: &mut Draft<'_>, sharing: Sharing<'_>) -> Result<Prepared> {
        let ((), folder) = try_join!(self.check_there(), self.folder_of(draft))?;
        if let Some((_, stored)) = self.committed(&draft.info, &folder).await? {
            return Ok(Prepared::Committed(Box::new(stored)));
        }
        self.check_own_folder(&draft.info, &folder).await?;
        let shared = self.share(&draft.info, sharing).await;
        let (manifests, references) = shared.context(|| format!("commit snapshot '{}'", draft.info.label))?;
        draft.replaced = std::mem::replace(&mut draft.info.manifests, manifests);
        draft.info.format = LAYERED_VERSION;
        self.prepare(draft, Some(references)).boxed().await
    }

    /// Does everything that precedes `__info_`. Its checks keep a broken snapshot from appearing, but only those of
    /// [`Repository::confirm`] are free of races.
    async fn prepare(&self, draft: &Draft<'_>, references: Option<References>) -> Result<Prepared> {
        let (info, id, own) = (&draft.info, draft.info.id()?, draft.info.pack_prefix.parse::<PackPrefix>()?);
        let is_guarded = draft.origin.incremental || draft.origin.schedule.is_some();
        let guard = async { if is_guarded { self.write_guard(&id).await } else { Ok(()) } };
        let meta = async {
            let Some(meta) = draft.unwritten_meta else { return Ok(()) };
            self.write_meta(&id, meta).await.map(drop)
        };
        let references = async {
            let Some(known) = references else { return self.references_in(info).await };
            Ok(known)
        };
        let unusable = async {
            let Some(known) = draft.fresh_bases.and_then(|bases| bases.unusable.clone()) else {
                return self.unusable_objects().await.map(Arc::new);
            };
            Ok(known)
        };
        let (listing, jobs) = (
            draft.fresh_bases.map(|bases| bases.listing.clone()).unwrap_or_default(),
            draft.expects_own_packs.then_some(own).into_iter().collect(),
        );
        let (there, folder, references, unusable, listing, dropped_base, guard, meta) = join!(
            self.check_there(),
            self.folder_of(draft),
            references,
            unusable,
            self.extend_listing(listing, &jobs),
            self.dropped_base(draft.bases),
            guard,
            meta
        );
        let folder = there.and(folder)?;
        if let Some((_, stored)) = self.committed(info, &folder).await? {
            return Ok(Prepared::Committed(Box::new(stored)));
        }
        // The replaced parts must still exist, or else another attempt has committed and its snapshot was dropped.
        let manifests = [&info.manifests[..], &draft.replaced].concat();
        self.check_own_folder(&SnapshotInfo { manifests, ..info.clone() }, &folder).await?;
        let references = guard.and(meta).and(references)?;
        let (unusable, mut listing) = (unusable?, listing?);
        if draft.fresh_bases.is_none() && (draft.origin.schedule.is_some() || draft.origin.is_for_migration()) {
            let mut recent = self.recent_listing_for(&references);
            recent.packs.retain(|pack, _| !listing.jobs.contains(&pack.prefix()));
            listing.packs.append(&mut recent.packs);
            listing.jobs.append(&mut recent.jobs);
        }
        self.check_references(info, &references, &unusable, listing).await?;
        if references.jobs().iter().any(|job| *job != own) {
            // A drop on full storage writes no intent. It deletes the base's `__info_` and then reads the manifest parts
            // of unfinished backups, so it has seen ours if the base still exists now.
            if let Some(base) = dropped_base? {
                let text = format!("cannot commit snapshot {id}: its base {base} was dropped. {ADVICE}");
                return Err(Error::conflict(text));
            }
            if !is_guarded {
                self.put_guard(&id).await?;
            }
        }
        Ok(Prepared::Ready(references))
    }

    /// The objects under the draft's label, including a meta that is still to be written.
    async fn folder_of(&self, draft: &Draft<'_>) -> Result<Folder> {
        let mut folder = self.folder(&draft.info.label).await?;
        if let Some(meta) = draft.unwritten_meta {
            folder.push((meta_object(&draft.info.id()?, meta)?, draft.info.meta.bytes));
        }
        Ok(folder)
    }

    pub(crate) async fn references_in(&self, info: &SnapshotInfo) -> Result<References> {
        Ok(References::of(&self.summaries_of(info).await?))
    }

    /// Reads and hashes the snapshot's parts and their layers. Returns their summaries in the order of the info.
    pub(crate) async fn summaries_of(&self, info: &SnapshotInfo) -> Result<Vec<Arc<PartSummary>>> {
        let id = &info.id()?;
        let read =
            |part: ManifestRef| async move { self.summarize(self.open_part(id, &part.name).await?).await }.boxed();
        concurrently(info.manifests.clone(), read).await.context(|| format!("read snapshot {id}"))
    }

    /// Deletes the uploaded parts of a snapshot that has layered ones instead.
    async fn remove_replaced(&self, info: &SnapshotInfo, mut uploaded: Vec<ManifestRef>) -> Result<()> {
        uploaded.retain(|part| info.format == LAYERED_VERSION && !info.manifests.contains(part));
        let paths: Vec<_> = uploaded.iter().map(|part| self.layout.snapshot_object(&info.label, &part.name)).collect();
        // A bucket with Object Lock is versioned, and a plain delete would only hide them.
        let mut repository = self.clone();
        repository.purges |= self.object_lock.is_some();
        repository.delete_all(paths).await
    }

    async fn dropped_base<'a>(&self, bases: &'a [SnapshotId]) -> Result<Option<&'a SnapshotId>> {
        let exists = concurrently(bases.to_vec(), |base| async move { self.has_info(&base).await }.boxed()).await?;
        Ok(exists.iter().position(|exists| !exists).map(|at| &bases[at]))
    }

    /// Checks that the snapshot's objects are complete and not being dropped. A commit repeated after a failover must
    /// not bring back a snapshot that was dropped in between.
    async fn check_own_folder(&self, info: &SnapshotInfo, folder: &Folder) -> Result<()> {
        let id = info.id()?;
        if self.drop_markers(&id, folder).await?.iter().any(|marker| marker.pack_prefixes.contains(&info.pack_prefix)) {
            return Err(Error::conflict(format!(
                "cannot commit snapshot {id}: it is being dropped. Run the backup again"
            )));
        }
        check_complete(info, folder).map_err(|error| Error::new(error.kind(), format!("{error}. {ADVICE}")))
    }

    /// Returns the listing of the packs.
    async fn check_references(
        &self,
        info: &SnapshotInfo,
        references: &References,
        unusable: &Unusable,
        listing: Listing,
    ) -> Result<Packs> {
        let stored = self.extend_listing(listing, &references.jobs()).await?.packs;
        let pack = references.unusable(unusable, &stored).first().map(|pack| self.layout.pack(pack));
        let lost = pack.or_else(|| {
            let names = info.manifests.iter().map(|part| &part.name).chain([&info.meta.name]);
            names
                .map(|name| self.layout.snapshot_object(&info.label, name))
                .find(|path| unusable.deletions.objects.contains(path))
        });
        let Some(path) = lost else { return Ok(stored) };
        self.check_there().await?;
        Err(Error::conflict(format!(
            "cannot commit snapshot '{}': '{path}' is missing, truncated, damaged or being deleted. {ADVICE}",
            info.label
        )))
    }

    /// Fails if Coffer 0.1.0 is dropping `base`. That version writes no deletion intent, so a drop that began before
    /// `put_guard` protected the base is visible only by its `__drop_` marker, which has no nonce.
    async fn check_no_unannounced_drop(&self, base: SnapshotId) -> Result<()> {
        let markers = self.drop_markers(&base, &self.folder(base.label()).await?).await?;
        if markers.iter().all(|marker| marker.nonce.is_some()) {
            return Ok(());
        }
        Err(Error::conflict(format!(
            "cannot commit the backup: an older Coffer is dropping its base, snapshot {base}. Run the backup again"
        )))
    }

    async fn drop_markers(&self, id: &SnapshotId, folder: &Folder) -> Result<Vec<DropMarker>> {
        let mut markers = Vec::new();
        for (object, _) in folder {
            if object.kind == ObjectKind::Drop
                && object.timestamp == id.timestamp()
                && let Some((path, bytes)) = if_present(self.read_object(id.label(), object, MAX_INFO_BYTES).await)?
            {
                markers.push(parse_json(&bytes, &path, FORMAT_VERSION)?);
            }
        }
        Ok(markers)
    }
}

/// A snapshot with two infos cannot be restored. The attempt that wrote the second one withdraws it.
fn check_one_info(info: &SnapshotInfo, folder: &Folder) -> Result<()> {
    if folder.iter().filter(|(object, _)| object.kind == ObjectKind::Info).count() <= 1 {
        return Ok(());
    }
    Err(Error::unavailable(format!(
        "cannot commit snapshot '{}': two leaders wrote an info file for it. If this persists, cancel the backup and run it \
         again",
        info.label
    )))
}
