//! Every way the replicated state may change. Times are put in by the leader; ids are taken by `apply` from
//! [`State::next_id`](crate::state::State::next_id), in an order that depends only on the command.

#![allow(missing_docs, reason = "fields are named after the catalog objects they become")]

pub mod write;

use crate::account::User;
use crate::catalog::broker_load::BrokerLoadJob;
use crate::catalog::cluster::Access;
use crate::catalog::job::{BackupState, JobError, ManifestPart, RestoreOptions, RestoreTarget, RestoreView, Sweep};
use crate::catalog::rate::{RateChange, RateLimits};
use crate::catalog::schedule::{ScheduleSpec, Timing};
use crate::catalog::table::Partitioning;
use crate::definition::{DatabaseChange, Definition};
use coffer_proto::ids::{BackendId, DbId, JobId, PartitionId, RepositoryId, TableId, TabletId, TransactionId};
use coffer_stdx::{Error, ErrorKind};
use coffer_table::Schema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

mod account;
mod protection;
mod recovery;
mod standby;

pub use crate::definition::{NewPartition, Placement};
pub use account::AccountChange;
pub use protection::{GlobalRestore, RestoredSchedule, VerifyChange};
pub use recovery::{LedgerChange, RollForward, Settlement};

/// A change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// The first entry of a new cluster: id and the users root and admin.
    Bootstrap {
        cluster_id: String,
    },
    /// All frontends know these rules; they hold from here on, see [`rules`](crate::feature_version).
    UseRules {
        rules: u32,
    },
    /// Backends have reported their replicas after a metadata recovery.
    Settle(Settlement),
    CreateDatabase {
        name: String,
    },
    /// Refused (Conflict) while a job runs in it.
    DropDatabase {
        db: DbId,
    },
    CreateTable(NewTable),
    /// Pinned versions of running backups stay readable: backends keep the tablets that jobs claim.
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
    /// Replicas leave backends that are to leave.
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
    /// The first frontend of a cluster writes itself down.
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
    /// A process took the id; answers it again only to the same token.
    JoinFrontend {
        id: u64,
        token: String,
    },
    /// Refused (Conflict) for the last follower.
    DropFrontends {
        ids: Vec<u64>,
    },
    /// A change on behalf of a statement that may be sent again: done once, answered alike each time.
    Once {
        request: String,
        now_ms: u64,
        command: Box<Command>,
    },
    CreateRepository(NewRepository),
    AlterRepository(AlteredRepository),
    /// How fast bytes may pass brokers of a name; no address: all that it has now.
    AlterBrokers {
        name: String,
        addresses: Vec<String>,
        limits: RateChange,
    },
    /// Refused (Conflict) while a job uses it, and while a cancelled one is cleaned up, unless `leave` is set.
    DropRepository {
        repository: RepositoryId,
        #[serde(default)]
        leave: bool,
    },
    /// Accounts, roles and what they hold.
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
    /// `partitions`: touched ones; each gets the next version. None at all (an empty load): VISIBLE at once.
    /// `tablets` (those that got rows) and a new id as `sequence` are kept in the transaction.
    CommitTransaction {
        transaction: TransactionId,
        partitions: Vec<PartitionId>,
        rows: u64,
        tablets: Vec<TabletId>,
        /// Backends that the load went on without.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        missed: Vec<BackendId>,
        now_ms: u64,
    },
    /// The first half of a commit: what the commit needs is kept, which then takes it from here. Repeated it changes nothing.
    PrecommitTransaction {
        transaction: TransactionId,
        partitions: Vec<PartitionId>,
        rows: u64,
        tablets: Vec<TabletId>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        missed: Vec<BackendId>,
        now_ms: u64,
        /// Until when it must be committed.
        deadline_ms: u64,
    },
    /// A DELETE: each partition gets a version under which older rows that match are gone.
    CommitDelete {
        transaction: TransactionId,
        partitions: Vec<PartitionId>,
        predicate: coffer_table::Predicate,
        /// `changes` and `changed_ms` of the columns that the conditions were written for.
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
    /// Attach a Broker Load job to its transaction, or replace it with newer progress.
    DescribeBrokerLoad {
        transaction: TransactionId,
        job: Box<BrokerLoadJob>,
    },
    /// Forget ended transactions that ended before.
    PurgeTransactions {
        before_ms: u64,
    },
    /// Pins the visible version of every partition named, in this one entry.
    CreateBackup(NewBackup),
    /// `from` must be the current state's name, else Conflict: a late driver changes nothing.
    AdvanceBackup {
        job: JobId,
        from: String,
        to: BackupState,
        counts: Option<Counts>,
        now_ms: u64,
        /// Replicas that were passed over, in words; those that the job has among its warnings already stay once.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        passed_over: Vec<String>,
    },
    /// An upload task is done.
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
    /// A backend was lost: other backends take over its replicas of a restore. Sorted by tablet.
    MoveReplicas {
        job: JobId,
        from: BackendId,
        to: Vec<(TabletId, BackendId)>,
    },
    /// Download tasks are done.
    DownloadDone {
        job: JobId,
        parts: Vec<u32>,
        /// Where the bytes of each part came from, in a job with a transfer plan.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        bytes: Vec<crate::catalog::job::RestoredBytes>,
    },
    /// Tablets that were downloaded are gone, with a disk for instance: from COMMIT back to DOWNLOADING, where only these tasks are
    /// done.
    DownloadAgain {
        job: JobId,
        done: Vec<u32>,
    },
    /// How much of its timeout a job used up so far, under all leaders together. Less than is known changes nothing.
    JobTime {
        job: JobId,
        used_ms: u64,
    },
    /// Ends a job that is not over; the first cause stays.
    CancelJob {
        job: JobId,
        error: JobError,
        now_ms: u64,
    },
    /// Nothing is left of the job outside this state.
    JobCleaned {
        job: JobId,
    },
    /// When the repository of a cancelled backup is looked through again.
    PlanSweep {
        job: JobId,
        sweep: Sweep,
    },
    /// A cancelled backup is cleaned up once more: its time has come, or a backend came back that still held it.
    Sweep {
        job: JobId,
    },
    /// A change to the backup schedule with this id.
    Schedule {
        id: String,
        change: ScheduleChange,
        now_ms: u64,
    },
    /// A step of a VERIFY or REPAIR job.
    Verify {
        change: VerifyChange,
        now_ms: u64,
    },
    RestoreGlobal {
        restore: Box<GlobalRestore>,
        now_ms: u64,
    },
    /// What ALTER TABLE, RECOVER, views and the recycle bin change.
    Define(Definition),
    /// Changes of several proposals that share one entry of the log: one after the other, each with an outcome of its own.
    Group(Vec<Command>),
}

