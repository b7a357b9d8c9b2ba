//! The part of [`Command`](crate::command::Command) that ALTER TABLE, RECOVER, views and the recycle bin need.

#![allow(missing_docs, reason = "fields are named after the catalog objects they become")]

use crate::catalog::view::View;
use coffer_proto::ids::{BackendId, DbId, PartitionId, TableId};
use coffer_table::{KeyRange, Schema};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Where the tablets of one partition go: backends per bucket.
pub type Placement = Vec<Vec<BackendId>>;

/// A partition to create.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewPartition {
    pub name: String,
    pub range: Option<KeyRange>,
    pub replication_num: u32,
    pub placement: Placement,
}

/// A change of what the catalog defines.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Definition {
    AddPartitions {
        db: DbId,
        table: TableId,
        partitions: Vec<NewPartition>,
        now_ms: u64,
    },
    /// `recycle_ms`: when it went to the recycle bin; `None`: it is gone.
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
    /// More replicas of partitions: the leader makes them. Refused when a tablet has more already.
    SetReplicas {
        db: DbId,
        table: TableId,
        partitions: Vec<PartitionId>,
        replication_num: u32,
    },
    RenameDatabase {
        db: DbId,
        name: String,
        /// Views that name the database say its new name; `None` in entries of earlier versions, which left them.
        #[serde(default)]
        views: Option<NewTexts>,
    },
    /// `Command::CreateDatabase` with properties.
    CreateDatabase {
        name: String,
        properties: BTreeMap<String, String>,
    },
    /// An empty value takes a property away.
    SetDatabase {
        db: DbId,
        properties: BTreeMap<String, String>,
    },
    /// Refused unless the database's properties have the expected values. An empty value expects the property to be unset.
    AlterDatabaseIf {
        db: DbId,
        expected: BTreeMap<String, String>,
        change: DatabaseChange,
    },
    ChangeTable(Box<TableChange>),
    /// `with` takes the name of `table`, which takes its name, or without `swap` goes to the recycle bin.
    ReplaceTable {
        db: DbId,
        table: TableId,
        with: TableId,
        swap: bool,
        now_ms: u64,
    },
    /// `Command::DropTable` without the way back.
    RecycleTable {
        db: DbId,
        table: TableId,
        now_ms: u64,
    },
    /// `Command::DropDatabase` without the way back.
    RecycleDatabase {
        db: DbId,
        now_ms: u64,
    },
    /// Bring back what is in the recycle bin under this id, under another name if one is given.
    Recover {
        entry: u64,
        #[serde(default)]
        name: Option<String>,
        /// When what gives way to it went to the recycle bin; 0 in entries of earlier versions: nothing gives way.
        #[serde(default)]
        now_ms: u64,
        /// As for `RenameDatabase`, where a database gets another name.
        #[serde(default)]
        views: Option<NewTexts>,
    },
    /// What is in the recycle bin under these ids is gone; ids that are not there are passed over, and, with `upto_ms`,
    /// what was dropped later: it may have come back and been dropped again since somebody looked.
    Erase {
        entries: Vec<u64>,
        #[serde(default)]
        upto_ms: Option<u64>,
    },
    CreateView(NewView),
    /// `recycle_ms`: when it went to the recycle bin; `None`: it is gone.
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
    /// An empty value removes a property.
    SetProperties(BTreeMap<String, String>),
    /// Load labels that a standby treats as used once its next restore has switched.
    AddLabels(Vec<String>),
}

/// Queries of views that say another name of a database. `apply` reads no SQL, so the leader sends them; what was changed
/// between its look and the entry makes the whole change fail.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTexts {
    /// The largest id of a view when the leader looked: later ones may say the old name.
    pub newest: u64,
    pub texts: Vec<NewText>,
}

/// The query of one view.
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
    /// `changes` and `changed_ms` of the columns that the change was made from.
    pub seen: (u32, u64),
    pub schema: Schema,
    /// An empty value takes a property away.
    #[serde(default)]
    pub properties: BTreeMap<String, String>,
    #[serde(default)]
    pub comment: Option<String>,
    pub now_ms: u64,
}

/// CREATE VIEW; the id of the view is given by `apply`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewView {
    pub db: DbId,
    pub view: View,
    /// A view of that name gives way.
    #[serde(default)]
    pub replace: bool,
}
