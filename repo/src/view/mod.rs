//! Listings of snapshots. Each is a query to the one function in `list`.
//!
//! They list the storage anew, so they show every snapshot that exists, whichever cluster or release wrote it. They differ
//! in which `__info_` objects they read, and which they take from the cache or the index.

mod compat;
mod index;
pub(crate) mod list;
mod on_record;
mod scope;

pub use on_record::{KnownDamage, OnRecord};
pub use scope::Scope;

use crate::examine::Prior;
use crate::format::info::SnapshotInfo;
use crate::format::layout::{PackPrefix, SnapshotId, SnapshotObject};
use crate::format::root::Root;
use crate::format::stray::Stray;
use crate::format::summary::SnapshotSummary;
use crate::format::tally::Tally;
use crate::read::census::TopLevel;
use crate::read::snapshots::{SnapshotEntry, SnapshotStatus};
use crate::repository::Repository;
use crate::repository::objects::{Stat, concurrently_small, if_present, unless_transient};
use crate::repository::shelf::Source;
use crate::verdict::Folder;
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use list::{Detail, Folders, Found, Listed, Query};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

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
    /// The snapshots that were listed with a drop marker.
    marked: BTreeSet<SnapshotId>,
    /// What the infos that [`Infos::read`] has read refer to.
    roots: Mutex<BTreeMap<SnapshotId, Root>>,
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
        Ok(self.summaries_and_damage(labels).await?.0)
    }

    /// Like [`Repository::summaries`], with the damage that the health record has for the whole repository.
    pub async fn summaries_and_damage(&self, labels: Vec<String>) -> Result<(Vec<Listed>, OnRecord)> {
        let found = self.list(Query::fresh(Folders::Labels(labels))).await?;
        Ok((found.snapshots, found.on_record))
    }

    /// Like [`Repository::summaries`], with the cache and the caveat of [`Labels::in_scope`].
    pub async fn cached_summaries(&self, labels: Vec<String>) -> Result<Vec<Listed>> {
        Ok(self.list(Query { trust: Source::Recent, ..Query::fresh(Folders::Labels(labels)) }).await?.snapshots)
    }

    /// Like [`Repository::summaries`] of the labels of these snapshots, for callers that poll. It reads each info, but lists
    /// the label only every 15 minutes while that succeeds.
    pub async fn poll_snapshots(&self, ids: Vec<SnapshotId>) -> Result<Vec<Listed>> {
        Ok(self.poll_snapshots_and_damage(ids).await?.0)
    }

    /// Like [`Repository::poll_snapshots`], with the damage that the health record has for the whole repository.
    pub async fn poll_snapshots_and_damage(&self, ids: Vec<SnapshotId>) -> Result<(Vec<Listed>, OnRecord)> {
        let cache = self.summary_cache.as_ref();
        let located =
            Vec::from_iter(ids.iter().filter_map(|id| cache?.located(id).map(|(info, stat)| (id.clone(), info, stat))));
        let Found { snapshots: mut all, mut on_record, .. } = if located.is_empty() {
            Found::default()
        } else {
            self.list(Query::fresh(Folders::Located(located))).await?
        };
        let intact = BTreeSet::from_iter(all.iter().filter_map(|one| Some(&one.summary.as_ref()?.id)));
        let labels = BTreeSet::from_iter(ids.iter().filter(|id| !intact.contains(id)).map(|id| id.label().to_owned()));
        if !labels.is_empty() {
            all.retain(|one| !labels.contains(&one.entry.label));
            let found = self.list(Query::fresh(Folders::Labels(labels.into_iter().collect()))).await?;
            cache.inspect(|cache| cache.record_located(found.infos));
            all.extend(found.snapshots);
            on_record = found.on_record;
        }
        Ok((all, on_record))
    }

    /// The snapshots with these labels, and the info of each complete one. Reads nothing.
    pub(crate) async fn names_of(
        &self,
        labels: Vec<String>,
    ) -> Result<(Vec<Listed>, BTreeMap<SnapshotId, (SnapshotObject, Stat)>)> {
        let found = self.list(Query { detail: Detail::Names, ..Query::fresh(Folders::Labels(labels)) }).await?;
        Ok((found.snapshots, found.infos))
    }

    /// The snapshots of one label or of all, and the unreadable entries that may be snapshots or holds.
    pub async fn overview(&self, label: Option<&str>) -> Result<(Vec<Listed>, Vec<Stray>)> {
        let Some(label) = label else { return self.begin_listing().await?.overview().await };
        Ok(self.list(Query::fresh(Folders::Label(label))).await?.with_strays())
    }

    /// Like [`Labels::for_display`], for one label. The verification results are mentioned only if it has a snapshot.
    pub async fn label_for_display(&self, label: &str) -> Result<(Vec<Listed>, Vec<Stray>)> {
        let Found { snapshots, mut strays, on_record, .. } = self.list(Query::fresh(Folders::Label(label))).await?;
        strays.extend(on_record.unreadable_entry(&self.layout).filter(|_| !snapshots.is_empty()));
        Ok((snapshots, strays))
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
        self.with_infos(scope).await.map(|(listed, strays, _)| (listed, strays))
    }

    /// [`Labels::in_scope`], or without a scope [`Labels::overview`], to be shown to a user. The unreadable entries include
    /// the verification results, without which a damaged snapshot is listed as intact.
    pub async fn for_display(self, scope: Option<&Scope>) -> Result<(Vec<Listed>, Vec<Stray>)> {
        let query = Query::fresh(Folders::All(self.top));
        let query = match scope {
            Some(scope) => Query { scope: scope.clone(), trust: Source::Recent, ..query },
            None => query,
        };
        let Found { snapshots, mut strays, on_record, .. } = self.repository.list(query).await?;
        strays.splice(..0, on_record.unreadable_entry(&self.repository.layout));
        Ok((snapshots, strays))
    }

    /// Like [`Labels::in_scope`], with the means to check the snapshots outside the scope.
    pub async fn with_infos(self, scope: &Scope) -> Result<(Vec<Listed>, Vec<Stray>, Infos)> {
        let query = Query { scope: scope.clone(), trust: Source::Recent, ..Query::fresh(Folders::All(self.top)) };
        let found = self.repository.list(query).await?;
        Ok((found.snapshots, found.strays, Infos::new(self.repository, found.infos, found.marked)))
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
        Ok((found.snapshots, Infos::new(self.repository, found.infos, found.marked)))
    }
}

