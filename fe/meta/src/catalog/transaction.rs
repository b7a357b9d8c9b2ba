//! Load transactions and labels.

use super::broker_load::BrokerLoadJob;
use coffer_proto::ids::{BackendId, DbId, PartitionId, TableId, TabletId, TransactionId};
use coffer_table::Predicate;
use serde::{Deserialize, Serialize};

/// A load transaction. Its label can be reused only after the transaction was aborted or has expired.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    pub id: TransactionId,
    /// The load's label, unique in the database among transactions that are not aborted.
    pub label: String,
    pub db: DbId,
    pub table: TableId,
    pub begun_ms: u64,
    /// The commit deadline, in milliseconds. The leader aborts the transaction after it.
    pub deadline_ms: u64,
    pub state: TransactionState,
    /// Position in commit order, from [`State::next_id`](crate::state::State::next_id); 0 before the commit. A table's
    /// transactions are published in this order.
    #[serde(default)]
    pub sequence: u64,
    /// An id taken when the load became visible, to order it against backups; else 0, as under old feature versions.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub visible_sequence: u64,
    /// Precommit time in milliseconds; 0 if there was no precommit.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub precommitted_ms: u64,
    /// Commit time in milliseconds; 0 if uncommitted or committed by an earlier release.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub committed_ms: u64,
    /// The tablets that received rows. Publishing must fail on a replica that lacks those rows. The list is kept as
    /// long as the transaction, so that a replica that lost its disk is never rebuilt from empty versions.
    #[serde(default)]
    pub tablets: Vec<TabletId>,
    /// Backends excluded from the load because they failed or were too slow. Their rows may be incomplete and are
    /// ignored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missed: Vec<BackendId>,
    /// The rows to delete from older versions; [`Predicate::ALL`] for an overwrite.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delete: Option<Predicate>,
    /// Whether this is the load of a CREATE TABLE AS SELECT, so that an abort drops the table.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub creates_table: bool,
    /// The Broker Load job that owns this transaction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broker_load: Option<Box<BrokerLoadJob>>,
}

impl Transaction {
    /// Orders a visible load against backups: one with a higher job id contains the load. `None` unless visible.
    pub fn visible_position(&self) -> Option<u64> {
        let is_visible = matches!(self.state, TransactionState::Visible { .. });
        is_visible.then(|| self.visible_sequence.max(self.sequence).max(self.id.0))
    }
}

fn is_zero(ms: &u64) -> bool {
    *ms == 0
}

/// PREPARED (-> PRECOMMITTED) -> COMMITTED -> VISIBLE, or PREPARED (-> PRECOMMITTED) -> ABORTED.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionState {
    /// Rows are being written.
    Prepared,
    /// The rows are ready to commit; the client has yet to commit or abort.
    Precommitted {
        /// The partitions that got rows.
        partitions: Vec<PartitionId>,
        rows: u64,
    },
    /// A majority of each tablet's replicas has the rows, and backends are asked to publish them.
    Committed {
        /// The version each touched partition gets.
        versions: Vec<(PartitionId, u64)>,
        rows: u64,
        at_ms: u64,
    },
    /// A majority of the replicas of every tablet has published the rows, so queries see them.
    Visible {
        /// The committed versions. Lagging backends are still asked to publish them.
        versions: Vec<(PartitionId, u64)>,
        rows: u64,
        at_ms: u64,
    },
    /// The load was aborted; its staged rows are discarded.
    Aborted { reason: String, at_ms: u64 },
}

impl TransactionState {
    /// The state as SHOW prints it.
    pub fn name(&self) -> &'static str {
        match self {
            TransactionState::Prepared => "PREPARE",
            TransactionState::Precommitted { .. } => "PRECOMMITTED",
            TransactionState::Committed { .. } => "COMMITTED",
            TransactionState::Visible { .. } => "VISIBLE",
            TransactionState::Aborted { .. } => "ABORTED",
        }
    }

    /// Whether the transaction is neither committed nor aborted.
    pub fn is_open(&self) -> bool {
        matches!(self, TransactionState::Prepared | TransactionState::Precommitted { .. })
    }

    pub fn is_over(&self) -> bool {
        matches!(self, TransactionState::Visible { .. } | TransactionState::Aborted { .. })
    }
}
