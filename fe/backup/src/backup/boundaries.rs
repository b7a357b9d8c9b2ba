//! Computes a partition's compaction boundaries: the versions across which rowsets should not be merged. Pure.
//!
//! They are sent with each published version and stored in the tablet meta. A merge across a boundary needs a newer
//! version, so every replica learns the boundary in time, and restarts and clones keep it.

use coffer_fe_meta::catalog::table::Partition;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, TableId};
use coffer_proto::v1::CompactionBoundaries;
use std::collections::BTreeSet;

/// The versions that the next incremental backups may build on: those backed up, also by interrupted jobs, oldest first,
/// then the visible one. Empty for a partition that is not being backed up.
pub fn of(state: &State, db: DbId, table: TableId, partition: &Partition) -> CompactionBoundaries {
    let history = state.backup_history.get(&db).into_iter();
    let mut versions: BTreeSet<u64> =
        history.flat_map(|history| history.boundaries(partition.id, partition.visible_ms)).collect();
    let running = state.backups.values().filter(|job| job.db == db && !job.state.is_over() && !job.metadata_only);
    let pinned = running.flat_map(|job| &job.tables).filter(|pinned| pinned.id == table);
    versions.extend(pinned.filter_map(|pinned| Some(pinned.partitions.get(&partition.id)?.visible_version)));
    let interrupted = state.extensions().long_jobs.leftovers.values().filter(|one| one.db == db && !one.is_discarded);
    versions.extend(interrupted.filter_map(|one| one.uploads()?.versions.get(&partition.id)));
    // Add the visible version, because a backup can still start at it while replicas already have the next one.
    let visible = (!versions.is_empty()).then_some(partition.visible_version);
    CompactionBoundaries { versions: versions.into_iter().chain(visible).collect() }
}

#[cfg(test)]
mod tests;
