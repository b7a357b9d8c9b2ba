//! Every statement Coffer accepts, in one file per subject. Names are as written; nothing is resolved here.

mod account;
mod any;
mod attachment;
mod backup;
mod broker_load;
mod checksum;
mod clauses;
mod cluster;
mod cluster_recovery;
mod copy;
mod database;
mod dml;
mod groups;
mod job;
mod losses;
mod notification;
mod recycle_bin;
mod repository;
mod schedule;
mod session;
mod table;
mod view;

pub use account::{AccountStatement, GrantOn, Granted, GrantsOf};
pub use any::AnyStatement;
pub use attachment::AttachSnapshot;
pub use backup::{
    AlterSnapshot, Backup, BackupStatement, Cancel, ControlJob, DropSnapshot, GlobalSnapshot, Objects, Restore,
    RestoreDatabase, TableRef, Verify,
};
pub use broker_load::{BrokerLoad, FileGroup, LoadStatement};
pub use checksum::{ChecksumPartition, ChecksumTable, ConfirmComparison};
pub use clauses::{Properties, RowCondition, RowFilter, RowOperator};
pub use cluster::{AlterSystem, ClusterStatement, NodeConfig};
pub use cluster_recovery::RestoreAll;
pub use copy::CopySnapshots;
pub use database::DatabaseStatement;
pub use dml::{Assignment, Delete, Insert, OverwriteScope, Rewrite, Selection};
pub use groups::{ResilienceStatement, UndoStatement};
pub use job::PauseJobs;
pub use losses::{RestoreLostTablets, SetAsideScope, TablePartitions};
pub use notification::NotificationStatement;
pub use recycle_bin::{BinKind, Recover, RecycleBinStatement};
pub use repository::{CreateRepository, RepositoryAccess, RepositoryStatement};
pub use schedule::{CreateSchedule, ScheduleStatement, ScheduleTiming, ScheduleUnit};
pub use session::{SessionStatement, TableLock};
pub use table::{
    AddPartitions, BoundText, ColumnChange, CreateTable, Index, PartitionBy, PartitionDef, PartitionValues, Place,
    StepUnit, TableChange, TableStatement,
};
pub use view::{CreateView, ViewStatement};

pub use coffer_fe_meta::catalog::name::ObjectName;

/// One parsed statement. SHOW statements belong to the variant for their subject, such as `Table`.
#[derive(Debug, Clone, PartialEq)]
pub enum Statement {
    /// SELECT, WITH, VALUES, EXPLAIN: text for the query engine.
    Query(String),
    /// INSERT INTO table [(columns)] [WITH LABEL l] VALUES ... | SELECT ...
    Insert(Box<Insert>),
    /// DELETE FROM table [PARTITION p] WHERE conditions.
    Delete(Box<Delete>),
    /// UPDATE, DELETE with a complex condition, INSERT OVERWRITE and CREATE TABLE AS SELECT.
    Rewrite(Box<Rewrite>),
    Account(AccountStatement),
    Backup(BackupStatement),
    Cluster(ClusterStatement),
    Database(DatabaseStatement),
    Load(LoadStatement),
    Notification(NotificationStatement),
    RecycleBin(RecycleBinStatement),
    Repository(RepositoryStatement),
    Schedule(ScheduleStatement),
    Session(SessionStatement),
    Table(TableStatement),
    View(ViewStatement),
    Undo(UndoStatement),
    Resilience(ResilienceStatement),
}

impl Statement {
    /// Whether this is a SHOW statement, or EXPLAIN of BACKUP, RESTORE or PRUNE: it returns rows and changes nothing.
    /// False for [`NodeConfig`], which can also set options.
    pub fn is_show(&self) -> bool {
        match self {
            Self::Query(_) | Self::Insert(_) | Self::Delete(_) | Self::Rewrite(_) => false,
            Self::Account(statement) => statement.is_show(),
            Self::Backup(statement) => statement.is_show(),
            Self::Cluster(statement) => statement.is_show(),
            Self::Database(statement) => statement.is_show(),
            Self::Load(statement) => statement.is_show(),
            Self::Notification(statement) => statement.is_show(),
            Self::RecycleBin(statement) => statement.is_show(),
            Self::Repository(statement) => statement.is_show(),
            Self::Schedule(statement) => statement.is_show(),
            Self::Session(statement) => statement.is_show(),
            Self::Table(statement) => statement.is_show(),
            Self::View(statement) => statement.is_show(),
            Self::Undo(statement) => statement.is_show(),
            Self::Resilience(statement) => statement.is_show(),
        }
    }
}
