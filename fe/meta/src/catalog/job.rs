//! Backup and restore job records: what is replicated of a job.
//!
//! A record never holds file lists: those are in the manifests of the repository. Each state is a Raft entry of its own,
//! so that operators see the states they know in order, and a new leader re-issues the actions of the current one.

use crate::catalog::table::{FIRST_VERSION, Partition, Table, Tablet};
use crate::catalog::view::View;
use coffer_proto::ids::{BackendId, DbId, JobId, RepositoryId, TableId, TabletId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How a job failed or ended: kind name and text; the first cause stays.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobError {
    /// `coffer_stdx::ErrorKind` name.
    pub kind: String,
    /// Sentence.
    pub message: String,
}

/// When things happened, milliseconds; 0 = not yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobTimes {
    /// Submitted.
    pub created: u64,
    /// Restore: metadata read and planned.
    pub meta_prepared: u64,
    /// All snapshots made (backup) or all backends prepared (restore).
    pub snapshot_finished: u64,
    /// All uploaded (backup) or downloaded (restore).
    pub transfer_finished: u64,
    /// Ended, either way.
    pub finished: u64,
}

/// BACKUP.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BackupJob {
    /// Id.
    pub id: JobId,
    /// SnapshotName.
    pub label: String,
    /// Database.
    pub db: DbId,
    /// Its name at submit.
    pub db_name: String,
    /// Repository.
    pub repository: RepositoryId,
    /// Its name at submit.
    pub repository_name: String,
    /// Names as asked for, with partitions when given: SHOW's BackupObjs.
    pub objects: Vec<(String, Vec<String>)>,
    /// `2022-04-08-15-52-29`, from the create time, UTC of the leader.
    pub timestamp: String,
    /// Seconds.
    pub timeout_s: u64,
    /// Random hex that starts the id of every pack of this job.
    pub pack_prefix: String,
    /// The schedule that started the job, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<ScheduledRun>,
    /// Tables (with only the partitions of the job) as they were at the cut: versions pinned here. Emptied at the end.
    pub tables: Vec<Table>,
    /// Views as they were at the cut.
    #[serde(default)]
    pub views: Vec<View>,
    /// State.
    pub state: BackupState,
    /// Times.
    pub times: JobTimes,
    /// Totals known so far.
    pub bytes: u64,
    /// Files in the snapshots.
    pub files: u64,
    /// Rows in the snapshots.
    pub rows: u64,
    /// Why it was cancelled.
    pub error: Option<JobError>,
    /// Whether everything it owned on backends and, if cancelled, in the repository is gone.
    pub cleaned: bool,
    /// `content = metadata_only`: tables without their rows.
    #[serde(default)]
    pub metadata_only: bool,
    /// `type = incremental`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub incremental: bool,
    /// Whether ON or EXCLUDE left out part of the database.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// The database's properties at the cut.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub db_properties: BTreeMap<String, String>,
    /// The share of `bytes` that earlier backups uploaded. Set when the upload is complete.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub reused: u64,
    /// What was left out, in words.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Of a cancelled job: whether its repository is looked through again.
    #[serde(default)]
    pub sweep: Sweep,
    /// How much of its timeout it used up, as far as its leaders wrote that down, each by its own clock; milliseconds.
    #[serde(default)]
    pub used_ms: u64,
}

/// What a cancelled backup wrote may appear in its repository after the clean-up: a storage ends an upload late, a backend
/// that this cluster cannot reach goes on for a while, or rights were missing. So somebody looks again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sweep {
    /// Not planned.
    #[default]
    No,
    /// At this time, milliseconds since the epoch.
    At(u64),
    /// It was done, and nothing can be left.
    Over,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl BackupJob {
    /// The partitions whose files it backs up: those that ever took a load.
    pub fn loaded_partitions(&self) -> impl Iterator<Item = (&Table, &Partition)> {
        let tables = self.tables.iter().filter(|_| !self.metadata_only);
        let all = tables.flat_map(|table| table.partitions.values().map(move |partition| (table, partition)));
        all.filter(|(_, partition)| partition.visible_version > FIRST_VERSION)
    }

    /// Bytes that its finished upload tasks sent.
    pub fn new_bytes(&self) -> u64 {
        self.uploaded(self.bytes, |part| part.data_bytes).saturating_sub(self.reused_bytes())
    }

    /// Bytes that its finished upload tasks found in the repository.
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

    /// Whether only the history needs its record.
    pub fn is_done(&self) -> bool {
        self.cleaned && !matches!(self.sweep, Sweep::At(_))
    }

    /// Whether it writes to its repository, or removes what it wrote: a finished job does not, even before it is cleaned up.
    pub fn works_in_repository(&self) -> bool {
        !self.cleaned && self.state != BackupState::Finished
    }
}

