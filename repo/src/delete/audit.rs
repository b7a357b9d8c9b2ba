//! Detects the snapshots that a deleter has damaged.
//!
//! A deleter without an [intent](crate::protect::intent) cannot stop a backup or copy from committing. That happens on
//! full storage, or after a pause so long that others removed its intent. The writer checks its objects after it has
//! written its info, and such a deleter checks new infos after it has deleted, so one of them sees the loss.

use crate::format::layout::SnapshotId;
use crate::repository::Repository;
use crate::repository::objects::unless_transient;
use crate::verdict::{Check, Damage, DamageKind, Depth};
use coffer_stdx::{Error, Result};
use std::collections::BTreeSet;

impl Repository {
    /// Records as damaged those of `snapshots` that lack an object or a pack, and fails if there is one.
    pub(super) async fn audit(&self, snapshots: BTreeSet<&SnapshotId>) -> Result<()> {
        let (damage, mut lost) = (Damage::of_kind(DamageKind::ObjectsDeleted), Vec::new());
        for snapshot in snapshots {
            if self.lacks_objects(snapshot).await? {
                // The storage may still be full. The error reports the loss in any case.
                unless_transient(self.record_check(snapshot, Check::Read, Some(damage.clone())).await)?.ok();
                lost.push(snapshot.to_string());
            }
        }
        if lost.is_empty() {
            return Ok(());
        }
        Err(Error::corrupt(format!("snapshot {} is damaged, because {damage}", lost.join(", "))))
    }

    /// Whether an object of the snapshot is known to be absent, as after a deletion. Other damage does not count.
    pub(super) async fn lacks_objects(&self, snapshot: &SnapshotId) -> Result<bool> {
        let verdict = unless_transient(self.verdict(snapshot, Depth::Objects).await)?;
        Ok(verdict.is_ok_and(|verdict| verdict.is(DamageKind::Missing)))
    }
}
