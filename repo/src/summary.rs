//! Lists snapshots with the facts that SHOW SNAPSHOT, retention and RESTORE ... AS OF need.

use crate::format::info::{Content, ScheduleTag, SnapshotInfo, StoredInfo};
use crate::format::layout::{SnapshotId, check_label};
use crate::format::stray::Stray;
use crate::read::health::SnapshotHealth;
use crate::read::snapshots::{Folder, Inspected, SnapshotEntry, entry, infos, without_guards};
use crate::repository::Repository;
use crate::repository::objects::unless_transient;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::FutureExt;
use std::collections::BTreeMap;

/// The fields of a snapshot's `__info_` object, without the lists of tables and manifest parts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotSummary {
    /// Label and timestamp.
    pub id: SnapshotId,
    /// The database's name when the snapshot was taken. Empty in a global snapshot.
    pub database: String,
    /// The database's properties when the snapshot was taken.
    pub database_properties: BTreeMap<String, String>,
    /// The database's id in its cluster.
    pub database_id: u64,
    /// The id of the cluster that took the snapshot.
    pub cluster_id: String,
    /// The backup time, in milliseconds since 1970 UTC.
    pub backup_time_ms: u64,
    /// Whether the snapshot includes data.
    pub content: Content,
    /// Whether an incremental backup was requested, even if there was nothing to reuse.
    pub incremental: bool,
    /// Whether ON or EXCLUDE left out part of the database.
    pub partial: bool,
    /// Bytes of the files that this snapshot's job uploaded.
    pub new_bytes: u64,
    /// Bytes of the files that were reused from earlier snapshots.
    pub reused_bytes: u64,
    /// The schedule that took the snapshot.
    pub schedule: Option<ScheduleTag>,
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

impl SnapshotSummary {
    /// Whether the snapshot holds accounts and definitions instead of a database.
    pub fn is_global(&self) -> bool {
        self.database.is_empty()
    }
}

fn summarize(id: SnapshotId, stored: StoredInfo<SnapshotInfo>) -> SnapshotSummary {
    let StoredInfo { info, origin, reused_bytes } = stored;
    SnapshotSummary {
        id,
        database: info.database,
        database_properties: origin.database_properties,
        database_id: info.database_id,
        cluster_id: info.cluster_id,
        backup_time_ms: info.backup_time_ms,
        content: info.content,
        incremental: origin.incremental,
        partial: origin.partial,
        new_bytes: info.totals.bytes.saturating_sub(reused_bytes),
        reused_bytes,
        schedule: origin.schedule,
    }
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
        let repository = self.clone();
        let read = census
            .folders
            .into_iter()
            .map(move |folder| repository.clone().list_folder(folder.label, without_guards(folder.objects)).boxed());
        Ok((self.with_holds_and_health(self.gather(read).await?).await?, census.strays))
    }

    async fn with_holds_and_health(&self, mut all: Vec<Listed>) -> Result<Vec<Listed>> {
        let (holds, mut health) = (self.holds().await?, self.health().await?.snapshots);
        for listed in &mut all {
            let id = SnapshotId::new(&listed.entry.label, &listed.entry.timestamp)?;
            (listed.held, listed.health) = (holds.contains(&id), health.remove(&id).unwrap_or_default());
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
        let folder = self.folder(&label).await?;
        self.list_folder(label, folder).await
    }

    async fn list_folder(self, label: String, folder: Folder) -> Result<Vec<Listed>> {
        let mut found = Vec::new();
        for (timestamp, infos) in infos(folder) {
            let id = SnapshotId::new(&label, &timestamp)?;
            let mut listed = Listed {
                entry: entry(&label, timestamp, &infos),
                summary: None,
                damage: None,
                held: false,
                health: SnapshotHealth::default(),
            };
            if let [info] = &infos[..] {
                match unless_transient(self.read_listed(&id, info).await)? {
                    Ok(stored) => listed.summary = Some(summarize(id, stored)),
                    Err(error) if error.kind() == ErrorKind::NotFound => continue,
                    Err(error) => listed.damage = Some(error),
                }
            }
            found.push(listed);
        }
        Ok(found)
    }
}
