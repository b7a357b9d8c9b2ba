//! `__meta_`: the catalog objects of a snapshot, enough to create its tables in another cluster. JSON, UTF-8.
//!
//! Readers ignore unknown fields, so that later releases may add some. A field that changes the meaning of a restore
//! needs a new format version. Ids are those of the cluster that made the backup.

use crate::format::checksum::Checksum;
use crate::format::info::{MetaRef, check_json, is_default, json_exceeds, to_json_within};
use crate::format::layout::{ObjectKind, SnapshotId, SnapshotObject};
use crate::{EXTENDED_SCHEMA_VERSION, FORMAT_VERSION, LAYERED_VERSION, SNAPSHOT_VERSION, WIDENED_SUM_VERSION};
use coffer_stdx::Result;
use coffer_stdx::simulation::is_planted;
use coffer_table::{Column, KeyRange, Schema};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum size of a `__meta_` object, enough for about ten million tablets.
pub const MAX_META_BYTES: u64 = 512 << 20;
/// A larger meta is worth sharing between snapshots.
const MAX_UNSHARED_BYTES: u64 = 16 << 10;

/// The content of `__meta_`: the definitions of a snapshot's tables and views.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SnapshotMeta {
    /// Format version.
    pub format: u32,
    /// The tables, sorted by name.
    pub tables: Vec<TableMeta>,
    /// The views, sorted by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub views: Vec<ViewMeta>,
    /// The job's pack prefix, which keeps two jobs from writing identical objects. Empty in older snapshots.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub pack_prefix: String,
}

/// A view's definition.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ViewMeta {
    /// The view id.
    pub id: u64,
    /// The view name.
    pub name: String,
    /// The query's result columns.
    pub columns: Vec<Column>,
    /// The query, with every table name qualified by its database.
    pub query: String,
    /// The view's COMMENT.
    #[serde(default)]
    pub comment: String,
}

/// A table's definition at backup time, with the partitions that were backed up.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TableMeta {
    /// The table id.
    pub id: u64,
    /// The table name.
    pub name: String,
    /// The table's schema.
    pub schema: Schema,
    /// RANGE or LIST partition columns; empty when unpartitioned.
    #[serde(default)]
    pub partition_columns: Vec<String>,
    /// Whether the table uses LIST partitioning.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub list: bool,
    /// The bucket count of new partitions; 0 means the same count as the existing partitions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub buckets: u32,
    /// HASH bucket columns; empty for RANDOM.
    #[serde(default)]
    pub bucket_columns: Vec<String>,
    /// The table's properties.
    #[serde(default)]
    pub properties: BTreeMap<String, String>,
    /// The table's COMMENT.
    #[serde(default)]
    pub comment: String,
    /// Whether tablets may have DELETEs in their manifest records.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_deletes: bool,
    /// The output of SHOW CREATE TABLE, for human readers.
    #[serde(default)]
    pub create_statement: String,
    /// The partitions, sorted by id.
    pub partitions: Vec<PartitionMeta>,
}

/// A partition's definition and the version that was backed up.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PartitionMeta {
    /// The partition id.
    pub id: u64,
    /// The partition name.
    pub name: String,
    /// Key range or list; none when the table is unpartitioned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub range: Option<KeyRange>,
    /// The version that the snapshot holds.
    pub visible_version: u64,
    /// Replicas per tablet.
    pub replication_num: u32,
    /// The tablet ids in bucket order, one per bucket.
    pub tablets: Vec<u64>,
    /// The row count known when `__meta_` was written. The manifests have the exact count.
    #[serde(default)]
    pub rows: u64,
    /// The size in bytes known when `__meta_` was written. The manifests have the exact size.
    #[serde(default)]
    pub bytes: u64,
}

/// The format version that `__info_` and `__meta_` need, given each table's schema and whether it had a DELETE.
pub fn version_for<'a>(tables: impl IntoIterator<Item = (&'a Schema, bool)>) -> u32 {
    let needed = |(schema, had_deletes): (&Schema, bool)| {
        if schema.is_extended() {
            EXTENDED_SCHEMA_VERSION
        } else if schema.has_widened_sums() {
            WIDENED_SUM_VERSION
        } else if had_deletes || !schema.model.is_duplicate() || schema.past.is_in_files() {
            SNAPSHOT_VERSION
        } else {
            FORMAT_VERSION
        }
    };
    tables.into_iter().map(needed).max().unwrap_or(FORMAT_VERSION)
}

impl SnapshotMeta {
    /// Fails if the serialized `__meta_` object would be too large to read back.
    pub fn check_size(&self) -> Result<()> {
        check_json(self, MAX_META_BYTES, "the description of the tables")
    }

    /// What to store as `__meta_` in a commit with [`crate::Sharing`], if this meta is large enough to be shared.
    pub fn placeholder(&self) -> Option<SnapshotMeta> {
        // The simulation's small databases need a lower threshold to share their metas.
        let max_unshared_bytes = if is_planted("share-small-metas") { 256 } else { MAX_UNSHARED_BYTES };
        json_exceeds(self, max_unshared_bytes).then(|| SnapshotMeta {
            format: LAYERED_VERSION,
            tables: Vec::new(),
            views: Vec::new(),
            pack_prefix: self.pack_prefix.clone(),
        })
    }

    /// The name and size under which [`crate::Repository::write_meta`] stores this meta.
    pub fn reference(&self, snapshot: &SnapshotId) -> Result<MetaRef> {
        let (timestamp, bytes) = (snapshot.timestamp().to_owned(), self.encode()?);
        let object = SnapshotObject { timestamp, kind: ObjectKind::Meta, checksum: Checksum::of(&bytes) };
        Ok(MetaRef { name: object.name(), bytes: bytes.len() as u64 })
    }

    pub(crate) fn encode(&self) -> Result<Vec<u8>> {
        to_json_within(self, MAX_META_BYTES, "the description of the tables")
    }

    /// The view with this name (case-sensitive).
    pub fn view(&self, name: &str) -> Option<&ViewMeta> {
        self.views.iter().find(|view| view.name == name)
    }

    /// The table with this name (case-sensitive).
    pub fn table(&self, name: &str) -> Option<&TableMeta> {
        self.tables.iter().find(|table| table.name == name)
    }
}
