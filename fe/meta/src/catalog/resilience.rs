//! The state of copies, restore drills and RESTORE ALL DATABASES, and the settings for backup tools.

use crate::catalog::copy::{CopyJob, ScheduleCopies};
use crate::catalog::drill::{Drill, DrillRecord};
use crate::catalog::map::Map;
use coffer_proto::ids::{DbId, JobId, RepositoryId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The property that marks a restore job of RESTORE ALL DATABASES. Its value is a [`Provenance`].
pub const RECOVERS_CLUSTER: &str = "recovers_cluster";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Resilience {
    /// The running and the last few ended jobs.
    pub copies: Map<JobId, CopyJob>,
    /// By schedule id.
    pub schedule_copies: Map<String, ScheduleCopies>,
    /// By the id of the VERIFY job.
    pub drills: Map<JobId, Drill>,
    pub drilled: Map<DbId, BTreeMap<RepositoryId, DrillRecord>>,
    /// The clusters that this one was recovered from, directly or not, each with the time of its recovery.
    pub predecessors: BTreeMap<String, u64>,
    /// The databases that RESTORE ALL DATABASES has restored.
    pub recovered: Map<DbId, Provenance>,
    /// By the id of the restored schedule.
    pub takeovers: Map<String, Takeover>,
    /// The values of SET GLOBAL, by lower-case name.
    pub global_variables: BTreeMap<String, String>,
}

impl Resilience {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Resilience::default()
    }
}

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
