//! Reads the outcomes of jobs, scheduled ones too: the invariants `jobs`, `copies` and `false OK`.

use super::restores::has_ended;
use super::steps::Taken;
use super::{LONGEST_PAUSE_MS, Operator, now, parse_time};
use crate::checks::Check;
use crate::model::Model;
use crate::model::jobs::{Failure, Kind};
use crate::model::snapshots::Hold;
use crate::sql::Row;
use crate::trace;
use crate::world::{other_repository, repository_named};
use anyhow::{Result, bail, ensure};
use std::collections::{BTreeMap, BTreeSet};

/// The first word of a job's status, such as `OK` or `NO_SPACE`.
fn outcome(job: &Row) -> &str {
    job["Status"].split(['[', ',', ']']).nth(1).unwrap_or_default()
}

/// A copy waits half a minute for an unfinished deletion in its target. While there is one, the copies of a faster
/// schedule follow each other without a break, and a wait ends after this many.
const MAX_AWAITED_COPIES: usize = 5;

/// The ids of the copies that one wait has seen, by schedule.
#[derive(Default)]
struct Waiting(BTreeMap<String, BTreeSet<String>>);

impl Waiting {
    /// Describes one of the `unfinished` jobs that must end first.
    fn awaited(&mut self, model: &Model, unfinished: &[Row]) -> Option<String> {
        let is_awaited = |job: &&Row| {
            if job["Kind"] != "COPY" || ["", "NULL"].contains(&job["Schedule"].as_str()) {
                return true;
            }
            let seen = self.0.entry(job["Schedule"].clone()).or_default();
            seen.insert(job["JobId"].clone());
            let target = other_repository(model.schedules[&job["Schedule"]].repository);
            seen.len() <= MAX_AWAITED_COPIES || !model.was_deleting(target, now())
        };
        unfinished.iter().find(is_awaited).map(|job| format!("{job:?}"))
    }
}

