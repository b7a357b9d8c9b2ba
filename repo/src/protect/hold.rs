//! Holds protect a snapshot from DROP SNAPSHOT and retention on every cluster.
//!
//! Setting a hold writes the hold object and then checks for a `__drop_` marker. A drop writes its marker and then
//! checks for a hold, so at least one of the two operations sees the other. On full storage, a drop deletes
//! `__info_` instead of writing a marker, and puts it back if it then finds a hold.

use crate::format::layout::{SnapshotId, timestamp_in};
use crate::format::stray::{Stray, is_opaque};
use crate::read::census::TopLevel;
use crate::repository::Repository;
use crate::repository::objects::concurrently;
use crate::verdict::Folder;
use coffer_stdx::{Error, Result};
use coffer_store::Entry;
use futures::FutureExt;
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
        // If this check fails, keep the hold: another cluster may have set it too and already reported success.
        self.check_not_dropped(snapshot).await
    }

    /// The snapshots that are on hold. Costs one listing.
    pub async fn holds(&self) -> Result<BTreeSet<SnapshotId>> {
        let objects = self.list_small(&self.layout.holds()).await?;
        Ok(objects.iter().filter_map(|object| self.layout.parse_hold(&object.path)).collect())
    }

    /// Describes each held snapshot that has lost its info, as when a drop on full storage is killed before it can put
    /// that back. Skips those for which `is_complete` knows of an info.
    pub(crate) async fn lost_holds(
        &self,
        holds: &BTreeSet<SnapshotId>,
        is_complete: impl Fn(&SnapshotId) -> bool,
    ) -> Result<Vec<(SnapshotId, String)>> {
        let mut lost = Vec::new();
        for held in holds.iter().filter(|held| !is_complete(held)).collect::<Vec<_>>() {
            // With a marker, the hold was refused.
            if Folder::of(held, &self.objects_of(held).await?).may_have_lost_info() {
                let problem = format!(
                    "Snapshot {held} is on hold but cannot be restored, because its info object is gone. Copy it from \
                     another repository, or release the hold and drop it"
                );
                lost.push((held.clone(), problem));
            }
        }
        Ok(lost)
    }

    /// The unreadable or misnamed entries that may be holds.
    pub(crate) async fn stray_holds(&self, top: &TopLevel) -> Result<Vec<Stray>> {
        let mut entries = self.possible_holds(top).await?;
        entries.retain(|entry| self.hold_of(entry).is_none());
        Ok(entries.iter().map(|entry| Stray::of(&self.layout, entry, "a hold")).collect())
    }

    /// Which of `snapshots` are on hold.
    pub(crate) async fn held_among(&self, snapshots: Vec<&SnapshotId>) -> Result<Vec<bool>> {
        // A file system may find a hold under a name that it lists with another spelling.
        if snapshots.len() > 1 && !self.store.has_folders() {
            let holds = self.holds().await?;
            return Ok(snapshots.into_iter().map(|id| holds.contains(id)).collect());
        }
        concurrently(snapshots, |id| async move { self.exists(&self.layout.hold(id)).await }.boxed()).await
    }

    /// For each snapshot, an error if it may have a renamed or unreadable hold, or if it was renamed while on hold.
    pub(crate) async fn check_no_stray_holds(&self, snapshots: &[&SnapshotId]) -> Result<Vec<Result<()>>> {
        let top = self.root_folder().await?;
        let mut strays = self.possible_holds(&top).await?;
        let has_folder =
            |held: SnapshotId| top.labels.binary_search_by(|label| label.as_str().cmp(held.label())).is_ok();
        strays.retain(|entry| !self.hold_of(entry).is_some_and(has_folder));
        let check = |snapshot: &&SnapshotId| {
            let may_be_its = |entry: &&Entry| match self.hold_of(entry) {
                Some(held) => held.timestamp() == snapshot.timestamp(),
                None => timestamp_in(self.layout.below_root(entry.path())).is_none_or(|at| at == snapshot.timestamp()),
            };
            let Some(entry) = strays.iter().find(may_be_its) else { return Ok(()) };
            Err(Error::invalid(format!(
                "snapshot {snapshot} was kept because '{}' may be its hold. Make that readable under its original name, or \
                 move it out of the repository",
                entry.path()
            )))
        };
        Ok(snapshots.iter().map(check).collect())
    }

    /// The held snapshots, and those of `snapshots` that may have a renamed or unreadable hold.
    pub async fn possibly_held(&self, snapshots: &[SnapshotId]) -> Result<BTreeSet<SnapshotId>> {
        let (holds, strays) = (self.holds().await?, self.check_no_stray_holds(&Vec::from_iter(snapshots)).await?);
        self.check_there().await?;
        let held = snapshots.iter().zip(strays).filter(|(_, stray)| stray.is_err());
        Ok(held.map(|(id, _)| id.clone()).chain(holds).collect())
    }

    fn hold_of(&self, entry: &Entry) -> Option<SnapshotId> {
        self.layout.parse_hold(entry.path()).filter(|_| matches!(entry, Entry::Object(_)))
    }

    /// Entries in the holds folder, or a renamed copy, that have a timestamp in their path or whose content is unknown.
    async fn possible_holds(&self, top: &TopLevel) -> Result<Vec<Entry>> {
        let (folder, mut found) = (self.layout.holds(), Vec::new());
        for entry in top.foreign.iter().filter(|entry| entry.path().to_lowercase().starts_with(&folder.to_lowercase()))
        {
            match entry {
                Entry::Folder(path) => found.extend(self.small_entries(path).await?),
                other => found.push(other.clone()),
            }
        }
        found.extend(self.small_entries(&folder).await?);
        found.retain(|entry| is_opaque(entry) || timestamp_in(self.layout.below_root(entry.path())).is_some());
        Ok(found)
    }
}
