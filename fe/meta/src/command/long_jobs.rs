//! Changes to the pace, the timeout and the leftovers of jobs.

use crate::catalog::job::JobError;
use crate::catalog::long_jobs::Pace;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum JobChange {
    Pace(Pace),
    /// Sets the timeout of an active job, which must not be shorter than before.
    RaiseTimeout {
        timeout_s: u64,
    },
    /// Cancels a job, unless its timeout has been raised meanwhile.
    TimedOut {
        timeout_s: u64,
        error: JobError,
        /// Set if the job was advancing. It then gets a successor if Coffer has started it.
        pace: Option<Pace>,
    },
    /// Completes the cleanup of a restore that has timed out, and starts its successor.
    Continue,
    /// The lease of an interrupted backup protects its packs, which have this size.
    Saved {
        bytes: u64,
        /// See [`Uploads::newest_ms`](crate::catalog::long_jobs::Uploads::newest_ms).
        newest_ms: u64,
    },
    /// The job's leftovers are to be removed.
    Discard,
    /// The same on an operator's request. A successor that has yet to start does not.
    Abandon,
    /// The job's leftovers have been removed.
    Forget,
}
