//! The part of [`Command`](crate::command::Command) that ALTER TABLE, RECOVER, views and the recycle bin need.

use crate::catalog::view::View;
use coffer_proto::ids::{BackendId, DbId, PartitionId, TableId};
use coffer_table::{KeyRange, Schema};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Where the tablets of one partition go: backends per bucket.
pub type Placement = Vec<Vec<BackendId>>;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewPartition {
    pub name: String,
    pub range: Option<KeyRange>,
    pub replication_num: u32,
    pub placement: Placement,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Definition {
    AddPartitions {
        db: DbId,
        table: TableId,
        partitions: Vec<NewPartition>,
        now_ms: u64,
    },
    /// Drops a partition: into the recycle bin at time `recycle_ms`, or permanently if that is `None`.
    DropPartition {
        db: DbId,
        table: TableId,
        partition: PartitionId,
        #[serde(default)]
        recycle_ms: Option<u64>,
    },
    RenameTable {
        db: DbId,
        table: TableId,
        name: String,
    },
    RenamePartition {
        db: DbId,
        table: TableId,
        partition: PartitionId,
        name: String,
    },
    /// Raises the replica count of partitions; the leader then creates the replicas. Refused if a tablet already has
    /// more than `replication_num` replicas.
    SetReplicas {
        db: DbId,
        table: TableId,
        partitions: Vec<PartitionId>,
        replication_num: u32,
    },
    RenameDatabase {
        db: DbId,
        name: String,
        /// Rewritten queries of the views that refer to the database. `None` in log entries of earlier releases, which
        /// left views unchanged.
        #[serde(default)]
        views: Option<NewTexts>,
    },
    CreateDatabase {
        name: String,
        properties: BTreeMap<String, String>,
    },
    /// Sets database properties. An empty value removes one.
    SetDatabase {
        db: DbId,
        properties: BTreeMap<String, String>,
    },
    /// Applies `change` only if the database's properties match `expected`, where an empty value means unset.
    AlterDatabaseIf {
        db: DbId,
        expected: BTreeMap<String, String>,
        change: DatabaseChange,
    },
    ChangeTable(Box<TableChange>),
    /// Renames table `with` to the name of `table`. If `swap` is set, `table` gets the old name of `with`; otherwise
    /// `table` goes to the recycle bin.
    ReplaceTable {
        db: DbId,
        table: TableId,
        with: TableId,
        swap: bool,
        now_ms: u64,
    },
    /// Like `Command::DropTable`, but moves the table to the recycle bin.
    RecycleTable {
        db: DbId,
        table: TableId,
        now_ms: u64,
    },
    /// Like `Command::DropDatabase`, but moves the database to the recycle bin.
    RecycleDatabase {
        db: DbId,
        now_ms: u64,
    },
    /// Recovers the recycle bin entry with this id, optionally under a new name.
    Recover {
        entry: u64,
        #[serde(default)]
        name: Option<String>,
        /// The drop time for objects that the recovered one displaces into the recycle bin. 0 in log entries of earlier
        /// releases, which displace nothing.
        #[serde(default)]
        now_ms: u64,
        /// Rewritten view queries, as in `RenameDatabase`, when a database is recovered under a new name.
        #[serde(default)]
        views: Option<NewTexts>,
    },
    /// Erases these recycle bin entries. Skips unknown ids, and entries dropped after `upto_ms`: those may have been
    /// recovered and dropped again since they were selected.
    Erase {
        entries: Vec<u64>,
        #[serde(default)]
        upto_ms: Option<u64>,
    },
    CreateView(NewView),
    /// Drops a view: into the recycle bin at time `recycle_ms`, or permanently if that is `None`.
    DropView {
        db: DbId,
        view: TableId,
        #[serde(default)]
        recycle_ms: Option<u64>,
    },
}

/// What a conditional ALTER DATABASE changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DatabaseChange {
    /// Sets properties. An empty value removes one.
    SetProperties(BTreeMap<String, String>),
    /// Load labels that a standby database treats as used once its next restore has committed.
    AddLabels(Vec<String>),
}

/// View queries rewritten for a renamed database. The leader computes them, because `apply` parses no SQL. The whole
/// command fails if a view has changed since the leader read it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTexts {
    /// The largest view id that the leader saw. Views with higher ids may still use the old database name.
    pub newest: u64,
    pub texts: Vec<NewText>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewText {
    pub view: TableId,
    pub before: String,
    pub after: String,
}

/// ALTER TABLE of columns, indexes or the comment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TableChange {
    pub db: DbId,
    pub table: TableId,
    /// Fingerprint ([`coffer_table::Past::seen`]) of the schema that this change is based on.
    pub seen: (u32, u64),
    pub schema: Schema,
    /// Properties to set. An empty value removes one.
    #[serde(default)]
    pub properties: BTreeMap<String, String>,
    #[serde(default)]
    pub comment: Option<String>,
    pub now_ms: u64,
}

/// CREATE VIEW. `apply` assigns the view's id.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewView {
    pub db: DbId,
    pub view: View,
    /// Whether to replace an existing view of the same name.
    #[serde(default)]
    pub replace: bool,
}
