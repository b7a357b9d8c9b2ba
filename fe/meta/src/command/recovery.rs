//! The contents of the commands that reconcile backends after a recovery, and that change a schedule's ledger.

use crate::catalog::recovery::Lineage;
use coffer_proto::ids::{BackendId, PartitionId, TableId, TransactionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What the leader concluded from the replicas of some backends. A partition's version is fixed once a replica
/// of each of its tablets has been reported.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settlement {
    pub backends: Vec<BackendId>,
    pub forward: Vec<RollForward>,
    /// Tables with an AUTO_INCREMENT column that took loads after the metadata was saved.
    pub loaded: BTreeSet<TableId>,
    /// Tables that have just adopted the newer schema of their replicas.
    pub altered: Vec<TableId>,
    /// Precommitted loads whose staged rows are gone.
    pub abort: Vec<TransactionId>,
    pub now_ms: u64,
}

/// A partition that takes a later version from its replicas, because compaction has merged away the recovered one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollForward {
    pub partition: PartitionId,
    pub version: u64,
    pub lineage: Lineage,
}

/// A change to the snapshots that a schedule may expire.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LedgerChange {
    /// Adopts snapshots, given as labels with their sequence numbers.
    Adopt(Vec<(String, u64)>),
    /// The result of a retention pass: the labels that are gone, and the number of snapshots the schedule could adopt.
    Listed { gone: Vec<String>, unowned: u64 },
}
