//! All commands that change the replicated state. The leader fills in times. `apply` allocates ids from
//! [`State::next_id`](crate::state::State::next_id), in an order that depends only on the command.

pub mod write;

use crate::account::User;
use crate::catalog::broker_load::BrokerLoadJob;
use crate::catalog::cluster::Access;
use crate::catalog::history::Author;
use crate::catalog::job::{BackupState, JobError, ManifestPart, RestoreOptions, RestoreTarget, RestoreView, Sweep};
use crate::catalog::job_condition::ConditionChange;
use crate::catalog::rate::{RateChange, RateLimits};
use crate::catalog::schedule::{ScheduleSpec, Timing};
use crate::catalog::table::Partitioning;
use crate::definition::Definition;
use coffer_proto::ids::{BackendId, DbId, JobId, PartitionId, RepositoryId, TableId, TabletId, TransactionId};
use coffer_stdx::{Error, ErrorKind};
use coffer_table::Schema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

mod account;
mod archive;
mod backup_log;
mod copy;
mod evidence;
mod extension;
mod history;
mod long_jobs;
mod lost_tablets;
mod migration;
mod note;
mod notification;
mod protection;
mod recovery;
mod standby;
mod weight;

pub use crate::compat::in_command::*;
pub use crate::definition::{NewPartition, Placement};
pub use account::AccountChange;
pub use archive::ArchiveStep;
pub use backup_log::LogChange;
pub use copy::{ArchiveCopyStep, CopyEnd};
pub use evidence::EvidenceChange;
pub use extension::Extension;
pub use history::UndoChange;
pub use long_jobs::JobChange;
pub use lost_tablets::{LostChange, SetAsideChange};
pub use migration::MigrationChange;
pub use note::Note;
pub use notification::NotificationChange;
pub use protection::{GlobalRestore, RestoredSchedule, VerifyChange};
pub use recovery::{LedgerChange, RollForward, Settlement};

