//! Decides which cluster RESTORE ALL DATABASES recovers, and which databases it had. Pure.

use crate::global::{Content, SavedDatabase};
use coffer_fe_meta::history::exact_time;
use coffer_repo::SnapshotSummary;
use coffer_repo::points::RecoveryPoint;
use coffer_stdx::{Error, Result};
use std::collections::BTreeMap;

/// What a repository has of one cluster, up to the time to restore.
#[derive(Default)]
pub(super) struct Cluster<'a> {
    pub(super) id: &'a str,
    /// Newest first.
    pub(super) snapshots: Vec<&'a SnapshotSummary>,
    /// The latest time that its snapshots or archives reach.
    pub(super) alive_ms: u64,
    /// The newest global snapshot that can be read.
    pub(super) global: Option<(&'a SnapshotSummary, Content)>,
    /// The newer ones that cannot.
    pub(super) unreadable: Vec<(&'a SnapshotSummary, Error)>,
    /// The time and the databases of its last readable global snapshot, if that is after the time to restore.
    pub(super) last_catalog: Option<(u64, Vec<SavedDatabase>)>,
    /// The global snapshots after that, and after the time to restore, which cannot be read.
    pub(super) unreadable_later: Vec<(&'a SnapshotSummary, Error)>,
    /// The databases that only a cluster which this one replaced has backed up, each with that cluster's id.
    pub(super) left_behind: BTreeMap<String, &'a str>,
}

/// What is known of one database of the lost cluster.
#[derive(Default)]
pub(super) struct Evidence<'a> {
    /// Its last known name, and when it had that.
    pub(super) name: String,
    pub(super) seen_ms: u64,
    /// Its entry in the global snapshot.
    pub(super) saved: Option<&'a SavedDatabase>,
    /// Its newest snapshot with data.
    pub(super) snapshot: Option<&'a SnapshotSummary>,
    pub(super) was_dropped: bool,
}

/// The only cluster that no other one has replaced. One that backed up anything after its recovery is still alive.
pub(super) fn cluster<'a>(mut all: Vec<Cluster<'a>>, repository: &str) -> Result<Cluster<'a>> {
    let replaces = |new: &Cluster<'_>, old: &Cluster<'_>| {
        let recovered_ms = new.global.as_ref().and_then(|(_, content)| content.predecessors.get(old.id));
        recovered_ms.is_some_and(|recovered_ms| old.alive_ms < *recovered_ms)
    };
    let replaced: Vec<&str> =
        all.iter().filter(|old| all.iter().any(|new| replaces(new, old))).map(|old| old.id).collect();
    let mut left_behind = BTreeMap::new();
    for old in all.extract_if(.., |cluster| replaced.contains(&cluster.id)) {
        let had_data = |one: &Evidence<'_>| {
            !one.was_dropped && one.snapshot.is_some() && one.saved.is_none_or(|saved| !saved.empty)
        };
        left_behind.extend(old.databases().into_iter().filter(had_data).map(|one| (one.name, old.id)));
    }
    all.iter().flat_map(|cluster| &cluster.snapshots).for_each(|one| _ = left_behind.remove(&one.database));
    if all.len() > 1 {
        let newest = all.iter().filter_map(|cluster| {
            Some(format!(
                "{} (newest snapshot {}, backed up until {})",
                cluster.id,
                cluster.snapshots.first()?.id,
                exact_time(cluster.alive_ms)
            ))
        });
        return Err(Error::conflict(format!(
            "Cannot tell which cluster to restore: several use repository {repository}. Set the property cluster_id to one of {}",
            newest.collect::<Vec<_>>().join(", ")
        )));
    }
    all.pop().map(|cluster| Cluster { left_behind, ..cluster }).ok_or_else(|| {
        Error::not_found(format!("Repository {repository} has no snapshot of that time and cluster; see SHOW SNAPSHOT"))
    })
}

impl Cluster<'_> {
    /// The cluster's databases according to its global snapshot, and the time of that list.
    pub(super) fn catalog(&self) -> Option<(&[SavedDatabase], u64)> {
        let (summary, content) = self.global.as_ref()?;
        Some((content.databases.as_deref()?, summary.backup_time_ms))
    }

    /// Whether `at_ms` is closer to the previous global snapshot than to the newest. A scheduled run takes one of them
    /// at about the same time as those of its databases.
    pub(super) fn predates_last_run(&self, at_ms: u64) -> bool {
        let mut times = self.snapshots.iter().filter(|one| one.is_global()).map(|one| one.backup_time_ms);
        times.next().zip(times.next()).is_some_and(|(newest, previous)| at_ms < newest.midpoint(previous))
    }

    /// Whether a range of the archive had stopped growing by `until_ms`: it has missed the last run, or a later global
    /// snapshot shows that its schedule was dropped or no longer archives.
    pub(super) fn has_ended(&self, range: &RecoveryPoint, until_ms: u64) -> bool {
        let end_ms = range.end_ms.min(until_ms);
        let later = self.global.as_ref().filter(|(summary, _)| end_ms < summary.backup_time_ms);
        self.predates_last_run(end_ms)
            || later.zip(range.schedule.as_ref()).is_some_and(|((_, content), tag)| !content.archives(tag))
    }

    /// The databases of the global snapshot, and all others that have a snapshot.
    pub(super) fn databases(&self) -> Vec<Evidence<'_>> {
        let (catalog, listed_ms) = self.catalog().unwrap_or_default();
        let listed = |saved| Evidence { saved: Some(saved), seen_ms: listed_ms, ..Evidence::default() };
        let mut all: BTreeMap<u64, Evidence<'_>> =
            catalog.iter().map(|saved| (saved.id, Evidence { name: saved.name.clone(), ..listed(saved) })).collect();
        for one in self.snapshots.iter().rev().copied().filter(|one| !one.is_global()) {
            let database = all.entry(one.database_id).or_default();
            if one.backup_time_ms >= database.seen_ms {
                (database.name, database.seen_ms) = (one.database.clone(), one.backup_time_ms);
            }
            database.was_dropped = database.saved.is_none() && one.backup_time_ms < listed_ms;
            if one.content == coffer_repo::Content::All {
                database.snapshot = Some(one);
            }
        }
        all.into_values().collect()
    }
}
