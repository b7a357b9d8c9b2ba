//! What every job has in common. Job lists, metrics, notifications and the leader's life cycle read only this view, which
//! is computed from each kind's record.

use crate::catalog::copy::CopyJob;
use crate::catalog::drill;
use crate::catalog::job::{BackupState, JobError, JobTimes, RestoreState};
use crate::catalog::job_condition::{Activity, Pause, Stall};
use crate::catalog::long_jobs::Pace;
use crate::catalog::verify::{VerifyJob, VerifyMode, VerifyTarget};
use crate::error::ErrorKind;
use crate::jobs::JobRef;
use crate::state::State;
use coffer_proto::ids::{DbId, JobId, RepositoryId};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Kind {
    Backup,
    Restore,
    Verify,
    Repair,
    Drill,
    Copy,
}

impl Kind {
    pub const ALL: &[Kind] = &[Kind::Backup, Kind::Restore, Kind::Verify, Kind::Repair, Kind::Drill, Kind::Copy];

    /// The name in metric labels and job filters.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Backup => "backup",
            Kind::Restore => "restore",
            Kind::Verify => "verify",
            Kind::Repair => "repair",
            Kind::Drill => "drill",
            Kind::Copy => "copy",
        }
    }

    /// The kind whose SHOW, CANCEL and PAUSE statements cover this one.
    pub fn family(self) -> Kind {
        match self {
            Kind::Verify | Kind::Repair | Kind::Drill => Kind::Verify,
            Kind::Backup | Kind::Restore | Kind::Copy => self,
        }
    }
}

