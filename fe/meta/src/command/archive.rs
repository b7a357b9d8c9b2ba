//! The steps of a continuous backup.

use coffer_proto::ids::JobId;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ArchiveStep {
    /// The next record of `segment` is in the repository, with this many changes, and files and DELETEs.
    Stored { segment: String, number: u64, checksum: String, changes: u64, items: u64 },
    /// An attempt failed and will be repeated.
    Failed(String),
    /// The timeline that `first_job` started cannot continue.
    Broken { first_job: Option<JobId>, reason: String },
    /// The changes after backup `newest_job` cannot be restored. The timeline goes on, since a repair may restore them.
    BaseLost { newest_job: JobId, reason: String },
    /// Queues a run of the schedule for this database.
    RequestSnapshot,
}
