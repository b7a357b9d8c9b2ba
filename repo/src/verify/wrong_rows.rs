//! The mark on a snapshot in which a drill has found wrong rows. Its checksums are right, so no verification clears it.

use super::inventory::Inventory;
use super::report::Finding;
use crate::format::info::SnapshotInfo;
use crate::format::layout::SnapshotId;
use crate::read::health::{Health, Wanted};
use crate::read::snapshots::SnapshotStatus;
use crate::repository::Repository;
use crate::repository::objects::{concurrently, if_present, unless_transient};
use crate::verdict::stored::{Mark, WrongRows};
use crate::view::list::Listed;
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use std::collections::BTreeSet;

/// A repository's marks of wrong rows.
#[derive(Debug)]
#[non_exhaustive]
pub struct StoredMarks {
    /// The marks that could be read.
    pub found: Vec<Mark>,
    /// Why a health record, which may have further marks, could not be read.
    pub unreadable: Option<Error>,
}

impl Repository {
    /// Treats these snapshots as marked, whether or not the repository has stored that. The next verification stores it.
    pub fn with_wrong_rows(mut self, known: Vec<WrongRows>) -> Repository {
        self.known_wrong_rows = known.into();
        self
    }

    /// Whether the repository has the snapshot of this finding.
    pub async fn has_snapshot_with(&self, found: &WrongRows) -> Result<bool> {
        let info = if_present(self.read_info(&found.id).await)?;
        Ok(info.is_some_and(|info| WrongRows::identity_of(&info) == found.identity))
    }

    /// Lists the snapshot as damaged until it is dropped. Idempotent.
    pub async fn record_wrong_rows(&self, found: &WrongRows) -> Result<()> {
        self.store_wrong_rows(&found.id, &found.problem).await
    }

    pub(crate) async fn store_wrong_rows(&self, id: &SnapshotId, problem: &str) -> Result<()> {
        if self.stored_health(Wanted::Only(&[id.clone()].into())).await?.wrong_rows(id).is_some() {
            return Ok(());
        }
        // A record of its own replaces no other, so it cannot undo a concurrent repair.
        let mut health = Health::default();
        health.snapshots.entry(id.clone()).or_default().metadata_damage = Some(problem.to_owned());
        self.write_health(&mut health).await
    }

    /// Adds the marks of [`Repository::with_wrong_rows`]. Costs one listing for each wanted one that `health` lacks.
    pub(crate) async fn add_known_wrong_rows(&self, health: &mut Health, wanted: Wanted<'_>) -> Result<()> {
        let is_lacking = |found: &&WrongRows| wanted.has(&found.id) && health.wrong_rows(&found.id).is_none();
        let lacking = self.known_wrong_rows.iter().filter(is_lacking).cloned().collect();
        let if_stored = |found: WrongRows| {
            // A snapshot whose info is unreadable is not listed as OK anyway.
            async move { Ok(unless_transient(self.has_snapshot_with(&found).await)?.unwrap_or(false).then_some(found)) }
                .boxed()
        };
        for found in concurrently(lacking, if_stored).await?.into_iter().flatten() {
            health.snapshots.entry(found.id).or_default().metadata_damage = Some(found.problem);
        }
        Ok(())
    }

    /// Whether the repository still has a marked snapshot of the same database as `info`. Fails if only an unreadable
    /// health record could tell.
    pub async fn has_wrong_rows_in_database(&self, info: &SnapshotInfo) -> Result<bool> {
        let StoredMarks { found: mut marks, unreadable } = self.marks_of_wrong_rows().await?;
        let otherwise = unreadable.map_or(Ok(false), Err);
        marks.retain(|one| one.cluster_id == info.cluster_id && one.database_id == info.database_id);
        if marks.is_empty() {
            return otherwise;
        }
        let labels = BTreeSet::from_iter(marks.iter().map(|one| one.id.label().to_owned()));
        let is_marked = |listed: &Listed| {
            marks
                .iter()
                .any(|one| (one.id.label(), one.id.timestamp()) == (&listed.entry.label, &listed.entry.timestamp))
        };
        let listed = self.summaries(labels.into_iter().collect()).await?;
        let is_stored = listed.iter().any(|one| one.entry.status != SnapshotStatus::Incomplete && is_marked(one));
        if is_stored { Ok(true) } else { otherwise }
    }

    /// All stored marks. That of a snapshot which is gone stays until the next verification.
    pub async fn marks_of_wrong_rows(&self) -> Result<StoredMarks> {
        let health = self.stored_health(Wanted::Only(&BTreeSet::new())).await?;
        Ok(StoredMarks { found: health.marks.into_values().collect(), unreadable: health.unreadable })
    }

    /// The text of the snapshot's mark.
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
