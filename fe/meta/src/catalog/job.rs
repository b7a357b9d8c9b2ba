//! The replicated records of backup and restore jobs.
//!
//! A record never holds file lists; those are in the repository's manifests. Each state change is its own Raft entry,
//! so operators see every state in order, and a new leader reissues the actions of the current state.

use crate::catalog::table::{FIRST_VERSION, Partition, Table, Tablet};
use crate::catalog::view::View;
use coffer_proto::ids::{BackendId, DbId, JobId, RepositoryId, TableId, TabletId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Why a job failed or was cancelled. Only the first cause is kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobError {
    /// The name of the `coffer_stdx::ErrorKind`.
    pub kind: String,
    pub message: String,
}

impl From<&coffer_stdx::Error> for JobError {
    fn from(error: &coffer_stdx::Error) -> JobError {
        JobError { kind: error.kind().name().to_owned(), message: error.message().to_owned() }
    }
}

/// When each job milestone was reached, in Unix milliseconds; 0 until then.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobTimes {
    pub created: u64,
    /// When the snapshot's metadata was read and the restore planned. Restores only.
    pub meta_prepared: u64,
    /// When all backends had hard-linked their files (backup) or prepared their directories (restore).
    pub snapshot_finished: u64,
    /// When the upload (backup) or download (restore) finished.
    pub transfer_finished: u64,
    /// When the job finished or was cancelled.
    pub finished: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BackupJob {
    pub id: JobId,
    /// The snapshot's label, shown as SnapshotName.
    pub label: String,
    pub db: DbId,
    /// The database's name when the job was submitted.
    pub db_name: String,
    pub repository: RepositoryId,
    /// The repository's name when the job was submitted.
    pub repository_name: String,
    /// The requested objects, each with its partitions if any were listed. Shown as BackupObjs.
    pub objects: Vec<(String, Vec<String>)>,
    /// The snapshot's timestamp, such as `2022-04-08-15-52-29`: the creation time in UTC by the leader's clock.
    pub timestamp: String,
    pub timeout_s: u64,
    /// Random hex prefix of the id of every pack that this job writes.
    pub pack_prefix: String,
    /// The schedule that started the job, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<ScheduledRun>,
    /// The selected tables and partitions as of submission, with the versions to back up. Cleared when the job ends.
    pub tables: Vec<Table>,
    /// The selected views as of submission.
    #[serde(default)]
    pub views: Vec<View>,
    pub state: BackupState,
    pub times: JobTimes,
    /// Total size of the backed-up files, as far as known.
    pub bytes: u64,
    pub files: u64,
    pub rows: u64,
    /// Why the job was cancelled.
    pub error: Option<JobError>,
    /// Whether the job's files have been removed from the backends and, if it was cancelled, from the repository.
    pub cleaned: bool,
    /// `content = metadata_only`: the job backs up table definitions without rows.
    #[serde(default)]
    pub metadata_only: bool,
    /// `type = incremental`: the job reuses blobs of earlier snapshots.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub incremental: bool,
    /// Whether ON or EXCLUDE left out part of the database.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// The database's properties as of submission.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub db_properties: BTreeMap<String, String>,
    /// The part of `bytes` that earlier backups uploaded. Set when the upload is complete.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub reused: u64,
    /// Messages about anything that the backup skipped.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// For a cancelled job, the state of the follow-up sweep of its repository.
    #[serde(default)]
    pub sweep: Sweep,
    /// Milliseconds of the timeout used so far. Each leader measures its share with its own clock and adds it.
    #[serde(default)]
    pub used_ms: u64,
}

/// A second cleanup of a cancelled backup's repository. Objects can remain or appear after the first: the storage may
/// finish an upload late, an unreachable backend may keep writing, or permissions may have been missing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sweep {
    /// No sweep is scheduled.
    #[default]
    No,
    /// A sweep is due at this time, in Unix milliseconds.
    At(u64),
    /// The sweep is complete and no objects can remain.
    Over,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl BackupJob {
    /// The partitions whose files the job backs up: those with at least one load, and none under `metadata_only`.
    pub fn loaded_partitions(&self) -> impl Iterator<Item = (&Table, &Partition)> {
        let tables = self.tables.iter().filter(|_| !self.metadata_only);
        let all = tables.flat_map(|table| table.partitions.values().map(move |partition| (table, partition)));
        all.filter(|(_, partition)| partition.visible_version > FIRST_VERSION)
    }

    /// Bytes that the job's finished upload tasks sent.
    pub fn new_bytes(&self) -> u64 {
        self.uploaded(self.bytes, |part| part.data_bytes).saturating_sub(self.reused_bytes())
    }

    /// Bytes that the job's finished upload tasks reused from the repository.
    pub fn reused_bytes(&self) -> u64 {
        self.uploaded(self.reused, |part| part.reused_bytes)
    }

    fn uploaded(&self, total: u64, of_part: impl Fn(&ManifestPart) -> u64) -> u64 {
        match &self.state {
            BackupState::Uploading { parts } => parts.values().filter_map(|part| part.done.as_ref()).map(of_part).sum(),
            BackupState::SaveMeta { .. } | BackupState::UploadInfo { .. } | BackupState::Finished => total,
            BackupState::Pending
            | BackupState::Snapshoting
            | BackupState::UploadSnapshot { .. }
            | BackupState::Cancelled => 0,
        }
    }

    /// Whether no cleanup or sweep remains, so that the record is needed only as history.
    pub fn is_done(&self) -> bool {
        self.cleaned && !matches!(self.sweep, Sweep::At(_))
    }

    /// Whether the job may still write to or delete from its repository. False once it is FINISHED, even before
    /// cleanup.
    pub fn works_in_repository(&self) -> bool {
        !self.cleaned && self.state != BackupState::Finished
    }
}

/// The states of a backup job, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupState {
    /// The job is accepted, and the partition versions to back up are fixed.
    Pending,
    /// Backends hard-link the tablets' files.
    Snapshoting,
    /// Every tablet is hard-linked, and the backend that holds its links is recorded.
    UploadSnapshot {
        /// Tablets by backend.
        holders: Vec<(BackendId, Vec<TabletId>)>,
    },
    /// Upload tasks run.
    Uploading {
        /// The upload tasks by number. Each task writes the manifest part with the same number.
        parts: BTreeMap<u32, UploadPart>,
    },
    /// All data is uploaded; `__meta` is being written.
    SaveMeta {
        /// Finished manifest parts.
        manifests: Vec<ManifestPart>,
    },
    /// `__meta` is uploaded; `__info`, the commit point, is being written.
    UploadInfo {
        /// Finished manifest parts.
        manifests: Vec<ManifestPart>,
        /// File name of `__meta`.
        meta: String,
    },
    /// The snapshot is committed in the repository.
    Finished,
    /// Failed or cancelled, see `error`.
    Cancelled,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadPart {
    pub backend: BackendId,
    pub tablets: Vec<TabletId>,
    /// The resulting manifest part, set when the task has finished.
    pub done: Option<ManifestPart>,
}

/// A manifest part in the repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestPart {
    pub name: String,
    /// Size of the manifest part itself.
    pub bytes: u64,
    pub tablets: u64,
    /// Total size of the blobs that the part lists.
    pub data_bytes: u64,
    /// The part of `data_bytes` that earlier backups uploaded.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub reused_bytes: u64,
    #[serde(default)]
    pub files: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RestoreJob {
    pub id: JobId,
    /// Label of the snapshot.
    pub label: String,
    /// The snapshot's timestamp (`backup_timestamp`).
    pub timestamp: String,
    pub db: DbId,
    /// The database's name when the job was submitted.
    pub db_name: String,
    pub repository: RepositoryId,
    /// The repository's name when the job was submitted.
    pub repository_name: String,
    /// The RestoreObjs column of SHOW RESTORE, as JSON text.
    pub objects: String,
    /// The statement's properties.
    pub properties: BTreeMap<String, String>,
    pub timeout_s: u64,
    /// The tables to restore, with their new ids and placements. Cleared when the job ends.
    pub targets: Vec<RestoreTarget>,
    /// The views to restore, with their new ids.
    #[serde(default)]
    pub views: Vec<RestoreView>,
    /// File names of the snapshot's manifest parts.
    pub manifests: Vec<String>,
    pub state: RestoreState,
    pub times: JobTimes,
    /// Bytes to restore, counting every replica.
    pub bytes: u64,
    /// Files to restore, counting every replica.
    pub files: u64,
    /// The bytes planned for each backend at submission. Empty if tablet sizes were unknown, in which case `bytes` and
    /// `files` are estimates.
    #[serde(default)]
    pub shares: Vec<(BackendId, u64)>,
    /// Why the job was cancelled.
    pub error: Option<JobError>,
    /// Whether the job's files have been removed from the backends.
    pub cleaned: bool,
    #[serde(default)]
    pub options: RestoreOptions,
    /// Replicas reassigned to other backends, in order. `targets` keeps the original placement.
    #[serde(default)]
    pub moves: Vec<ReplicaMove>,
    /// Number of times a download was repeated because a backend had lost its files.
    #[serde(default)]
    pub repeats: u32,
    /// Messages about differences between the snapshot and the restored objects.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Milliseconds of the timeout used so far; see [`BackupJob::used_ms`].
    #[serde(default)]
    pub used_ms: u64,
    /// Where the bytes of each finished download task came from. Summed into one entry when the job ends.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub restored: BTreeMap<u32, RestoredBytes>,
    /// The tables that the job replaced or dropped under `purge_replaced`. The job keeps their tablets until running
    /// queries have had time to end.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub purged: Vec<Table>,
}

/// Restored bytes by source, over all replicas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredBytes {
    /// Read from the repository.
    pub downloaded: u64,
    /// Copied from another replica.
    pub peer_copied: u64,
    /// Taken from files that the backend already had.
    pub reused: u64,
}

