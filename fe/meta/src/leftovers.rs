//! Which interrupted jobs a backup or restore continues, and when their leftovers may be removed.

use crate::catalog::drill;
use crate::catalog::job::{BackupJob, RestoreJob};
use crate::catalog::long_jobs::{Leftover, SlowPass, Work};
use crate::jobs::JobRef;
use crate::state::State;
use coffer_proto::ids::{JobId, RepositoryId};

impl Leftover {
    /// Whether `job` is of the kind that reuses this work. A full backup reuses only a full one's, because an incremental one
    /// may have taken old files from its base.
    pub(crate) fn suits(&self, job: JobRef<'_>) -> bool {
        match (&self.work, job) {
            (Work::Uploads(uploads), JobRef::Backup(job)) => {
                self.is_beside(job) && (job.incremental || !uploads.incremental)
            }
            (Work::Downloads(downloads), JobRef::Restore(job)) => {
                let source = job.options.transfer.as_ref().map(|plan| plan.source_cluster);
                self.db == job.db && source == Some(downloads.source_cluster) && !forces_download(job)
            }
            _ => false,
        }
    }

    pub(crate) fn is_beside(&self, job: &BackupJob) -> bool {
        (self.db, self.repository) == (job.db, job.repository) && !job.metadata_only
    }
}

fn forces_download(job: &RestoreJob) -> bool {
    let is_on = |value: &str| value.trim().eq_ignore_ascii_case("true");
    drill::job_of(&job.db_name).is_some()
        || job.properties.iter().any(|(key, value)| key.eq_ignore_ascii_case("force_download") && is_on(value))
}

impl State {
    /// What an interrupted job has left, until that is removed.
    pub fn leftover(&self, job: JobId) -> Option<&Leftover> {
        self.resilience.long_jobs.leftovers.get(&job)
    }

    /// The leftovers that `job` may reuse, newest first.
    pub fn leftovers_for<'a>(&'a self, job: JobRef<'a>) -> impl Iterator<Item = (JobId, &'a Leftover)> {
        let earlier = self.resilience.long_jobs.leftovers.range(..job.id()).rev();
        earlier.filter(move |(_, one)| !one.is_discarded && one.suits(job)).map(|(id, one)| (*id, one))
    }

    /// Whether a job's leftovers must stay: they are not discarded, or a running job may have begun to reuse them.
    pub fn needs_leftover(&self, job: JobId) -> bool {
        self.leftover(job).is_some_and(|one| !one.is_discarded || self.is_leftover_in_use(job))
    }

    pub fn is_leftover_in_use(&self, job: JobId) -> bool {
        let is_ready = |one: &&Leftover| one.uploads().is_none_or(|uploads| uploads.saved_bytes.is_some());
        let leftover = self.leftover(job).filter(is_ready);
        leftover.is_some_and(|one| self.active_jobs().any(|other| other.id() > job && one.suits(other)))
    }

    /// Whether later snapshots may use the packs of this cancelled backup.
    pub fn were_uploads_kept(&self, job: JobId) -> bool {
        self.job_conditions.get(&job).is_some_and(|condition| condition.was_kept)
    }

    pub fn slow_pass(&self, schedule: &str, repository: RepositoryId) -> Option<&SlowPass> {
        self.resilience.long_jobs.slow_passes.get(&schedule.to_owned())?.get(&repository)
    }
}