/// A change to the replicated state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// The first entry of a new cluster. Sets the cluster id and creates the users root and admin.
    Bootstrap {
        cluster_id: String,
    },
    /// Activates a [feature version](crate::feature_version) that all frontends support.
    UseRules {
        rules: u32,
    },
    /// Records the result of reconciling backends' replicas after a metadata recovery.
    Settle(Settlement),
    CreateDatabase {
        name: String,
    },
    /// Refused (Conflict) while a job runs in the database.
    DropDatabase {
        db: DbId,
    },
    CreateTable(NewTable),
    /// Drops a table. A running backup can still read it, because backends keep the tablets that a job needs.
    DropTable {
        db: DbId,
        table: TableId,
    },
    /// Give partitions new, empty tablets.
    Truncate {
        db: DbId,
        table: TableId,
        partitions: Vec<(PartitionId, Placement)>,
        now_ms: u64,
    },
    /// Merge into the table's properties; an empty value removes the key.
    SetProperties {
        db: DbId,
        table: TableId,
        properties: BTreeMap<String, String>,
    },
    AddBackends {
        addresses: Vec<(String, u16)>,
        now_ms: u64,
    },
    DropBackends {
        backends: Vec<BackendId>,
    },
    /// A step in decommissioning a backend or replacing its replicas.
    Drain(DrainChange),
    AddBrokers {
        name: String,
        addresses: Vec<String>,
    },
    /// An empty list drops the whole group.
    DropBrokers {
        name: String,
        addresses: Vec<String>,
    },
    /// Registers the first frontend of a cluster, at its own request.
    AdoptFrontend {
        id: u64,
        host: String,
        port: u16,
        now_ms: u64,
    },
    AddFrontends {
        addresses: Vec<(String, u16)>,
        observer: bool,
        now_ms: u64,
    },
    /// A process claims a frontend id. A repeated claim succeeds only with the same token.
    JoinFrontend {
        id: u64,
        token: String,
    },
    /// Refused (Conflict) if no follower would remain.
    DropFrontends {
        ids: Vec<u64>,
    },
    /// Wraps the command of a statement that may be retried. It is applied once, and retries get the same outcome.
    Once {
        request: String,
        now_ms: u64,
        command: Box<Command>,
    },
    CreateRepository(NewRepository),
    AlterRepository(AlteredRepository),
    /// Sets rate limits for brokers of a group. An empty address list means all its current brokers.
    AlterBrokers {
        name: String,
        addresses: Vec<String>,
        limits: RateChange,
    },
    /// Refused (Conflict) while a job uses the repository. Unless `leave` is set, also refused while a cancelled job's
    /// files are being deleted from it.
    DropRepository {
        repository: RepositoryId,
        #[serde(default)]
        leave: bool,
    },
    Account(AccountChange),
    SetUser {
        name: String,
        user: User,
    },
    BeginTransaction {
        label: String,
        db: DbId,
        table: TableId,
        now_ms: u64,
        deadline_ms: u64,
    },
    /// Commits a load. Each of `partitions` gets its next version; a load without partitions is VISIBLE at once. The
    /// transaction stores `tablets`, which received rows, and a new id as its `sequence`.
    CommitTransaction {
        transaction: TransactionId,
        partitions: Vec<PartitionId>,
        rows: u64,
        tablets: Vec<TabletId>,
        /// Backends excluded from the load.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        missed: Vec<BackendId>,
        now_ms: u64,
    },
    /// Phase one of a two-phase commit: stores the values that the commit will use. Idempotent.
    PrecommitTransaction {
        transaction: TransactionId,
        partitions: Vec<PartitionId>,
        rows: u64,
        tablets: Vec<TabletId>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        missed: Vec<BackendId>,
        now_ms: u64,
        /// The commit deadline.
        deadline_ms: u64,
    },
    /// Commits a DELETE: each partition gets a version that hides the matching older rows.
    CommitDelete {
        transaction: TransactionId,
        partitions: Vec<PartitionId>,
        predicate: coffer_table::Predicate,
        /// Fingerprint ([`coffer_table::Past::seen`]) of the schema that the predicate was written for.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seen: Option<(u32, u64)>,
        now_ms: u64,
    },
    Write(write::Write),
    MakeVisible {
        transaction: TransactionId,
        now_ms: u64,
    },
    AbortTransaction {
        transaction: TransactionId,
        reason: String,
        now_ms: u64,
    },
    /// Attaches a Broker Load job to its transaction, or updates the job's progress.
    DescribeBrokerLoad {
        transaction: TransactionId,
        job: Box<BrokerLoadJob>,
    },
    /// Removes the transactions that ended before `before_ms`.
    PurgeTransactions {
        before_ms: u64,
    },
    /// Creates a backup job and atomically pins the visible version of every selected partition.
    CreateBackup(NewBackup),
    /// Moves a backup to its next state. Refused (Conflict) unless `from` is the current state, so that a late or
    /// repeated proposal has no effect.
    AdvanceBackup {
        job: JobId,
        from: String,
        to: BackupState,
        counts: Option<Counts>,
        now_ms: u64,
        /// Warnings about skipped replicas. Those that the job already has are not added again.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        passed_over: Vec<String>,
    },
    UploadDone {
        job: JobId,
        part: u32,
        manifest: ManifestPart,
    },
    CreateRestore(NewRestore),
    AdvanceRestore {
        job: JobId,
        from: String,
        to: RestoreStep,
        now_ms: u64,
    },
    /// Reassigns a restore's replicas from the lost backend `from` to other backends. `to` is sorted by tablet.
    MoveReplicas {
        job: JobId,
        from: BackendId,
        to: Vec<(TabletId, BackendId)>,
    },
    DownloadDone {
        job: JobId,
        parts: Vec<u32>,
        /// Where the bytes of each task in `parts` came from. Only set if the job has a transfer plan.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        bytes: Vec<crate::catalog::job::RestoredBytes>,
    },
    /// Returns a restore from COMMIT to DOWNLOADING because downloaded tablets were lost, for example with a disk. Only
    /// the tasks in `done` remain finished.
    DownloadAgain {
        job: JobId,
        done: Vec<u32>,
    },
    /// Records how much of its timeout a job has used under all leaders. A value below the recorded one is ignored.
    JobTime {
        job: JobId,
        used_ms: u64,
    },
    /// Cancels an active job. Only the first cause is kept.
    CancelJob {
        job: JobId,
        error: JobError,
        now_ms: u64,
    },
    JobCleaned {
        job: JobId,
    },
    /// Schedules the follow-up sweep of a cancelled backup's repository.
    PlanSweep {
        job: JobId,
        sweep: Sweep,
    },
    /// Repeats a cancelled backup's cleanup, because its sweep is due or a backend with its files is back online.
    Sweep {
        job: JobId,
    },
    /// A change to the backup schedule with this id.
    Schedule {
        id: String,
        change: ScheduleChange,
        now_ms: u64,
    },
    Verify {
        change: VerifyChange,
        now_ms: u64,
    },
    RestoreGlobal {
        restore: Box<GlobalRestore>,
        now_ms: u64,
    },
    /// Stalls, pauses or resumes a backup or restore.
    JobCondition {
        job: JobId,
        change: ConditionChange,
    },
    Notification(NotificationChange),
    /// A change made by ALTER TABLE, RECOVER, view DDL or the recycle bin.
    Define(Definition),
    /// Several proposals batched into one log entry. They are applied in order, each with its own outcome.
    Group(Vec<Command>),
    Undo(UndoChange),
    /// Built by [`Extension::at`].
    Resilience {
        change: Box<Extension>,
        now_ms: u64,
    },
    /// Gives the journal the leader's time and the author of a command.
    Stamped {
        now_ms: u64,
        author: Author,
        command: Box<Command>,
    },
}

