//! Sample tables and transactions for this module's tests.

use coffer_fe_cluster::replica::fixtures::{DB, TABLE};
use coffer_fe_meta::catalog::transaction::{Transaction, TransactionState};
use coffer_proto::ids::{PartitionId, TransactionId};

pub(super) use coffer_fe_cluster::replica::fixtures::{state, table};

pub(super) fn committed(id: u64, sequence: u64, versions: &[(u64, u64)]) -> Transaction {
    let versions = versions.iter().map(|(partition, version)| (PartitionId(*partition), *version)).collect();
    Transaction {
        id: TransactionId(id),
        label: format!("l{id}"),
        db: DB,
        table: TABLE,
        begun_ms: 0,
        deadline_ms: 0,
        visible_sequence: 0,
        precommitted_ms: 0,
        committed_ms: 0,
        state: TransactionState::Committed { versions, rows: 1, at_ms: 0 },
        sequence,
        tablets: Vec::new(),
        missed: Vec::new(),
        delete: None,
        creates_table: false,
        broker_load: None,
    }
}
