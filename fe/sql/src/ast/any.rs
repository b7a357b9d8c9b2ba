//! The open statement type, to which new statements are added.

use super::checksum::{ChecksumTable, ConfirmComparison};
use super::clauses::RowFilter;
use super::job::PauseJobs;
use super::{DropSnapshot, Properties, Recover, RestoreLostTablets, SetAsideScope, Statement, TablePartitions};
use coffer_fe_meta::account::AccountName;

/// Every statement that the frontend runs.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
#[allow(clippy::large_enum_variant, reason = "nearly every statement is the large variant")]
pub enum AnyStatement {
    /// A statement that [`crate::parse`] knows too. That enum is closed.
    Base(Statement),
    /// SHOW RECOVERY POINTS ON repository [FOR DATABASE database]
    #[non_exhaustive]
    ShowRecoveryPoints {
        repository: String,
        database: Option<String>,
        filter: RowFilter,
    },
    PauseJobs(PauseJobs),
    /// SHOW BACKUP LOG ON repository
    #[non_exhaustive]
    ShowBackupLog {
        repository: String,
        filter: RowFilter,
    },
    RestoreLostTablets(RestoreLostTablets),
    /// ADMIN COMPACT TABLE
    CompactTable(TablePartitions),
    /// SHOW DELETED ROWS FROM table
    ShowDeletedRows(TablePartitions),
    /// EXPLAIN BACKUP SCHEDULE name [PROPERTIES (...)]
    #[non_exhaustive]
    ExplainSchedule {
        name: String,
        properties: Properties,
        filter: RowFilter,
    },
    /// RECOVER SET ASIDE ROWS ... [INTO DATABASE database]
    #[non_exhaustive]
    RecoverSetAside {
        scope: SetAsideScope,
        into: Option<String>,
    },
    DismissSetAside(SetAsideScope),
    /// RECOVER PARTITION ... REPLACE
    SwapPartition(Recover),
    /// DISMISS MISDATED MARKERS ON repository [FOR SNAPSHOT label]
    #[non_exhaustive]
    DismissMisdated {
        repository: String,
        label: Option<String>,
    },
    /// DROP SNAPSHOT ... WITHOUT PRUNE
    ExpireSnapshot(DropSnapshot),
    /// ALTER SYSTEM TRANSFER LEADER [TO "host:port"]
    #[non_exhaustive]
    TransferLeader {
        to: Option<String>,
    },
    /// A statement that starts jobs and had the property `"wait" = "true"`, which has been removed.
    Wait(Statement),
    /// ADMIN EXPORT METADATA
    ExportMetadata,
    /// ADMIN CONFIRM METADATA EXPORT
    ConfirmMetadataExport,
    /// ALTER JOB id SET (...)
    #[non_exhaustive]
    AlterJob {
        job: u64,
        properties: Properties,
    },
    /// ADMIN CHECKSUM TABLE
    Checksum(Vec<ChecksumTable>),
    /// ADMIN CONFIRM COMPARISON
    ConfirmComparison(ConfirmComparison),
    /// SET PROPERTY [FOR account] 'show_dialect' = 'value'
    #[non_exhaustive]
    SetAccountDialect {
        /// `None` means the session's own.
        account: Option<AccountName>,
        dialect: String,
    },
}

impl AnyStatement {
    pub fn as_base(&self) -> Option<&Statement> {
        if let AnyStatement::Base(statement) = self { Some(statement) } else { None }
    }

    pub fn is_show(&self) -> bool {
        match self {
            AnyStatement::Base(statement) => statement.is_show(),
            AnyStatement::ShowRecoveryPoints { .. }
            | AnyStatement::ExplainSchedule { .. }
            | AnyStatement::ShowBackupLog { .. }
            | AnyStatement::ShowDeletedRows(_) => true,
            AnyStatement::RestoreLostTablets(statement) => statement.explain,
            AnyStatement::PauseJobs(_)
            | AnyStatement::AlterJob { .. }
            | AnyStatement::Checksum(_)
            | AnyStatement::SetAccountDialect { .. }
            | AnyStatement::ConfirmComparison(_)
            | AnyStatement::CompactTable(_)
            | AnyStatement::RecoverSetAside { .. }
            | AnyStatement::DismissSetAside(_)
            | AnyStatement::SwapPartition(_)
            | AnyStatement::Wait(_)
            | AnyStatement::ExportMetadata
            | AnyStatement::ConfirmMetadataExport
            | AnyStatement::ExpireSnapshot(_)
            | AnyStatement::TransferLeader { .. }
            | AnyStatement::DismissMisdated { .. } => false,
        }
    }
}
