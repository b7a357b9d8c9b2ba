//! Statements about the jobs that belong to no database.

use coffer_fe_meta::job_summary::Kind;

/// `PAUSE {COPY | VERIFY} [ON repository] [WHERE JobId = id] [FOR count unit]`, or RESUME.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PauseJobs {
    /// `Copy` or `Verify`.
    pub family: Kind,
    pub repository: Option<String>,
    pub job: Option<u64>,
    /// The length of the pause in seconds; `None` for RESUME.
    pub pause_s: Option<u64>,
}
