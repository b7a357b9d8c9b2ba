//! The records of backups, restores and verifications, for code that needs more than a
//! [`JobSummary`](crate::job_summary::JobSummary). Each kind is stored in its own map of [`State`].

use crate::catalog::database::STANDBY_OWNER;
use crate::catalog::job::{BackupJob, BackupState, JobError, RestoreJob, RestoreState};
use crate::catalog::map::Map;
use crate::catalog::table::Table;
use crate::catalog::verify::VerifyJob;
use crate::state::State;
use coffer_proto::ids::{DbId, JobId, RepositoryId};
use serde::Serialize;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunningJob {
    pub id: JobId,
    pub label: String,
    pub kind: JobKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobKind {
    Backup,
    Restore,
    /// VERIFY or REPAIR.
    Verify,
}

impl JobKind {
    /// Every kind, in the order of [`State::jobs`].
    pub const ALL: [JobKind; 3] = [JobKind::Backup, JobKind::Restore, JobKind::Verify];
    /// The kinds that run in a database.
    pub const IN_DATABASE: [JobKind; 2] = [JobKind::Backup, JobKind::Restore];

    /// The name used in messages, metric labels and SHOW PROC paths.
    pub fn name(self) -> &'static str {
        match self {
            JobKind::Backup => "backup",
            JobKind::Restore => "restore",
            JobKind::Verify => "verify",
        }
    }
}

/// A job of any kind. Serializes as the record itself.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(untagged)]
pub enum JobRef<'a> {
    Backup(&'a BackupJob),
    Restore(&'a RestoreJob),
    Verify(&'a VerifyJob),
}

pub(super) enum JobMut<'a> {
    Backup(&'a mut BackupJob),
    Restore(&'a mut RestoreJob),
    Verify(&'a mut VerifyJob),
}

impl<'a> JobRef<'a> {
    pub fn kind(self) -> JobKind {
        match self {
            JobRef::Backup(_) => JobKind::Backup,
            JobRef::Restore(_) => JobKind::Restore,
            JobRef::Verify(_) => JobKind::Verify,
        }
    }

    /// The id, unique across kinds.
    pub fn id(self) -> JobId {
        match self {
            JobRef::Backup(job) => job.id,
            JobRef::Restore(job) => job.id,
            JobRef::Verify(job) => job.id,
        }
    }

    /// The label of the snapshot.
    pub fn label(self) -> &'a str {
        match self {
            JobRef::Backup(job) => &job.label,
            JobRef::Restore(job) => &job.label,
            JobRef::Verify(job) => job.label(),
        }
    }

    /// The timestamp of the snapshot that the job writes or restores; empty for a verification.
    pub fn timestamp(self) -> &'a str {
        match self {
            JobRef::Backup(job) => &job.timestamp,
            JobRef::Restore(job) => &job.timestamp,
            JobRef::Verify(_) => "",
        }
    }

    pub fn database(self) -> Option<DbId> {
        match self {
            JobRef::Backup(job) => Some(job.db),
            JobRef::Restore(job) => Some(job.db),
            JobRef::Verify(_) => None,
        }
    }

    pub fn repository(self) -> RepositoryId {
        match self {
            JobRef::Backup(job) => job.repository,
            JobRef::Restore(job) => job.repository,
            JobRef::Verify(job) => job.spec.repository,
        }
    }

    /// The state as SHOW prints it.
    pub fn state_name(self) -> &'static str {
        match self {
            JobRef::Backup(job) => job.state.name(),
            JobRef::Restore(job) => job.state.name(),
            JobRef::Verify(job) => job.state_name(),
        }
    }

    /// Why the job failed or was cancelled.
    pub fn error(self) -> Option<&'a JobError> {
        match self {
            JobRef::Backup(job) => job.error.as_ref(),
            JobRef::Restore(job) => job.error.as_ref(),
            JobRef::Verify(job) => job.error.as_ref(),
        }
    }

    /// Whether the job is in the state in which it uploads or downloads tablets.
    pub fn is_transferring(self) -> bool {
        match self {
            JobRef::Backup(job) => matches!(job.state, BackupState::Uploading { .. }),
            JobRef::Restore(job) => matches!(job.state, RestoreState::Downloading { .. }),
            JobRef::Verify(_) => false,
        }
    }

    /// How much of its timeout the job has used.
    pub fn used_ms(self) -> u64 {
        match self {
            JobRef::Backup(job) => job.used_ms,
            JobRef::Restore(job) => job.used_ms,
            JobRef::Verify(job) => job.used_ms,
        }
    }

    /// Whether the job is neither finished nor cancelled.
    pub fn is_active(self) -> bool {
        match self {
            JobRef::Backup(job) => !job.state.is_over(),
            JobRef::Restore(job) => !job.state.is_over(),
            JobRef::Verify(job) => !job.is_over(),
        }
    }

    /// Whether cleanup is complete. Until then, each new leader resumes the job.
    pub fn is_cleaned(self) -> bool {
        match self {
            JobRef::Backup(job) => job.cleaned,
            JobRef::Restore(job) => job.cleaned,
            JobRef::Verify(job) => job.is_over(),
        }
    }

    /// Whether no work remains or is scheduled, so that the job's record may be deleted.
    pub fn is_done(self) -> bool {
        match self {
            JobRef::Backup(job) => job.is_done(),
            JobRef::Restore(job) => job.cleaned,
            JobRef::Verify(job) => job.is_over(),
        }
    }

    /// Whether the job may still need, write or delete files of its snapshot.
    pub fn uses_snapshot(self) -> bool {
        match self {
            JobRef::Backup(job) => job.works_in_repository(),
            JobRef::Restore(job) => !job.state.is_over(),
            JobRef::Verify(_) => false,
        }
    }

    /// Whether it is a migration's backup, or the restore of a standby.
    pub(crate) fn is_for_migration(self) -> bool {
        match self {
            JobRef::Backup(job) => job.is_for_migration(),
            JobRef::Restore(job) => job.properties.contains_key(STANDBY_OWNER),
            JobRef::Verify(_) => false,
        }
    }

    /// Whether backends must keep the tablets of the job.
    pub fn claims_tablets(self) -> bool {
        match self {
            JobRef::Backup(job) => !job.cleaned,
            JobRef::Restore(job) => !job.state.is_over() || !job.purged.is_empty(),
            JobRef::Verify(_) => false,
        }
    }

    /// Whether the job has ended but still has files to delete from its repository.
    pub fn is_cleaning_repository(self) -> bool {
        !self.is_active() && self.uses_snapshot()
    }

    /// The tables whose tablets backends must keep for the job.
    pub fn claimed_tables(self) -> Vec<&'a Table> {
        if !self.claims_tablets() {
            return Vec::new();
        }
        match self {
            JobRef::Backup(job) => job.tables.iter().collect(),
            JobRef::Restore(job) => {
                let targets = job.targets.iter().filter(|_| !job.state.is_over());
                targets.map(|target| &target.table).chain(&job.purged).collect()
            }
            JobRef::Verify(_) => Vec::new(),
        }
    }
}

