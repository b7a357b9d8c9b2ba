//! The part of [`Command`](crate::command::Command) for reaching past states: recycled rows, the journal, archives and
//! attached snapshots.

use super::archive::ArchiveStep;
use super::write::Rewrite;
use crate::catalog::attachment::Attachment;
use crate::catalog::clock::Step;
use crate::catalog::database::Database;
use crate::definition::Placement;
use coffer_proto::ids::{DbId, PartitionId, TableId};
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
    /// Recovers a partition from the recycle bin, and moves the one that has its name there.
    SwapPartition {
        db: DbId,
        table: TableId,
        partition: PartitionId,
        now_ms: u64,
    },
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
    /// What the leader's clock showed just before and after it was set.
    ClockStepped(Step),
}
