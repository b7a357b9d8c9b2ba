//! Commands that reconcile backends after a metadata recovery, or change which snapshots a schedule owns.

use crate::catalog::ledger::Kept;
use crate::catalog::recovery::Lineage;
use coffer_proto::ids::{BackendId, JobId, PartitionId, TableId, TransactionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The changes that the leader derived from the replicas that `backends` reported after a metadata recovery. A
/// partition's version is final once a replica of each of its tablets has been reported.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settlement {
    pub backends: Vec<BackendId>,
    pub forward: Vec<RollForward>,
    /// Tables with an AUTO_INCREMENT column that have loads newer than the recovered metadata.
    pub loaded: BTreeSet<TableId>,
    /// Tables that have just adopted the newer schema of their replicas.
    pub altered: Vec<TableId>,
    /// Precommitted loads whose staged rows are gone.
    pub abort: Vec<TransactionId>,
    pub now_ms: u64,
}

/// A partition that advances to its replicas' version, because compaction merged away the version in the metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollForward {
    pub partition: PartitionId,
    pub version: u64,
    pub lineage: Lineage,
}

/// A change to a schedule's ledger, the list of snapshots that its retention may delete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LedgerChange {
    /// Adds existing snapshots to the ledger, given as labels with their sequence numbers.
    Adopt(Vec<(String, u64)>),
    /// The result of a retention pass: the labels that are gone, and the number of snapshots the schedule could adopt.
    Listed { gone: Vec<String>, unowned: u64 },
    /// What the snapshot of backup `job` says about its database's losses. `news` describes those that it found itself.
    Losses { job: JobId, kept: Vec<Kept>, news: Option<String> },
    /// Adds the global snapshot that the run with this ticket is about to write, so that it expires even if the leader
    /// is lost before it reports the run. The outcome is the snapshot's sequence number.
    ClaimGlobal { ticket: u64, label: String },
}
