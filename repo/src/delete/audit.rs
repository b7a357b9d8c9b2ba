//! Detects the snapshots that a deleter has damaged.
//!
//! A deleter without an [intent](crate::protect::intent) cannot stop a backup or copy from committing. That happens on
//! full storage, or after a pause so long that others removed its intent. The writer checks its objects after it has
//! written its info, and such a deleter checks new infos after it has deleted, so one of them sees the loss.

use crate::format::layout::{ObjectKind, PackId, SnapshotId};
use crate::read::health::OBJECTS_DELETED;
use crate::repository::Repository;
use crate::repository::objects::{if_present, unless_transient};
use coffer_stdx::{Error, Result};
use std::collections::BTreeSet;

impl Repository {
    /// Records as damaged those of `snapshots` that lack an object or a pack, and fails if there is one.
    pub(super) async fn audit(&self, snapshots: BTreeSet<&SnapshotId>) -> Result<()> {
        let mut lost = Vec::new();
        for snapshot in snapshots {
            // A drop deletes the info first, so what is missing from a snapshot that still has it is damage.
            if unless_transient(self.lacks_something(snapshot).await)?.unwrap_or(false)
                && self.has_info(snapshot).await?
            {
                // The storage may still be full. The error reports the loss in any case.
                unless_transient(self.record_metadata_damage(snapshot, OBJECTS_DELETED).await)?.ok();
                lost.push(snapshot.to_string());
            }
        }
        if lost.is_empty() {
            return Ok(());
        }
        Err(Error::corrupt(format!("snapshot {} is damaged, because {OBJECTS_DELETED}", lost.join(", "))))
    }

    pub(crate) async fn lacks_something(&self, snapshot: &SnapshotId) -> Result<bool> {
        let info = self.read_info(snapshot).await?;
        let objects = self.objects_of(snapshot).await?;
        let mut packs = BTreeSet::new();
        for part in &info.manifests {
            match if_present(self.survey_part(snapshot, &part.name).await)? {
                Some(evidence) => packs.extend(evidence.packs),
                None => return Ok(true),
            }
        }
        let stored = self.packs_of(&packs.iter().map(PackId::prefix).collect()).await?;
        let has_meta = objects.iter().any(|object| object.kind == ObjectKind::Meta && object.name() == info.meta.name);
        Ok(!has_meta || packs.iter().any(|pack| !stored.contains_key(pack)))
    }
}
