//! The recycle bin: what was dropped and can be brought back for a while.

use crate::catalog::database::Database;
use crate::catalog::table::{Partition, Table, Tablet};
use crate::catalog::view::View;
use coffer_proto::ids::{DbId, TableId};
use serde::{Deserialize, Serialize};

/// Something that was dropped.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BinEntry {
    /// It.
    pub what: Dropped,
    /// When, milliseconds since the epoch.
    pub dropped_ms: u64,
}

/// What was dropped.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Dropped {
    /// A database with all that was in it then.
    Database(Database),
    /// A table.
    Table {
        /// Of this database.
        db: DbId,
        /// It.
        table: Table,
    },
    /// A partition.
    Partition {
        /// Of this database.
        db: DbId,
        /// Of this table.
        table: TableId,
        /// It.
        partition: Partition,
    },
    /// A view.
    View {
        /// Of this database.
        db: DbId,
        /// It.
        view: View,
    },
}

impl Dropped {
    /// Database, Table, Partition or View.
    pub fn kind(&self) -> &'static str {
        match self {
            Dropped::Database(_) => "Database",
            Dropped::Table { .. } => "Table",
            Dropped::Partition { .. } => "Partition",
            Dropped::View { .. } => "View",
        }
    }

    /// The name it had.
    pub fn name(&self) -> &str {
        match self {
            Dropped::Database(database) => &database.name,
            Dropped::Table { table, .. } => &table.name,
            Dropped::Partition { partition, .. } => &partition.name,
            Dropped::View { view, .. } => &view.name,
        }
    }

    /// The id it had and has again when it comes back.
    pub fn id(&self) -> u64 {
        match self {
            Dropped::Database(database) => database.id.0,
            Dropped::Table { table, .. } => table.id.0,
            Dropped::Partition { partition, .. } => partition.id.0,
            Dropped::View { view, .. } => view.id.0,
        }
    }

    /// The database it was or was in, and the table or view, where there is one.
    pub fn place(&self) -> (DbId, Option<TableId>) {
        match self {
            Dropped::Database(database) => (database.id, None),
            Dropped::Table { db, table } => (*db, Some(table.id)),
            Dropped::Partition { db, table, .. } => (*db, Some(*table)),
            Dropped::View { db, view } => (*db, Some(view.id)),
        }
    }

    /// Whether another is of the same kind, place and name, so that only an id tells them apart.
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

    /// Its partitions.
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

    /// Its tablets.
    pub fn tablets(&self) -> impl Iterator<Item = &Tablet> {
        self.partitions().flat_map(|partition| &partition.tablets)
    }
}
