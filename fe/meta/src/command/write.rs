//! The part of [`Command`](crate::command::Command) for UPDATE, DELETE, INSERT OVERWRITE, CREATE TABLE AS SELECT and
//! AUTO_INCREMENT.

use super::NewTable;
use coffer_proto::ids::{BackendId, PartitionId, TabletId, TransactionId};
use coffer_table::Predicate;
use serde::{Deserialize, Serialize};

/// The error number for a rewrite that conflicts with a concurrent load: MySQL's "try restarting transaction".
pub const WRITE_CONFLICT: u16 = 1213;

/// A step of a load that does more than append rows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Write {
    /// Creates a table and begins its first load. Aborting that load drops the table. Returns the transaction id.
    CreateTableAs { table: NewTable, label: String, deadline_ms: u64 },
    /// Commits new rows and deletes existing rows, both in one version.
    CommitRewrite(Rewrite),
    /// Reserves consecutive AUTO_INCREMENT ids and returns the first.
    ReserveIds {
        /// An open load into the table.
        transaction: TransactionId,
        count: u64,
        /// The reserved ids and all later ones must exceed this value.
        above: i64,
    },
}

/// The commit of a statement that read the table before it wrote.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Rewrite {
    pub transaction: TransactionId,
    /// The partitions that change, each with the version that was read. The commit is refused if one has a later version.
    pub partitions: Vec<(PartitionId, u64)>,
    /// The existing rows to delete from those partitions.
    pub remove: Option<Predicate>,
    /// Fingerprint ([`coffer_table::Past::seen`]) of the schema that the statement read, to detect column changes.
    pub seen: (u32, u64),
    pub rows: u64,
    /// Tablets that got rows.
    pub tablets: Vec<TabletId>,
    /// Backends excluded from the load.
    pub missed: Vec<BackendId>,
    pub now_ms: u64,
}