/// The states operators poll, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupState {
    /// Accepted, versions pinned.
    Pending,
    /// Backends hard-link.
    Snapshoting,
    /// All snapshots exist; which backend holds which tablet's is decided and recorded.
    UploadSnapshot {
        /// Tablets by backend.
        holders: Vec<(BackendId, Vec<TabletId>)>,
    },
    /// Upload tasks run.
    Uploading {
        /// Task number to work; numbers are those of the manifest parts.
        parts: BTreeMap<u32, UploadPart>,
    },
    /// All data is up; `__meta` is being written.
    SaveMeta {
        /// Finished manifest parts.
        manifests: Vec<ManifestPart>,
    },
    /// `__meta` is up; `__info`, the commit, is being written.
    UploadInfo {
        /// Finished manifest parts.
        manifests: Vec<ManifestPart>,
        /// File name of `__meta`.
        meta: String,
    },
    /// The snapshot exists.
    Finished,
    /// Failed or cancelled, see `error`.
    Cancelled,
}

/// One upload task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadPart {
    /// Who uploads.
    pub backend: BackendId,
    /// Which tablets.
    pub tablets: Vec<TabletId>,
    /// Set when done.
    pub done: Option<ManifestPart>,
}

/// A manifest part in the repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestPart {
    /// File name.
    pub name: String,
    /// Its size.
    pub bytes: u64,
    /// Tablets in it.
    pub tablets: u64,
    /// Bytes of the blobs it lists.
    pub data_bytes: u64,
    /// The share of them that earlier backups uploaded.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub reused_bytes: u64,
    /// Files it lists.
    #[serde(default)]
    pub files: u64,
}

/// RESTORE.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RestoreJob {
    /// Id.
    pub id: JobId,
    /// Label of the snapshot.
    pub label: String,
    /// backup_timestamp.
    pub timestamp: String,
    /// Target database.
    pub db: DbId,
    /// Its name at submit.
    pub db_name: String,
    /// Repository.
    pub repository: RepositoryId,
    /// Its name at submit.
    pub repository_name: String,
    /// RestoreObjs, as JSON text for SHOW.
    pub objects: String,
    /// Properties as given.
    pub properties: BTreeMap<String, String>,
    /// Seconds.
    pub timeout_s: u64,
    /// What will be there after the commit, with new ids and placements. Emptied at the end.
    pub targets: Vec<RestoreTarget>,
    /// Views that will be there after the commit, with new ids.
    #[serde(default)]
    pub views: Vec<RestoreView>,
    /// Manifest parts of the snapshot: file names.
    pub manifests: Vec<String>,
    /// State.
    pub state: RestoreState,
    /// Times.
    pub times: JobTimes,
    /// Bytes of what is restored, times replicas.
    pub bytes: u64,
    /// Files, likewise.
    pub files: u64,
    /// The bytes of those that each backend gets, as planned at submit; empty when the sizes of tablets were not known, and
    /// `bytes` and `files` are estimates.
    #[serde(default)]
    pub shares: Vec<(BackendId, u64)>,
    /// Why it was cancelled.
    pub error: Option<JobError>,
    /// Whether everything it owned on backends is gone.
    pub cleaned: bool,
    /// What the statement asked for beyond the targets.
    #[serde(default)]
    pub options: RestoreOptions,
    /// Replicas that other backends took over, in order; `targets` keep the first placement.
    #[serde(default)]
    pub moves: Vec<ReplicaMove>,
    /// How often something was downloaded again because a backend had lost it.
    #[serde(default)]
    pub repeats: u32,
    /// What will not be as in the snapshot, in words.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// As of a backup.
    #[serde(default)]
    pub used_ms: u64,
    /// Where the bytes of each finished download task came from. Summed into one entry at the end.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub restored: BTreeMap<u32, RestoredBytes>,
    /// `purge_replaced`: what the switch removed. The job claims these tablets until running queries have had time to end.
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
    /// Already on the backend.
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

/// How the replicas of a restore get their files. Emptied at the end.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferPlan {
    /// For each tablet of the targets in order, the position of the replica that reads the repository. Empty if the
    /// manifests were not read at submit.
    pub readers: Vec<u32>,
    /// Local partitions that may have files of a snapshot's partition, best first. A partition is named by its first tablet;
    /// the ids of a local one are consecutive.
    pub donors: BTreeMap<TabletId, Vec<TabletId>>,
    /// Identifies the snapshot in the backup history.
    pub pack_prefix: String,
    /// A hash of the id of the cluster that took the snapshot.
    pub source_cluster: u64,
}

impl TransferPlan {
    /// What backends report for replicas restored from this tablet of the snapshot, so that a later restore finds them.
    pub fn source_key(&self, source: TabletId) -> u64 {
        self.source_cluster ^ source.0
    }
}

