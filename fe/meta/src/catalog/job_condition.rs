//! Stalls and pauses of jobs. They are replicated, so a new leader and every follower know them.

use crate::catalog::job::JobError;
use crate::catalog::verify::UnrecordedDamage;
use serde::{Deserialize, Serialize};

/// What a job's state does not say. Jobs that simply run have no condition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobCondition {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stall: Option<Stall>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pause: Option<Pause>,
    /// Whether this scheduled backup was cancelled in favour of another job. It then keeps its `stall`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) yielded: bool,
    /// Set if the job timed out while it was advancing, and Coffer starts another one that continues it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) successor_timeout_s: Option<u64>,
    /// Whether this backup's uploads were kept, so that later snapshots may use its packs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) was_kept: bool,
}

/// A job makes no progress, but keeps retrying.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stall {
    /// The time of the last progress, in Unix milliseconds.
    pub since_ms: u64,
    pub error: JobError,
    /// Whether the job waits for a backend that is down, rather than for its repository.
    pub awaits_backend: bool,
}

/// A job transfers nothing until it is resumed or the pause expires. Times are Unix milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    pub since_ms: u64,
    pub until_ms: u64,
    /// The bytes that the interrupted tasks had transferred, for SHOW.
    pub bytes: u64,
    /// The files that the interrupted tasks had transferred, for SHOW.
    pub files: u64,
}

/// A change to the condition of an active job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ConditionChange {
    Stall(Stall),
    /// Ends a stall.
    Progress,
    /// Pauses the job, or replaces the end of its pause.
    Pause(Pause),
    Resume,
    /// Ends the pause only if it still ends at this time, so that it cannot undo a later PAUSE.
    Expire {
        until_ms: u64,
    },
    /// Updates the unrecorded damage of the job's repository.
    Damage {
        found: Vec<UnrecordedDamage>,
        recorded: Vec<UnrecordedDamage>,
    },
}

/// What a job is doing, or how it ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Activity {
    Running,
    Paused,
    Stalled,
    Finished,
    Failed,
    /// Cancelled by a statement or by a metadata recovery.
    Cancelled,
    /// A scheduled backup that was cancelled in favour of another job.
    Yielded,
}

impl Activity {
    /// The activities of a job that has not ended.
    pub const UNFINISHED: &[Activity] = &[Activity::Running, Activity::Paused, Activity::Stalled];

    pub fn name(self) -> &'static str {
        match self {
            Activity::Running => "RUNNING",
            Activity::Paused => "PAUSED",
            Activity::Stalled => "STALLED",
            Activity::Finished => "FINISHED",
            Activity::Failed => "FAILED",
            Activity::Cancelled => "CANCELLED",
            Activity::Yielded => "YIELDED",
        }
    }
}
