//! Decodes what a snapshot holds. The format has no field for that, so it is stored in fields that older readers accept.

use crate::format::info::{Content, Origin, SnapshotInfo};
use crate::format::summary::{LostPartitions, SnapshotSummary};
use coffer_stdx::snapshot_keys::{FOR_MIGRATION, LOG_ID};
use std::collections::BTreeMap;

/// How the `cluster_id` of a native snapshot starts. The rest identifies the repository that it was taken from.
pub const NATIVE_CLUSTER_PREFIX: &str = "native:";
/// The entry of a snapshot's database properties that holds its [`LostPartitions`] as JSON.
const LOST_PARTITIONS: &str = "_lost_partitions";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The tables of a database, with their rows.
    Tables,
    /// Only the definitions of a database's tables.
    Definitions,
    /// The accounts, repositories and schedules of a cluster.
    Global,
    /// The files of a Doris or StarRocks backup.
    Native,
}

impl Kind {
    fn decode(cluster_id: &str, database: &str, content: Content) -> Kind {
        match content {
            _ if cluster_id.starts_with(NATIVE_CLUSTER_PREFIX) => Kind::Native,
            _ if database.is_empty() => Kind::Global,
            Content::All => Kind::Tables,
            Content::MetadataOnly => Kind::Definitions,
        }
    }
}

fn decode_lost(is_partial: bool, properties: &BTreeMap<String, String>) -> LostPartitions {
    let stored = properties.get(LOST_PARTITIONS).filter(|_| is_partial);
    LostPartitions(stored.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default())
}

impl SnapshotInfo {
    /// Whether this snapshot holds a backup of Doris or StarRocks.
    pub fn is_native(&self) -> bool {
        Kind::decode(&self.cluster_id, &self.database, self.content) == Kind::Native
    }
}

impl SnapshotSummary {
    pub(crate) fn kind(&self) -> Kind {
        Kind::decode(&self.cluster_id, &self.database, self.content)
    }

    /// It compares with the job ids of its cluster, which stores it only once its clock has gone back.
    pub(crate) fn log_id(&self) -> Option<u64> {
        self.database_properties.get(LOG_ID)?.parse().ok()
    }

    /// Whether the snapshot holds accounts and definitions instead of a database.
    pub fn is_global(&self) -> bool {
        self.kind() == Kind::Global
    }

    /// Whether this snapshot holds a backup of Doris or StarRocks.
    pub fn is_native(&self) -> bool {
        self.kind() == Kind::Native
    }

    /// Whether the snapshot was taken only to carry data to another cluster.
    pub fn is_for_migration(&self) -> bool {
        self.schedule.is_none() && self.database_properties.contains_key(FOR_MIGRATION)
    }

    /// The partitions that the backup left out because they had lost tablets.
    pub fn lost_partitions(&self) -> LostPartitions {
        decode_lost(self.partial, &self.database_properties)
    }
}

impl Origin {
    /// See [`SnapshotSummary::is_for_migration`].
    pub fn is_for_migration(&self) -> bool {
        self.schedule.is_none() && self.database_properties.contains_key(FOR_MIGRATION)
    }

    /// The partitions that the backup leaves out because they have lost tablets.
    pub fn lost_partitions(&self) -> LostPartitions {
        decode_lost(self.partial, &self.database_properties)
    }
}
