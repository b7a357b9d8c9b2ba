//! Databases.

use crate::catalog::map::Map;
use crate::catalog::table::Table;
use crate::catalog::view::View;
use coffer_proto::ids::{DbId, TableId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// With the value `true`, the database refuses writes.
pub const READ_ONLY: &str = "read_only";
/// With the value `true`, the database refuses all writes except the restores of its owner.
pub const STANDBY: &str = "standby";
/// A property of both a standby and a RESTORE. The restore is accepted only if the two are equal.
pub const STANDBY_OWNER: &str = "standby_owner";
/// The label of the snapshot that a standby holds.
pub const STANDBY_SNAPSHOT: &str = "standby_snapshot";
/// The timestamp of the snapshot that a standby holds.
pub const STANDBY_TIMESTAMP: &str = "standby_timestamp";
/// Records that a cutover verified a copy of this read-only database. Removed when the database becomes writable.
pub(crate) const MOVED_TO: &str = "cofferctl.moved_to";
/// Prefix of the property in which a migration records its last pass.
const COPIED_PREFIX: &str = "cofferctl.copied.";
/// `cofferctl migrate` keeps its state in properties with this prefix.
const MIGRATION_PREFIX: &str = "cofferctl.";

/// The properties that belong in a snapshot: all but those that describe the role of this copy of the database.
pub fn portable(properties: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let is_local = |key: &str| {
        [READ_ONLY, STANDBY, STANDBY_OWNER, STANDBY_SNAPSHOT, STANDBY_TIMESTAMP].contains(&key)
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
    /// For a standby, the labels of the loads contained in its next restore.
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

    pub fn is_standby(&self) -> bool {
        is_on(&self.properties, STANDBY)
    }

    /// Whether a migration has copied this database to a standby.
    pub fn is_followed(&self) -> bool {
        self.properties.keys().any(|key| key.starts_with(COPIED_PREFIX))
    }

    /// Whether a cutover has moved this database to another cluster and left it read-only.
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
