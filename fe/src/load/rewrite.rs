//! Rewrites: transactions that read a table and then replace some of its rows. Also CREATE TABLE AS SELECT.
//!
//! A rewrite is optimistic: its commit is refused if another load has committed to one of its partitions since they
//! were read. A crash before the commit leaves staged rows, which the leader discards when it aborts the orphaned
//! transaction. That abort also drops the table of CREATE TABLE AS SELECT.

use super::{Loads, table_dropped, unknown};
use coffer_fe_cluster::replica::Hold;
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Partition, Table};
use coffer_fe_meta::catalog::transaction::Transaction;
use coffer_fe_meta::command::write::{Rewrite, Write};
use coffer_fe_meta::command::{Command, NewTable, Outcome, UndoChange};
use coffer_fe_meta::state::State;
use coffer_proto::ids::{PartitionId, TransactionId};
use coffer_proto::v1;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use coffer_table::Predicate;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a rewrite that blocks new loads into its table waits for earlier loads to end.
const DRAIN_LIMIT: Duration = Duration::from_secs(10);

/// The older rows that a rewrite removes.
#[derive(Debug)]
pub(crate) enum Removed {
    /// No rows are removed explicitly; new rows replace those with the same keys.
    Nothing,
    /// The rows that match the predicate, in these partitions and in all that receive rows.
    Matching(Predicate, BTreeSet<PartitionId>),
    /// All rows of the table.
    Everything,
}

impl Loads {
    pub(crate) async fn begin_with_table(
        &self,
        table: NewTable,
        label: String,
        timeout_s: u32,
    ) -> Result<v1::LoadPlan> {
        let timeout_s = self.timeout_s(timeout_s);
        let write = Write::CreateTableAs { deadline_ms: table.now_ms + timeout_s * 1_000, table, label };
        match self.shared.meta.propose(Command::Write(write)).await? {
            Outcome::Created(id) => {
                Ok(v1::LoadPlan { timeout_s: timeout_s as u32, ..self.plan_of(TransactionId(id))? })
            }
            other => Err(Error::bug(format!("CREATE TABLE AS SELECT answered {other:?}"))),
        }
    }

    /// Delays new loads into the table of transaction `id`, and waits up to `DRAIN_LIMIT` for earlier loads to end.
    pub(crate) async fn hold_table(&self, id: TransactionId) -> Result<Hold> {
        let table = self.table_of(id)?.id;
        let hold = self.shared.replicas.holds().hold(vec![table]);
        let is_in_the_way = |other: &Transaction| other.table == table && (other.id < id || !other.state.is_open());
        let mut applied = self.shared.meta.applied();
        let drained = async {
            while self.shared.meta.view(|state| state.running_transactions().any(is_in_the_way))
                && applied.changed().await.is_ok()
            {}
        };
        // Ignore a timeout, because the commit detects any conflict with the earlier loads.
        let _ = tokio::time::timeout(DRAIN_LIMIT, drained).await;
        Ok(hold)
    }

    /// The current definition of the transaction's table. Later queries read its partition versions or newer ones.
    pub(crate) fn table_of(&self, id: TransactionId) -> Result<Table> {
        self.shared.meta.view(|state: &State| {
            let load = state.transactions.get(&id).ok_or_else(|| unknown(id))?;
            state.table_by_id(load.db, load.table).map(|(_, table)| table.clone()).ok_or_else(|| table_dropped(id))
        })
    }

    /// Commits a rewrite. `read` is the table as the statement read it. Returns whether the change is already visible.
    pub(crate) async fn finish_rewrite(
        &self,
        request: &v1::FinishLoadRequest,
        read: &Table,
        removed: Removed,
        recycles: bool,
    ) -> Result<bool> {
        let id = TransactionId(request.transaction_id);
        let verdict = self.decide(id, request)?;
        let (remove, mut touched) = match removed {
            Removed::Nothing => (None, BTreeSet::new()),
            Removed::Matching(predicate, partitions) => (Some(predicate), partitions),
            Removed::Everything => {
                let is_used = |partition: &&Partition| partition.committed_version > FIRST_VERSION;
                let table = self.table_of(id)?;
                (Some(Predicate::ALL), table.partitions.values().filter(is_used).map(|used| used.id).collect())
            }
        };
        touched.extend(verdict.partitions);
        let version = |id| read.partitions.get(&id).map_or(FIRST_VERSION, |partition| partition.visible_version);
        let rewrite = Rewrite {
            transaction: id,
            partitions: touched.into_iter().map(|partition| (partition, version(partition))).collect(),
            remove,
            seen: read.schema.past.seen(),
            rows: request.rows,
            tablets: verdict.tablets.into_iter().collect(),
            missed: verdict.missed.into_iter().collect(),
            now_ms: now_ms(),
        };
        let command = match recycles {
            true => Command::Undo(UndoChange::CommitOverwrite(rewrite)),
            false => Command::Write(Write::CommitRewrite(rewrite)),
        };
        self.shared.meta.propose(command).await?;
        self.visible(id).await
    }
}
