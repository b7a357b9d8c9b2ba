//! Reads the outcomes of jobs, scheduled ones too: the invariants `copies`, `damage` and `false OK`.

use super::restores::has_ended;
use super::steps::Taken;
use super::{LONGEST_PAUSE_MS, Operator, parse_time};
use crate::model::snapshots::{Hold, Snapshot};
use crate::sql::Row;
use crate::trace;
use crate::world::REPOSITORIES;
use anyhow::{Result, bail, ensure};

/// The first word of a job's status, such as `OK` or `NO_SPACE`.
fn outcome(job: &Row) -> &str {
    job["Status"].split(['[', ',', ']']).nth(1).unwrap_or_default()
}

impl Operator<'_> {
    pub(super) async fn unfinished_jobs(&self) -> Result<Vec<Row>> {
        let list = "SHOW PROC '/jobs/list/kind=backup,restore,verify,repair,copy/activity=running,paused,stalled'";
        Ok(self.sql.rows(list).await?)
    }

    pub(super) async fn check_jobs(&self) -> Taken {
        for database in self.databases() {
            let name = self.model().databases[database].current().name.clone();
            self.check_ended("backup", &format!("SHOW BACKUP FROM {name}"), Self::check_backup).await?;
        }
        self.check_ended("copy", "SHOW COPY", Self::check_copy).await?;
        self.check_ended("verification", "SHOW VERIFY", Self::check_verification).await?;
        Ok(Some(()))
    }

    async fn check_ended(&self, kind: &str, listing: &str, check: fn(&Self, &Row) -> Result<()>) -> Result<()> {
        for job in self.sql.rows(listing).await?.iter().filter(|job| has_ended(job)) {
            if self.checked_jobs.borrow_mut().insert(job["JobId"].clone()) {
                trace::count(format!("job: {kind} {}, {}", job["Activity"], outcome(job)));
                trace::note(format_args!("{kind} {} has ended: {}", job["JobId"], job["Status"]));
                ensure!(self.may_end_so(job), "liveness: no fault explains how this job ended: {job:?}");
                if job["State"] == "FINISHED" {
                    check(self, job)?;
                } else if kind == "backup" {
                    self.model().failed.insert(job["SnapshotName"].clone());
                }
            }
        }
        Ok(())
    }

    /// Lost processes, links and requests are no reason to fail: a job must retry until its time is up.
    fn may_end_so(&self, job: &Row) -> bool {
        let model = self.model();
        match outcome(job) {
            // The last four come from the operators' own statements, such as a DROP SNAPSHOT during a copy.
            "OK" | "CONFLICT" | "ALREADY_EXISTS" | "NOT_FOUND" | "INVALID" => true,
            "COMMON_ERROR" => job["Activity"] != "FAILED",
            "NO_SPACE" => model.storage_was_full,
            "TIMEOUT" => model.time_has_jumped(),
            "CORRUPT" if job["Status"].contains("paused for longer than repository_lease_s") => {
                let was_dropped = model.original(&job["SnapshotName"]).is_some_and(|snapshot| snapshot.drop_sent);
                was_dropped || model.time_has_jumped() || !model.rotten.is_empty()
            }
            // The findings of a verification are checked one by one.
            "CORRUPT" => job["State"] == "FINISHED" || !model.rotten.is_empty(),
            _ => false,
        }
    }

    fn check_backup(&self, job: &Row) -> Result<()> {
        let mut model = self.model();
        match model.snapshots.iter_mut().find(|snapshot| snapshot.label == job["SnapshotName"]) {
            Some(original) => original.finished = true,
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
                    if was_held && copy.is_whole() && !copy.drop_sent && copy.release_sent_ms.is_none() {
                        ensure!(copy.has_hold_object, "copies: {label} has no hold in the target after {job:?}");
                        trace::count("checked: a copy has brought its hold");
                    }
                }
                None => bail!("copies: the target lacks {label} after {job:?}"),
            }
            trace::count("checked: a copy has arrived");
        }
        Ok(())
    }

    fn check_verification(&self, job: &Row) -> Result<()> {
        let model = self.model();
        let damage: Vec<serde_json::Value> =
            if job["Damage"].is_empty() { Vec::new() } else { serde_json::from_str(&job["Damage"])? };
        if job["Status"] == "[OK]" {
            let read_its_snapshot = job["SnapshotName"] == "NULL" || job["Snapshots"] != "0";
            ensure!(damage.is_empty() && read_its_snapshot, "false OK: {job:?}");
        }
        for entry in damage {
            let object = entry["object"].as_str().unwrap_or_default();
            let is_rotten =
                |(repository, path): &(&str, String)| *repository == job["Repository"] && path.contains(object);
            let is_removed =
                |one: &Snapshot| !one.exists() && !one.marked && object.contains(&format!("/__ss_{}/", one.label));
            let labels: Vec<&str> =
                entry["snapshots"].as_array().into_iter().flatten().filter_map(|label| label.as_str()).collect();
            let is_finished = |label: &&str| {
                model
                    .snapshots
                    .iter()
                    .any(|one| one.repository == job["Repository"] && one.label == *label && one.finished)
            };
            if model.rotten.iter().any(is_rotten) || (job["Mode"] == "RESTORE" && model.has_rot(&job["Repository"])) {
                trace::excuse("a verification found what the test had damaged");
            } else if model.storage_was_full && object.contains("/__info_") && model.snapshots.iter().any(is_removed) {
                trace::excuse("a verification found the remains of a removal on full storage");
            } else if model.time_has_jumped() && !labels.is_empty() && !labels.iter().any(is_finished) {
                trace::excuse("a verification found damage in an unfinished snapshot");
            } else {
                bail!("damage: the test did not cause {entry} in {job:?}");
            }
        }
        Ok(())
    }

    /// Verifies both repositories in full. Each snapshot that is then listed as OK must restore, even beside damage.
    pub(crate) async fn verify_everything(&self, restores: usize) -> Result<()> {
        for repository in REPOSITORIES {
            self.insist(&format!("VERIFY REPOSITORY {repository}")).await?;
            self.wait_for_jobs().await?;
            let last = self.sql.rows("SHOW VERIFY").await?.into_iter().rfind(|job| job["Schedule"] == "NULL");
            ensure!(last.as_ref().is_some_and(|job| job["State"] == "FINISHED"), "liveness: without faults, {last:?}");
            let mut listed = self.list_snapshots(repository).await?;
            listed.retain(|row| row["State"] == "OK" && self.model().database_of(&row["Snapshot"]).is_some());
            for _ in 0..restores.min(listed.len()) {
                let row = listed.swap_remove(self.random.between(1, listed.len() as u64) as usize - 1);
                let Some(snapshot) = self.model().stored(repository, &row["Snapshot"]).cloned() else { continue };
                self.model().vouch_for(&snapshot);
                self.restore_snapshot(&snapshot).await?;
            }
        }
        self.wait_for_jobs().await
    }

    /// Waits until no job is left, and checks their outcomes.
    pub(crate) async fn wait_for_jobs(&self) -> Result<()> {
        self.until_done("every job has ended", LONGEST_PAUSE_MS, async || {
            if let Some(job) = self.unfinished_jobs().await?.first() {
                return Ok(Some(format!("{job:?}")));
            }
            self.check_jobs().await?;
            self.follow_restores().await
        })
        .await
    }
}
