//! Keeps the snapshot of a cancelled backup that has been listed for too long to be withdrawn.

use super::cleanup::owner;
use crate::FORMAT_VERSION;
use crate::format::info::{DropMarker, MAX_INFO_BYTES, parse_json};
use crate::format::layout::{ObjectKind, PackPrefix, SnapshotId};
use crate::format::meta::SnapshotMeta;
use crate::read::ownership;
use crate::repository::Repository;
use crate::repository::objects::unless_transient;
use crate::verdict::{Check, Damage, DamageKind, Depth, Verdict};
use coffer_stdx::Result;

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
        if let Verdict::Damaged(damage) = self.verdict(snapshot, Depth::Records).await?
            && matches!(damage.kind, DamageKind::Missing | DamageKind::Corrupt | DamageKind::RecordedPack)
        {
            self.record_check(snapshot, Check::Read, Some(damage)).await?;
        }
        // After a refused lock, the job's next cleanup tries again.
        let locked = unless_transient(self.lock_if_unlocked(&info).await)?;
        let unlocked = locked.is_err().then(|| Damage::of_kind(DamageKind::UnlockedLeftover));
        self.record_check(snapshot, Check::Cleanup, unlocked).await.and(locked).map(|()| true)
    }
}
