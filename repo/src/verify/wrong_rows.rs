//! The mark on a snapshot in which a drill has found wrong rows. Its checksums are right, so no verification clears it.

use super::inventory::Inventory;
use super::report::Finding;
use crate::format::health::WRONG_ROWS;
use crate::format::info::SnapshotInfo;
use crate::format::layout::SnapshotId;
use crate::read::health::{Health, Wanted};
use crate::repository::Repository;
use coffer_stdx::Result;
use std::collections::BTreeSet;

impl Repository {
    /// Lists the snapshot as damaged until it is dropped. `partition` names one that has wrong rows. Idempotent.
    pub async fn record_wrong_rows(&self, id: &SnapshotId, partition: &str) -> Result<()> {
        if self.wrong_rows_of(id).await?.is_some() {
            return Ok(());
        }
        // A record of its own replaces no other, so it cannot undo a concurrent repair.
        let mut health = Health::default();
        health.snapshots.entry(id.clone()).or_default().metadata_damage = Some(format!(
            "{WRONG_ROWS} in {partition}, which REPAIR cannot correct. Take a full backup, drill that, and drop this snapshot"
        ));
        self.write_health(&mut health).await
    }

    /// Whether any snapshot of the same database as `info` is marked.
    pub async fn has_wrong_rows_in_database(&self, info: &SnapshotInfo) -> Result<bool> {
        let labels = self.recorded_health(Wanted::Only(&BTreeSet::new())).await?.wrong_labels;
        if labels.is_empty() {
            return Ok(false);
        }
        let listed = self.summaries(labels.into_iter().collect()).await?;
        let mut marked = listed.iter().filter(|one| one.health.wrong_rows().is_some()).flat_map(|one| &one.summary);
        Ok(marked.any(|one| one.cluster_id == info.cluster_id && one.database_id == info.database_id))
    }

    /// What [`Repository::record_wrong_rows`] has stored for the snapshot.
    pub async fn wrong_rows_of(&self, id: &SnapshotId) -> Result<Option<String>> {
        Ok(self.recorded_health(Wanted::Only(&[id.clone()].into())).await?.wrong_rows(id))
    }
}

/// One finding for each marked snapshot in the scope of a verification.
pub(super) fn findings<'a>(inventory: &'a Inventory, health: &'a Health) -> impl Iterator<Item = Finding> + 'a {
    inventory.snapshots.keys().filter_map(|id| {
        let (problem, label) = (health.wrong_rows(id)?, id.label().to_owned());
        Some(Finding { object: label.clone(), problem, snapshots: [label].into(), ..Finding::default() })
    })
}