/// A change to a backup schedule. A `revision` or `ticket` must match the schedule's, so stale proposals are refused.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ScheduleChange {
    Create(Box<ScheduleSpec>),
    /// Properties are merged; an empty value removes the key.
    Alter {
        timing: Option<Timing>,
        properties: BTreeMap<String, String>,
    },
    /// Pauses the schedule and discards its queued runs.
    Pause,
    Resume,
    /// Queue a run of each database.
    Run,
    Drop,
    /// Move `cursor_ms` to the command's time and, with `fire`, queue a run for each database.
    Advance {
        revision: u64,
        fire: bool,
    },
    /// Claim a queued run and create its job.
    Start {
        ticket: u64,
        backup: Box<NewBackup>,
    },
    /// The global snapshot of a queued run was written.
    GlobalDone {
        ticket: u64,
        label: String,
        sequence: u64,
    },
    /// A queued run created no job. It stays queued if `retry` is set. Without `error`, there was nothing to back up.
    NotStarted {
        database: String,
        ticket: u64,
        error: Option<String>,
        retry: bool,
    },
    /// Retention ran after the backups with these ascending sequence numbers. It stays pending if `retry` is set.
    Retained {
        sequences: Vec<u64>,
        error: Option<String>,
        retry: bool,
    },
    Ledger(LedgerChange),
}

/// A step in decommissioning or replacing a backend: mark it, swap its replicas for copies one by one, and remove it
/// once nothing refers to it. Each step is a separate command, so a new leader can resume from the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrainChange {
    /// DECOMMISSION (`on`) or CANCEL DECOMMISSION. Refused if no backend would remain.
    Decommission {
        backends: Vec<BackendId>,
        /// True to decommission, false to cancel.
        on: bool,
    },
    /// Replaces replicas with their copies. Swaps that no longer apply are skipped.
    Swap {
        swaps: Vec<ReplicaSwap>,
        /// Whether to apply all swaps or none.
        together: bool,
    },
    /// Drops a decommissioning backend. Refused (Conflict) while anything still refers to it.
    Remove { backend: BackendId },
    /// Like `Swap`, but between two backends that stay, to even out their load. Also skips the swaps that
    /// [`State::may_balance`](crate::state::State::may_balance) does not allow.
    Balance { swaps: Vec<ReplicaSwap>, together: bool },
}

/// The replacement of a replica by a complete copy on another backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaSwap {
    pub table: TableId,
    pub partition: PartitionId,
    pub tablet: TabletId,
    /// The version that was copied: the visible one, or the last committed one if the replica is lost.
    pub version: u64,
    /// The backend that holds the replica. Equals `to` when the copy adds a replica to an under-replicated tablet.
    pub from: BackendId,
    /// The backend that holds the copy.
    pub to: BackendId,
    /// Whether the replica is lost: its backend was dropped, or has been unreachable for too long.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lost: bool,
}

impl ReplicaSwap {
    /// Whether the copy adds a replica rather than replacing one.
    pub fn adds(&self) -> bool {
        self.from == self.to
    }
}

