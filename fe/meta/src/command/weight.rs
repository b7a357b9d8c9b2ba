//! Estimates the size of commands, for batching them into log entries.

use super::{Command, DrainChange, Extension, NotificationChange, UndoChange};
use crate::definition::{DatabaseChange, Definition, Placement};

impl Command {
    /// The command's approximate size in the log, in bytes.
    pub fn weight(&self) -> usize {
        const SMALL: usize = 1 << 10;
        const PER_TABLET: usize = 32;
        let placed =
            |placement: &Placement| -> usize { placement.iter().map(|replicas| PER_TABLET + 8 * replicas.len()).sum() };
        SMALL
            + match self {
                Command::CreateDatabase { name } => name.len(),
                Command::Once { command, .. } | Command::Stamped { command, .. } => command.weight(),
                Command::CreateTable(new) => {
                    let partitions = new.partitions.iter().map(|partition| SMALL / 4 + placed(&partition.placement));
                    partitions.sum::<usize>() + SMALL / 8 * new.schema.columns.len()
                }
                Command::Define(Definition::AddPartitions { partitions, .. }) => {
                    partitions.iter().map(|partition| SMALL / 4 + placed(&partition.placement)).sum()
                }
                Command::Define(Definition::CreateView(new)) => new.view.query.len(),
                Command::Define(Definition::AlterDatabaseIf { change: DatabaseChange::AddLabels(labels), .. }) => {
                    labels.iter().map(String::len).sum()
                }
                Command::Truncate { partitions, .. } | Command::Undo(UndoChange::Truncate { partitions, .. }) => {
                    partitions.iter().map(|(_, placement)| placed(placement)).sum()
                }
                Command::Drain(DrainChange::Swap { swaps, .. } | DrainChange::Balance { swaps, .. }) => {
                    4 * PER_TABLET * swaps.len()
                }
                Command::CommitTransaction { tablets, partitions, .. }
                | Command::PrecommitTransaction { tablets, partitions, .. } => 16 * (tablets.len() + partitions.len()),
                Command::Notification(NotificationChange::Health { databases, .. }) => 4 * SMALL * databases.len(),
                // These carry whole job plans, so they are never batched.
                Command::CreateRestore(_)
                | Command::AdvanceBackup { .. }
                | Command::Undo(UndoChange::Attach { .. }) => crate::limits::GROUP_BYTES,
                Command::Resilience { change, .. }
                    if matches!(**change, Extension::Lost(_) | Extension::SetAside(_) | Extension::Migration(_)) =>
                {
                    crate::limits::GROUP_BYTES
                }
                _ => 0,
            }
    }
}
