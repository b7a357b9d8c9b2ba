//! COPY jobs, and the copies that schedules keep. Times are Unix milliseconds.

use crate::catalog::archive::OpenSegment;
use crate::catalog::job::JobError;
use crate::catalog::ledger::Ledger;
use crate::catalog::map::Map;
use crate::catalog::schedule::{Failure, Success, is_idle};
use crate::catalog::verify::Rotation;
use coffer_proto::ids::{DbId, JobId, RepositoryId};
use serde::{Deserialize, Serialize};

/// The schedule property that names the second repository.
pub const COPY_TO: &str = "copy_to";
/// Turns a `keep_` property into a rule for the second repository.
pub const COPY_PREFIX: &str = "copy_";
/// Stands for the database of a global snapshot.
pub const GLOBAL_DB: DbId = DbId(0);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopySpec {
    pub source: RepositoryId,
    pub target: RepositoryId,
    /// `None` for the whole repository.
    pub labels: Option<Vec<String>>,
    /// The id of the schedule that started the job.
    pub schedule: Option<String>,
    pub timeout_s: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CopyJob {
    pub id: JobId,
    pub spec: CopySpec,
    pub source_name: String,
    pub target_name: String,
    pub schedule_name: Option<String>,
    pub created_ms: u64,
    /// `None` until the job ends.
    pub finished_ms: Option<u64>,
    pub progress: CopyProgress,
    /// Set if the job tried every snapshot.
    pub result: Option<CopyResult>,
    /// Why the target may lack a snapshot.
    pub error: Option<JobError>,
    /// Milliseconds of the timeout used so far; 0 before feature version 15.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) used_ms: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyProgress {
    pub bytes: u64,
    pub total_bytes: u64,
    pub packs: u64,
    /// The error after which the job is trying again.
    pub retrying: Option<String>,
}

/// The numbers of snapshots by outcome.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyResult {
    pub copied: u64,
    pub unchanged: u64,
    pub failed: u64,
    pub warnings: Vec<String>,
}

impl CopyJob {
    pub fn is_over(&self) -> bool {
        self.finished_ms.is_some()
    }

    pub fn uses(&self, repository: RepositoryId) -> bool {
        [self.spec.source, self.spec.target].contains(&repository)
    }

    /// The label of COPY SNAPSHOT.
    pub fn label(&self) -> Option<&String> {
        self.spec.labels.as_ref().filter(|_| self.spec.schedule.is_none())?.first()
    }

    pub fn state_name(&self) -> &'static str {
        match (self.is_over(), &self.error) {
            (true, None) => "FINISHED",
            (true, Some(_)) => "CANCELLED",
            (false, _) if self.progress.total_bytes == 0 => "PENDING",
            (false, _) => "COPYING",
        }
    }
}

/// What a schedule with [`COPY_TO`] has copied, and has yet to copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ScheduleCopies {
    /// The name of the second repository.
    pub target: String,
    /// The backups that are not copied yet, oldest first.
    pub pending: Map<DbId, Vec<Success>>,
    /// Each database's newest copy, with its timestamp.
    pub newest: Map<DbId, (Success, String)>,
    /// The copies that retention may delete.
    pub ledger: Ledger,
    /// The newest job.
    pub job: Option<JobId>,
    /// Whether a backup has finished since that job was created.
    pub has_news: bool,
    /// Why the last job failed.
    pub error: Option<Failure>,
    pub is_retention_due: bool,
    pub retention_error: Option<Failure>,
    /// This and the following fields are empty before feature version 16.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub archives: Map<DbId, ArchiveCopy>,
    /// The progress of `verify_every` in the second repository, and what its last job found.
    #[serde(default, skip_serializing_if = "is_idle")]
    pub rotation: Rotation,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify_error: Option<Failure>,
}

/// How far the second repository has one database's archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ArchiveCopy {
    /// The last record in the first repository.
    pub wanted: OpenSegment,
    pub copied: Option<OpenSegment>,
    /// The time of the oldest change that only the first repository has.
    pub behind_ms: Option<u64>,
    /// Why the last attempt failed.
    pub error: Option<Failure>,
}

impl ArchiveCopy {
    pub fn is_current(&self) -> bool {
        self.copied.as_ref() == Some(&self.wanted)
    }
}

impl ScheduleCopies {
    /// When the database's oldest uncopied backup finished.
    pub fn behind_since(&self, db: DbId) -> Option<u64> {
        Some(self.pending.get(&db)?.first()?.finished_ms)
    }
}
