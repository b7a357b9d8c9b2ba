//! DELETE with a predicate: commits a version that has no rows, only a predicate that hides matching older rows.
//!
//! It runs as a load transaction that writes nothing. One log entry commits the predicate and gives each partition its
//! next version. Backends receive it in the publish task; the delete is visible once a majority has it. A crash before
//! that entry leaves a transaction that times out; after that entry, the delete always completes.

use super::{Begin, Loads};
use coffer_fe_meta::catalog::table::FIRST_VERSION;
use coffer_fe_meta::command::{Command, Extension, Note};
use coffer_fe_meta::feature_version;
use coffer_fe_raft::preparatory;
use coffer_proto::ids::{PartitionId, TransactionId};
use coffer_stdx::time::now_ms;
use coffer_stdx::{ErrorKind, Result};
use coffer_table::Predicate;

/// How much of a condition the history keeps.
const MAX_CONDITION_BYTES: usize = 500;

impl Loads {
    /// Deletes from these partitions, skipping those that were never loaded. `seen` identifies the columns that the
    /// conditions refer to ([`coffer_table::Past::seen`]). Returns the transaction and whether it is already visible.
    pub async fn delete_rows(
        &self,
        begin: &Begin,
        partitions: &[PartitionId],
        predicate: Predicate,
        seen: (u32, u64),
    ) -> Result<(TransactionId, bool)> {
        self.delete_where(begin, partitions, predicate, seen, "").await
    }

    /// Records the condition of an open DELETE or UPDATE for SHOW HISTORY.
    pub(crate) async fn note_condition(&self, transaction: TransactionId, condition: &str) -> Result<()> {
        let condition = condition.trim();
        if condition.is_empty() || self.shared.meta.view(|state| state.rules < feature_version::CLAIMS) {
            return Ok(());
        }
        let (start, rest) = condition.split_at(condition.floor_char_boundary(MAX_CONDITION_BYTES));
        let text = format!("{start}{}", if rest.is_empty() { "" } else { "..." });
        preparatory(self.shared.meta.propose(Extension::Note(Note::Condition { transaction, text }).at(now_ms())))
            .await
            .map(drop)
    }

    /// Records how many rows an open DELETE removes, for SHOW HISTORY.
    pub(crate) async fn note_deleted(&self, transaction: TransactionId, rows: u64) -> Result<()> {
        if rows == 0 || self.shared.meta.view(|state| state.rules < feature_version::COMPARISONS) {
            return Ok(());
        }
        let note = Extension::Note(Note::Deleted { transaction, rows });
        preparatory(self.shared.meta.propose(note.at(now_ms()))).await.map(drop)
    }

    /// Like [`Loads::delete_rows`], with the predicate as SQL for the table's history.
    pub(crate) async fn delete_where(
        &self,
        begin: &Begin,
        partitions: &[PartitionId],
        predicate: Predicate,
        seen: (u32, u64),
        condition: &str,
    ) -> Result<(TransactionId, bool)> {
        // If the leader is lost after `begin` is logged, the retried statement continues with the same transaction.
        let plan = preparatory(self.begin(begin)).await?;
        let (id, table) = (TransactionId(plan.transaction_id), plan.table_id);
        self.note_condition(id, condition).await?;
        let touched = self.shared.meta.view(|state| {
            let tables = state.databases.values().flat_map(|database| database.tables.values());
            let found = tables.filter(|known| known.id.0 == table).flat_map(|known| known.partitions.values());
            let used = found.filter(|partition| partition.committed_version > FIRST_VERSION);
            used.map(|partition| partition.id).filter(|id| partitions.contains(id)).collect::<Vec<_>>()
        });
        let (seen, now_ms) = (Some(seen), now_ms());
        let command = Command::CommitDelete { transaction: id, partitions: touched, predicate, seen, now_ms };
        match self.shared.meta.propose(command).await {
            Ok(_) => Ok((id, self.visible(id).await?)),
            Err(error) if matches!(error.kind(), ErrorKind::Timeout | ErrorKind::NotLeader) => Err(error),
            Err(error) => {
                // Report the original error. Abort is harmless if the transaction has already committed or aborted.
                let _ = self.abort(id, error.message()).await;
                Err(error)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::tests::loads;
    use coffer_fe_meta::command::Outcome;
    use coffer_fe_raft::Request;

    fn begin(label: &str) -> Begin {
        Begin { database: "d".to_owned(), table: "t".to_owned(), label: label.to_owned(), timeout_s: 0 }
    }

    #[tokio::test]
    async fn a_delete_interrupted_by_leader_loss_is_not_reported_as_done() {
        let (loads, meta) = loads(1).await;
        let none = || Predicate { conditions: Vec::new() };
        let request = || Request::new("r");
        let answered = || meta.view(|state| request().answer(state));
        let begun = request().scope(preparatory(loads.begin(&begin("first")))).await.unwrap();
        assert_eq!(answered(), None, "no row is deleted yet");
        let (id, _) = request().scope(loads.delete_rows(&begin("second"), &[], none(), (0, 0))).await.unwrap();
        assert_eq!(id.0, begun.transaction_id, "it goes on with what was begun");
        assert!(answered().is_some_and(|outcome| !matches!(outcome, Outcome::Refused { .. })));
    }
}
