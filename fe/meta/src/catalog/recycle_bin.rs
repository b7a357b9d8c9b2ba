//! The recycle bin: dropped objects that can be recovered for a limited time.

use crate::catalog::database::Database;
use crate::catalog::table::{Partition, Table, Tablet};
use crate::catalog::view::View;
use coffer_proto::ids::{DbId, TableId};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BinEntry {
    pub what: Dropped,
    pub dropped_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Dropped {
    /// A database with its contents at the time of the drop.
    Database(Database),
    Table {
        db: DbId,
        table: Table,
    },
    Partition {
        db: DbId,
        table: TableId,
        partition: Partition,
    },
    View {
        db: DbId,
        view: View,
    },
}

impl Dropped {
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

    pub fn tablets(&self) -> impl Iterator<Item = &Tablet> {
        self.partitions().flat_map(|partition| &partition.tablets)
    }
}
