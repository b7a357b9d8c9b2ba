//! Records a backup's totals after its upload, and adds the backup to its database's history when it finishes.

use crate::catalog::job::BackupState;
use crate::catalog::recycle_bin::Dropped;
use crate::feature_version;
use crate::state::State;
use coffer_proto::ids::{JobId, PartitionId};
use std::collections::BTreeSet;

/// Call after each state change of a backup: records its totals at SAVE_META, and its history entry at FINISHED.
pub(super) fn after_step(state: &mut State, id: JobId) {
    let Some(job) = state.backups.get_mut(&id).filter(|_| state.rules >= feature_version::INCREMENTAL) else { return };
    if let BackupState::SaveMeta { manifests } = &job.state {
        job.bytes = manifests.iter().map(|part| part.data_bytes).sum();
        job.files = manifests.iter().map(|part| part.files).sum();
        job.reused = manifests.iter().map(|part| part.reused_bytes).sum();
    }
    if job.state == BackupState::Finished
        && !job.metadata_only
        && let Some(database) = state.databases.get(&job.db)
        && let Some(repository) = state.repositories.get(&job.repository)
    {
        let mut partitions: BTreeSet<&PartitionId> =
            database.tables.values().flat_map(|table| table.partitions.keys()).collect();
        // Include partitions in the recycle bin, which RECOVER can bring back.
        for entry in state.bin.values() {
            match &entry.what {
                Dropped::Table { table, .. } => partitions.extend(table.partitions.keys()),
                Dropped::Partition { partition, .. } => partitions.extend([&partition.id]),
                Dropped::Database(_) | Dropped::View { .. } => {}
            }
        }
        let (all, ordinary) =
            (state.backup_history.get_or_default(job.db), &mut state.resilience.migrations.ordinary_backups);
        if job.is_for_migration() && !ordinary.contains_key(&job.db) {
            ordinary.insert(job.db, all.clone());
        }
        for history in ordinary.get_mut(&job.db).filter(|_| !job.is_for_migration()).into_iter().chain([all]) {
            history.adopt(repository, |id| state.repositories.contains_key(id));
            history.record(job, repository, |partition| partitions.contains(partition));
        }
        for histories in [&mut state.backup_history, ordinary] {
            histories.retain(|db, _| state.databases.contains_key(db) || state.bin.contains_key(&db.0));
        }
    }
}

#[cfg(test)]
mod tests;
