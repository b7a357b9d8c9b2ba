//! The record of a VERIFY or REPAIR job. Times are Unix milliseconds.

use crate::catalog::job::{JobError, JobTimes};
use coffer_proto::ids::{JobId, RepositoryId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyJob {
    pub id: JobId,
    pub spec: VerifySpec,
    /// The repository's name when the job was submitted.
    pub repository_name: String,
    pub state: VerifyState,
    pub times: JobTimes,
    /// Where a new leader continues. `None` until the packs have been listed.
    pub checkpoint: Option<Checkpoint>,
    /// The result, set when the job is FINISHED.
    pub result: Option<VerifyResult>,
    /// Why the job was cancelled.
    pub error: Option<JobError>,
    /// Milliseconds of the timeout used so far.
    pub used_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifySpec {
    pub repository: RepositoryId,
    pub target: VerifyTarget,
    pub mode: VerifyMode,
    /// Which packs are selected.
    pub share: Share,
    pub timeout_s: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VerifyTarget {
    /// All snapshots in the repository.
    Repository,
    /// The snapshots with a label, or only the one with this timestamp.
    Snapshot { label: String, timestamp: Option<String> },
    /// The snapshots of the schedule with this id.
    Schedule { id: String, name: String },
}

/// What the job does with each selected pack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum VerifyMode {
    /// Check only the pack's size.
    Quick,
    /// Read every byte.
    Full,
    /// Read every byte, and rewrite the pack if it is damaged.
    Repair,
}

/// A subset of the packs; see `coffer_repo::verify::Selection`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Share {
    All,
    /// A random sample.
    Sample {
        parts_per_million: u32,
        salt: u64,
    },
    /// One job of a schedule's continuous verification: the packs whose position (a hash of the pack id) is in
    /// `first..=last`. `cycle` is `None` for the first job of a pass, which starts at position 0.
    Turn {
        first: u64,
        last: u64,
        cycle: Option<Cycle>,
    },
}

/// The start of a pass over all packs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cycle {
    pub since_ms: u64,
    /// The commit time, by the store's clock, of the newest snapshot when the pass started.
    pub committed_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum VerifyState {
    /// Accepted. The leader reads the metadata.
    Pending,
    /// Backends read packs.
    Running,
    /// The job has a result, which may report damage.
    Finished,
    /// Failed or cancelled, see `error`.
    Cancelled,
}

/// The progress of a verification, from which a new leader resumes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// Every selected pack whose position (a hash of its id) is below this value has been checked.
    pub position: u64,
    /// The ids of the packs that failed the check.
    pub suspects: BTreeSet<String>,
    /// The size of the checked packs.
    pub checked_bytes: u64,
    /// The size of all selected packs.
    pub total_bytes: u64,
    /// The commit time, by the store's clock, of the newest snapshot when the job first listed the repository.
    pub committed_ms: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyResult {
    pub snapshots: u64,
    /// Packs selected.
    pub packs: u64,
    /// Total size of the selected packs.
    pub bytes: u64,
    /// Objects that are damaged at the end of the job.
    pub damaged_objects: u64,
    /// Details of the damaged objects, up to a size limit.
    pub damage: Vec<DamagedObject>,
    /// Packs that REPAIR made intact.
    pub repaired_packs: u64,
    /// Snapshots in the whole repository with known damage.
    pub damaged_snapshots: u64,
    /// Messages about work that could not be done.
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedObject {
    /// The object's path relative to the repository location.
    pub object: String,
    pub problem: String,
    /// The labels of the affected snapshots.
    pub snapshots: Vec<String>,
    /// The partitions that cannot be restored, as `database.table.partition`.
    pub partitions: Vec<String>,
    /// Whether `snapshots` or `partitions` was truncated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
}

/// Damage that this cluster has seen and the repository does not record: a restore found it, or a verification could
/// not store its result. The cluster treats it as recorded until a verification has rechecked it and stored the result, or has
/// rechecked it in a READ ONLY repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnrecordedDamage {
    /// The id of the damaged pack; `None` for any other object.
    pub pack: Option<String>,
    /// The labels of the snapshots that are known to be affected.
    pub labels: Vec<String>,
    /// Snapshots with a later timestamp only reuse a label.
    pub timestamp: String,
}

/// The latest verification results for one repository. They outlive the job records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepositoryHealth {
    /// When the last VERIFY or REPAIR job finished.
    pub checked_ms: u64,
    /// Finish time of the last job that completed a read of every byte in its scope.
    pub verified_ms: Option<u64>,
    /// Snapshots with known damage after the last job.
    pub damaged_snapshots: u64,
}

/// The progress of a schedule's continuous verification, in which each job checks the next range of packs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotation {
    /// Successful backups since the last verification job started.
    pub backups: u64,
    /// The newest verification job.
    pub job: Option<JobId>,
    /// The pack position (a hash of the pack id) at which the next job starts.
    pub position: u64,
    /// The current pass over all packs.
    pub cycle: Option<Cycle>,
    /// When the last finished verification job started.
    pub turn_ms: Option<u64>,
}

impl VerifyJob {
    pub fn is_over(&self) -> bool {
        matches!(self.state, VerifyState::Finished | VerifyState::Cancelled)
    }

    /// The state as SHOW prints it.
    pub fn state_name(&self) -> &'static str {
        match self.state {
            VerifyState::Pending => "PENDING",
            VerifyState::Running if self.spec.mode == VerifyMode::Repair => "REPAIRING",
            VerifyState::Running => "VERIFYING",
            VerifyState::Finished => "FINISHED",
            VerifyState::Cancelled => "CANCELLED",
        }
    }

    /// The snapshot label that the job checks; empty if it checks a whole repository or schedule.
    pub fn label(&self) -> &str {
        match &self.spec.target {
            VerifyTarget::Snapshot { label, .. } => label,
            VerifyTarget::Repository | VerifyTarget::Schedule { .. } => "",
        }
    }

    /// The id of the schedule that started the job.
    pub fn schedule(&self) -> Option<&String> {
        match &self.spec.target {
            VerifyTarget::Schedule { id, .. } => Some(id),
            VerifyTarget::Repository | VerifyTarget::Snapshot { .. } => None,
        }
    }

    /// The pass over all packs that this job belongs to; `None` for a quick or sampled check.
    pub fn cycle(&self) -> Option<Cycle> {
        let own =
            self.checkpoint.as_ref().map(|at| Cycle { since_ms: self.times.created, committed_ms: at.committed_ms });
        match self.spec.share {
            _ if self.spec.mode == VerifyMode::Quick => None,
            Share::All | Share::Turn { first: 0, .. } => own,
            Share::Turn { cycle, .. } => cycle,
            Share::Sample { .. } => None,
        }
    }

    /// The pass over all packs that this job completes, if the job covers the last pack position.
    pub fn completed_cycle(&self) -> Option<Cycle> {
        self.cycle().filter(|_| !matches!(self.spec.share, Share::Turn { last, .. } if last < u64::MAX))
    }
}
