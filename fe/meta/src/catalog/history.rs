//! The journal of each database's recent changes, which time travel and continuous backup read.

use crate::catalog::archive::Archive;
use crate::catalog::clock::Clock;
use crate::catalog::corrections::{Correction, Corrections};
use crate::catalog::database::Database;
use crate::catalog::map::Map;
use crate::catalog::table::{Partition, Table, key_names};
use crate::catalog::view::View;
use crate::duration::duration_or_zero_ms;
use coffer_proto::ids::{DbId, PartitionId, TableId, TransactionId};
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The database or table property that says how far back time travel reaches.
pub const HISTORY_RETENTION: &str = "history_retention";
const DEFAULT_RETENTION_MS: u64 = 3_600_000;
/// The weight of an entry without its contents. One unit is about 50 bytes.
pub(crate) const ENTRY_WEIGHT: u64 = 8;

/// How long a table's history is kept. A standby has none, because a pass replaces the partitions that have changed.
pub(crate) fn retention_ms(database: &Database, table: &Table) -> u64 {
    retention_or_default_ms(database, table.properties.get(HISTORY_RETENTION))
}

/// Like [`retention_ms`], given the value of a table's own property.
pub(crate) fn retention_or_default_ms(database: &Database, own: Option<&String>) -> u64 {
    let given = own.or_else(|| database.properties.get(HISTORY_RETENTION));
    let retention_ms = given.and_then(|value| duration_or_zero_ms(value).ok()).unwrap_or(DEFAULT_RETENTION_MS);
    if database.is_standby() { 0 } else { retention_ms }
}

/// Who made a change, and with which kind of statement. The user is empty for the cluster's own work.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub user: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub kind: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// Every change after this time was journaled. 0 until the first stamped command.
    pub(crate) began_ms: u64,
    /// The time of the latest stamped command.
    pub(crate) clock_ms: u64,
    #[serde(default, skip_serializing_if = "Clock::is_unused")]
    pub(crate) clock: Clock,
    #[serde(default, skip_serializing_if = "Corrections::is_unused")]
    pub(crate) corrections: Corrections,
    pub(crate) journals: Map<DbId, Journal>,
    /// The authors of loads and restores that have yet to take effect, by transaction or job id.
    pub(crate) authors: Map<u64, Author>,
    /// The conditions of the DELETE and UPDATE statements that have yet to take effect.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub(crate) conditions: Map<TransactionId, String>,
    /// How many rows those DELETE statements remove, if they have counted them. Empty before feature version 20.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub(crate) deleted: Map<TransactionId, u64>,
    /// For each INSERT OVERWRITE, the recycled copy of each partition. Kept as long as the transaction.
    pub(crate) recycled: Map<TransactionId, BTreeMap<PartitionId, PartitionId>>,
    /// The key column names that a recycled partition's DELETEs use, if TRUNCATE has cleared its table's `had_deletes`.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub(crate) delete_keys: Map<PartitionId, Vec<String>>,
}

impl History {
    pub(crate) fn is_empty(&self) -> bool {
        *self == History::default()
    }

    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// The last corrections of the leader's clock, oldest first.
    pub fn corrections(&self) -> &[Correction] {
        &self.corrections.all
    }

    pub fn journal(&self, db: DbId) -> Option<&Journal> {
        self.journals.get(&db)
    }

    pub fn archive(&self, db: DbId, schedule: &str) -> Option<&Archive> {
        self.journal(db)?.archives.get(schedule)
    }

    /// All archives, each with its database and schedule id. The database may have been dropped.
    pub fn archives(&self) -> impl Iterator<Item = (DbId, &String, &Archive)> {
        let journals = self.journals.iter();
        journals.flat_map(|(db, journal)| journal.archives.iter().map(|(id, archive)| (*db, id, archive)))
    }

    /// The time of the oldest change that an archive lacks.
    pub fn unarchived_since(&self, db: DbId, archive: &Archive) -> Option<u64> {
        let (_, oldest) = self.journal(db)?.entries_from(archive.next_position()?).next()?;
        Some(oldest.at_ms)
    }