impl From<JobRef<'_>> for RunningJob {
    fn from(job: JobRef<'_>) -> RunningJob {
        RunningJob { id: job.id(), label: job.label().to_owned(), kind: job.kind() }
    }
}

impl State {
    /// Every job but the copies, ordered by kind and then by id.
    #[deny(unused_variables)]
    pub fn jobs(&self) -> impl Iterator<Item = JobRef<'_>> {
        // No `..`: a new field must be listed here. The array length ties a new job map to `JobKind::ALL`.
        let State {
            backups,
            restores,
            verifications,
            repository_health: _,
            unrecorded_damage: _,
            job_conditions: _,
            backup_history: _,
            cluster_id: _,
            rules: _,
            next_id: _,
            databases: _,
            frontends: _,
            next_frontend: _,
            requests: _,
            backends: _,
            brokers: _,
            repositories: _,
            schedules: _,
            ledgers: _,
            notifications: _,
            recovery: _,
            users: _,
            roles: _,
            transactions: _,
            bin: _,
            history: _,
            attachments: _,
            // `JobRef` is closed, so only `State::all_jobs` has COPY jobs.
            resilience: _,
        } = self;
        let kinds: [Box<dyn Iterator<Item = JobRef<'_>> + Send + '_>; JobKind::ALL.len()] = [
            Box::new(backups.values().map(JobRef::Backup)),
            Box::new(restores.values().map(JobRef::Restore)),
            Box::new(verifications.values().map(JobRef::Verify)),
        ];
        kinds.into_iter().flatten()
    }

    pub fn active_jobs(&self) -> impl Iterator<Item = JobRef<'_>> {
        self.jobs().filter(|job| job.is_active())
    }

    pub fn job(&self, id: JobId) -> Option<JobRef<'_>> {
        JobKind::ALL.into_iter().find_map(|kind| match kind {
            JobKind::Backup => self.backups.get(&id).map(JobRef::Backup),
            JobKind::Restore => self.restores.get(&id).map(JobRef::Restore),
            JobKind::Verify => self.verifications.get(&id).map(JobRef::Verify),
        })
    }

    /// The job that runs in a database; there is at most one.
    pub fn running_job(&self, db: DbId) -> Option<RunningJob> {
        self.active_jobs().find(|job| job.database() == Some(db)).map(RunningJob::from)
    }

    pub fn running_job_on(&self, repository: RepositoryId) -> Option<RunningJob> {
        self.active_jobs().find(|job| job.repository() == repository).map(RunningJob::from)
    }

    /// A copy of the state without job records, for formats that write each job separately.
    pub fn without_jobs(&self) -> State {
        let mut state = self.clone();
        for kind in JobKind::ALL {
            match kind {
                JobKind::Backup => state.backups = Map::new(),
                JobKind::Restore => state.restores = Map::new(),
                JobKind::Verify => state.verifications = Map::new(),
            }
        }
        state
    }

    pub(super) fn job_mut(&mut self, id: JobId) -> Option<JobMut<'_>> {
        let kind = self.job(id)?.kind();
        match kind {
            JobKind::Backup => self.backups.get_mut(&id).map(JobMut::Backup),
            JobKind::Restore => self.restores.get_mut(&id).map(JobMut::Restore),
            JobKind::Verify => self.verifications.get_mut(&id).map(JobMut::Verify),
        }
    }

    pub(super) fn remove_jobs(&mut self, remove: impl Fn(JobRef<'_>) -> bool) {
        for kind in JobKind::ALL {
            match kind {
                JobKind::Backup => self.backups.retain(|_, job| !remove(JobRef::Backup(job))),
                JobKind::Restore => self.restores.retain(|_, job| !remove(JobRef::Restore(job))),
                JobKind::Verify => self.verifications.retain(|_, job| !remove(JobRef::Verify(job))),
            }
        }
        let (mut conditions, copies) = (std::mem::take(&mut self.job_conditions), &self.resilience.copies);
        conditions.retain(|id, _| self.job(*id).is_some() || copies.contains_key(id));
        self.job_conditions = conditions;
    }
}
