//! Databases.

use crate::catalog::map::Map;
use crate::catalog::table::Table;
use crate::catalog::view::View;
use coffer_proto::ids::{DbId, TableId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Property key: if its value is `true`, the database refuses writes.
pub const READ_ONLY: &str = "read_only";
/// Property key: if its value is `true`, the database refuses all writes except restores by its [`STANDBY_OWNER`].
pub const STANDBY: &str = "standby";
/// Property key on a standby database and on a RESTORE. The standby accepts the restore only if the values are equal.
pub const STANDBY_OWNER: &str = "standby_owner";
/// The label of the snapshot that a standby holds.
pub const STANDBY_SNAPSHOT: &str = "standby_snapshot";
/// The timestamp of the snapshot that a standby holds.
pub const STANDBY_TIMESTAMP: &str = "standby_timestamp";
/// Property key: if its value is `true`, dynamic partitioning and partition retention drop nothing.
pub const PAUSE_PARTITION_DROPS: &str = "pause_partition_drops";
/// The entry of a backup's database properties that lists the partitions which it left out, as JSON by table name.
pub const LOST_PARTITIONS: &str = "_lost_partitions";
/// Marks a snapshot of a schedule with EXCLUDE that was taken while the database was not archived to its repository.
/// The prefix keeps every release from restoring it as a property.
pub const COUNTS_AS_WHOLE: &str = "cofferctl.counts_as_whole";
/// Property key set once a migration has verified its copy of this read-only database. Removed when writes resume.
pub(crate) const MOVED_TO: &str = "cofferctl.moved_to";
/// Prefix of the property in which a migration records its latest copy of this database.
const COPIED_PREFIX: &str = "cofferctl.copied.";
/// `cofferctl migrate` keeps its state in properties with this prefix.
const MIGRATION_PREFIX: &str = "cofferctl.";

/// The properties to store in a snapshot: all except this copy's read-only, standby and migration state.
pub fn portable(properties: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let is_local = |key: &str| {
        [READ_ONLY, STANDBY, STANDBY_OWNER, STANDBY_SNAPSHOT, STANDBY_TIMESTAMP, PAUSE_PARTITION_DROPS].contains(&key)
            || key == LOST_PARTITIONS
            || key.starts_with(MIGRATION_PREFIX)
    };
    properties.iter().filter(|(key, _)| !is_local(key)).map(|(key, value)| (key.clone(), value.clone())).collect()
}

pub(crate) fn is_on(properties: &BTreeMap<String, String>, key: &str) -> bool {
    properties.get(key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Database {
    pub id: DbId,
    /// Name, case-sensitive.
    pub name: String,
    /// Tables by id. Names are unique and case-sensitive.
    pub tables: Map<TableId, Table>,
    /// Views, by id; no view has the name of a table.
    #[serde(default)]
    pub views: Map<TableId, View>,
    /// Database properties. `replication_num` and `replication_allocation` are the defaults for its tables.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub properties: BTreeMap<String, String>,
    /// For a standby, the labels of the source's loads that its next restore will contain.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub pending_labels: Map<String, ()>,
}

impl Database {
    pub fn new(id: DbId, name: &str) -> Database {
        Database {
            id,
            name: name.to_owned(),
            tables: Map::new(),
            views: Map::new(),
            properties: BTreeMap::new(),
            pending_labels: Map::new(),
        }
    }

    pub fn is_read_only(&self) -> bool {
        is_on(&self.properties, READ_ONLY)
    }

    /// Whether it holds the tables of a restore drill.
    pub fn is_hidden(&self) -> bool {
        super::drill::job_of(&self.name).is_some()
    }

    pub fn pauses_partition_drops(&self) -> bool {
        is_on(&self.properties, PAUSE_PARTITION_DROPS)
    }

    pub fn is_standby(&self) -> bool {
        is_on(&self.properties, STANDBY)
    }

    /// Whether a migration has copied this database to a standby.
    pub fn is_followed(&self) -> bool {
        self.properties.keys().any(|key| key.starts_with(COPIED_PREFIX))
    }

    /// Whether a completed migration has moved this database to another cluster and left it read-only here.
    pub fn has_moved(&self) -> bool {
        self.is_read_only() && self.properties.contains_key(MOVED_TO)
    }

    /// Sets properties; an empty value removes one.
    pub(crate) fn merge_properties(&mut self, properties: &BTreeMap<String, String>) {
        for (key, value) in properties {
            if value.is_empty() {
                self.properties.remove(key);
            } else {
                self.properties.insert(key.clone(), value.clone());
            }
        }
    }

    /// Whether a table or view has this name.
    pub fn has(&self, name: &str) -> bool {
        self.table(name).is_some() || self.view(name).is_some()
    }

    pub fn view(&self, name: &str) -> Option<&View> {
        self.views.values().find(|view| view.name == name)
    }

    pub fn table(&self, name: &str) -> Option<&Table> {
        self.tables.values().find(|table| table.name == name)
    }
}
