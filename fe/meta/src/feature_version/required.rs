//! The feature version that each command requires, because older frontends would fail to parse it or ignore part of it.
//!
//! No match has a wildcard arm, so the compiler asks for the version of every new variant.

#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

use super::{
    ADOPTION, CLAIMS, COLUMN_HISTORY, COMPARISONS, INCREMENTAL, LIFE_CYCLE, LONG_JOBS, LOSSES, MIGRATIONS, PROTECTION,
    RECOVERY, RECOVERY_POINTS, RESILIENCE, STANDBY, UNATTENDED, UNDO, WHOLE_BIN,
};
use crate::catalog::copy::{COPY_PREFIX, COPY_TO};
use crate::catalog::drill::{DRILL_EVERY, DRILL_SPACE_LIMIT};
use crate::catalog::job_condition::ConditionChange;
use crate::catalog::notification::EventKind;
use crate::catalog::schedule::{CONTINUOUS, CONTINUOUS_RETENTION, KEEP_AFTER_LOSS, REPOSITORY, VERIFY_EVERY};
use crate::catalog::{database, partition_retention, rate};
use crate::command::{
    ArchiveStep, Command, DrainChange, Extension, GlobalRestore, LedgerChange, LogChange, MigrationChange, NewRestore,
    Note, NotificationChange, ScheduleChange, UndoChange,
};
use crate::definition::Definition;
use crate::state::State;
use coffer_ddl::properties::INTERNAL;
use coffer_proto::ids::JobId;
use coffer_table::{Column, Schema};
use std::collections::BTreeMap;

pub(super) fn version(state: &State, command: &Command) -> u32 {
    match command {
        Command::Resilience { change, .. } => extension_version(change),
        Command::RestoreGlobal { restore, .. } => global_version(restore),
        Command::Undo(change) => undo_version(change),
        Command::Stamped { .. } => UNDO,
        Command::JobCondition { job, change } => condition_version(state, *job, change),
        Command::JobTime { job, .. } if state.resilience.copies.contains_key(job) => LIFE_CYCLE,
        Command::CreateRepository(new) if rate::has_hours(&new.properties) => UNATTENDED,
        Command::AlterRepository(change) if rate::has_hours(&change.properties) => UNATTENDED,
        Command::Drain(DrainChange::Balance { .. }) => UNATTENDED,
        Command::Notification(change) => notification_version(change),
        Command::Settle(_) => RECOVERY,
        Command::Write(_) | Command::DescribeBrokerLoad { .. } => ADOPTION,
        Command::SetProperties { properties, .. } if partition_retention::limit(properties).is_some() => ADOPTION,
        Command::CreateTable(new) if needs_adoption_version(&new.schema, &new.properties) => ADOPTION,
        Command::CreateRestore(new)
            if new
                .targets
                .iter()
                .any(|target| needs_adoption_version(&target.table.schema, &target.table.properties)) =>
        {
            ADOPTION
        }
        Command::CreateRestore(new) if new.standby_owner().is_some() => STANDBY,
        Command::CreateRestore(new) if new.options.needs_standby_rules() => STANDBY,
        Command::CreateRestore(new) if needs_column_history(state, new) => COLUMN_HISTORY,
        Command::CreateBackup(new) if new.incremental => INCREMENTAL,
        Command::JobTime { .. } | Command::DownloadAgain { .. } => WHOLE_BIN,
        Command::CreateRestore(new) if !new.options.reserves.is_empty() => WHOLE_BIN,
        Command::Verify { .. } => PROTECTION,
        Command::Schedule { change, .. } => schedule_version(change),
        Command::CreateRepository(new) if new.properties.keys().any(|name| is_protection_property(name)) => PROTECTION,
        Command::AlterRepository(change) if change.properties.keys().any(|name| is_protection_property(name)) => {
            PROTECTION
        }
        Command::Once { command, .. } => version(state, command),
        Command::Define(definition) => definition_version(definition),
        Command::Bootstrap { .. }
        | Command::UseRules { .. }
        | Command::CreateDatabase { .. }
        | Command::DropDatabase { .. }
        | Command::CreateTable(_)
        | Command::DropTable { .. }
        | Command::Truncate { .. }
        | Command::SetProperties { .. }
        | Command::AddBackends { .. }
        | Command::DropBackends { .. }
        | Command::Drain(DrainChange::Decommission { .. } | DrainChange::Swap { .. } | DrainChange::Remove { .. })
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
        | Command::BeginTransaction { .. }
        | Command::CommitTransaction { .. }
        | Command::PrecommitTransaction { .. }
        | Command::CommitDelete { .. }
        | Command::MakeVisible { .. }
        | Command::AbortTransaction { .. }
        | Command::PurgeTransactions { .. }
        | Command::CreateBackup(_)
        | Command::AdvanceBackup { .. }
        | Command::UploadDone { .. }
        | Command::CreateRestore(_)
        | Command::AdvanceRestore { .. }
        | Command::MoveReplicas { .. }
        | Command::DownloadDone { .. }
        | Command::CancelJob { .. }
        | Command::JobCleaned { .. }
        | Command::PlanSweep { .. }
        | Command::Sweep { .. }
        | Command::Group(_) => 0,
    }
}

