//! Remembers which table each restored table came from, so that its old partitions can be restored after ALTER TABLE.

use crate::catalog::job::{RestoreJob, RestoreTarget};
use crate::catalog::recycle_bin::Dropped;
use crate::feature_version::COMPARISONS;
use crate::state::State;
use coffer_proto::ids::TableId;
use std::collections::HashSet;

/// Records the tables that `job` creates. `planned` are its targets with the snapshot's table ids.
pub(super) fn record(state: &mut State, job: &RestoreJob, planned: &[RestoreTarget]) {
    let Some(transfer) = job.options.transfer.as_ref().filter(|_| state.rules >= COMPARISONS) else { return };
    let mut created = job.targets.iter().zip(planned).filter(|(target, _)| target.into.is_none()).peekable();
    if created.peek().is_some() {
        forget_erased(state);
    }
    for (target, planned) in created {
        state.resilience.table_origins.insert(target.table.id, transfer.source_cluster ^ planned.table.id.0);
    }
}

/// The id in the snapshot of a table that `job` creates; 0 if it is unknown.
pub(super) fn id_in_snapshot(state: &State, job: &RestoreJob, table: TableId) -> TableId {
    let origin = state.resilience.table_origins.get(&table).zip(job.options.transfer.as_ref());
    TableId(origin.map_or(0, |(origin, transfer)| origin ^ transfer.source_cluster))
}

fn forget_erased(state: &mut State) {
    let mut known = HashSet::<TableId>::from_iter(state.databases.values().flat_map(|one| one.tables.keys().copied()));
    for entry in state.bin.values() {
        match &entry.what {
            Dropped::Database(database) => known.extend(database.tables.keys()),
            Dropped::Table { table, .. } => known.extend([table.id]),
            Dropped::Partition { .. } | Dropped::View { .. } => {}
        }
    }
    let unfinished = state.restores.values().filter(|job| !job.state.is_over() || !job.cleaned);
    known.extend(unfinished.flat_map(|job| &job.targets).map(|target| target.table.id));
    state.resilience.table_origins.retain(|table, _| known.contains(table));
}