/// A job of any kind. Times are Unix milliseconds.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct JobSummary<'a> {
    pub id: JobId,
    pub kind: Kind,
    /// Empty unless the job concerns one snapshot.
    pub label: &'a str,
    /// The database, with its name at the job's start.
    pub database: Option<(DbId, &'a str)>,
    /// For a copy, the target.
    pub repository: (RepositoryId, &'a str),
    /// The repository that a copy reads.
    pub source: Option<(RepositoryId, &'a str)>,
    /// The name of the schedule that started the job.
    pub schedule: Option<&'a str>,
    /// The drill that this restore is part of.
    pub parent: Option<JobId>,
    /// The state as SHOW prints it.
    pub state: &'static str,
    pub is_active: bool,
    pub created_ms: u64,
    /// 0 until the job ends.
    pub finished_ms: u64,
    pub timeout_s: u64,
    /// How much of the timeout the job has used.
    pub used_ms: u64,
    pub error: Option<&'a JobError>,
    pub warnings: &'a [String],
    /// What a verification found.
    pub damaged_objects: u64,
    pub stall: Option<&'a Stall>,
    pub pause: Option<&'a Pause>,
    /// Set once an active job has transferred for some seconds.
    pub pace: Option<&'a Pace>,
    /// Whether the job timed out while it was advancing, so that Coffer continues it in another job.
    pub is_continued: bool,
    /// Whether a pause takes effect in this state. A backup must first link its files, while their versions exist.
    pub(crate) can_wait: bool,
    /// Whether only short steps are left, during which a restore blocks loads.
    pub(crate) is_committing: bool,
    has_yielded: bool,
}

impl<'a> JobSummary<'a> {
    /// The repositories that the job reads or writes.
    pub fn repositories(&self) -> impl Iterator<Item = RepositoryId> + use<'a> {
        self.source.into_iter().chain([self.repository]).map(|(id, _)| id)
    }

    pub fn uses(&self, repository: RepositoryId) -> bool {
        self.repositories().any(|used| used == repository)
    }

    pub fn activity(&self) -> Activity {
        match self.error {
            Some(_) if self.has_yielded => Activity::Yielded,
            Some(error) if error.kind == ErrorKind::Cancelled.name() => Activity::Cancelled,
            Some(_) => Activity::Failed,
            None if !self.is_active => Activity::Finished,
            None if self.pause.is_some() => Activity::Paused,
            None if self.stall.is_some() => Activity::Stalled,
            None => Activity::Running,
        }
    }
}

impl State {
    /// Every job of every kind. [`State::jobs`] has the records, without those of copies.
    pub fn all_jobs(&self) -> impl Iterator<Item = JobSummary<'_>> {
        let copies = self.resilience.copies.values().map(|job| self.summarize_copy(job));
        self.jobs().map(|job| self.summarize(job)).chain(copies)
    }

    pub fn job_summary(&self, id: JobId) -> Option<JobSummary<'_>> {
        match self.job(id) {
            Some(job) => Some(self.summarize(job)),
            None => self.resilience.copies.get(&id).map(|job| self.summarize_copy(job)),
        }
    }

    pub fn summarize<'a>(&'a self, job: JobRef<'a>) -> JobSummary<'a> {
        let common = |kind, repository: &'a str, times: &JobTimes, timeout_s| JobSummary {
            label: job.label(),
            state: job.state_name(),
            is_active: job.is_active(),
            created_ms: times.created,
            finished_ms: times.finished,
            used_ms: job.used_ms(),
            error: job.error(),
            ..self.new_summary(job.id(), kind, (job.repository(), repository), timeout_s)
        };
        match job {
            JobRef::Backup(backup) => JobSummary {
                database: Some((backup.db, &backup.db_name)),
                schedule: backup.schedule.as_ref().map(|run| run.name.as_str()),
                warnings: &backup.warnings,
                can_wait: job.is_transferring(),
                is_committing: backup.state.step() >= BackupState::SaveMeta { manifests: Vec::new() }.step(),
                ..common(Kind::Backup, &backup.repository_name, &backup.times, backup.timeout_s)
            },
            JobRef::Restore(restore) => JobSummary {
                database: Some((restore.db, &restore.db_name)),
                parent: drill::job_of(&restore.db_name),
                warnings: &restore.warnings,
                can_wait: job.is_transferring(),
                is_committing: restore.state.step() >= RestoreState::Commit.step(),
                ..common(Kind::Restore, &restore.repository_name, &restore.times, restore.timeout_s)
            },
            JobRef::Verify(verify) => {
                let (kind, schedule) = self.kind_and_schedule(verify);
                JobSummary {
                    schedule: schedule.map(String::as_str),
                    warnings: verify.result.as_ref().map_or(&[], |result| &result.warnings),
                    damaged_objects: verify.result.as_ref().map_or(0, |result| result.damaged_objects),
                    ..common(kind, &verify.repository_name, &verify.times, verify.spec.timeout_s)
                }
            }
        }
    }

    fn kind_and_schedule<'a>(&'a self, job: &'a VerifyJob) -> (Kind, Option<&'a String>) {
        if let Some(drill) = self.resilience.drills.get(&job.id) {
            return (Kind::Drill, drill.schedule.as_ref());
        }
        let schedule = if let VerifyTarget::Schedule { name, .. } = &job.spec.target { Some(name) } else { None };
        (if job.spec.mode == VerifyMode::Repair { Kind::Repair } else { Kind::Verify }, schedule)
    }

    fn summarize_copy<'a>(&'a self, job: &'a CopyJob) -> JobSummary<'a> {
        JobSummary {
            label: job.label().map_or("", String::as_str),
            source: Some((job.spec.source, &job.source_name)),
            schedule: job.schedule_name.as_deref(),
            state: job.state_name(),
            is_active: !job.is_over(),
            created_ms: job.created_ms,
            finished_ms: job.finished_ms.unwrap_or(0),
            used_ms: job.used_ms,
            error: job.error.as_ref(),
            warnings: job.result.as_ref().map_or(&[], |result| &result.warnings),
            ..self.new_summary(job.id, Kind::Copy, (job.spec.target, &job.target_name), job.spec.timeout_s)
        }
    }

    fn new_summary<'a>(
        &'a self,
        id: JobId,
        kind: Kind,
        repository: (RepositoryId, &'a str),
        timeout_s: u64,
    ) -> JobSummary<'a> {
        let condition = self.job_conditions.get(&id);
        JobSummary {
            id,
            kind,
            label: "",
            database: None,
            repository,
            source: None,
            schedule: None,
            parent: None,
            state: "",
            is_active: true,
            created_ms: 0,
            finished_ms: 0,
            timeout_s,
            used_ms: 0,
            error: None,
            warnings: &[],
            damaged_objects: 0,
            stall: condition.and_then(|condition| condition.stall.as_ref()),
            pause: condition.and_then(|condition| condition.pause.as_ref()),
            pace: self.resilience.long_jobs.paces.get(&id),
            is_continued: condition.is_some_and(|condition| condition.successor_timeout_s.is_some()),
            can_wait: true,
            is_committing: false,
            has_yielded: condition.is_some_and(|condition| condition.yielded),
        }
    }
}