fn extension_version(change: &Extension) -> u32 {
    match change {
        Extension::RecoverCluster { restore, .. } => global_version(restore).max(RESILIENCE),
        Extension::Log(LogChange::Verified { .. } | LogChange::LockPolicy { .. } | LogChange::Locked { .. }) => CLAIMS,
        Extension::ArchiveCopy { .. } | Extension::Log(_) | Extension::Lost(_) => LOSSES,
        Extension::SetAside(_) => CLAIMS,
        Extension::Note(Note::Deleted { .. }) | Extension::SetAccountVariable { .. } => COMPARISONS,
        Extension::Evidence(_) | Extension::Note(_) => CLAIMS,
        Extension::Migration(MigrationChange::Compared { .. }) => COMPARISONS,
        Extension::Migration(_) => MIGRATIONS,
        Extension::Job { .. } => LONG_JOBS,
        Extension::CreateCopy(_)
        | Extension::CopyProgress { .. }
        | Extension::EndCopy { .. }
        | Extension::CopiesRetained { .. }
        | Extension::CreateDrill { .. }
        | Extension::DrillProgress { .. }
        | Extension::SetGlobalVariable { .. } => RESILIENCE,
    }
}

fn undo_version(change: &UndoChange) -> u32 {
    match change {
        UndoChange::SwapPartition { .. } => CLAIMS,
        UndoChange::ClockStepped(_) => COMPARISONS,
        UndoChange::Truncate { .. }
        | UndoChange::CommitOverwrite(_)
        | UndoChange::Expire
        | UndoChange::GiveWay { .. }
        | UndoChange::Attach { .. }
        | UndoChange::Detached { .. }
        | UndoChange::Archive {
            step:
                ArchiveStep::Stored { .. }
                | ArchiveStep::Failed(_)
                | ArchiveStep::Broken { .. }
                | ArchiveStep::BaseLost { .. }
                | ArchiveStep::RequestSnapshot,
            ..
        } => UNDO,
    }
}

fn condition_version(state: &State, job: JobId, change: &ConditionChange) -> u32 {
    let is_copy = state.resilience.copies.contains_key(&job);
    match change {
        ConditionChange::Damage { .. } if !is_copy => UNATTENDED,
        _ if is_copy || state.verifications.contains_key(&job) => LIFE_CYCLE,
        ConditionChange::Stall(_)
        | ConditionChange::Progress
        | ConditionChange::Pause(_)
        | ConditionChange::Resume
        | ConditionChange::Expire { .. }
        | ConditionChange::Damage { .. } => UNATTENDED,
    }
}

fn notification_version(change: &NotificationChange) -> u32 {
    match change {
        NotificationChange::Create { events, .. } if events.contains(&EventKind::Weakened) => LOSSES,
        NotificationChange::Create { events, .. } if events.contains(&EventKind::Shrunk) => RECOVERY_POINTS,
        NotificationChange::Create { .. }
        | NotificationChange::Drop { .. }
        | NotificationChange::Reseal { .. }
        | NotificationChange::Delivered { .. }
        | NotificationChange::Undelivered { .. }
        | NotificationChange::Health { .. } => UNATTENDED,
    }
}

fn global_version(restore: &GlobalRestore) -> u32 {
    if restore.schedules.iter().any(|one| drills_a_share(&one.spec.properties)) {
        COMPARISONS
    } else if restore.schedules.iter().any(|one| one.spec.properties.get(COPY_TO) == Some(&one.repository)) {
        LOSSES
    } else if restore.schedules.iter().any(|one| one.spec.properties.contains_key(KEEP_AFTER_LOSS)) {
        RECOVERY_POINTS
    } else if restore.schedules.iter().any(|one| copies_or_drills(&one.spec.properties)) {
        RESILIENCE
    } else if restore.has_copies() {
        STANDBY
    } else {
        PROTECTION
    }
}