impl std::iter::Sum for RestoredBytes {
    fn sum<I: Iterator<Item = RestoredBytes>>(all: I) -> RestoredBytes {
        all.fold(RestoredBytes::default(), |sum, one| RestoredBytes {
            downloaded: sum.downloaded.saturating_add(one.downloaded),
            peer_copied: sum.peer_copied.saturating_add(one.peer_copied),
            reused: sum.reused.saturating_add(one.reused),
        })
    }
}

/// How the replicas of a restore get their files. Cleared when the job ends.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferPlan {
    /// For each target tablet in order, the index of the replica that downloads from the repository. Empty if the
    /// manifests were not read at submission.
    pub readers: Vec<u32>,
    /// For each snapshot partition, the local partitions that may have its files, best first. A partition is identified
    /// by its first tablet id; a local partition's tablet ids are consecutive.
    pub donors: BTreeMap<TabletId, Vec<TabletId>>,
    /// The snapshot's pack id prefix, used to find the snapshot in the database's backup history.
    pub pack_prefix: String,
    /// A hash of the id of the cluster that took the snapshot.
    pub source_cluster: u64,
}

impl TransferPlan {
    /// A key that identifies the snapshot's tablet `source` across clusters. Backends report it for the replicas
    /// restored from that tablet, so that a later restore can reuse their files.
    pub fn source_key(&self, source: TabletId) -> u64 {
        self.source_cluster ^ source.0
    }
}

