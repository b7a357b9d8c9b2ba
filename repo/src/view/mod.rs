//! Listings of snapshots. Each is a query to the one function in `list`.
//!
//! They list the storage anew, so they show every snapshot that exists, whichever cluster or release wrote it. They differ
//! in which `__info_` objects they read, and which they take from the cache or the index.

mod compat;
mod index;
pub(crate) mod list;
mod scope;

pub use scope::Scope;

use crate::format::info::SnapshotInfo;
use crate::format::layout::{SnapshotId, SnapshotObject};
use crate::format::stray::Stray;
use crate::format::summary::SnapshotSummary;
use crate::format::tally::Tally;
use crate::read::census::TopLevel;
use crate::read::snapshots::{SnapshotEntry, SnapshotStatus};
use crate::repository::Repository;
use crate::repository::objects::Stat;
use crate::repository::shelf::Source;
use coffer_stdx::{Error, Result};
use list::{Detail, Folders, Listed, Query};
use std::collections::BTreeMap;

/// A repository whose labels are listed, so that the caller can size its timeout for the rest.
#[derive(Debug)]
#[non_exhaustive]
pub struct Labels {
    repository: Repository,
    top: TopLevel,
}

/// The `__info_` objects that a listing showed, to read them without another.
#[derive(Debug)]
#[non_exhaustive]
pub struct Infos {
    repository: Repository,
    objects: BTreeMap<SnapshotId, (SnapshotObject, Stat)>,
}

impl Repository {
    /// All snapshots with this label. Costs one listing.
    pub async fn snapshots_of(&self, label: &str) -> Result<Vec<SnapshotEntry>> {
        Ok(self.list(Query { detail: Detail::Names, ..Query::fresh(Folders::Label(label)) }).await?.entries())
    }

    /// Whether a complete snapshot has this label. Leftovers of unfinished jobs do not count.
    pub async fn label_exists(&self, label: &str) -> Result<bool> {
        Ok(self.snapshots_of(label).await?.iter().any(|entry| entry.status != SnapshotStatus::Incomplete))
    }

    /// The snapshots with these labels. Beyond the listings, it takes one read per snapshot.
    pub async fn summaries(&self, labels: Vec<String>) -> Result<Vec<Listed>> {
        Ok(self.list(Query::fresh(Folders::Labels(labels))).await?.snapshots)
    }

    /// Like [`Repository::summaries`], with the cache and the caveat of [`Labels::in_scope`].
    pub async fn cached_summaries(&self, labels: Vec<String>) -> Result<Vec<Listed>> {
        Ok(self.list(Query { trust: Source::Recent, ..Query::fresh(Folders::Labels(labels)) }).await?.snapshots)
    }

    /// The snapshots of one label or of all, and the unreadable entries that may be snapshots or holds.
    pub async fn overview(&self, label: Option<&str>) -> Result<(Vec<Listed>, Vec<Stray>)> {
        let Some(label) = label else { return self.begin_listing().await?.overview().await };
        Ok(self.list(Query::fresh(Folders::Label(label))).await?.with_strays())
    }

    /// Lists the top level.
    pub async fn begin_listing(&self) -> Result<Labels> {
        Ok(Labels { repository: self.clone(), top: self.top_level().await? })
    }
}

impl Labels {
    /// The number of labels.
    pub fn count(&self) -> usize {
        self.top.labels.len()
    }

    /// [`Repository::overview`] of all labels.
    pub async fn overview(self) -> Result<(Vec<Listed>, Vec<Stray>)> {
        Ok(self.repository.list(Query::fresh(Folders::All(self.top))).await?.with_strays())
    }

    /// Like [`Labels::overview`], but without requests for each unchanged snapshot; see
    /// [`Repository::with_summary_cache`]. On HDFS, each label is still listed.
    ///
    /// For up to 15 minutes it can miss damage to an `__info_` object in `scope` that changed neither its size nor its
    /// modification time, unless a verification or another read has found it.
    pub async fn in_scope(self, scope: &Scope) -> Result<(Vec<Listed>, Vec<Stray>)> {
        let query = Query { scope: scope.clone(), trust: Source::Recent, ..Query::fresh(Folders::All(self.top)) };
        Ok(self.repository.list(query).await?.with_strays())
    }

    /// The readable snapshots, without checking any that the cache or the index knows. For choices that are checked later.
    pub async fn unchecked(self) -> Result<Vec<SnapshotSummary>> {
        let query =
            Query { scope: Scope::databases([]), detail: Detail::Infos, ..Query::fresh(Folders::All(self.top)) };
        Ok(self.repository.list(query).await?.snapshots.into_iter().filter_map(|one| one.summary).collect())
    }

    /// The snapshots whose labels begin with `start`, for retention. An info may come from a read of days ago, so the
    /// caller must [read](Infos::read) those on which it relies. Fails if a folder cannot be listed.
    pub async fn starting_with(self, start: &str) -> Result<(Vec<Listed>, Infos)> {
        let query = Query { trust: Source::Known, ..Query::fresh(Folders::StartingWith(self.top.labels, start)) };
        let found = self.repository.list(query).await?;
        Ok((found.snapshots, Infos { repository: self.repository, objects: found.infos }))
    }
}

impl Infos {
    /// Reads a listed snapshot's info and tally from the storage. If that fails for good, the next listing reads it again.
    pub async fn read(&self, id: &SnapshotId) -> Result<(SnapshotInfo, Tally)> {
        let (object, _) =
            self.objects.get(id).ok_or_else(|| Error::not_found(format!("snapshot {id} was not listed")))?;
        let stored = self.repository.read_listed(id, object).await?;
        Ok((stored.info, stored.tally.unwrap_or_default()))
    }
}