impl Command {
    /// About how many bytes it takes in the log.
    pub fn weight(&self) -> usize {
        const SMALL: usize = 1 << 10;
        const PER_TABLET: usize = 32;
        let placed =
            |placement: &Placement| -> usize { placement.iter().map(|replicas| PER_TABLET + 8 * replicas.len()).sum() };
        SMALL
            + match self {
                Command::CreateDatabase { name } => name.len(),
                Command::Once { command, .. } => command.weight(),
                Command::CreateTable(new) => {
                    let partitions = new.partitions.iter().map(|partition| SMALL / 4 + placed(&partition.placement));
                    partitions.sum::<usize>() + SMALL / 8 * new.schema.columns.len()
                }
                Command::Define(Definition::AddPartitions { partitions, .. }) => {
                    partitions.iter().map(|partition| SMALL / 4 + placed(&partition.placement)).sum()
                }
                Command::Define(Definition::CreateView(new)) => new.view.query.len(),
                Command::Define(Definition::AlterDatabaseIf { change: DatabaseChange::AddLabels(labels), .. }) => {
                    labels.iter().map(String::len).sum()
                }
                Command::Truncate { partitions, .. } => partitions.iter().map(|(_, placement)| placed(placement)).sum(),
                Command::Drain(DrainChange::Swap { swaps, .. }) => 4 * PER_TABLET * swaps.len(),
                Command::CommitTransaction { tablets, partitions, .. }
                | Command::PrecommitTransaction { tablets, partitions, .. } => 16 * (tablets.len() + partitions.len()),
                // Whole plans of jobs: these go alone.
                Command::CreateRestore(_) | Command::AdvanceBackup { .. } => crate::limits::GROUP_BYTES,
                _ => 0,
            }
    }
}