/// The RESTORE options that take effect after submission.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOptions {
    /// `allow_load`: overwritten tables accept loads until COMMIT. Rows loaded into overwritten partitions are lost.
    #[serde(default)]
    pub allow_load: bool,
    /// `clean_partitions`: drop the existing partitions of restored tables that the job does not restore.
    #[serde(default)]
    pub clean_partitions: bool,
    /// `clean_tables`: the tables to drop when the restore commits, chosen at submission.
    #[serde(default)]
    pub drop_tables: Vec<TableId>,
    /// Whether replaced and dropped objects go to the recycle bin.
    #[serde(default)]
    pub recycle: bool,
    /// `clean_tables`: the views to drop when the restore commits.
    #[serde(default)]
    pub drop_views: Vec<TableId>,
    /// Whether loads into the tables and partitions that the restore removes are refused from COMMIT on, so that all
    /// removed objects, including views, can go to the recycle bin. False in jobs of earlier releases.
    #[serde(default)]
    pub settles: bool,
    /// Periods to add to `reserved_history_periods` of existing tables when the restore commits, so that dynamic
    /// partitioning does not drop the restored partitions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reserves: Vec<(TableId, String)>,
    /// `mirror`: the restore removes every existing table and view of the database, whatever its name or kind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mirror: bool,
    /// `purge_replaced`: replaced and dropped objects are erased permanently.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub purge: bool,
    /// The transfer plan. Without one, as before feature version 8, every replica downloads all its files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer: Option<TransferPlan>,
}

