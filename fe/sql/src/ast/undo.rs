//! Statements about history, archives and attached snapshots.

use super::clauses::{Properties, RowFilter};
use super::dml::Rewrite;
use coffer_fe_meta::catalog::name::ObjectName;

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

/// CREATE DATABASE ... FROM SNAPSHOT.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct AttachSnapshot {
    pub database: String,
    pub if_not_exists: bool,
    pub label: String,
    pub repository: String,
    pub timestamp: Option<String>,
    pub properties: Properties,
}

impl UndoStatement {
    pub(super) fn is_show(&self) -> bool {
        matches!(self, Self::ShowHistory { .. } | Self::ShowArchive { .. })
    }
}
