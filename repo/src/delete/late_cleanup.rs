//! Keeps the snapshot of a cancelled backup that has been listed for too long to be withdrawn.

use super::cleanup::owner;
use crate::FORMAT_VERSION;
use crate::format::info::{DropMarker, MAX_INFO_BYTES, SnapshotInfo, parse_json};
use crate::format::layout::{ObjectKind, PackPrefix, SnapshotId};
use crate::format::meta::SnapshotMeta;
use crate::read::health::LEFT_UNLOCKED;
use crate::read::ownership;
use crate::repository::Repository;
use crate::repository::objects::unless_transient;
use coffer_stdx::{Error, ErrorKind, Result};

impl Repository {
    /// Keeps a cancelled job's snapshot if it has all its objects, and no DROP SNAPSHOT has begun to delete it. Otherwise
    /// returns false, and the caller should [withdraw](Repository::withdraw) it.
    ///
    /// The snapshot gets the checks and the Object Lock that its commit missed. If one of them fails, it is listed as damaged.
    pub async fn keep_if_complete(
        &self,
        snapshot: &SnapshotId,
        packs: &PackPrefix,
        meta: &SnapshotMeta,
    ) -> Result<bool> {
        let folder = self.survey(snapshot).await?;
        let owned = ownership::decide(&folder, owner(snapshot, packs, meta)?);
        let objects =
            |kind| Vec::from_iter(folder.iter().map(|found| &found.object).filter(|object| object.kind == kind));
        if owned.infos().is_empty()
            || objects(ObjectKind::Info).len() > 1
            || self.is_broken(snapshot, &owned, &self.garbage_of(snapshot, &owned).await?).await?
        {
            return Ok(false);
        }
        for marker in objects(ObjectKind::Drop) {
            let (path, bytes) = self.read_object(snapshot.label(), marker, MAX_INFO_BYTES).await?;
            if parse_json::<DropMarker>(&bytes, &path, FORMAT_VERSION)?.nonce != Some(*packs) {
                return Ok(false);
            }
            // An interrupted withdrawal by the job itself has left this marker.
            self.delete(path, false).await?;
        }
        let info = self.read_info(snapshot).await?;
        match self.check_packs_usable(&info).await {
            Err(error) if error.kind() == ErrorKind::Corrupt => {
                self.record_metadata_damage(snapshot, error.message()).await?
            }
            checked => checked?,
        }
        self.lock_or_mark(snapshot, &info).await.map(|()| true)
    }

    async fn check_packs_usable(&self, info: &SnapshotInfo) -> Result<()> {
        let (references, known) = (self.references_in(info).await?, self.unusable_objects().await?);
        let unusable = references.unusable(&known, &self.packs_of(&references.jobs()).await?);
        let damaged = |pack| Err(Error::corrupt(format!("'{}' is truncated or damaged", self.layout.pack(pack))));
        unusable.first().map_or(Ok(()), damaged)
    }

    /// Fails after marking the snapshot, so that the job's next cleanup tries again.
    async fn lock_or_mark(&self, snapshot: &SnapshotId, info: &SnapshotInfo) -> Result<()> {
        let (locked, mut health) = (unless_transient(self.lock_if_unlocked(info).await)?, self.health().await?);
        let known = &mut health.snapshots.entry(snapshot.clone()).or_default().metadata_damage;
        let mark = locked.is_err().then(|| LEFT_UNLOCKED.to_owned());
        if known.as_deref().is_none_or(|text| text == LEFT_UNLOCKED) && *known != mark {
            *known = mark;
            self.write_health(&mut health).await?;
        }
        locked
    }
}