impl RestoreOptions {
    /// Whether these options need feature version [`STANDBY`](crate::feature_version::STANDBY).
    pub fn needs_standby_rules(&self) -> bool {
        self.mirror || self.purge || self.transfer.is_some()
    }
}

/// The reassignment of replicas from a backend that was lost during a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaMove {
    /// The lost backend.
    pub from: BackendId,
    /// The new backend for each tablet. A tablet that is not listed keeps only its remaining replicas.
    pub to: Vec<(TabletId, BackendId)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreView {
    pub view: View,
    /// Whether the restored view replaces an existing view of the same name.
    #[serde(default)]
    pub replaces: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RestoreTarget {
    /// The table to create. When `into` is set, only its partitions are used.
    pub table: Table,
    /// The existing table that receives the partitions, replacing those of the same name; `None` for a new table.
    pub into: Option<TableId>,
    /// Pairs of a new tablet and its source tablet in the snapshot.
    pub sources: Vec<(TabletId, TabletId)>,
    /// `atomic_restore`: the existing table that the new one replaces entirely. Never set together with `into`.
    #[serde(default)]
    pub replaces: Option<TableId>,
}

impl RestoreTarget {
    /// Whether the target creates a table under an unused name.
    pub fn is_new(&self) -> bool {
        self.into.is_none() && self.replaces.is_none()
    }

    /// Whether the target modifies or replaces `table`.
    pub fn changes(&self, table: TableId) -> bool {
        self.into == Some(table) || self.replaces == Some(table)
    }
}

impl RestoreJob {
    /// Whether committing this restore overwrites or drops `partition`, alone or with its table.
    pub fn removes_partition(&self, table: TableId, partition: &Partition) -> bool {
        let taken = |target: &RestoreTarget| {
            let mut restored = target.table.partitions.values();
            target.replaces == Some(table)
                || (target.into == Some(table)
                    && (self.options.clean_partitions
                        || restored.any(|restored| restored.name.eq_ignore_ascii_case(&partition.name))))
        };
        self.options.drop_tables.contains(&table) || self.targets.iter().any(taken)
    }

    /// Whether the job currently blocks loads into a partition that it will overwrite or drop: throughout when
    /// restoring into an existing table without `allow_load`, and during COMMIT if `options.settles` is set.
    pub fn keeps_loads_out(&self, table: TableId, partition: &Partition) -> bool {
        let closing = self.options.settles && self.state == RestoreState::Commit;
        let overwrites = || !self.options.allow_load && self.targets.iter().any(|target| target.into == Some(table));
        !self.state.is_over() && (closing || overwrites()) && self.removes_partition(table, partition)
    }

    /// Each tablet that the job creates, after its source in the snapshot and its partition.
    pub fn restored_tablets(&self) -> impl Iterator<Item = (TabletId, &Partition, &Tablet)> {
        self.targets.iter().flat_map(|target| {
            target
                .table
                .tablets()
                .zip(&target.sources)
                .map(|((partition, tablet), (_, source))| (*source, partition, tablet))
        })
    }

    /// The backends that hold `tablet` after applying `moves`.
    pub fn replicas(&self, tablet: &Tablet) -> Vec<BackendId> {
        let mut replicas = tablet.replicas.clone();
        for moved in &self.moves {
            let Some(at) = replicas.iter().position(|backend| *backend == moved.from) else { continue };
            match moved.to.binary_search_by_key(&tablet.id, |(tablet, _)| *tablet) {
                Ok(found) => replicas[at] = moved.to[found].1,
                Err(_) => drop(replicas.remove(at)),
            }
        }
        replicas
    }
}

/// The states of a restore job, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreState {
    /// Accepted and planned.
    Pending,
    /// Backends check space and make directories.
    Snapshoting,
    /// The backends are prepared; the download tasks have yet to be sent.
    Download,
    Downloading {
        /// Numbers of the finished download tasks. The tasks are derived from the job record, so numbers are stable.
        done: Vec<u32>,
    },
    /// All replicas are complete in the job's directories; backends move them into place.
    Commit,
    /// One log entry has put the restored objects into the catalog; backends drop the replaced tablets.
    Committing,
    Finished,
    /// Failed or cancelled, see `error`.
    Cancelled,
}

