//! Which jobs are stalled or paused, and which give way to a new job in their database.

use crate::catalog::job::BackupJob;
use crate::catalog::job_condition::{Activity, Pause, Stall};
use crate::error::{ErrorKind, Result};
use crate::feature_version;
use crate::jobs::JobRef;
use crate::lookup::job_conflict;
use crate::state::State;
use coffer_proto::ids::{DbId, JobId};

/// The kind of job that asks for a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Claim {
    /// A backup, or a standby's restore. These recur, so they do not interrupt a backup that makes progress.
    Routine,
    /// Any other restore.
    Restore,
}

impl State {
    /// The stall of an active job, or the one that a yielded backup ended with.
    pub fn stall(&self, job: JobId) -> Option<&Stall> {
        self.job_conditions.get(&job)?.stall.as_ref()
    }

    pub fn pause(&self, job: JobId) -> Option<&Pause> {
        self.job_conditions.get(&job)?.pause.as_ref()
    }

    pub fn job_activity(&self, job: JobRef<'_>) -> Activity {
        let condition = self.job_conditions.get(&job.id());
        match job.error() {
            Some(_) if condition.is_some_and(|condition| condition.yielded) => Activity::Yielded,
            Some(error) if error.kind == ErrorKind::Cancelled.name() => Activity::Cancelled,
            Some(_) => Activity::Failed,
            None if !job.is_active() => Activity::Finished,
            None if condition.is_some_and(|condition| condition.pause.is_some()) => Activity::Paused,
            None if condition.is_some_and(|condition| condition.stall.is_some()) => Activity::Stalled,
            None => Activity::Running,
        }
    }

    /// The active job of a database, if it is stalled or paused.
    pub fn halted_job(&self, db: DbId) -> Option<JobRef<'_>> {
        let mut jobs = self.job_conditions.keys().filter_map(|id| self.job(*id));
        jobs.find(|job| job.is_active() && job.database() == Some(db))
    }

    /// Checks that a job with `label` may start in a database. Returns the scheduled backup that must yield to it.
    pub fn claim_database(&self, db: DbId, label: &str, claim: Claim) -> Result<Option<JobId>> {
        match self.active_jobs().find(|job| job.database() == Some(db)) {
            None => Ok(None),
            Some(JobRef::Backup(backup)) if backup.label != label && self.yields(backup, claim) => Ok(Some(backup.id)),
            Some(job) => Err(job_conflict(&job.into(), label)),
        }
    }

    /// Whether a running backup gives way. One whose snapshot is being restored does not: cancelling would delete it.
    pub fn yields(&self, backup: &BackupJob, claim: Claim) -> bool {
        self.rules >= feature_version::UNATTENDED
            && backup.schedule.is_some()
            && (claim == Claim::Restore || self.stall(backup.id).is_some())
            && !self.restores.values().any(|restore| !restore.state.is_over() && restore.label == backup.label)
    }
}
