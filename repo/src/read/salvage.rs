//! Tells whether the manifest parts in a snapshot's folder can stand in for its lost or corrupt info, as the list of the
//! packs that it needs.

use crate::format::info::parse_json;
use crate::format::layout::{ObjectKind, SnapshotId, SnapshotObject};
use crate::format::meta::{MAX_META_BYTES, SnapshotMeta};
use crate::repository::Repository;
use crate::repository::parts::is_catalog;
use crate::verdict::{Depth, is_damage};
use crate::{LAYERED_VERSION, NATIVE_SNAPSHOT_VERSION, NEWEST_SNAPSHOT_VERSION};
use coffer_stdx::Result;
use std::collections::BTreeSet;

impl Repository {
    /// Whether the snapshot may need a pack that none of the parts among its `objects` names.
    pub(crate) async fn may_lack_part(&self, id: &SnapshotId, objects: &[&SnapshotObject]) -> Result<bool> {
        match self.has_all_tablets(id, objects).await {
            Ok(true) => Ok(false),
            Err(error) if !is_damage(&error) => Err(error),
            _ => Ok(!self.verdict(id, Depth::Folder).await?.is_removed()),
        }
    }

    /// Whether the parts list every tablet of the meta that has taken a row. False for a native snapshot, whose meta lists
    /// none, and for a snapshot without data, which only its info tells from one that has lost all parts.
    async fn has_all_tablets(&self, id: &SnapshotId, objects: &[&SnapshotObject]) -> Result<bool> {
        let (mut wanted, mut has_meta) = (BTreeSet::new(), false);
        let parts = Vec::from_iter(objects.iter().filter(|object| object.is_part()).map(|object| object.name()));
        for object in objects.iter().filter(|object| object.kind == ObjectKind::Meta) {
            let (path, bytes) = self.read_object(id.label(), object, MAX_META_BYTES).await?;
            let mut meta: SnapshotMeta = parse_json(&bytes, &path, NEWEST_SNAPSHOT_VERSION)?;
            match (meta.format, parts.iter().find(|name| is_catalog(name))) {
                (LAYERED_VERSION, Some(catalog)) => meta = self.read_catalog_part(id, catalog).await?,
                (LAYERED_VERSION, None) | (NATIVE_SNAPSHOT_VERSION, _) => return Ok(false),
                _ => {}
            }
            let partitions = meta.tables.into_iter().flat_map(|table| table.partitions);
            wanted.extend(partitions.filter(|one| one.visible_version > 1).flat_map(|one| one.tablets));
            has_meta = true;
        }
        for name in &parts {
            self.evidence_of_part(id, name).await?.tablets.iter().for_each(|tablet| _ = wanted.remove(tablet));
        }
        Ok(has_meta && wanted.is_empty())
    }
}