impl Infos {
    fn new(
        repository: Repository,
        objects: BTreeMap<SnapshotId, (SnapshotObject, Stat)>,
        marked: BTreeSet<SnapshotId>,
    ) -> Infos {
        Infos { repository, objects, marked, roots: Mutex::default() }
    }

    /// Those of the listed snapshots `ids` whose info cannot be read, with the reason. A read of the last 15 minutes counts.
    pub async fn unreadable(&self, ids: Vec<SnapshotId>) -> Result<Vec<(SnapshotId, Error)>> {
        let check = |id: SnapshotId| {
            async move {
                let Some((info, stat)) = self.objects.get(&id) else { return Ok(None) };
                let read = if_present(self.repository.describe_info(&id, info, *stat, Source::Recent).await);
                Ok(unless_transient(read)?.err().map(|error| (id, error)))
            }
            .boxed()
        };
        Ok(concurrently_small(ids, check).await?.into_iter().flatten().collect())
    }

    /// Whether the snapshot was listed with a drop marker. If not, its [verdict](Repository::verdict) by its folder was whole.
    pub fn has_drop_marker(&self, id: &SnapshotId) -> bool {
        self.marked.contains(id)
    }

    /// What the listing, and the reads since, save an examination of this snapshot.
    pub(crate) fn prior(&self, id: &SnapshotId) -> Prior<'static> {
        let Some((info, _)) = self.objects.get(id) else { return Prior::default() };
        let folder = Folder { infos: vec![info.clone()], has_marker: self.marked.contains(id), has_meta: true };
        let root = self.roots.lock().unwrap_or_else(PoisonError::into_inner).get(id).cloned();
        Prior { folder: Some(folder), root, ..Prior::default() }
    }

    /// Those of the listed snapshots `ids` that are under Object Lock. A lock that this process has read is not read again
    /// until it ends, unless a sample shows that an administrator has lifted some.
    pub async fn locked(&self, ids: &[SnapshotId]) -> Result<BTreeSet<SnapshotId>> {
        let (repository, mut paths, mut stored) = (&self.repository, BTreeMap::new(), BTreeMap::new());
        for (id, (info, stat)) in ids.iter().filter_map(|id| self.objects.get_key_value(id)) {
            let path = repository.layout.path_of(id, info);
            stored.insert(path.clone(), *stat);
            paths.insert(path, id);
        }
        if stored.is_empty() {
            return Ok(BTreeSet::new());
        }
        let locked = repository.locked_among(&stored, repository.store_time(&mut None).await?).boxed().await?;
        Ok(locked.iter().map(|(path, _)| paths[path].clone()).collect())
    }

    /// The jobs of each listed snapshot, with the time of its commit. Unreadable infos are left out.
    pub(crate) async fn commits(&self) -> Result<Vec<(Arc<[PackPrefix]>, u64)>> {
        let read = |id: SnapshotId| {
            async move {
                let (info, stat) = &self.objects[&id];
                let mut root = self.prior(&id).root;
                if root.is_none() {
                    let read = unless_transient(self.repository.describe_info(&id, info, *stat, Source::Known).await)?;
                    root = read.and_then(|described| described.root.clone()).ok();
                }
                Ok(root.map(|root| (root.jobs, stat.modified_ms)))
            }
            .boxed()
        };
        Ok(concurrently_small(self.objects.keys().cloned().collect(), read).await?.into_iter().flatten().collect())
    }

    /// Reads a listed snapshot's info and tally from the storage. If that fails for good, the next listing reads it again.
    pub async fn read(&self, id: &SnapshotId) -> Result<(SnapshotInfo, Tally)> {
        let (object, _) =
            self.objects.get(id).ok_or_else(|| Error::not_found(format!("snapshot {id} was not listed")))?;
        let stored = self.repository.read_listed(id, object).await?;
        let root = Root::of(&stored.info).ok().map(|root| (id.clone(), root));
        self.roots.lock().unwrap_or_else(PoisonError::into_inner).extend(root);
        Ok((stored.info, stored.tally.unwrap_or_default()))
    }
}
