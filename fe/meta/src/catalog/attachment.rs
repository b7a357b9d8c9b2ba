//! A snapshot that is read in place, as a database whose partitions have no tablets.

use crate::catalog::map::Map;
use coffer_proto::ids::{PartitionId, RepositoryId, TabletId};
use serde::{Deserialize, Serialize};

/// Outlives its database until the lease is released.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    pub repository: RepositoryId,
    pub label: String,
    pub timestamp: String,
    /// File names of the snapshot's manifest parts.
    pub manifests: Vec<String>,
    /// The name of the lease in the repository; `None` if the repository is READ ONLY.
    pub lease: Option<String>,
    pub expires_ms: u64,
    /// The snapshot's tablet ids for each partition of the database, in bucket order.
    pub tablets: Map<PartitionId, Vec<TabletId>>,
}