/// A backup's totals, for SHOW.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub bytes: u64,
    pub files: u64,
    pub rows: u64,
    /// The part of `rows` that DELETEs are known to have removed.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub deleted_rows: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// CREATE TABLE after all checks that need no state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewTable {
    pub db: DbId,
    pub name: String,
    pub schema: Schema,
    pub partition_columns: Vec<String>,
    #[serde(default)]
    pub partitioning: Partitioning,
    pub bucket_columns: Vec<String>,
    pub properties: BTreeMap<String, String>,
    pub comment: String,
    pub partitions: Vec<NewPartition>,
    pub now_ms: u64,
}

/// CREATE REPOSITORY, after the storage was probed.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct NewRepository {
    pub name: String,
    pub remote_name: String,
    pub read_only: bool,
    pub access: Access,
    pub location: String,
    pub properties: BTreeMap<String, String>,
    pub now_ms: u64,
    #[serde(default)]
    pub limits: Option<RateLimits>,
}

/// ALTER REPOSITORY, after the storage was probed.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct AlteredRepository {
    pub repository: RepositoryId,
    /// Merged into the existing properties. An empty value removes one.
    pub properties: BTreeMap<String, String>,
    #[serde(default)]
    pub limits: RateChange,
}

/// Omits the properties, which contain secrets.
impl std::fmt::Debug for AlteredRepository {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AlteredRepository").field("repository", &self.repository).finish_non_exhaustive()
    }
}

/// Omits the properties, which contain secrets.
impl std::fmt::Debug for NewRepository {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewRepository").field("name", &self.name).finish_non_exhaustive()
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewBackup {
    pub db: DbId,
    pub label: String,
    pub repository: RepositoryId,
    /// The tables to back up, each with its partitions. An empty list, at either level, selects all.
    pub objects: Vec<(String, Vec<String>)>,
    pub timestamp: String,
    pub timeout_s: u64,
    pub pack_prefix: String,
    pub now_ms: u64,
    #[serde(default)]
    pub metadata_only: bool,
    /// `type = incremental`: the job reuses blobs of earlier snapshots.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub incremental: bool,
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// The parameters of a new RESTORE job. The targets carry placeholder ids: `apply` assigns new ids to tables,
/// partitions and tablets in order. In a target's `sources`, the first element of each pair is an index into its
/// tablets, which `apply` replaces with the new tablet id.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewRestore {
    pub db: DbId,
    pub label: String,
    pub timestamp: String,
    pub repository: RepositoryId,
    pub objects: String,
    pub properties: BTreeMap<String, String>,
    pub timeout_s: u64,
    #[serde(with = "crate::target_encoding")]
    pub targets: Vec<RestoreTarget>,
    #[serde(default)]
    pub views: Vec<RestoreView>,
    pub manifests: Vec<String>,
    pub bytes: u64,
    pub files: u64,
    #[serde(default)]
    pub shares: Vec<(BackendId, u64)>,
    pub now_ms: u64,
    #[serde(default)]
    pub options: RestoreOptions,
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// The next state of a restore. The step to `Committing` puts the restored objects into the catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStep {
    Snapshoting,
    Download,
    Downloading,
    Commit,
    Committing,
    Finished,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    Done,
    /// The command created an object with this id.
    Created(u64),
    /// The load was committed with these partition versions.
    Versions(Vec<(PartitionId, u64)>),
    /// One outcome for each command of a group.
    Group(Vec<Outcome>),
    /// The command was refused and changed nothing.
    Refused {
        kind: String,
        message: String,
        number: u16,
    },
}

impl Outcome {
    /// Converts a refusal into an error and returns any other outcome unchanged.
    pub fn into_result(self) -> Result<Outcome, Error> {
        match self {
            Outcome::Refused { kind, message, number } => {
                Err(Error::new(ErrorKind::from_name(&kind).unwrap_or(ErrorKind::Bug), message).numbered(number))
            }
            other => Ok(other),
        }
    }
}

impl From<Error> for Outcome {
    fn from(error: Error) -> Outcome {
        Outcome::Refused {
            kind: error.kind().name().to_owned(),
            message: error.message().to_owned(),
            number: error.number(),
        }
    }
}