fn schedule_version(change: &ScheduleChange) -> u32 {
    match change {
        ScheduleChange::Create(spec) if drills_a_share(&spec.properties) => COMPARISONS,
        ScheduleChange::Alter { properties, .. } if drills_a_share(properties) => COMPARISONS,
        ScheduleChange::Ledger(LedgerChange::ClaimGlobal { .. }) => CLAIMS,
        ScheduleChange::Alter { properties, .. } if properties.contains_key(REPOSITORY) => LOSSES,
        ScheduleChange::Create(spec) if spec.properties.contains_key(KEEP_AFTER_LOSS) => RECOVERY_POINTS,
        ScheduleChange::Alter { properties, .. } if properties.contains_key(KEEP_AFTER_LOSS) => RECOVERY_POINTS,
        ScheduleChange::Ledger(LedgerChange::Losses { .. }) => RECOVERY_POINTS,
        ScheduleChange::Create(spec) if copies_or_drills(&spec.properties) => RESILIENCE,
        ScheduleChange::Alter { properties, .. } if copies_or_drills(properties) => RESILIENCE,
        ScheduleChange::Create(spec) if concerns_archive(&spec.properties) => UNDO,
        ScheduleChange::Alter { properties, .. } if concerns_archive(properties) => UNDO,
        ScheduleChange::Create(spec) if spec.verifies() => PROTECTION,
        ScheduleChange::Alter { properties, .. } if properties.contains_key(VERIFY_EVERY) => PROTECTION,
        ScheduleChange::GlobalDone { .. } => PROTECTION,
        ScheduleChange::Ledger(LedgerChange::Adopt(_) | LedgerChange::Listed { .. }) => RECOVERY,
        ScheduleChange::Create(_)
        | ScheduleChange::Alter { .. }
        | ScheduleChange::Pause
        | ScheduleChange::Resume
        | ScheduleChange::Run
        | ScheduleChange::Drop
        | ScheduleChange::Advance { .. }
        | ScheduleChange::Start { .. }
        | ScheduleChange::NotStarted { .. }
        | ScheduleChange::Retained { .. } => INCREMENTAL,
    }
}

fn drills_a_share(properties: &BTreeMap<String, String>) -> bool {
    properties.get(DRILL_SPACE_LIMIT).is_some_and(|limit| limit.ends_with('%'))
}

fn copies_or_drills(properties: &BTreeMap<String, String>) -> bool {
    properties.keys().any(|key| key.starts_with(COPY_PREFIX) || key == DRILL_EVERY || key == DRILL_SPACE_LIMIT)
}

fn concerns_archive(properties: &BTreeMap<String, String>) -> bool {
    properties.contains_key(CONTINUOUS) || properties.contains_key(CONTINUOUS_RETENTION)
}

fn definition_version(definition: &Definition) -> u32 {
    match definition {
        Definition::ChangeTable(change) if change.schema.is_extended() => ADOPTION,
        Definition::CreateView(new) if new.view.columns.iter().any(Column::is_extended) => ADOPTION,
        Definition::AlterDatabaseIf { .. } => STANDBY,
        Definition::CreateDatabase { properties, .. } | Definition::SetDatabase { properties, .. }
            if database::is_on(properties, database::READ_ONLY) || database::is_on(properties, database::STANDBY) =>
        {
            STANDBY
        }
        Definition::ChangeTable(change) if change.schema.has_widened_sums() => COLUMN_HISTORY,
        Definition::AddPartitions { .. }
        | Definition::DropPartition { .. }
        | Definition::RenameTable { .. }
        | Definition::RenamePartition { .. }
        | Definition::SetReplicas { .. }
        | Definition::RenameDatabase { .. }
        | Definition::CreateDatabase { .. }
        | Definition::SetDatabase { .. }
        | Definition::ChangeTable(_)
        | Definition::ReplaceTable { .. }
        | Definition::RecycleTable { .. }
        | Definition::RecycleDatabase { .. }
        | Definition::Recover { .. }
        | Definition::Erase { .. }
        | Definition::CreateView(_)
        | Definition::DropView { .. } => 0,
    }
}

fn needs_adoption_version(schema: &Schema, properties: &BTreeMap<String, String>) -> bool {
    schema.is_extended() || INTERNAL.iter().chain(&partition_retention::KEYS).any(|key| properties.contains_key(*key))
}

/// Whether a repository property needs feature version `PROTECTION`. An older frontend would pass it on to the storage
/// or a broker, even if it is a master key.
fn is_protection_property(property: &str) -> bool {
    property.starts_with("encryption.") || property.starts_with("object_lock.")
}

fn needs_column_history(state: &State, restore: &NewRestore) -> bool {
    restore.targets.iter().any(|target| {
        let existing = target.into.and_then(|into| state.databases.get(&restore.db)?.tables.get(&into));
        let schema = &target.table.schema;
        schema.has_widened_sums() || existing.is_some_and(|table| table.schema.first_storage_mismatch(schema).is_some())
    })
}
