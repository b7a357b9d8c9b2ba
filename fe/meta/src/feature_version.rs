//! Feature versions, which determine how log entries are applied.
//!
//! During a rolling upgrade, frontends of two releases apply the same log and must reach the same state. Every change
//! to the effect of an entry, and every new kind of entry, therefore gets a version number here. A version takes effect
//! with [`Command::UseRules`], which the leader writes once every frontend supports it (`raft::upgrade`). A frontend
//! stops if the active version is newer than it supports.

use crate::catalog::copy::COPY_PREFIX;
use crate::catalog::drill::{DRILL_EVERY, DRILL_SPACE_LIMIT};
use crate::catalog::notification::EventKind;
use crate::catalog::schedule::{CONTINUOUS, CONTINUOUS_RETENTION, KEEP_AFTER_LOSS, VERIFY_EVERY};
use crate::catalog::{database, partition_retention, rate};
use crate::command::{
    Command, DrainChange, GlobalRestore, LedgerChange, NewRestore, NotificationChange, ResilienceChange, ScheduleChange,
};
use crate::definition::Definition;
use crate::error::{Error, Result};
use crate::state::State;
use coffer_ddl::properties::INTERNAL;
use coffer_table::{Column, Schema};
use std::collections::BTreeMap;

/// The newest feature version that this binary supports.
pub const KNOWN: u32 = RECOVERY_POINTS;
/// The recycle bin keeps every dropped object, even one with a duplicate name or loads in flight. Jobs record their
/// running time. A restore downloads files again that were lost before its commit, and protects its partitions from
/// dynamic partitioning with `reserved_history_periods`. A DELETE is refused if the columns changed concurrently.
pub const WHOLE_BIN: u32 = 1;
/// New accounts get an id, so that sessions of a dropped account are not attributed to a new one of the same name.
pub const ACCOUNT_IDS: u32 = 2;
/// A table's properties cannot be changed while it is being restored.
pub const GUARDED_PROPERTIES: u32 = 3;
/// A table that a restore with `clean_tables` will drop cannot be altered, since even a renamed table is dropped.
pub const GUARDED_CLEANING: u32 = 4;
/// A backup or restore may have more tablets than the default of `max_backup_tablets_per_job`.
pub const LARGER_JOBS: u32 = 5;
/// A widened SUM column records its earlier types, and a restore rewrites files for a table with a different column history.
pub const COLUMN_HISTORY: u32 = 5;

/// Incremental backups, the backup history and backup schedules.
pub const INCREMENTAL: u32 = 6;
/// Verification, repair, encrypted and locked repositories, global snapshots, and database properties in snapshots.
pub const PROTECTION: u32 = 7;
/// Read-only and standby databases, load labels in snapshots, and restores that mirror a snapshot or reuse local files.
pub const STANDBY: u32 = 8;
/// PRIMARY KEY tables, JSON, binary and nested types, sequence and AUTO_INCREMENT columns, automatic partitions, statements
/// that rewrite rows, and Broker Load.
pub const ADOPTION: u32 = 9;
/// Recovery epochs, and schedules that record their snapshots. Restores keep AUTO_INCREMENT counters, and a database that
/// becomes a standby keeps its old data in the recycle bin.
pub const RECOVERY: u32 = 10;
/// Paused and yielding jobs, rate limits for hours of the day, notifications, and replica moves that balance backends.
pub const UNATTENDED: u32 = 11;
/// Snapshots share metadata, and a backup's upload number 0 stands for the partitions that it carries over unchanged.
pub const SHARED_METADATA: u32 = 11;

/// The journal of changes, continuous backup, attached snapshots, and recycling by TRUNCATE and INSERT OVERWRITE.
pub const UNDO: u32 = 12;

/// Copies between repositories, restore drills, and RESTORE ALL DATABASES.
pub const RESILIENCE: u32 = 13;

/// The log's clock gives each commit a distinct time and records clock steps. A full journal trims the table that fills
/// it. Retention keeps the snapshot before a sudden loss of rows.
pub const RECOVERY_POINTS: u32 = 14;

/// The feature version that a command requires. Older frontends would fail to parse it or ignore part of it.
fn required_version(state: &State, command: &Command) -> u32 {
    match command {
        Command::Resilience { change, .. } => resilience_version(change),
        Command::RestoreGlobal { restore, .. } => global_version(restore),
        Command::Undo(_) | Command::Stamped { .. } => UNDO,
        Command::JobCondition { .. } => UNATTENDED,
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
        Command::Once { command, .. } => required_version(state, command),
        Command::Define(definition) => definition_version(definition),
        // No wildcard arm, so that each new command must be assigned a version.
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

fn resilience_version(change: &ResilienceChange) -> u32 {
    match change {
        ResilienceChange::RecoverCluster { restore, .. } => global_version(restore).max(RESILIENCE),
        _ => RESILIENCE,
    }
}

fn notification_version(change: &NotificationChange) -> u32 {
    match change {
        NotificationChange::Create { events, .. } if events.contains(&EventKind::Shrunk) => RECOVERY_POINTS,
        _ => UNATTENDED,
    }
}

fn global_version(restore: &GlobalRestore) -> u32 {
    if restore.schedules.iter().any(|one| one.spec.properties.contains_key(KEEP_AFTER_LOSS)) {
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
        ScheduleChange::Ledger(_) => RECOVERY,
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

/// Refuses a command that needs a feature version above the active one.
pub fn check(state: &State, command: &Command) -> Result<()> {
    if required_version(state, command) <= state.rules {
        return Ok(());
    }
    Err(Error::not_supported(
        "some frontends run an earlier build that does not support this operation: upgrade all of them; SHOW \
         FRONTENDS lists their versions",
    ))
}

/// Refuses a state whose feature version is newer than this binary supports.
pub fn readable(state: &State) -> Result<()> {
    if state.rules <= KNOWN {
        return Ok(());
    }
    Err(Error::not_supported(format!(
        "metadata version {} was written by a newer build; this frontend (version {}) supports up to {KNOWN}: upgrade \
         this frontend",
        state.rules,
        env!("CARGO_PKG_VERSION")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_proto::ids::JobId;

    #[test]
    fn new_kinds_of_entries_wait_for_the_last_frontend() {
        let mut state = State::default();
        let time = Command::JobTime { job: JobId(1), used_ms: 1 };
        let once = Command::Once { request: "r".to_owned(), now_ms: 1, command: Box::new(time.clone()) };
        for command in [&time, &once] {
            assert!(check(&state, command).unwrap_err().message().contains("upgrade all of them"));
        }
        check(&state, &Command::CreateDatabase { name: "d".to_owned() }).unwrap();
        state.rules = WHOLE_BIN;
        check(&state, &once).unwrap();
    }

    #[test]
    fn a_state_with_a_newer_feature_version_is_refused() {
        readable(&State { rules: KNOWN, ..State::default() }).unwrap();
        let error = readable(&State { rules: KNOWN + 1, ..State::default() }).unwrap_err();
        assert!(error.message().contains("upgrade this frontend"), "{error}");
    }
}
