//! The jobs and the comparisons of a migration.

use super::{Command, Extension, NewBackup, NewRestore};
use crate::catalog::migration::{Comparison, Pass};
use coffer_proto::ids::{DbId, PartitionId};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MigrationChange {
    /// Starts a backup that is marked as a migration's.
    Backup(NewBackup),
    /// Starts the restore of a standby.
    Pass { restore: Box<NewRestore>, pass: Pass },
    /// Records comparisons of a standby's partitions. Those that a pass has replaced meanwhile are ignored.
    Compared { db: DbId, partitions: Vec<(PartitionId, Comparison)> },
}

impl Command {
    pub(crate) fn migration_change(&self) -> Option<&MigrationChange> {
        let Command::Resilience { change, .. } = self else { return None };
        if let Extension::Migration(change) = &**change { Some(change) } else { None }
    }

    /// The job that a RESTORE of a snapshot starts.
    pub(crate) fn new_restore(&self) -> Option<&NewRestore> {
        match (self, self.migration_change()) {
            (Command::CreateRestore(new), _) => Some(new),
            (_, Some(MigrationChange::Pass { restore, .. })) => Some(restore),
            _ => None,
        }
    }
}
