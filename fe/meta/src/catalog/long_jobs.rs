//! What jobs that take days need: their pace, and the work that interrupted ones leave for their successors.

use crate::catalog::map::Map;
use coffer_proto::ids::{BackendId, DbId, JobId, PartitionId, RepositoryId, TabletId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How long the work of an interrupted job is kept, counted from the end of the last attempt that continued it.
pub const KEEP_LEFTOVERS_MS: u64 = 7 * 86_400_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LongJobs {
    /// Of the active jobs that have transferred for some seconds.
    pub paces: Map<JobId, Pace>,
    /// By the job that was interrupted.
    pub leftovers: Map<JobId, Leftover>,
    /// By schedule id, for the repositories in which its verification is slow.
    pub slow_passes: Map<String, BTreeMap<RepositoryId, SlowPass>>,
}

impl LongJobs {
    pub(crate) fn is_unused(&self) -> bool {
        *self == LongJobs::default()
    }
}

/// How far a job's transfer has come, and its recent rate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Pace {
    /// Includes the bytes that were reused.
    pub done_bytes: u64,
    pub total_bytes: u64,
    pub bytes_per_second: u64,
}

impl Pace {
    pub fn new(done_bytes: u64, total_bytes: u64, bytes_per_second: u64) -> Pace {
        Pace { done_bytes, total_bytes: total_bytes.max(done_bytes), bytes_per_second }
    }

    pub fn missing_bytes(&self) -> u64 {
        self.total_bytes.saturating_sub(self.done_bytes)
    }

    /// The time that the rest takes at this rate. `None` if nothing moves.
    pub fn left_ms(&self) -> Option<u64> {
        self.missing_bytes().saturating_mul(1_000).checked_div(self.bytes_per_second)
    }
}

/// The work of a backup or restore that was interrupted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Leftover {
    pub db: DbId,
    pub repository: RepositoryId,
    /// When this job, or the last one that continued it, ended. In Unix milliseconds.
    pub since_ms: u64,
    /// Whether it is to be removed. No job starts to reuse it any more.
    pub is_discarded: bool,
    /// What the job had yet to transfer; 0 if that is unknown.
    pub missing_bytes: u64,
    pub work: Work,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Work {
    Uploads(Uploads),
    Downloads(Downloads),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Uploads {
    pub label: String,
    pub timestamp: String,
    pub pack_prefix: String,
    pub incremental: bool,
    /// The manifest parts of the finished upload tasks, by task number.
    pub manifests: BTreeMap<u32, String>,
    /// The backends with unfinished upload tasks. Each knows what it has stored.
    pub backends: BTreeSet<BackendId>,
    pub versions: BTreeMap<PartitionId, u64>,
    /// The size of the job's packs. `None` until its cleanup has prolonged its lease.
    pub saved_bytes: Option<u64>,
    /// When the newest of them was written, by the storage's clock. A pack with a later time has been overwritten.
    pub newest_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Downloads {
    /// See [`TransferPlan::source_cluster`](crate::catalog::job::TransferPlan::source_cluster).
    pub source_cluster: u64,
    /// The backends of each tablet of the snapshot, starting with the one that read the repository. Tablets that a later
    /// leftover has too are left out.
    pub replicas: BTreeMap<TabletId, Vec<BackendId>>,
}

impl Leftover {
    pub fn uploads(&self) -> Option<&Uploads> {
        if let Work::Uploads(uploads) = &self.work { Some(uploads) } else { None }
    }

    pub fn downloads(&self) -> Option<&Downloads> {
        if let Work::Downloads(downloads) = &self.work { Some(downloads) } else { None }
    }

    pub fn expires_ms(&self) -> u64 {
        self.since_ms.saturating_add(KEEP_LEFTOVERS_MS)
    }
}

/// What a schedule knows about a verification whose jobs take long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SlowPass {
    /// How many pack positions a job may take, so that it needs about half its timeout.
    pub max_positions: u64,
    /// How many bytes of new packs a job may read beside those, so that a snapshot counts as verified before the next pass.
    pub max_added_bytes: u64,
    /// The estimated time to read all packs.
    pub pass_ms: u64,
}
