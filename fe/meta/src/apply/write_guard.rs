//! Refuses the commands that would change a read-only or standby database.
//!
//! Only the start of a write is refused. Open loads may finish, and backups, repairs and the recycle bin are not affected.

use crate::catalog::database::{Database, STANDBY_OWNER};
use crate::catalog::recycle_bin::Dropped;
use crate::command::write::Write;
use crate::command::{Command, NewRestore, UndoChange};
use crate::definition::Definition;
use crate::error::{Error, Result};
use crate::state::State;
use coffer_proto::ids::DbId;

pub(super) fn check(state: &State, command: &Command) -> Result<()> {
    match command {
        Command::CreateRestore(NewRestore { db, .. }) | Command::DropDatabase { db }
            if state.databases.get(db).is_some_and(Database::is_hidden) =>
        {
            Ok(())
        }
        _ if let Some(new) = command.new_restore() => check_restore(state, new),
        Command::DropDatabase { db } if state.attachments.contains_key(db) => Ok(()),
        Command::Define(Definition::SetDatabase { db, .. } | Definition::AlterDatabaseIf { db, .. }) => {
            state.check_not_attached(*db)
        }
        // If the label exists, let `begin` report that instead, so that a retrying client learns that its load exists.
        Command::BeginTransaction { db, label, .. } => {
            state.check_writable(*db).or_else(|refusal| state.transaction_by_label(*db, label).map(drop).ok_or(refusal))
        }
        _ => written_database(state, command).map_or(Ok(()), |db| state.check_writable(db)),
    }
}

/// A standby accepts only restores that name its `standby_owner`. Other databases reject such restores, because a late
/// one would overwrite a former standby that has been opened for writes.
fn check_restore(state: &State, new: &NewRestore) -> Result<()> {
    match (new.standby_owner(), state.databases.get(&new.db)) {
        (Some(owner), Some(database)) => check_owner(database, owner),
        _ => state.check_writable(new.db),
    }
}

fn check_owner(database: &Database, owner: &str) -> Result<()> {
    if database.is_read_only() {
        return Err(database.read_only_error());
    }
    if database.is_standby() && database.properties.get(STANDBY_OWNER).is_some_and(|current| current == owner) {
        return Ok(());
    }
    Err(Error::conflict(format!(
        "Cannot restore into database '{}': it is not a standby with {STANDBY_OWNER} '{owner}'. It was opened for writes, or \
         another migration took it over; see SHOW CREATE DATABASE",
        database.name
    )))
}

/// The database whose tables, views or name a command changes.
fn written_database(state: &State, command: &Command) -> Option<DbId> {
    match command {
        Command::DropDatabase { db }
        | Command::DropTable { db, .. }
        | Command::Truncate { db, .. }
        | Command::Undo(UndoChange::Truncate { db, .. } | UndoChange::SwapPartition { db, .. })
        | Command::SetProperties { db, .. }
        | Command::BeginTransaction { db, .. } => Some(*db),
        Command::Write(Write::CreateTableAs { table, .. }) => Some(table.db),
        Command::CreateTable(new) => Some(new.db),
        Command::CreateRestore(new) => Some(new.db),
        Command::Define(definition) => defined_database(state, definition),
        // The nested commands are checked when they are applied.
        Command::Once { .. } | Command::Group(_) | Command::Stamped { .. } => None,
        Command::Bootstrap { .. }
        | Command::UseRules { .. }
        | Command::Settle(_)
        | Command::CreateDatabase { .. }
        | Command::AddBackends { .. }
        | Command::DropBackends { .. }
        | Command::Drain(_)
        | Command::AddBrokers { .. }
        | Command::DropBrokers { .. }
        | Command::AdoptFrontend { .. }
        | Command::AddFrontends { .. }
        | Command::JoinFrontend { .. }
        | Command::DropFrontends { .. }
        | Command::CreateRepository(_)
        | Command::AlterRepository(_)
        | Command::AlterBrokers { .. }
        | Command::DropRepository { .. }
        | Command::Account(_)
        | Command::SetUser { .. }
        | Command::CommitTransaction { .. }
        | Command::PrecommitTransaction { .. }
        | Command::CommitDelete { .. }
        | Command::Write(Write::CommitRewrite(_) | Write::ReserveIds { .. })
        | Command::MakeVisible { .. }
        | Command::AbortTransaction { .. }
        | Command::DescribeBrokerLoad { .. }
        | Command::PurgeTransactions { .. }
        | Command::CreateBackup(_)
        | Command::AdvanceBackup { .. }
        | Command::UploadDone { .. }
        | Command::AdvanceRestore { .. }
        | Command::MoveReplicas { .. }
        | Command::DownloadDone { .. }
        | Command::DownloadAgain { .. }
        | Command::JobTime { .. }
        | Command::CancelJob { .. }
        | Command::JobCondition { .. }
        | Command::JobCleaned { .. }
        | Command::PlanSweep { .. }
        | Command::Sweep { .. }
        | Command::Schedule { .. }
        | Command::Notification(_)
        | Command::Undo(
            UndoChange::CommitOverwrite(_)
            | UndoChange::Expire
            | UndoChange::ClockStepped(_)
            | UndoChange::GiveWay { .. }
            | UndoChange::Archive { .. }
            | UndoChange::Attach { .. }
            | UndoChange::Detached { .. },
        )
        | Command::Verify { .. }
        | Command::Resilience { .. }
        | Command::RestoreGlobal { .. } => None,
    }
}

fn defined_database(state: &State, definition: &Definition) -> Option<DbId> {
    match definition {
        Definition::AddPartitions { db, .. }
        | Definition::DropPartition { db, .. }
        | Definition::RenameTable { db, .. }
        | Definition::RenamePartition { db, .. }
        | Definition::SetReplicas { db, .. }
        | Definition::RenameDatabase { db, .. }
        | Definition::ReplaceTable { db, .. }
        | Definition::RecycleTable { db, .. }
        | Definition::RecycleDatabase { db, .. }
        | Definition::DropView { db, .. } => Some(*db),
        Definition::ChangeTable(change) => Some(change.db),
        Definition::CreateView(new) => Some(new.db),
        Definition::Recover { entry, .. } => match &state.bin.get(entry)?.what {
            Dropped::Database(_) => None,
            Dropped::Table { db, .. } | Dropped::Partition { db, .. } | Dropped::View { db, .. } => Some(*db),
        },
        Definition::CreateDatabase { .. }
        | Definition::SetDatabase { .. }
        | Definition::AlterDatabaseIf { .. }
        | Definition::Erase { .. } => None,
    }
}

#[cfg(test)]
mod tests;
