//! The part of [`Command`](crate::command::Command) for recycled rows, history, archives and attached snapshots.

use super::write::Rewrite;
use crate::catalog::attachment::Attachment;
use crate::catalog::database::Database;
use crate::definition::Placement;
use coffer_proto::ids::{DbId, JobId, PartitionId, TableId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum UndoChange {
    /// Like `Command::Truncate`, but moves the partitions that were ever loaded to the recycle bin.
    Truncate {
        db: DbId,
        table: TableId,
        partitions: Vec<(PartitionId, Placement)>,
        now_ms: u64,
    },
    /// Like `Write::CommitRewrite`, and adds a copy of each overwritten partition to the recycle bin.
    CommitOverwrite(Rewrite),
    /// Removes the journal entries that are no longer needed.
    Expire,
    /// Frees disk space: drops the older half of these tables' history or, if `is_urgent`, all of it.
    GiveWay {
        tables: BTreeSet<TableId>,
        is_urgent: bool,
        now_ms: u64,
    },
    Archive {
        db: DbId,
        schedule: String,
        step: ArchiveStep,
        now_ms: u64,
    },
    /// Creates the database of an attached snapshot. It carries the snapshot's ids, which `apply` replaces.
    Attach {
        database: Box<Database>,
        attachment: Box<Attachment>,
    },
    /// Forgets the attachment of a dropped database.
    Detached {
        db: DbId,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ArchiveStep {
    /// The next record of `segment` is in the repository, with this many changes, and files and DELETEs.
    Stored { segment: String, number: u64, checksum: String, changes: u64, items: u64 },
    /// An attempt failed and will be repeated.
    Failed(String),
    /// The timeline that `first_job` started cannot continue.
    Broken { first_job: Option<JobId>, reason: String },
    /// The changes after backup `newest_job` cannot be restored. The timeline goes on, since a repair may restore them.
    BaseLost { newest_job: JobId, reason: String },
    /// Queues a run of the schedule for this database.
    RequestSnapshot,
}
