//! The two closed enums that span several subjects. New statements go to [`AnyStatement`](super::AnyStatement).

use super::attachment::AttachSnapshot;
use super::clauses::RowFilter;
use super::cluster_recovery::RestoreAll;
use super::copy::CopySnapshots;
use super::dml::Rewrite;
use coffer_fe_meta::catalog::name::ObjectName;

/// Statements about history, archives and attached snapshots.
#[derive(Debug, Clone, PartialEq)]
pub enum UndoStatement {
    /// TRUNCATE TABLE ... FORCE, which bypasses the recycle bin.
    ForceTruncate {
        table: ObjectName,
        partitions: Vec<String>,
    },
    /// INSERT OVERWRITE ... FORCE, likewise.
    ForceOverwrite(Box<Rewrite>),
    Attach(AttachSnapshot),
    ShowHistory {
        table: ObjectName,
        filter: RowFilter,
    },
    ShowArchive {
        repository: String,
        filter: RowFilter,
    },
}

impl UndoStatement {
    pub(super) fn is_show(&self) -> bool {
        matches!(self, Self::ShowHistory { .. } | Self::ShowArchive { .. })
    }
}

/// Statements that copy between repositories, or recover a whole cluster.
#[derive(Debug, Clone, PartialEq)]
pub enum ResilienceStatement {
    Copy(CopySnapshots),
    ShowCopy { repository: Option<String>, filter: RowFilter },
    CancelCopy { repository: Option<String>, job: Option<u64> },
    RestoreAll(RestoreAll),
}

impl ResilienceStatement {
    pub(super) fn is_show(&self) -> bool {
        matches!(self, Self::ShowCopy { .. })
    }
}
