//! Tables, partitions, tablets and replicas.

use crate::catalog::map::Map;
use coffer_ddl::properties::NEXT_ID;
use coffer_proto::ids::{BackendId, PartitionId, TableId, TabletId};
use coffer_table::{KeyRange, Layout, LayoutPartition, Schema};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The version of a partition that has had no load. It is empty and has no files on disk.
pub const FIRST_VERSION: u64 = 1;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Table {
    pub id: TableId,
    pub name: String,
    pub schema: Schema,
    /// RANGE or LIST partition columns; empty when unpartitioned.
    pub partition_columns: Vec<String>,
    #[serde(default)]
    pub partitioning: Partitioning,
    /// HASH bucket columns; empty for RANDOM.
    pub bucket_columns: Vec<String>,
    /// Table properties, including dynamic partition settings, `colocate_with`, and INDEX definitions under keys that
    /// begin with `index:`. `replication_num` is always present.
    pub properties: BTreeMap<String, String>,
    pub comment: String,
    pub created_ms: u64,
    /// Whether a DELETE ever ran on the table. Its backups then need a reader that supports deletes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_deletes: bool,
    /// Partitions by id. Names are unique, ignoring ASCII case.
    pub partitions: Map<PartitionId, Partition>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partitioning {
    /// Whether the table is partitioned by LIST rather than RANGE.
    #[serde(default)]
    pub list: bool,
    /// Bucket count of a new partition; 0 means the same as the newest existing partition.
    #[serde(default)]
    pub buckets: u32,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Partition {
    pub id: PartitionId,
    /// The partition's name, which is the table's name if the table is unpartitioned.
    pub name: String,
    /// Key range or list; `None` when the table is unpartitioned.
    pub range: Option<KeyRange>,
    /// Replicas per tablet.
    pub replication_num: u32,
    /// The version that queries and backups read.
    pub visible_version: u64,
    pub visible_ms: u64,
    /// The last version given to a committed load, at least `visible_version`.
    pub committed_version: u64,
    /// The tablets in bucket order.
    pub tablets: Vec<Tablet>,
}

impl Partition {
    /// Whether every committed load is visible.
    pub fn is_settled(&self) -> bool {
        self.committed_version <= self.visible_version
    }

    /// Whether `tablet` has fewer replicas than `replication_num`, as it does after `replication_num` is raised.
    pub fn lacks_replicas(&self, tablet: &Tablet) -> bool {
        tablet.replicas.len() < self.replication_num as usize
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tablet {
    pub id: TabletId,
    /// The distinct backends that hold a replica, in placement order.
    pub replicas: Vec<BackendId>,
}

pub const COLOCATE_WITH: &str = "colocate_with";
/// The property listing periods that dynamic partitioning never drops: `[2024-01-01,2024-01-31],[...]`, or NULL.
pub const RESERVED_PERIODS: &str = "dynamic_partition.reserved_history_periods";

pub fn reserve_periods(properties: &mut BTreeMap<String, String>, periods: &str) {
    let before = properties.get(RESERVED_PERIODS).map(|before| before.trim());
    let before = before.filter(|before| !before.is_empty() && !before.eq_ignore_ascii_case("NULL"));
    let all = before.map_or_else(|| periods.to_owned(), |before| format!("{before},{periods}"));
    properties.insert(RESERVED_PERIODS.to_owned(), all);
}

pub(crate) fn key_names(schema: &Schema) -> Vec<String> {
    schema.columns.iter().filter(|column| column.key).map(|column| column.name.clone()).collect()
}

impl Table {
    /// The table's colocation group.
    pub fn group(&self) -> Option<&str> {
        self.properties.get(COLOCATE_WITH).map(String::as_str).filter(|group| !group.is_empty())
    }

    /// The partition with this name, ignoring ASCII case.
    pub fn partition(&self, name: &str) -> Option<&Partition> {
        self.partitions.values().find(|partition| partition.name.eq_ignore_ascii_case(name))
    }

    /// Bucket count of a new partition: the table's setting, else that of the newest partition, else `None`.
    pub fn new_buckets(&self) -> Option<u32> {
        if self.partitioning.buckets > 0 {
            return Some(self.partitioning.buckets);
        }
        let youngest = self.partitions.values().next_back()?;
        u32::try_from(youngest.tablets.len()).ok()
    }

    pub fn partition_kinds(&self) -> Vec<coffer_table::ColumnType> {
        let kind = |name: &String| Some(self.schema.columns[self.schema.index_of(name)?].kind);
        self.partition_columns.iter().filter_map(kind).collect()
    }

    /// The next AUTO_INCREMENT id, if the table has such a column.
    pub fn next_id(&self) -> Option<u64> {
        let start = self.schema.columns.iter().find_map(coffer_table::Column::auto_increment)?;
        Some(self.properties.get(NEXT_ID).and_then(|next| next.parse().ok()).unwrap_or(start))
    }

    /// Replica count of a new partition.
    pub fn new_replicas(&self) -> Option<u32> {
        self.properties.get("replication_num")?.trim().parse().ok()
    }

    /// The layout that routes rows to partitions and tablets.
    pub fn layout(&self) -> Layout {
        let partitions = self.partitions.values().map(|partition| LayoutPartition {
            id: partition.id.0,
            name: partition.name.clone(),
            range: partition.range.clone(),
            tablets: partition.tablets.iter().map(|tablet| tablet.id.0).collect(),
        });
        Layout {
            partition_columns: self.partition_columns.clone(),
            bucket_columns: self.bucket_columns.clone(),
            partitions: partitions.collect(),
        }
    }

    pub fn tablets(&self) -> impl Iterator<Item = (&Partition, &Tablet)> {
        self.partitions.values().flat_map(|partition| partition.tablets.iter().map(move |tablet| (partition, tablet)))
    }
}
