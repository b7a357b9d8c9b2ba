//! Commits a snapshot and confirms that no concurrent DROP or PRUNE can take its objects; see [`crate::protect::intent`].

use crate::FORMAT_VERSION;
use crate::format::info::{DropMarker, MAX_INFO_BYTES, Origin, SnapshotInfo, StoredInfo, parse_json};
use crate::format::layout::{ObjectKind, PackPrefix, SnapshotId};
use crate::read::snapshots::Folder;
use crate::repository::Repository;
use crate::repository::objects::{concurrently, if_present};
use crate::write::references::{References, Unusable};
use crate::write::writer::check_complete;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use futures::{FutureExt, join, try_join};

const ADVICE: &str = "This happens when a job is paused for longer than repository_lease_s, or when files are deleted or \
                      changed from outside. Run the backup again";

impl Repository {
    /// Writes `__info_`, with `totals` and `shared_prefixes` taken from the manifests. Idempotent. The backup is
    /// finished only once this succeeds. After a failure `__info_` may exist: retry, or call [`Repository::withdraw`].
    pub async fn commit(&self, mut info: SnapshotInfo, origin: Origin, bases: &[SnapshotId]) -> Result<()> {
        let (id, own) = (info.id()?, info.pack_prefix.parse::<PackPrefix>()?);
        let names = info.manifests.iter().map(|part| part.name.clone()).collect();
        let parts = concurrently(names, |name| self.references_of(id.clone(), name).boxed());
        // Round trips dominate a small backup, so reads whose order does not matter run together.
        let (own_folder, parts, unusable, dropped_base) =
            join!(self.check_own_folder(&info), parts, self.unusable_objects(), self.dropped_base(bases));
        own_folder?;
        let mut references = References::default();
        parts.context(|| format!("commit snapshot {id}"))?.iter().for_each(|part| references.include(part));
        let shared: Vec<String> =
            references.jobs().iter().filter(|job| **job != own).map(ToString::to_string).collect();
        let reused_bytes =
            references.packs.iter().filter(|(pack, _)| pack.prefix() != own).map(|(_, usage)| usage.bytes).sum();
        // This early check keeps a broken snapshot from appearing. Only the second check, after `__info_` is written,
        // is free of races.
        self.check_references(&info, &references, &unusable?).await?;
        // A drop on full storage writes no intent. It deletes the base's `__info_` and then reads the manifest parts of
        // unfinished backups, so it has seen ours if the base still exists now.
        if let Some(base) = dropped_base?.filter(|_| !shared.is_empty())
            && !self.has_info(&id).await?
        {
            return Err(Error::conflict(format!("cannot commit snapshot {id}: its base {base} was dropped. {ADVICE}")));
        }
        if !shared.is_empty() || origin.incremental || origin.schedule.is_some() {
            self.put_guard(&id).await?;
        }
        (info.totals, info.shared_prefixes) = (references.totals, Some(shared));
        self.write_stored_info(&StoredInfo { info: &info, origin, reused_bytes }).await?;
        // Read the deletion intents before checking that the objects exist.
        let drops = concurrently(bases.to_vec(), |base| self.check_no_unannounced_drop(base).boxed());
        let (_, unusable) = try_join!(drops, self.unusable_objects())?;
        let (packs, own_folder) =
            join!(self.check_references(&info, &references, &unusable), self.check_own_folder(&info));
        packs.and(own_folder)?;
        self.lock_snapshot(&info, references.packs.keys().copied().collect()).await
    }

    async fn dropped_base<'a>(&self, bases: &'a [SnapshotId]) -> Result<Option<&'a SnapshotId>> {
        let exists = concurrently(bases.to_vec(), |base| async move { self.has_info(&base).await }.boxed()).await?;
        Ok(exists.iter().position(|exists| !exists).map(|at| &bases[at]))
    }

    async fn has_info(&self, id: &SnapshotId) -> Result<bool> {
        Ok(self.objects_of(id).await?.iter().any(|object| object.kind == ObjectKind::Info))
    }

    /// Checks that the snapshot's objects are complete and not being dropped. A commit repeated after a failover must
    /// not bring back a snapshot that was dropped in between.
    async fn check_own_folder(&self, info: &SnapshotInfo) -> Result<()> {
        let (id, folder) = (info.id()?, self.folder(&info.label).await?);
        if self.drop_markers(&id, &folder).await?.iter().any(|marker| marker.pack_prefixes.contains(&info.pack_prefix))
        {
            return Err(Error::conflict(format!(
                "cannot commit snapshot {id}: it is being dropped. Run the backup again"
            )));
        }
        check_complete(info, &folder).map_err(|error| Error::new(error.kind(), format!("{error}. {ADVICE}")))
    }

    async fn check_references(&self, info: &SnapshotInfo, references: &References, unusable: &Unusable) -> Result<()> {
        let stored = self.packs_of(&references.jobs()).await?;
        let pack = references.unusable(unusable, &stored).first().map(|pack| self.layout.pack(pack));
        let lost = pack.or_else(|| {
            let names = info.manifests.iter().map(|part| &part.name).chain([&info.meta.name]);
            names
                .map(|name| self.layout.snapshot_object(&info.label, name))
                .find(|path| unusable.deletions.objects.contains(path))
        });
        let Some(path) = lost else { return Ok(()) };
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
