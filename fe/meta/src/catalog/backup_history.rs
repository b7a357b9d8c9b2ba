//! The recent successful backups of a database: the bases of its next incremental backup.
//!
//! A record also proves that its snapshot was taken from an earlier state of this same cluster. A copied or rolled-back
//! cluster may issue the same ids and versions again, but has no record of the backups of the diverged history.

use crate::catalog::cluster::Repository;
use crate::catalog::job::BackupJob;
use coffer_proto::ids::{JobId, PartitionId, RepositoryId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum repositories in the history. Each one can keep a compaction boundary in every tablet for a long time.
const MAX_REPOSITORIES: usize = 8;
/// Number of backups remembered per repository, as fallback bases in case newer snapshots are dropped.
const RECENT_BACKUPS: usize = 8;
/// Maximum records per repository, including older backups that are still the newest of some partition.
const MAX_BACKUPS: usize = 256;
/// After this long, compaction may merge across the versions that a backup stored.
const BOUNDARY_LIFETIME_MS: u64 = 35 * 86_400_000;

/// A finished backup with rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastBackup {
    pub job: JobId,
    /// The backup's repository, which may have been dropped since.
    pub repository: RepositoryId,
    /// The repository's storage path, which identifies the repository even if it is dropped and created again.
    pub folder: String,
    pub label: String,
    pub timestamp: String,
    /// The job's pack prefix, which distinguishes the snapshot from another one with the same label and timestamp.
    pub pack_prefix: String,
    /// Whether equal tablet ids and versions still imply equal rows. If false, as after a metadata recovery, only files
    /// with equal hashes may be reused.
    pub same_lineage: bool,
    pub finished_ms: u64,
    /// Number of backups to this repository so far that contained changes.
    pub round: u64,
    /// The backed-up version of each partition for which this is the newest backup in its repository.
    pub versions: BTreeMap<PartitionId, u64>,
}

/// A database's recent backups, newest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupHistory(Vec<PastBackup>);

fn folder(repository: &Repository) -> String {
    format!("{}/{}", repository.location.trim_end_matches('/'), repository.remote_name)
}

impl BackupHistory {
    pub(crate) fn all(&self) -> &[PastBackup] {
        &self.0
    }

    /// The last backup, to any repository.
    pub fn newest(&self) -> Option<&PastBackup> {
        self.0.first()
    }

    /// The backups that may be in a repository, newest first.
    pub fn in_repository(&self, repository: &Repository) -> Vec<PastBackup> {
        let folder = folder(repository);
        self.0.iter().filter(|past| past.repository == repository.id || past.folder == folder).cloned().collect()
    }

    /// Whether this cluster certainly did not take the given snapshot: the history has no record of it, although the
    /// records for `repository` are complete back to `timestamp`.
    pub fn lacks(&self, repository: &Repository, label: &str, timestamp: &str) -> bool {
        let folder = folder(repository);
        let recent = self.0.iter().filter(|past| past.repository == repository.id || past.folder == folder);
        let recent = Vec::from_iter(recent.take(RECENT_BACKUPS).map(|past| past.timestamp.as_str()));
        // A full history may have forgotten a backup of the same second as its oldest one.
        recent.iter().any(|past| *past < timestamp || *past == timestamp && recent.len() < RECENT_BACKUPS)
            && !self.0.iter().any(|past| past.label == label && past.timestamp == timestamp)
    }

    /// The compaction boundaries of `partition`: the version last backed up to each repository, unless it has expired.
    pub fn boundaries(&self, partition: PartitionId, now_ms: u64) -> impl Iterator<Item = u64> {
        let current = self.0.iter().filter(move |past| now_ms.saturating_sub(past.finished_ms) < BOUNDARY_LIFETIME_MS);
        current.filter_map(move |past| past.versions.get(&partition).copied())
    }

    /// Clears `same_lineage` in all records, so that later backups reuse only files with equal hashes.
    pub fn break_lineage(&mut self) {
        self.0.iter_mut().for_each(|past| past.same_lineage = false);
    }

    pub(crate) fn redate(&mut self, corrected: impl Fn(u64) -> u64) {
        self.0.iter_mut().for_each(|past| past.finished_ms = corrected(past.finished_ms));
    }

    /// Gives `repository` the records of a dropped repository with the same folder.
    pub(crate) fn adopt(&mut self, repository: &Repository, exists: impl Fn(&RepositoryId) -> bool) {
        let folder = folder(repository);
        for past in self.0.iter_mut().filter(|past| past.folder == folder && !exists(&past.repository)) {
            past.repository = repository.id;
        }
    }

    /// Adds a finished job, and forgets the partitions for which `exists` is false.
    pub(crate) fn record(&mut self, job: &BackupJob, repository: &Repository, exists: impl Fn(&PartitionId) -> bool) {
        let versions: BTreeMap<PartitionId, u64> =
            job.loaded_partitions().map(|(_, partition)| (partition.id, partition.visible_version)).collect();
        let (mut unchanged, mut round) = (0, 0);
        for past in self.0.iter_mut().filter(|past| past.repository == repository.id) {
            round = past.round.max(round);
            unchanged += past.versions.iter().filter(|(id, version)| versions.get(id) == Some(version)).count();
            past.versions.retain(|id, _| exists(id) && !versions.contains_key(id));
        }
        let newest = PastBackup {
            job: job.id,
            repository: repository.id,
            folder: folder(repository),
            label: job.label.clone(),
            timestamp: job.timestamp.clone(),
            pack_prefix: job.pack_prefix.clone(),
            same_lineage: true,
            finished_ms: job.times.finished,
            round: round + u64::from(unchanged < versions.len()),
            versions,
        };
        self.0.insert(0, newest);
        let mut kept: BTreeMap<RepositoryId, usize> = BTreeMap::new();
        self.0.retain(|past| {
            if kept.len() == MAX_REPOSITORIES && !kept.contains_key(&past.repository) {
                return false;
            }
            let count = kept.entry(past.repository).or_default();
            let keep = *count < if past.versions.is_empty() { RECENT_BACKUPS } else { MAX_BACKUPS };
            *count += usize::from(keep);
            keep
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::cluster::Access;

    #[test]
    fn a_forgotten_backup_of_the_same_second_as_the_oldest_record_is_not_foreign() {
        let repository = crate::fixtures::repository(Access::S3, "s3://b", &[]);
        let past = |second: u64| PastBackup {
            job: JobId(second),
            repository: repository.id,
            folder: String::new(),
            label: "known".to_owned(),
            timestamp: second.to_string(),
            pack_prefix: String::new(),
            same_lineage: true,
            finished_ms: 0,
            round: 0,
            versions: BTreeMap::new(),
        };
        let lacks =
            |count, second| BackupHistory((1..=count).rev().map(past).collect()).lacks(&repository, "other", second);
        assert_eq!([lacks(8, "1"), lacks(8, "2"), lacks(7, "1")], [false, true, true]);
    }
}
