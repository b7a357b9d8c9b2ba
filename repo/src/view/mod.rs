//! Listings of a whole repository that read only what their purpose needs.
//!
//! Each lists the storage anew, so it shows every snapshot that exists, whichever cluster or release wrote it. They differ
//! in which `__info_` objects they read, and which they take from the cache or the [`index`].

mod index;

use crate::format::info::SnapshotInfo;
use crate::format::layout::{SnapshotId, SnapshotObject};
use crate::format::stray::Stray;
use crate::format::summary::SnapshotSummary;
use crate::format::tally::Tally;
use crate::read::bulk_listing::Selection;
use crate::read::census::{LabelFolder, TopLevel};
use crate::repository::Repository;
use crate::repository::shelf::Source;
use crate::repository::summary_cache::Described;
use crate::summary::{Listed, trusting};
use coffer_stdx::{Error, Result};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How many of a database's snapshots before the wanted time are checked for a restore.
const CHECKED_FOR_RESTORE: usize = 32;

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
    objects: BTreeMap<SnapshotId, SnapshotObject>,
}

impl Repository {
    /// Like [`Repository::overview`] of all labels, but without requests for each unchanged snapshot; see
    /// [`Repository::with_summary_cache`]. On HDFS, each label is still listed.
    ///
    /// For up to 15 minutes it can miss damage to an `__info_` object that changed neither its size nor its modification
    /// time, unless a verification or another read has found it.
    pub async fn cached_overview(&self) -> Result<(Vec<Listed>, Vec<Stray>)> {
        self.begin_listing().await?.cached_overview().await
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
        self.list(Source::Storage).await
    }

    /// [`Repository::cached_overview`].
    pub async fn cached_overview(self) -> Result<(Vec<Listed>, Vec<Stray>)> {
        self.list(Source::Recent).await
    }

    async fn list(self, source: Source) -> Result<(Vec<Listed>, Vec<Stray>)> {
        let census = self.repository.census_with_holds(&self.top).await?;
        Ok((self.repository.list_folders(census.folders, trusting(source)).await?, census.strays))
    }

    /// Like [`Labels::cached_overview`] for the snapshots of the databases that ever had this name. The others may come
    /// from an old read or from the index, and then do not show whether their info is still intact.
    pub async fn for_database(self, name: &str) -> Result<(Vec<Listed>, Vec<Stray>)> {
        self.focused(name, |_| ()).await
    }

    /// Like [`Labels::for_database`], but checks only the snapshots that a restore to `until_ms` is likely to use.
    pub async fn for_restore(self, name: &str, until_ms: u64) -> Result<(Vec<Listed>, Vec<Stray>)> {
        let nearest = |own: &mut Vec<&SnapshotSummary>| {
            own.retain(|one| one.backup_time_ms <= until_ms);
            own.sort_by_key(|one| Reverse(one.backup_time_ms));
            own.truncate(CHECKED_FOR_RESTORE);
        };
        self.focused(name, nearest).await
    }

    /// The readable snapshots, without checking any that the cache or the index knows. For choices that are checked later.
    pub async fn unchecked(self) -> Result<Vec<SnapshotSummary>> {
        let census = self.repository.census(&self.top, "").await?;
        if self.top.has_index {
            self.repository.consult_index(&census.folders).await;
        }
        let listed = self.repository.describe_folders(census.folders, trusting(Source::Index)).await?;
        Ok(listed.into_iter().filter_map(|one| one.summary).collect())
    }

    async fn focused(
        self,
        name: &str,
        narrow: impl FnOnce(&mut Vec<&SnapshotSummary>),
    ) -> Result<(Vec<Listed>, Vec<Stray>)> {
        let census = self.repository.census_with_holds(&self.top).await?;
        if self.top.has_index {
            self.repository.consult_index(&census.folders).await;
        }
        let archived = if self.top.has_renames { self.repository.archived_as(name).await? } else { BTreeSet::new() };
        // Whatever is not known yet is about to be read.
        let checked = chosen(&self.repository.known_infos(&census.folders), name, &archived, narrow);
        let trust = move |id: &SnapshotId| if checked.contains(id) { Source::Recent } else { Source::Index };
        Ok((self.repository.list_folders(census.folders, Arc::new(trust)).await?, census.strays))
    }

    /// The snapshots whose labels begin with `start`, for retention. An info may come from a read of days ago, so the
    /// caller must [read](Infos::read) those on which it relies. Fails if a folder cannot be listed.
    pub async fn starting_with(mut self, start: &str) -> Result<(Vec<Listed>, Infos)> {
        let repository = self.repository;
        self.top.labels.retain(|label| label.starts_with(start));
        let folders = repository.label_folders(&self.top.labels, Selection::AllStartingWith(start)).await?;
        let folders: Vec<LabelFolder> = folders.into_iter().collect::<Result<_>>()?;
        let objects = index::infos(&folders).map(|(id, info, _)| (id, info.clone())).collect();
        let listed = repository.list_folders(folders, trusting(Source::Known)).await?;
        Ok((listed, Infos { repository, objects }))
    }
}

/// Those of the snapshots of the databases that ever had this name which `narrow` leaves. The `archived` databases had the
/// name in the archive, and may have no snapshot under it.
fn chosen(
    known: &[Arc<Described>],
    name: &str,
    archived: &BTreeSet<(String, u64)>,
    narrow: impl FnOnce(&mut Vec<&SnapshotSummary>),
) -> BTreeSet<SnapshotId> {
    let known = || known.iter().map(|one| &one.summary);
    let named = known().filter(|one| one.database == name);
    let mut sources: BTreeSet<_> = named.map(|one| (&one.cluster_id, one.database_id)).collect();
    sources.extend(archived.iter().map(|(cluster, id)| (cluster, *id)));
    let mut own = known().filter(|one| sources.contains(&(&one.cluster_id, one.database_id))).collect();
    narrow(&mut own);
    own.into_iter().map(|one| one.id.clone()).collect()
}

impl Infos {
    /// Reads a listed snapshot's info and tally from the storage. If that fails for good, the next listing reads it again.
    pub async fn read(&self, id: &SnapshotId) -> Result<(SnapshotInfo, Tally)> {
        let object = self.objects.get(id).ok_or_else(|| Error::not_found(format!("snapshot {id} was not listed")))?;
        let stored = self.repository.read_listed(id, object).await?;
        Ok((stored.info, stored.tally.unwrap_or_default()))
    }
}