    /// The key column names that a recycled partition needs, if the table has other ones now.
    pub(crate) fn renamed_keys(&self, table: &Table, partition: PartitionId) -> Option<&Vec<String>> {
        self.delete_keys.get(&partition).filter(|keys| **keys != key_names(&table.schema))
    }

    /// Whether an INSERT OVERWRITE put this partition into the recycle bin.
    pub fn is_recycled_copy(&self, partition: PartitionId) -> bool {
        self.recycled.values().flat_map(BTreeMap::values).any(|copy| *copy == partition)
    }

    /// The partition that keeps what `load` overwrote in `partition`.
    pub fn recycled_copy(&self, load: TransactionId, partition: PartitionId) -> Option<PartitionId> {
        self.recycled.get(&load)?.get(&partition).copied()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Journal {
    /// The position of the next entry.
    pub(crate) next: u64,
    /// Not a [`Map`], whose pointers each commit would copy while a query holds the state.
    pub(crate) entries: RedBlackTreeMapSync<u64, Entry>,
    /// The sum of the entries' weights.
    pub(crate) weight: u64,
    /// The time before which a table has no history.
    pub(crate) starts: Map<TableId, u64>,
    /// By schedule id.
    pub(crate) archives: BTreeMap<String, Archive>,
    /// The time of the latest change or backup. 0 before feature version 14.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) issued_ms: u64,
    /// The lowest weight since the limits were last enforced.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) checked_weight: u64,
}

fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

impl Journal {
    /// Whether an archive still lacks partitions that came into the table with rows, as by a restore.
    pub fn has_unarchived_partitions(&self, table: TableId) -> bool {
        self.entries_from(self.archived()).any(|(_, entry)| entry.brings_rows() && entry.tables().contains(&table))
    }

    /// The entries at `position` and later, oldest first.
    pub fn entries_from(&self, position: u64) -> impl DoubleEndedIterator<Item = (u64, &Entry)> {
        self.entries.range(position..).map(|(position, entry)| (*position, entry))
    }

    /// The first position that some archive lacks.
    pub(crate) fn archived(&self) -> u64 {
        self.archives.values().filter_map(Archive::next_position).min().unwrap_or(self.next)
    }

    pub(crate) fn start_no_earlier(&mut self, table: TableId, at_ms: u64) {
        if self.starts.get(&table).is_none_or(|start| *start < at_ms) {
            self.starts.insert(table, at_ms);
        }
    }
}

/// One commit or catalog change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Entry {
    pub at_ms: u64,
    /// How far `at_ms` was ahead of the leader's clock.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) ahead_ms: u64,
    pub author: Author,
    /// The label of the load or of the restored snapshot.
    pub label: String,
    /// The rows that a load wrote.
    pub rows: u64,
    /// The number of tablets that got rows or a DELETE.
    pub tablets: u64,
    /// A table comes before its partitions.
    pub previous: Vec<Previous>,
    /// For each partition that a standby's pass has brought, the erased one that had an earlier version of its rows.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub predecessors: BTreeMap<PartitionId, PartitionId>,
    /// The start of the condition of a DELETE or UPDATE. It may name a person, so it never leaves the metadata.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub condition: String,
    /// The rows that a DELETE removed, if it has counted them. `None` before feature version 20.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted: Option<u64>,
}

/// What something was before a change. `None` means that it did not exist.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Previous {
    Version {
        table: TableId,
        partition: PartitionId,
        version: u64,
    },
    /// The definition has no partitions.
    Table {
        table: TableId,
        definition: Option<Box<Table>>,
    },
    Partition {
        table: TableId,
        partition: PartitionId,
        definition: Option<Box<Partition>>,
    },
    View {
        view: TableId,
        definition: Option<Box<View>>,
    },
    Name(String),
    Properties(BTreeMap<String, String>),
    /// The database existed, and this change dropped it.
    Database,
}

