//! Stops Coffer 0.1.0, which ignores leases, deletion intents and holds, from dropping a shared or held snapshot.
//!
//! The guard is a dummy manifest part with a newer format version, not listed in `__info_`. DROP SNAPSHOT in 0.1.0
//! reads every part in the folder and so fails; RESTORE reads only the listed parts and still works.

use crate::format::checksum::Checksum;
use crate::format::layout::{GUARD_PART, ObjectKind, SnapshotId, SnapshotObject};
use crate::read::bulk_listing::Selection;
use crate::repository::Repository;
use coffer_stdx::Result;

const GUARD: &[u8; 16] = b"CFRMANI\n\x02\0\0\0\0\0\0\0";

pub(crate) fn guard_of(snapshot: &SnapshotId) -> SnapshotObject {
    let (timestamp, kind) = (snapshot.timestamp().to_owned(), ObjectKind::Manifest(GUARD_PART));
    SnapshotObject { timestamp, kind, checksum: Checksum::of(GUARD) }
}

impl Repository {
    pub(crate) fn guard_path(&self, snapshot: &SnapshotId) -> String {
        self.layout.path_of(snapshot, &guard_of(snapshot))
    }

    /// Writes the guard unless it exists.
    pub(crate) async fn put_guard(&self, snapshot: &SnapshotId) -> Result<()> {
        if self.exists(&self.guard_path(snapshot)).await? {
            return Ok(());
        }
        self.write_guard(snapshot).await
    }

    pub(crate) async fn write_guard(&self, snapshot: &SnapshotId) -> Result<()> {
        self.put_small(&self.guard_path(snapshot), GUARD.to_vec()).await
    }

    /// Removes the guard of each snapshot that has no other objects left, except `__drop_` markers.
    pub(crate) async fn remove_unused_guards(&self, snapshots: &[&SnapshotId]) -> Result<()> {
        let labels: Vec<String> = snapshots.iter().map(|id| id.label().to_owned()).collect();
        let mut unused = Vec::new();
        for (id, folder) in snapshots.iter().zip(self.label_folders(&labels, Selection::Scattered).await?) {
            let mut left = folder?.objects;
            left.retain(|(object, _)| object.timestamp == id.timestamp() && object.kind != ObjectKind::Drop);
            if !left.is_empty() && left.iter().all(|(object, _)| object.is_guard()) {
                unused.push(self.guard_path(id));
            }
        }
        self.delete_all(unused).await
    }
}
