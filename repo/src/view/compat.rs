//! Released listings that Coffer itself no longer calls.

use super::list::{Detail, Folders, Listed, Query};
use super::{Labels, Scope};
use crate::format::stray::Stray;
use crate::read::snapshots::{Inspected, SnapshotEntry};
use crate::repository::Repository;
use coffer_stdx::Result;

impl Repository {
    /// All snapshots, including unfinished ones, ordered by label and timestamp.
    pub async fn snapshots(&self) -> Result<Vec<SnapshotEntry>> {
        let folders = Folders::StartingWith(self.labels().await?, "");
        Ok(self.list(Query { detail: Detail::Names, ..Query::fresh(folders) }).await?.entries())
    }

    /// Like [`Repository::summaries`], but reports only status and damage.
    pub async fn inspect(&self, labels: Vec<String>) -> Result<Vec<Inspected>> {
        let found = self.list(Query { detail: Detail::Infos, ..Query::fresh(Folders::Labels(labels)) }).await?;
        Ok(found.snapshots.into_iter().map(|Listed { entry, damage, .. }| Inspected { entry, damage }).collect())
    }

    /// [`Labels::in_scope`] of everything.
    pub async fn cached_overview(&self) -> Result<(Vec<Listed>, Vec<Stray>)> {
        self.begin_listing().await?.in_scope(&Scope::ALL).await
    }
}

impl Labels {
    /// [`Labels::in_scope`] of everything.
    pub async fn cached_overview(self) -> Result<(Vec<Listed>, Vec<Stray>)> {
        self.in_scope(&Scope::ALL).await
    }

    /// [`Labels::in_scope`] of the databases that ever had this name.
    pub async fn for_database(self, name: &str) -> Result<(Vec<Listed>, Vec<Stray>)> {
        self.in_scope(&Scope::databases([name])).await
    }

    /// Like [`Labels::for_database`], for a restore to `until_ms`.
    pub async fn for_restore(self, name: &str, until_ms: u64) -> Result<(Vec<Listed>, Vec<Stray>)> {
        self.in_scope(&Scope::databases([name]).during(until_ms..=until_ms)).await
    }
}
