//! Classifies commands by what they mean for the journal.

use crate::apply::policy;
use crate::command::write::Write;
use crate::command::{Command, MigrationChange, RestoreStep, ScheduleChange, UndoChange};
use crate::definition::Definition;
use crate::feature_version::RECOVERY_POINTS;
use crate::state::State;
use coffer_proto::ids::{DbId, TransactionId};

#[derive(Clone, Copy)]
pub(super) enum Effect {
    /// Starts a load or restore, whose author is needed later.
    Begin,
    Publish(TransactionId),
    /// May change definitions. Holds the kind that SHOW HISTORY prints.
    Catalog(&'static str),
    /// May change definitions on behalf of the load or restore with this id.
    CatalogBy(u64),
    /// Starts a backup.
    Backup,
    /// Advances or ends an archive of this database.
    Progress(DbId),
    /// May make entries of any journal unnecessary.
    Expire,
    /// Changes versions in a way that cannot be reverted.
    Restart,
}

/// Has no wildcard arm: a command that changed a database unnoticed would make every later restore wrong.
pub(super) fn of(state: &State, command: &Command) -> Option<Effect> {
    let creation = |id: &TransactionId| state.transactions.get(id)?.creates_table.then_some(Effect::CatalogBy(id.0));
    Some(match command {
        Command::BeginTransaction { .. } | Command::Write(Write::CreateTableAs { .. }) | Command::CreateRestore(_) => {
            Effect::Begin
        }
        _ if command.new_restore().is_some() => Effect::Begin,
        _ if matches!(command.migration_change(), Some(MigrationChange::Backup(_))) => Effect::Backup,
        Command::MakeVisible { transaction, .. } => creation(transaction).unwrap_or(Effect::Publish(*transaction)),
        Command::CommitTransaction { transaction, .. } | Command::AbortTransaction { transaction, .. } => {
            creation(transaction)?
        }
        Command::AdvanceRestore { job, to: RestoreStep::Committing, .. } => Effect::CatalogBy(job.0),
        Command::CreateTable(_) => Effect::Catalog("CREATE TABLE"),
        Command::DropTable { .. } | Command::DropDatabase { .. } => Effect::Catalog("DROP"),
        Command::Truncate { .. } | Command::Undo(UndoChange::Truncate { .. }) => Effect::Catalog("TRUNCATE"),
        Command::Undo(UndoChange::SwapPartition { .. }) => Effect::Catalog("RECOVER"),
        Command::SetProperties { .. } => Effect::Catalog("ALTER"),
        Command::Define(definition) => Effect::Catalog(kind(definition)),
        Command::Schedule { change: ScheduleChange::Start { .. }, .. } => Effect::Backup,
        Command::CreateBackup(_) if state.rules >= RECOVERY_POINTS => Effect::Backup,
        Command::Undo(UndoChange::Archive { db, .. }) => Effect::Progress(*db),
        Command::Schedule { change: ScheduleChange::Alter { .. } | ScheduleChange::Drop, .. }
        | Command::PurgeTransactions { .. }
        | Command::Undo(UndoChange::Expire | UndoChange::ClockStepped(_) | UndoChange::GiveWay { .. }) => {
            Effect::Expire
        }
        // The stamp names the user for the repository's log.
        _ if policy::Before::of(state, command).is_some() => Effect::Expire,
        Command::Settle(settlement) if !settlement.forward.is_empty() => Effect::Restart,
        // Nested commands are classified when they are applied.
        Command::Once { .. } | Command::Group(_) | Command::Stamped { .. } => return None,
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
        | Command::PrecommitTransaction { .. }
        | Command::CommitDelete { .. }
        | Command::Write(Write::CommitRewrite(_) | Write::ReserveIds { .. })
        | Command::DescribeBrokerLoad { .. }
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
        | Command::Verify { .. }
        | Command::Resilience { .. }
        | Command::RestoreGlobal { .. }
        | Command::Undo(UndoChange::CommitOverwrite(_) | UndoChange::Attach { .. } | UndoChange::Detached { .. }) => {
            return None;
        }
    })
}

fn kind(definition: &Definition) -> &'static str {
    match definition {
        Definition::AddPartitions { .. } => "ADD PARTITION",
        Definition::DropPartition { .. } => "DROP PARTITION",
        Definition::ReplaceTable { .. } => "REPLACE TABLE",
        Definition::RecycleTable { .. } | Definition::RecycleDatabase { .. } | Definition::DropView { .. } => "DROP",
        Definition::Recover { .. } => "RECOVER",
        _ => "ALTER",
    }
}
