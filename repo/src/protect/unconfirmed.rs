//! Markers for the snapshots that a copy has made visible, but not yet checked and locked.
//!
//! A marker is no damage. It makes the readers of the health record do the checks that a killed copy has left undone.

use crate::FORMAT_VERSION;
use crate::delays::SETTLED_MS;
use crate::format::checksum::Checksum;
use crate::format::info::parse_json;
use crate::format::layout::SnapshotId;
use crate::format::side;
use crate::read::health::{Health, UNCONFIRMED_PREFIX, Wanted};
use crate::repository::Repository;
use crate::repository::objects::{concurrently, unless_transient};
use crate::verdict::{Damage, DamageKind, Depth, Folder};
use coffer_stdx::Result;
use futures::FutureExt;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Marker {
    format: u32,
    snapshot: SnapshotId,
    needs_lock: bool,
}

impl Repository {
    pub(crate) fn unconfirmed_marker(&self, id: &SnapshotId) -> String {
        let name = Checksum::of(format!("{}/{}", id.label(), id.timestamp()).as_bytes());
        format!("{}/{UNCONFIRMED_PREFIX}{name}", self.layout.health_records())
    }

    pub(crate) async fn mark_unconfirmed(&self, id: &SnapshotId, needs_lock: bool) -> Result<()> {
        let marker = Marker { format: FORMAT_VERSION, snapshot: id.clone(), needs_lock };
        self.put_small(&self.unconfirmed_marker(id), side::UNCONFIRMED.encode(&marker, "a marker")?).await
    }

    /// The recorded health, and what is wrong with unconfirmed snapshots.
    pub(crate) async fn health(&self) -> Result<Health> {
        self.health_of(Wanted::All).await
    }

    pub(crate) async fn health_of(&self, wanted: Wanted<'_>) -> Result<Health> {
        let mut health = self.recorded_health(wanted).await?;
        let check = |path: String| async move { unless_transient(self.check_unconfirmed(&path, wanted).await) }.boxed();
        let found = concurrently(Vec::from_iter(health.unconfirmed.keys().cloned()), check).await?;
        for ((path, written_ms), found) in health.unconfirmed.iter().zip(found) {
            if let Ok(Some((id, kind))) = found {
                let known = &mut health.snapshots.entry(id.clone()).or_default().metadata_damage;
                if known.is_none() {
                    *known = Some(Damage::of_kind(kind).problem);
                    health.derived.insert(id, kind);
                }
            } else if matches!(wanted, Wanted::All)
                && coffer_stdx::time::now_ms().saturating_sub(*written_ms) > SETTLED_MS
            {
                health.settled.push(path.clone());
            }
        }
        Ok(health)
    }

    async fn check_unconfirmed(&self, path: &str, wanted: Wanted<'_>) -> Result<Option<(SnapshotId, DamageKind)>> {
        let Some(bytes) = self.read_side(side::UNCONFIRMED, path).await? else { return Ok(None) };
        let Marker { snapshot, needs_lock, .. } = parse_json(&bytes?, path, FORMAT_VERSION)?;
        if !wanted.has(&snapshot) {
            return Ok(None);
        }
        match self.verdict(&snapshot, Depth::Objects).await? {
            verdict if verdict.is(DamageKind::Missing) => return Ok(Some((snapshot, DamageKind::ObjectsDeleted))),
            verdict if verdict.is_removed() || !needs_lock => return Ok(None),
            _ => {}
        }
        let Some(info) = Folder::of(&snapshot, &self.objects_of(&snapshot).await?).infos.pop() else { return Ok(None) };
        let (path, info) = (self.layout.path_of(&snapshot, &info), self.read_info_object(&snapshot, &info).await?);
        Ok(self.lacks_lock(&path, &info).await?.then_some((snapshot, DamageKind::NotLockedYet)))
    }
}