/// Switches of RESTORE that act after the submit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOptions {
    /// `allow_load`: tables that are overwritten take loads until COMMIT; what goes into overwritten partitions is lost.
    #[serde(default)]
    pub allow_load: bool,
    /// `clean_partitions`: partitions of restored tables that are not restored are dropped with the switch.
    #[serde(default)]
    pub clean_partitions: bool,
    /// `clean_tables`: tables that are dropped with the switch, as the database was at submit.
    #[serde(default)]
    pub drop_tables: Vec<TableId>,
    /// What is replaced or dropped goes to the recycle bin.
    #[serde(default)]
    pub recycle: bool,
    /// `clean_tables`: views that are dropped with the switch.
    #[serde(default)]
    pub drop_views: Vec<TableId>,
    /// From COMMIT on nothing is loaded into what the switch takes away, so that all of it can go to the recycle bin, views
    /// too. Jobs of earlier versions do without.
    #[serde(default)]
    pub settles: bool,
    /// Tables that are there, and the periods that they reserve from the switch on: their dynamic partitions would drop what
    /// was just restored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reserves: Vec<(TableId, String)>,
    /// `mirror`: the switch removes every table and view of the database, whatever its name or kind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mirror: bool,
    /// `purge_replaced`: what is replaced or dropped is erased.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub purge: bool,
    /// Without it, as before metadata rules 8, every replica downloads all its files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer: Option<TransferPlan>,
}

impl RestoreOptions {
    /// Whether the job needs [`STANDBY`](crate::feature_version::STANDBY).
    pub fn needs_standby_rules(&self) -> bool {
        self.mirror || self.purge || self.transfer.is_some()
    }
}

/// A backend was lost during a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaMove {
    /// Who was to hold replicas.
    pub from: BackendId,
    /// Who holds which instead; a tablet that is not named does with the replicas it has left.
    pub to: Vec<(TabletId, BackendId)>,
}

/// One view of a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreView {
    /// The new view.
    pub view: View,
    /// Whether one of its name gives way.
    #[serde(default)]
    pub replaces: bool,
}

/// One table of a restore.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RestoreTarget {
    /// The new table (name and all), or, when `into` is set, only its partitions count.
    pub table: Table,
    /// Existing table that takes the partitions (those of the same name are replaced), or `None`: a new table.
    pub into: Option<TableId>,
    /// New tablet to tablet in the snapshot.
    pub sources: Vec<(TabletId, TabletId)>,
    /// `atomic_restore`: the existing table whose place the new one takes as a whole; `into` is not set then.
    #[serde(default)]
    pub replaces: Option<TableId>,
}

impl RestoreTarget {
    /// Whether it brings a table of a name that is not there.
    pub fn is_new(&self) -> bool {
        self.into.is_none() && self.replaces.is_none()
    }

    /// Whether it changes this table or takes its place.
    pub fn changes(&self, table: TableId) -> bool {
        self.into == Some(table) || self.replaces == Some(table)
    }
}

impl RestoreJob {
    /// Whether the switch takes a partition away: it is overwritten or dropped, alone or with its table.
    pub fn takes(&self, table: TableId, partition: &Partition) -> bool {
        let taken = |target: &RestoreTarget| {
            let mut restored = target.table.partitions.values();
            target.replaces == Some(table)
                || (target.into == Some(table)
                    && (self.options.clean_partitions
                        || restored.any(|restored| restored.name.eq_ignore_ascii_case(&partition.name))))
        };
        self.options.drop_tables.contains(&table) || self.targets.iter().any(taken)
    }

    /// Whether loads into a partition are refused now: all the time where it is overwritten and `allow_load` is not set, and
    /// in COMMIT wherever the switch takes it away.
    pub fn keeps_loads_out(&self, table: TableId, partition: &Partition) -> bool {
        let closing = self.options.settles && self.state == RestoreState::Commit;
        let overwrites = || !self.options.allow_load && self.targets.iter().any(|target| target.into == Some(table));
        !self.state.is_over() && (closing || overwrites()) && self.takes(table, partition)
    }

    /// The backends that hold a tablet after all moves.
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

/// The states operators poll, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreState {
    /// Accepted and planned.
    Pending,
    /// Backends check space and make directories.
    Snapshoting,
    /// Ready to send downloads.
    Download,
    /// Backends download; the tasks that are done.
    Downloading {
        /// Numbers of finished tasks; the plan is a pure function of the record.
        done: Vec<u32>,
    },
    /// All replicas are complete below the job's directories; backends move them into place.
    Commit,
    /// The catalog switched in one entry; backends drop what was replaced.
    Committing,
    /// Restored.
    Finished,
    /// Failed or cancelled, see `error`.
    Cancelled,
}

impl BackupState {
    /// The name operators poll.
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

    /// Whether nothing more will happen.
    pub fn is_over(&self) -> bool {
        matches!(self, BackupState::Finished | BackupState::Cancelled)
    }
}

impl RestoreState {
    /// The name operators poll.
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

    /// Whether nothing more will happen.
    pub fn is_over(&self) -> bool {
        matches!(self, RestoreState::Finished | RestoreState::Cancelled)
    }
}

/// Links a job and its snapshot to a schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduledRun {
    /// The schedule's id.
    pub id: String,
    /// The schedule's name.
    pub name: String,
    /// Increases with each job of the schedule, even when the clock goes back.
    pub sequence: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_have_the_names_operators_know_in_order() {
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
