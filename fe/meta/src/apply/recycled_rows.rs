//! TRUNCATE and INSERT OVERWRITE, which keep the old rows in the recycle bin.

use super::{catalog, recycle_bin, transaction, write};
use crate::catalog::recycle_bin::Dropped;
use crate::catalog::table::{FIRST_VERSION, Partition, Tablet};
use crate::catalog::transaction::TransactionState;
use crate::command::write::Rewrite;
use crate::command::{Outcome, Placement};
use crate::error::Result;
use crate::state::State;
use coffer_proto::ids::{DbId, PartitionId, TableId, TabletId};

pub(super) fn truncate(
    state: &mut State,
    db: DbId,
    table: TableId,
    partitions: &[(PartitionId, Placement)],
    now_ms: u64,
) -> Result<()> {
    let old = loaded_partitions(state, db, table, partitions.iter().map(|(id, _)| *id));
    catalog::replace_with_empty(state, db, table, partitions, now_ms)?;
    for partition in old {
        recycle_bin::put(state, Dropped::Partition { db, table, partition }, now_ms);
    }
    catalog::forget_deletes(state, db, table).map(drop)
}

fn loaded_partitions(
    state: &State,
    db: DbId,
    table: TableId,
    ids: impl Iterator<Item = PartitionId>,
) -> Vec<Partition> {
    let found = ids.filter_map(|id| state.table_by_id(db, table)?.1.partitions.get(&id));
    found.filter(|partition| partition.committed_version > FIRST_VERSION).cloned().collect()
}

/// The copies get their tablets when the overwrite is published.
pub(super) fn commit_overwrite(state: &mut State, rewrite: &Rewrite) -> Result<Outcome> {
    let load = transaction::known(state, rewrite.transaction)?;
    let (db, table, is_first) = (load.db, load.table, load.state == TransactionState::Prepared);
    let overwritten =
        loaded_partitions(state, db, table, rewrite.partitions.iter().filter(|_| is_first).map(|(id, _)| *id));
    let outcome = write::commit_rewrite(state, rewrite)?;
    for old in overwritten {
        let id = PartitionId(state.take_id());
        let copy = |tablet: &Tablet| Tablet { id: TabletId(state.take_id()), replicas: tablet.replicas.clone() };
        let tablets = old.tablets.iter().map(copy).collect();
        state.history.recycled.get_or_default(rewrite.transaction).insert(old.id, id);
        let partition = Partition { id, tablets, visible_version: old.committed_version, ..old };
        recycle_bin::put(state, Dropped::Partition { db, table, partition }, rewrite.now_ms);
    }
    Ok(outcome)
}
