//! What RESTORE ALL DATABASES records about the lost cluster.

use serde::{Deserialize, Serialize};

/// The property that marks a restore job of RESTORE ALL DATABASES. Its value is a [`Provenance`].
pub const RECOVERS_CLUSTER: &str = "recovers_cluster";

/// The snapshots of a lost cluster that a restored schedule's retention covers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Takeover {
    /// The schedule's id in the lost cluster.
    pub schedule_id: String,
    /// The time of the global snapshot that was restored.
    pub global_ms: u64,
    pub recovered_ms: u64,
    /// Set when the schedule is first resumed.
    pub is_active: bool,
}

/// The database of a lost cluster that a recovered one continues, and the time of the restored state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provenance {
    pub cluster_id: String,
    pub database_id: u64,
    pub at_ms: u64,
}

impl Provenance {
    pub fn encode(&self) -> String {
        format!("{}/{}/{}", self.database_id, self.at_ms, self.cluster_id)
    }

    pub(crate) fn decode(text: &str) -> Option<Provenance> {
        let mut parts = text.splitn(3, '/');
        Some(Provenance {
            database_id: parts.next()?.parse().ok()?,
            at_ms: parts.next()?.parse().ok()?,
            cluster_id: parts.next()?.to_owned(),
        })
    }
}