impl Operator<'_> {
    pub(super) async fn unfinished_jobs(&self) -> Result<Vec<Row>> {
        let list = "SHOW PROC '/jobs/list/kind=backup,restore,verify,repair,copy/activity=running,paused,stalled'";
        Ok(self.sql.rows(list).await?)
    }

    pub(super) async fn check_jobs(&self) -> Taken {
        for database in self.databases() {
            let state = self.model().databases[database].current().clone();
            if !state.is_dropped {
                let jobs = self.sql.rows(&format!("SHOW BACKUP FROM {}", state.name)).await?;
                jobs.iter().try_for_each(|job| self.check_job(Kind::Backup { database }, job))?;
            }
        }
        for job in self.sql.rows("SHOW COPY").await? {
            self.check_job(Kind::Copy { target: repository_named(&job["Target"]) }, &job)?;
        }
        for job in self.sql.rows("SHOW VERIFY").await? {
            self.check_job(Kind::Verification, &job)?;
        }
        Ok(Some(()))
    }

    /// Like [`Operator::check_jobs`], but only for the verifications that are no drills.
    pub(super) async fn check_verifications(&self) -> Result<()> {
        let jobs = self.sql.rows("SHOW VERIFY").await?;
        jobs.iter().filter(|job| job["Mode"] != "RESTORE").try_for_each(|job| self.check_job(Kind::Verification, job))
    }

    /// Checks a job once, after it has ended.
    fn check_job(&self, kind: Kind, job: &Row) -> Result<()> {
        if !has_ended(job) || !self.checked_jobs.borrow_mut().insert(job["JobId"].clone()) {
            return Ok(());
        }
        trace::note(format_args!("job {} of {} has ended: {}", job["JobId"], self.cluster.name, job["Status"]));
        if job["State"] != "FINISHED" {
            return self.judge_failed_job(kind, job);
        }
        Check::Job.passed();
        ensure!(kind == Kind::Verification || outcome(job) == "OK", "jobs: FINISHED with an error: {job:?}");
        match kind {
            Kind::Backup { .. } => self.check_backup(job),
            Kind::Copy { .. } => self.check_copy(job),
            Kind::Verification => self.check_verification(job),
        }
    }

    /// A job began no earlier than this true time.
    pub(super) fn began_ms(&self, job: &Row) -> Result<u64> {
        Ok(parse_time(&job["CreateTime"])?.saturating_sub(self.model().tolerance_ms()))
    }

    fn judge_failed_job(&self, kind: Kind, job: &Row) -> Result<()> {
        let (label, began_ms, mut model) = (job["SnapshotName"].as_str(), self.began_ms(job)?, self.model());
        let repository = match kind {
            Kind::Backup { .. } => {
                model.failed.insert(label.to_owned());
                model.destination_of(label)
            }
            Kind::Copy { .. } => repository_named(&job["Source"]),
            Kind::Verification => repository_named(&job["Repository"]),
        };
        let (label, activity, message) = ((label != "NULL").then_some(label), &job["Activity"], &job["Status"]);
        let failure = Failure {
            kind,
            cluster: self.cluster.name,
            repository,
            label,
            activity,
            code: outcome(job),
            message,
            began_ms,
        };
        match (model.cause_of(&failure), model.damage_behind(&failure)) {
            (Some(cause), _) => Check::Job.excuse(cause),
            (None, Some(damage)) => Check::Job.excuse_for(damage),
            (None, None) => bail!("jobs: nothing explains {failure:?} of job {}", job["JobId"]),
        }
        Ok(())
    }

    fn check_backup(&self, job: &Row) -> Result<()> {
        let mut model = self.model();
        match model.snapshots.iter_mut().rfind(|snapshot| snapshot.label == job["SnapshotName"] && !snapshot.is_copy) {
            Some(original) => (original.finished, original.seen_ms) = (true, Some(now())),
            None => bail!("false OK: no repository got the snapshot of {job:?}"),
        }
        Ok(())
    }

    /// Whatever the source had for all of the job must have been in the target at some time of it, with its hold.
    fn check_copy(&self, job: &Row) -> Result<()> {
        let mut model = self.model();
        let tolerance_ms = model.tolerance_ms();
        let began_ms = parse_time(&job["CreateTime"])?.saturating_sub(tolerance_ms);
        let ended_ms = parse_time(&job["FinishedTime"])? + 1_000 + tolerance_ms;
        let labels: Vec<String> = match job["SnapshotName"].as_str() {
            "NULL" if job["Schedule"] != "NULL" => Vec::new(),
            "NULL" => {
                let source = model.snapshots.iter().filter(|one| one.repository == job["Source"] && one.finished);
                source.filter(|one| one.written_ms < began_ms && one.is_whole()).map(|one| one.label.clone()).collect()
            }
            label => vec![label.to_owned()],
        };
        for label in labels {
            let spans_the_job =
                |hold: &Hold| hold.from_ms < began_ms && hold.until_ms.is_none_or(|until| until > ended_ms);
            let was_held = model.latest(&job["Source"], &label).is_some_and(|one| one.holds.iter().any(spans_the_job));
            let mut stays =
                model.snapshots.iter_mut().filter(|one| one.repository == job["Target"] && one.label == label);
            match stays.find(|one| one.written_ms <= ended_ms && one.removed_ms.is_none_or(|gone| gone >= began_ms)) {
                Some(copy) => {
                    copy.finished = true;
                    if was_held && copy.is_whole() && !copy.drop_sent() && copy.release_sent_ms.is_none() {
                        ensure!(copy.has_hold_object, "copies: {label} has no hold in the target after {job:?}");
                        Check::HoldCopied.passed();
                    }
                }
                None => bail!("copies: the target lacks {label} after {job:?}"),
            }
            Check::Copied.passed();
        }
        Ok(())
    }

    /// Waits until no job is left, and checks their outcomes.
    pub(crate) async fn wait_for_jobs(&self) -> Result<()> {
        let mut waiting = Waiting::default();
        self.until_done("every job has ended", LONGEST_PAUSE_MS, async || {
            let unfinished = self.unfinished_jobs().await?;
            if let Some(job) = waiting.awaited(&self.model(), &unfinished) {
                return Ok(Some(job));
            }
            self.check_jobs().await?;
            self.follow_restores().await
        })
        .await
    }

    /// Like [`Operator::wait_for_jobs`], but leaves the outcomes to the caller.
    pub(super) async fn wait_until_jobs_end(&self) -> Result<()> {
        let mut waiting = Waiting::default();
        self.until("every job has ended", async || {
            let unfinished = self.unfinished_jobs().await?;
            Ok(waiting.awaited(&self.model(), &unfinished))
        })
        .await
    }
}
