//! Lists snapshots with the facts that SHOW SNAPSHOT, retention and RESTORE ... AS OF need.

use crate::format::layout::{ObjectKind, SnapshotId, SnapshotObject, check_label};
use crate::format::stray::Stray;
use crate::format::summary::{SnapshotSummary, summarize};
use crate::read::census::Census;
use crate::read::health::SnapshotHealth;
use crate::read::snapshots::{Inspected, SnapshotEntry, entry, infos, without_guards};
use crate::repository::Repository;
use crate::repository::objects::{Stat, unless_transient};
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::FutureExt;
use std::collections::HashMap;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Storage,
    CacheFirst,
}

/// A snapshot in a listing, complete or not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// Label, timestamp and status.
    pub entry: SnapshotEntry,
    /// `Some` if the snapshot is complete and its `__info_` object is readable.
    pub summary: Option<SnapshotSummary>,
    /// Why the snapshot's `__info_` object is not readable.
    pub damage: Option<Error>,
    /// Whether the snapshot is on hold.
    pub held: bool,
    /// What verifications have found.
    pub health: SnapshotHealth,
}

impl Repository {
    /// The snapshots with these labels. Beyond a few requests, it takes one listing per label and one read per snapshot.
    pub async fn summaries(&self, labels: Vec<String>) -> Result<Vec<Listed>> {
        self.with_holds_and_health(self.list_labels(labels).await?).await
    }

    /// The snapshots of one label or of all, and the unreadable entries that may be snapshots or holds.
    pub async fn overview(&self, label: Option<&str>) -> Result<(Vec<Listed>, Vec<Stray>)> {
        let census = match label {
            Some(label) => check_label(label).map(|()| self.census_of(label))?.await?,
            None => self.full_census().await?,
        };
        self.list_census(census, Source::Storage).await
    }

    /// Like [`Repository::overview`] of all labels, but without requests for each unchanged snapshot; see
    /// [`Repository::with_summary_cache`]. On HDFS, each label is still listed.
    ///
    /// Never a basis for deleting: for up to 15 minutes it can miss damage to an `__info_` object that changed neither its size
    /// nor its modification time, unless a verification or another listing has found it.
    pub async fn cached_overview(&self) -> Result<(Vec<Listed>, Vec<Stray>)> {
        self.list_census(self.bulk_census().await?, Source::CacheFirst).await
    }

    async fn list_census(&self, census: Census, source: Source) -> Result<(Vec<Listed>, Vec<Stray>)> {
        let repository = self.clone();
        let read = census
            .folders
            .into_iter()
            .map(move |folder| repository.clone().list_folder(folder.label, folder.objects, source).boxed());
        Ok((self.with_holds_and_health(self.gather(read).await?).await?, census.strays))
    }

    async fn with_holds_and_health(&self, mut all: Vec<Listed>) -> Result<Vec<Listed>> {
        let (holds, mut health) = (self.holds().await?, self.health().await?.snapshots);
        for listed in &mut all {
            let id = SnapshotId::new(&listed.entry.label, &listed.entry.timestamp)?;
            (listed.held, listed.health) = (holds.contains(&id), health.remove(&id).unwrap_or_default());
            listed.health.data_damage = listed.health.data_damage.take().or_else(|| self.unrecorded_damage_of(&id));
        }
        Ok(all)
    }

    /// Like [`Repository::summaries`], but reports only status and damage.
    pub async fn inspect(&self, labels: Vec<String>) -> Result<Vec<Inspected>> {
        let all = self.list_labels(labels).await?;
        Ok(all.into_iter().map(|Listed { entry, damage, .. }| Inspected { entry, damage }).collect())
    }

    async fn list_labels(&self, labels: Vec<String>) -> Result<Vec<Listed>> {
        let repository = self.clone();
        self.gather(labels.into_iter().map(move |label| repository.clone().list_label(label).boxed())).await
    }

    async fn list_label(self, label: String) -> Result<Vec<Listed>> {
        check_label(&label)?;
        let folder = self.listing(&label).await?;
        self.list_folder(label, folder, Source::Storage).await
    }

    async fn list_folder(
        self,
        label: String,
        folder: Vec<(SnapshotObject, Stat)>,
        source: Source,
    ) -> Result<Vec<Listed>> {
        let stats = folder.iter().filter(|(object, _)| object.kind == ObjectKind::Info);
        let stats: HashMap<String, Stat> = stats.map(|(info, stat)| (info.timestamp.clone(), *stat)).collect();
        let mut found = Vec::new();
        for (timestamp, infos) in infos(without_guards(folder)) {
            let id = SnapshotId::new(&label, &timestamp)?;
            let mut listed = Listed {
                entry: entry(&label, timestamp, &infos),
                summary: None,
                damage: None,
                held: false,
                health: SnapshotHealth::default(),
            };
            if let [info] = &infos[..] {
                match unless_transient(self.summary_of(&id, info, stats[&info.timestamp], source).await)? {
                    Ok(summary) => listed.summary = Some(summary),
                    Err(error) if error.kind() == ErrorKind::NotFound => continue,
                    Err(error) => listed.damage = Some(error),
                }
            }
            found.push(listed);
        }
        Ok(found)
    }

    async fn summary_of(
        &self,
        id: &SnapshotId,
        info: &SnapshotObject,
        stat: Stat,
        source: Source,
    ) -> Result<SnapshotSummary> {
        let (cache, begun_ms) = (self.summary_cache.as_ref(), now_ms());
        if source == Source::CacheFirst
            && let Some(summary) = cache.and_then(|cache| cache.get(id, info.checksum, stat, begun_ms))
        {
            return Ok(summary);
        }
        let read = self.read_listed(id, info).await.map(|stored| summarize(id.clone(), stored));
        if let Some(cache) = cache {
            cache.record(info.checksum, stat, read.as_ref().ok(), begun_ms);
        }
        read
    }
}
