//! Backups, restores and snapshots.

use super::ObjectName;
use super::clauses::{Properties, RowCondition, RowFilter};
use coffer_fe_meta::jobs::JobKind;
use coffer_stdx::{Error, Result};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupStatement {
    Backup(Backup),
    Restore(Restore),
    RestoreDatabase(RestoreDatabase),
    CancelBackup(Cancel),
    CancelRestore(Cancel),
    /// PAUSE or RESUME of a backup or restore.
    ControlJob(ControlJob),
    DropSnapshot(DropSnapshot),
    AlterSnapshot(AlterSnapshot),
    Prune {
        repository: String,
    },
    BackupGlobal(GlobalSnapshot),
    RestoreGlobal(GlobalSnapshot),
    ExplainRestoreGlobal(GlobalSnapshot),
    Verify(Verify),
    /// CANCEL VERIFY [ON repo] [WHERE JobId = n].
    CancelVerify {
        repository: Option<String>,
        job: Option<u64>,
    },
    /// SHOW VERIFY [ON repo] [WHERE ...].
    ShowVerify {
        repository: Option<String>,
        filter: RowFilter,
    },
    ExplainBackup(Backup),
    ExplainRestore(Restore),
    ExplainRestoreDatabase(RestoreDatabase),
    ExplainPrune {
        repository: String,
    },
    ShowBackup {
        database: Option<String>,
        filter: RowFilter,
    },
    ShowRestore {
        database: Option<String>,
        brief: bool,
        filter: RowFilter,
    },
    ShowSnapshot {
        repository: String,
        label: Option<String>,
        timestamp: Option<String>,
    },
    /// SHOW SNAPSHOT with a pattern or a database. Each condition is `=` or LIKE.
    FindSnapshots {
        repository: String,
        label: Option<RowCondition>,
        database: Option<RowCondition>,
    },
}

impl BackupStatement {
    pub(super) fn is_show(&self) -> bool {
        match self {
            Self::Backup(_)
            | Self::Restore(_)
            | Self::RestoreDatabase(_)
            | Self::CancelBackup(_)
            | Self::CancelRestore(_)
            | Self::ControlJob(_)
            | Self::DropSnapshot(_)
            | Self::AlterSnapshot(_)
            | Self::BackupGlobal(_)
            | Self::RestoreGlobal(_)
            | Self::Verify(_)
            | Self::CancelVerify { .. }
            | Self::Prune { .. } => false,
            Self::ExplainBackup(_)
            | Self::ExplainRestore(_)
            | Self::ExplainRestoreDatabase(_)
            | Self::ExplainPrune { .. }
            | Self::ExplainRestoreGlobal(_)
            | Self::ShowVerify { .. }
            | Self::ShowBackup { .. }
            | Self::ShowRestore { .. }
            | Self::ShowSnapshot { .. }
            | Self::FindSnapshots { .. } => true,
        }
    }
}

/// BACKUP SNAPSHOT [db.]label TO repo.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    pub label: ObjectName,
    pub repository: String,
    pub objects: Objects,
    pub properties: Properties,
}

/// RESTORE SNAPSHOT [db.]label FROM repo [DATABASE db [AS other]].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restore {
    pub label: ObjectName,
    /// The database that the snapshot must have been taken from.
    pub source: Option<String>,
    pub repository: String,
    pub objects: Objects,
    pub properties: Properties,
}

/// `RESTORE DATABASE source [AS target] FROM repo [AS OF "time"]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreDatabase {
    /// The database's name when it was backed up.
    pub source: String,
    /// The database to restore into; equal to `source` without AS.
    pub target: String,
    pub repository: String,
    pub as_of: Option<String>,
    pub objects: Objects,
    pub properties: Properties,
}

/// The objects that a BACKUP or RESTORE selects with ON (...) or EXCLUDE (...); all without either clause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Objects {
    All,
    On(Vec<TableRef>),
    /// ON (ALL TABLES, ALL VIEWS, ...): every object of a kind, plus the named ones.
    OnKinds {
        tables: bool,
        views: bool,
        named: Vec<TableRef>,
    },
    Exclude(Vec<TableRef>),
}

/// A table of BACKUP or RESTORE: `t [PARTITION (p, ...)] [AS alias]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableRef {
    pub table: String,
    /// The selected partitions; empty means all.
    pub partitions: Vec<String>,
    /// The name to restore the table under. RESTORE only.
    pub alias: Option<String>,
}

impl TableRef {
    /// Refuses a partition list, for a reference that names a view.
    pub fn check_as_view(&self) -> Result<()> {
        if self.partitions.is_empty() {
            return Ok(());
        }
        Err(Error::invalid(format!("'{}' is a view: it has no partitions", self.table)))
    }
}

/// The arguments of CANCEL BACKUP or CANCEL RESTORE: `[{FROM | IN} db] [WHERE LABEL {= | LIKE} "x"]`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cancel {
    pub database: Option<String>,
    /// If set, the job is cancelled only if its label matches.
    pub label: Option<RowCondition>,
}

/// `PAUSE {BACKUP | RESTORE} ... [FOR count unit]` or `RESUME {BACKUP | RESTORE} ...`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ControlJob {
    pub kind: JobKind,
    /// The job, selected as for CANCEL.
    pub job: Cancel,
    /// The length of the pause in seconds; `None` for RESUME.
    pub pause_s: Option<u64>,
}

/// DROP SNAPSHOT label {ON | FROM} repo [WHERE TIMESTAMP = "..."].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DropSnapshot {
    pub label: String,
    pub repository: String,
    /// The snapshot's timestamp; `None` drops every snapshot of the label.
    pub timestamp: Option<String>,
}

/// `ALTER SNAPSHOT label ON repo [WHERE TIMESTAMP = "..."] SET (...)`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterSnapshot {
    pub label: String,
    pub repository: String,
    /// The snapshot's timestamp; `None` alters every snapshot of the label.
    pub timestamp: Option<String>,
    pub properties: Properties,
}

/// `{BACKUP | RESTORE} GLOBAL SNAPSHOT label {TO | FROM} repo [PROPERTIES (...)]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GlobalSnapshot {
    pub label: String,
    pub repository: String,
    pub properties: Properties,
}

/// VERIFY REPOSITORY, VERIFY SNAPSHOT or REPAIR SNAPSHOT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verify {
    pub repair: bool,
    pub repository: String,
    /// The snapshot's label; `None` means the whole repository.
    pub label: Option<String>,
    pub timestamp: Option<String>,
    pub properties: Properties,
}
