//! Holds protect a snapshot from DROP SNAPSHOT and retention on every cluster.
//!
//! Setting a hold writes it and then looks for a drop marker. A drop writes its marker and then looks for a hold.

use crate::layout::{ObjectKind, SnapshotId};
use crate::repository::Repository;
use coffer_stdx::{Error, Result};
use std::collections::BTreeSet;

impl Repository {
    /// Sets or releases the hold on a snapshot. Idempotent.
    pub async fn set_hold(&self, snapshot: &SnapshotId, hold: bool) -> Result<()> {
        let path = self.layout.hold(snapshot);
        if !hold {
            self.delete(path, false).await?;
            return self.check_there().await;
        }
        self.check_not_dropped(snapshot).await?;
        self.put_guard(snapshot).await?;
        self.put_small(&path, b"hold\n".to_vec()).await?;
        // On failure the hold stays: another cluster may have been told that it is set.
        self.check_not_dropped(snapshot).await
    }

    pub(crate) async fn holds(&self) -> Result<BTreeSet<SnapshotId>> {
        let objects = self.list_small(&self.layout.holds()).await?;
        Ok(objects.iter().filter_map(|object| self.layout.parse_hold(&object.path)).collect())
    }

    /// `Conflict` while the snapshot is being dropped, `NotFound` afterwards.
    pub(crate) async fn check_not_dropped(&self, snapshot: &SnapshotId) -> Result<()> {
        let objects = self.objects_of(snapshot).await?;
        if objects.iter().any(|object| object.kind == ObjectKind::Drop) {
            return Err(Error::conflict(format!(
                "snapshot {snapshot} is being dropped. If that was interrupted, run DROP SNAPSHOT again to complete it"
            )));
        }
        // A listing is not atomic: it can show the info and miss the marker of a drop that completes meanwhile.
        match objects.iter().find(|object| object.kind == ObjectKind::Info) {
            Some(info) if self.exists(&self.layout.path_of(snapshot, info)).await? => Ok(()),
            _ => Err(Error::not_found(format!(
                "snapshot {snapshot} does not exist or is not complete: see SHOW SNAPSHOT"
            ))),
        }
    }
}
