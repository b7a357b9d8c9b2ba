//! Which jobs are stalled or paused, how they are cancelled, and which give way to a new job.

use crate::catalog::backup_history::{BackupHistory, PastBackup};
use crate::catalog::drill::{DrillRecord, WrongSnapshot};
use crate::catalog::job::{BackupJob, JobError};
use crate::catalog::job_condition::{Activity, Pause, Stall};
use crate::command::{Command, CopyEnd, Extension};
use crate::error::Result;
use crate::feature_version;
use crate::jobs::JobRef;
use crate::limits::{MAX_RUNNING_COPIES, MAX_RUNNING_DRILLS, MAX_WRONG_SNAPSHOTS};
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
        self.summarize(job).activity()
    }

    /// The pause that holds a job's tasks now: its own, or that of the drill that it is part of.
    pub fn holding_pause(&self, job: JobId) -> Option<Pause> {
        let job = self.job_summary(job).filter(|job| job.is_active && job.can_wait)?;
        job.pause.or_else(|| self.pause(job.parent?)).copied()
    }

    /// The command that ends an active job of any kind with `error`.
    pub fn cancellation(&self, job: JobId, error: JobError, now_ms: u64) -> Command {
        match self.resilience.copies.contains_key(&job) {
            true => Extension::EndCopy { job, end: CopyEnd { error: Some(error), ..CopyEnd::default() } }.at(now_ms),
            false => Command::CancelJob { job, error, now_ms },
        }
    }

    /// Whether a drill in any repository has found wrong rows, which the database's other snapshots and copies may share.
    pub fn found_wrong_rows(&self, db: DbId) -> bool {
        self.resilience.drilled.get(&db).is_some_and(|records| records.values().any(|record| record.had_wrong_rows))
    }

    /// Like [`State::found_wrong_rows`], including a finding that has been cleared.
    pub fn ever_found_wrong_rows(&self, db: DbId) -> bool {
        self.resilience.drilled.get(&db).is_some_and(|records| records.values().any(DrillRecord::has_suspects))
    }

    /// The finding that the cluster must forget to make room for `found`.
    pub fn finding_evicted_by(&self, found: &WrongSnapshot) -> Option<&WrongSnapshot> {
        let known = &self.resilience.wrong_snapshots;
        let needs_room = known.len() >= MAX_WRONG_SNAPSHOTS && known.iter().all(|one| one.identity != found.identity);
        known.iter().find(|one| one.is_marked).or(known.first()).filter(|_| needs_room)
    }

    /// Whether this snapshot may share such rows. It may if it is older than the one that cleared the finding.
    pub fn may_have_wrong_rows(&self, db: DbId, label: &str, timestamp: &str) -> bool {
        let mut records = self.resilience.drilled.get(&db).into_iter().flat_map(|records| records.values());
        records.any(|record| {
            let seems_older = timestamp < record.suspect_before.as_str()
                || record.dated_later.iter().any(|one| one.0 == label && one.1 == timestamp);
            record.had_wrong_rows
                || seems_older && record.cleared_by.is_none_or(|job| self.backup_job(db, label, timestamp) < Some(job))
        })
    }

    /// The job that took a snapshot, if it is among the database's recent backups. Job ids do not depend on a clock.
    pub fn backup_job(&self, db: DbId, label: &str, timestamp: &str) -> Option<JobId> {
        self.recent_backups(db)
            .filter(|past| past.label == label && past.timestamp == timestamp)
            .map(|past| past.job)
            .min()
    }

    /// The database's recent backups to all repositories, in no order.
    pub(crate) fn recent_backups(&self, db: DbId) -> impl Iterator<Item = &PastBackup> {
        let histories = [self.backup_history.get(&db), self.resilience.migrations.ordinary_backups.get(&db)];
        histories.into_iter().flatten().flat_map(BackupHistory::all)
    }

    /// Each drill takes disk space, so few run at once. A scheduled one waits for all that are not stalled or paused, but
    /// halted manual ones do not take its place.
    pub fn has_room_for_drill(&self, is_scheduled: bool) -> bool {
        let drills =
            || self.resilience.drills.keys().filter_map(|id| self.job_summary(*id)).filter(|job| job.is_active);
        let counts_all = !is_scheduled || self.rules < feature_version::CLAIMS;
        drills().filter(|job| counts_all || job.schedule.is_some()).count() < MAX_RUNNING_DRILLS
            && !(is_scheduled && drills().any(|job| job.activity() == Activity::Running))
    }

    /// How many more copies may start. Scheduled and manual ones have separate limits.
    pub fn room_for_copies(&self, is_scheduled: bool) -> usize {
        let running = self.resilience.copies.values().filter(|job| !job.is_over());
        MAX_RUNNING_COPIES.saturating_sub(running.filter(|job| job.spec.schedule.is_some() == is_scheduled).count())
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
