//! The recycle bin.

use super::ObjectName;
use super::clauses::RowFilter;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecycleBinStatement {
    /// RECOVER {DATABASE | TABLE | PARTITION} name [id] [AS other] [FROM table].
    Recover(Recover),
    /// DROP CATALOG RECYCLE BIN WHERE 'DbId' = 1.
    EraseBin {
        kind: BinKind,
        id: u64,
    },
    ShowRecycleBin(RowFilter),
}

impl RecycleBinStatement {
    pub(super) fn is_show(&self) -> bool {
        match self {
            Self::Recover(_) | Self::EraseBin { .. } => false,
            Self::ShowRecycleBin(_) => true,
        }
    }
}

/// The object that RECOVER restores from the recycle bin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recover {
    pub kind: BinKind,
    pub name: String,
    /// The database of a table, where one is given.
    pub database: Option<String>,
    pub id: Option<u64>,
    pub as_name: Option<String>,
    /// The table that a recovered partition belongs to.
    pub table: Option<ObjectName>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BinKind {
    Database,
    Table,
    Partition,
}
