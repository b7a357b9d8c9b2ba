//! The recycle bin: dropped objects that can be recovered for a limited time.

use crate::catalog::database::Database;
use crate::catalog::table::{Partition, Table, Tablet};
use crate::catalog::view::View;
use coffer_proto::ids::{DbId, TableId};
use serde::{Deserialize, Serialize};

/// An entry of the recycle bin.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BinEntry {
    /// The dropped object.
    pub what: Dropped,
    /// When the object was dropped, in milliseconds since the epoch.
    pub dropped_ms: u64,
}

/// A dropped object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Dropped {
    /// A database with its contents at the time of the drop.
    Database(Database),
    /// A table.
    Table {
        /// The database that contained the table.
        db: DbId,
        /// The dropped table.
        table: Table,
    },
    /// A partition.
    Partition {
        /// The database that contained the partition.
        db: DbId,
        /// The table that contained the partition.
        table: TableId,
        /// The dropped partition.
        partition: Partition,
    },
    /// A view.
    View {
        /// The database that contained the view.
        db: DbId,
        /// The dropped view.
        view: View,
    },
}

impl Dropped {
    /// The object's kind: "Database", "Table", "Partition" or "View".
    pub fn kind(&self) -> &'static str {
        match self {
            Dropped::Database(_) => "Database",
            Dropped::Table { .. } => "Table",
            Dropped::Partition { .. } => "Partition",
            Dropped::View { .. } => "View",
        }
    }

    /// The object's name when it was dropped.
    pub fn name(&self) -> &str {
        match self {
            Dropped::Database(database) => &database.name,
            Dropped::Table { table, .. } => &table.name,
            Dropped::Partition { partition, .. } => &partition.name,
            Dropped::View { view, .. } => &view.name,
        }
    }

    /// The object's id, which it keeps when recovered.
    pub fn id(&self) -> u64 {
        match self {
            Dropped::Database(database) => database.id.0,
            Dropped::Table { table, .. } => table.id.0,
            Dropped::Partition { partition, .. } => partition.id.0,
            Dropped::View { view, .. } => view.id.0,
        }
    }

    /// The ids of the object's database and, unless it is a database, of its table or view.
    pub fn place(&self) -> (DbId, Option<TableId>) {
        match self {
            Dropped::Database(database) => (database.id, None),
            Dropped::Table { db, table } => (*db, Some(table.id)),
            Dropped::Partition { db, table, .. } => (*db, Some(*table)),
            Dropped::View { db, view } => (*db, Some(view.id)),
        }
    }

    /// Whether `other` has the same kind, parent and name, so that only the id distinguishes them.
    pub fn is_namesake(&self, other: &Dropped) -> bool {
        let same_place = match (self, other) {
            (Dropped::Database(_), Dropped::Database(_)) => true,
            (Dropped::Table { db, .. }, Dropped::Table { db: theirs, .. })
            | (Dropped::View { db, .. }, Dropped::View { db: theirs, .. }) => db == theirs,
            (Dropped::Partition { table, .. }, Dropped::Partition { table: theirs, .. }) => table == theirs,
            _ => false,
        };
        same_place && self.name() == other.name()
    }

    /// All partitions in the dropped object.
    pub fn partitions(&self) -> impl Iterator<Item = &Partition> {
        let (database, table, alone) = match self {
            Dropped::Database(database) => (Some(database), None, None),
            Dropped::Table { table, .. } => (None, Some(table), None),
            Dropped::Partition { partition, .. } => (None, None, Some(partition)),
            Dropped::View { .. } => (None, None, None),
        };
        let tables = database.into_iter().flat_map(|database| database.tables.values()).chain(table);
        tables.flat_map(|table| table.partitions.values()).chain(alone)
    }

    /// All tablets in the dropped object.
    pub fn tablets(&self) -> impl Iterator<Item = &Tablet> {
        self.partitions().flat_map(|partition| &partition.tablets)
    }
}