impl BackupState {
    /// The state as SHOW BACKUP prints it.
    pub fn name(&self) -> &'static str {
        match self {
            BackupState::Pending => "PENDING",
            BackupState::Snapshoting => "SNAPSHOTING",
            BackupState::UploadSnapshot { .. } => "UPLOAD_SNAPSHOT",
            BackupState::Uploading { .. } => "UPLOADING",
            BackupState::SaveMeta { .. } => "SAVE_META",
            BackupState::UploadInfo { .. } => "UPLOAD_INFO",
            BackupState::Finished => "FINISHED",
            BackupState::Cancelled => "CANCELLED",
        }
    }

    /// Position in the order of states.
    pub fn step(&self) -> u8 {
        match self {
            BackupState::Pending => 0,
            BackupState::Snapshoting => 1,
            BackupState::UploadSnapshot { .. } => 2,
            BackupState::Uploading { .. } => 3,
            BackupState::SaveMeta { .. } => 4,
            BackupState::UploadInfo { .. } => 5,
            BackupState::Finished => 6,
            BackupState::Cancelled => 7,
        }
    }

    pub fn is_over(&self) -> bool {
        matches!(self, BackupState::Finished | BackupState::Cancelled)
    }
}

impl RestoreState {
    /// The state as SHOW RESTORE prints it.
    pub fn name(&self) -> &'static str {
        match self {
            RestoreState::Pending => "PENDING",
            RestoreState::Snapshoting => "SNAPSHOTING",
            RestoreState::Download => "DOWNLOAD",
            RestoreState::Downloading { .. } => "DOWNLOADING",
            RestoreState::Commit => "COMMIT",
            RestoreState::Committing => "COMMITTING",
            RestoreState::Finished => "FINISHED",
            RestoreState::Cancelled => "CANCELLED",
        }
    }

    /// Position in the order of states.
    pub fn step(&self) -> u8 {
        match self {
            RestoreState::Pending => 0,
            RestoreState::Snapshoting => 1,
            RestoreState::Download => 2,
            RestoreState::Downloading { .. } => 3,
            RestoreState::Commit => 4,
            RestoreState::Committing => 5,
            RestoreState::Finished => 6,
            RestoreState::Cancelled => 7,
        }
    }

    pub fn is_over(&self) -> bool {
        matches!(self, RestoreState::Finished | RestoreState::Cancelled)
    }
}

/// Links a job and its snapshot to a schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduledRun {
    pub id: String,
    pub name: String,
    /// Increases with each job of the schedule, even when the clock goes back.
    pub sequence: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_have_the_documented_names_and_order() {
        let backup = [
            BackupState::Pending,
            BackupState::Snapshoting,
            BackupState::UploadSnapshot { holders: Vec::new() },
            BackupState::Uploading { parts: BTreeMap::new() },
            BackupState::SaveMeta { manifests: Vec::new() },
            BackupState::UploadInfo { manifests: Vec::new(), meta: String::new() },
            BackupState::Finished,
            BackupState::Cancelled,
        ];
        let names: Vec<&str> = backup.iter().map(BackupState::name).collect();
        let known = "PENDING SNAPSHOTING UPLOAD_SNAPSHOT UPLOADING SAVE_META UPLOAD_INFO FINISHED CANCELLED";
        assert_eq!(names.join(" "), known);
        assert!(backup.iter().enumerate().all(|(at, state)| usize::from(state.step()) == at));
        let restore = [
            RestoreState::Pending,
            RestoreState::Snapshoting,
            RestoreState::Download,
            RestoreState::Downloading { done: Vec::new() },
            RestoreState::Commit,
            RestoreState::Committing,
            RestoreState::Finished,
            RestoreState::Cancelled,
        ];
        let names: Vec<&str> = restore.iter().map(RestoreState::name).collect();
        assert_eq!(names.join(" "), "PENDING SNAPSHOTING DOWNLOAD DOWNLOADING COMMIT COMMITTING FINISHED CANCELLED");
        assert!(restore.iter().enumerate().all(|(at, state)| usize::from(state.step()) == at));
    }
}