/// A change to a backup schedule. `revision` and `ticket` must match the record, so a late or repeated proposal is refused.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ScheduleChange {
    Create(Box<ScheduleSpec>),
    /// Properties are merged; an empty value removes the key.
    Alter {
        timing: Option<Timing>,
        properties: BTreeMap<String, String>,
    },
    /// Also discards queued runs.
    Pause,
    Resume,
    /// Queue a run of each database.
    Run,
    Drop,
    /// Move the cursor to the command's time and, with `fire`, queue a run of each database.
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
    /// A queued run was not submitted. It stays queued with `retry`. No error means that there was nothing to back up.
    NotStarted {
        database: String,
        ticket: u64,
        error: Option<String>,
        retry: bool,
    },
    /// Retention ran for the successes with these sequence numbers, in ascending order. It stays pending with `retry`.
    Retained {
        sequences: Vec<u64>,
        error: Option<String>,
        retry: bool,
    },
    Ledger(LedgerChange),
}

/// How a backend leaves, or is replaced: it is marked, its replicas are copied to others and exchanged in the catalog
/// one by one, and it goes when nothing refers to it. Each of these is a change of its own, so that whoever leads next
/// goes on from what the log says.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrainChange {
    /// DECOMMISSION (`on`), or CANCEL DECOMMISSION. Refused when no backend would stay.
    Decommission {
        /// Which.
        backends: Vec<BackendId>,
        /// Whether they are to leave.
        on: bool,
    },
    /// Copies take the place of replicas. What does not fit any more is passed over.
    Swap {
        /// Which.
        swaps: Vec<ReplicaSwap>,
        /// All of them or none.
        together: bool,
    },
    /// Drop a marked backend that nothing refers to; refused (Conflict) otherwise.
    Remove {
        /// Which.
        backend: BackendId,
    },
}

/// A complete copy of a replica is on another backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaSwap {
    /// Of this table.
    pub table: TableId,
    /// Of this partition.
    pub partition: PartitionId,
    /// Of this tablet.
    pub tablet: TabletId,
    /// The version that was copied: the visible one, or that of the last commit when the replica is lost.
    pub version: u64,
    /// Who holds the replica; `to` when the copy takes nobody's place, because the tablet has too few.
    pub from: BackendId,
    /// Who holds the copy.
    pub to: BackendId,
    /// The replica is lost: its backend was dropped, or the leader has waited for it long enough.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lost: bool,
}

impl ReplicaSwap {
    /// Whether the copy is one more.
    pub fn adds(&self) -> bool {
        self.from == self.to
    }
}

/// Sums for SHOW.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub bytes: u64,
    pub files: u64,
    pub rows: u64,
    /// The share of `rows` that DELETEs are known to have removed.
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

/// CREATE REPOSITORY after the probe.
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

/// ALTER REPOSITORY after the probe.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct AlteredRepository {
    pub repository: RepositoryId,
    /// Merged into those it has; an empty value removes one.
    pub properties: BTreeMap<String, String>,
    #[serde(default)]
    pub limits: RateChange,
}

/// Secrets stay out.
impl std::fmt::Debug for AlteredRepository {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AlteredRepository").field("repository", &self.repository).finish_non_exhaustive()
    }
}

/// Secrets stay out.
impl std::fmt::Debug for NewRepository {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewRepository").field("name", &self.name).finish_non_exhaustive()
    }
}

/// BACKUP.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewBackup {
    pub db: DbId,
    pub label: String,
    pub repository: RepositoryId,
    /// Table names with partition names (empty: all); empty list: every table.
    pub objects: Vec<(String, Vec<String>)>,
    pub timestamp: String,
    pub timeout_s: u64,
    pub pack_prefix: String,
    pub now_ms: u64,
    #[serde(default)]
    pub metadata_only: bool,
    /// `type = incremental`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub incremental: bool,
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// RESTORE. The targets carry placeholder ids: `apply` gives new ids to tables, partitions and tablets in order and
/// rewrites `sources` (whose first half indexes the tablets of the target in order).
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

/// Where a restore goes next; `Committing` is the entry that switches the catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStep {
    Snapshoting,
    Download,
    Downloading,
    Commit,
    Committing,
    Finished,
}

/// What `apply` answers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    /// Done.
    Done,
    /// Done; the id of what was created.
    Created(u64),
    /// Committed with these versions.
    Versions(Vec<(PartitionId, u64)>),
    /// One outcome for each command of a group.
    Group(Vec<Outcome>),
    /// Refused; nothing changed.
    Refused { kind: String, message: String, number: u16 },
}

impl Outcome {
    /// A refusal as an error, anything else as itself.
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