impl Previous {
    pub(crate) fn table(&self) -> Option<TableId> {
        match self {
            Previous::Version { table, .. } | Previous::Table { table, .. } | Previous::Partition { table, .. } => {
                Some(*table)
            }
            Previous::View { .. } | Previous::Name(_) | Previous::Properties(_) | Previous::Database => None,
        }
    }

    /// The partition that this describes, and its visible version.
    pub(crate) fn version(&self) -> Option<(PartitionId, u64)> {
        match self {
            Previous::Version { partition, version, .. } => Some((*partition, *version)),
            Previous::Partition { definition, .. } => definition.as_ref().map(|old| (old.id, old.visible_version)),
            Previous::Table { .. }
            | Previous::View { .. }
            | Previous::Name(_)
            | Previous::Properties(_)
            | Previous::Database => None,
        }
    }

    /// Reverts a change to one of `partitions`.
    pub(crate) fn revert_partition(&self, partitions: &mut Map<PartitionId, Partition>) {
        match self {
            Previous::Version { partition, version, .. } => {
                partitions.get_mut(partition).into_iter().for_each(|found| found.visible_version = *version);
            }
            Previous::Partition { partition, definition, .. } => {
                partitions.set(*partition, definition.as_deref().cloned())
            }
            Previous::Table { .. }
            | Previous::View { .. }
            | Previous::Name(_)
            | Previous::Properties(_)
            | Previous::Database => {}
        }
    }

    pub(crate) fn weight(&self) -> usize {
        1 + match self {
            Previous::Table { definition, .. } => definition.as_ref().map_or(0, |table| 4 * table.schema.columns.len()),
            Previous::Partition { definition, .. } => definition.as_ref().map_or(0, |old| 4 + old.tablets.len()),
            Previous::View { definition, .. } => definition.as_ref().map_or(0, |view| view.query.len() / 50),
            Previous::Properties(properties) => {
                properties.iter().map(|(key, value)| 1 + (key.len() + value.len()) / 50).sum()
            }
            Previous::Name(_) | Previous::Version { .. } | Previous::Database => 0,
        }
    }
}

impl Entry {
    /// Turns the database as it was after this change into what it was before.
    pub fn revert(&self, database: &mut Database) {
        for previous in &self.previous {
            match previous {
                Previous::Version { table, .. } | Previous::Partition { table, .. } => {
                    if let Some(table) = database.tables.get_mut(table) {
                        previous.revert_partition(&mut table.partitions);
                    }
                }
                Previous::Table { table, definition } => {
                    let partitions = database.tables.get(table).map(|now| now.partitions.clone()).unwrap_or_default();
                    database.tables.set(*table, definition.as_deref().map(|old| Table { partitions, ..old.clone() }));
                }
                Previous::View { view, definition } => database.views.set(*view, definition.as_deref().cloned()),
                Previous::Name(name) => database.name.clone_from(name),
                Previous::Properties(properties) => database.properties.clone_from(properties),
                Previous::Database => {}
            }
        }
    }

    pub fn drops_database(&self) -> bool {
        self.previous.contains(&Previous::Database)
    }

    /// Whether this catalog change brought partitions that already had rows, as RESTORE and RECOVER do.
    pub fn brings_rows(&self) -> bool {
        self.tablets > 0 && !matches!(self.previous.first(), Some(Previous::Version { .. }))
    }

    pub(crate) fn tables(&self) -> BTreeSet<TableId> {
        self.previous.iter().filter_map(Previous::table).collect()
    }

    pub(crate) fn of_table(&self, table: TableId) -> impl Iterator<Item = &Previous> {
        self.previous.iter().filter(move |previous| previous.table() == Some(table))
    }

    /// A measure of the entry's memory.
    pub fn weight(&self) -> u64 {
        ENTRY_WEIGHT
            + self.condition.len() as u64 / 50
            + self.previous.iter().map(Previous::weight).sum::<usize>() as u64
    }
}
