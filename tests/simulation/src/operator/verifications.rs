//! The results of VERIFY, REPAIR and drills: the invariants `verification`, `damage` and `drills`.

use super::{Operator, now};
use crate::checks::Check;
use crate::model::damage::{Damage, Report};
use crate::model::snapshots::Snapshot;
use crate::sql::Row;
use crate::world::{REPOSITORIES, last_read_ms, repository_named};
use anyhow::{Result, bail, ensure};
use serde_json::Value;

/// Whether an entry of a job's `Damage` is about this object. A record is reported by its segment, and a lost info
/// with `*` for its hash.
fn names(entry: &Value, damage: &Damage) -> bool {
    let object = entry["object"].as_str().unwrap_or_default();
    object.split_once('/').is_some_and(|(_, path)| damage.path.starts_with(path.trim_end_matches('*')))
}

impl Operator<'_> {
    /// Checks a job that has run to its end.
    pub(super) fn check_verification(&self, job: &Row) -> Result<()> {
        let entries: Vec<Value> =
            if job["Damage"].is_empty() { Vec::new() } else { serde_json::from_str(&job["Damage"])? };
        if job["Status"] == "[OK]" {
            let read_its_snapshot = job["SnapshotName"] == "NULL" || job["Snapshots"] != "0";
            ensure!(entries.is_empty() && read_its_snapshot, "false OK: {job:?}");
        } else {
            ensure!(!entries.is_empty(), "damage: a verification is not OK, but names nothing: {job:?}");
        }
        if job["Mode"] == "RESTORE" {
            return self.check_drill(job);
        }
        entries.iter().try_for_each(|entry| self.check_finding(job, entry))?;
        let (began_ms, is_scheduled) = (self.began_ms(job)?, job["Schedule"] != "NULL");
        let covers = |one: &Snapshot| match is_scheduled {
            true => one.scheduled().is_some_and(|(taker, _)| taker == job["Schedule"]),
            false => ["NULL", &one.label].contains(&job["SnapshotName"].as_str()),
        };
        for damage in self.model().damage_to_find(repository_named(&job["Repository"]), covers, began_ms) {
            // A scheduled job reads only a share of the metadata that an earlier one may have read.
            let is_new = last_read_ms(damage.repository, &damage.path).is_none();
            let is_read = match damage.is_in_pack() {
                true => job["Sample"] == "100%" && job["Mode"] != "QUICK",
                false => job["Sample"] == "100%" || !is_scheduled || is_new,
            };
            if is_read || damage.is_lost {
                let invariant = if job["Mode"] == "REPAIR" { "repair" } else { "verification" };
                ensure!(
                    entries.iter().any(|entry| names(entry, &damage)),
                    "{invariant}: {damage} is missing from {job:?}"
                );
                if is_scheduled { Check::ScheduledVerification.passed() } else { Check::DamageFound.passed() }
            }
        }
        Ok(())
    }

    fn check_finding(&self, job: &Row, entry: &Value) -> Result<()> {
        let (repository, began_ms) = (repository_named(&job["Repository"]), self.began_ms(job)?);
        let (mut model, object) = (self.model(), entry["object"].as_str().unwrap_or_default());
        let labels: Vec<&str> = entry["snapshots"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let is_info_of = |one: &&Snapshot| object.contains(&format!("/__ss_{}/__info_", one.label));
        let is_it = |one: &&mut Damage| {
            one.repository == repository && one.until_ms.is_none_or(|ms| ms >= began_ms) && names(entry, one)
        };
        if let Some(damage) = model.damage.iter_mut().rfind(is_it) {
            // What is found through a READ ONLY repository is not recorded.
            let segment = damage.path.starts_with("archive/").then_some(&"");
            let recorded = labels.iter().chain(segment).filter(|_| job["Repository"] == repository);
            damage.reports.extend(recorded.map(|label| Report {
                cluster: self.cluster.name,
                label: (*label).to_owned(),
                seen_ms: now(),
            }));
            Check::DamageReal.passed();
        } else if labels.is_empty()
            && entry["problem"].as_str().is_some_and(|text| text.contains("only an unreadable snapshot"))
            && model.damage_in(repository, 0).any(|one| one.is_in_pack() && names(entry, one))
            && model.damage_in(repository, began_ms).any(|one| one.path.starts_with("__ss_"))
        {
            Check::DamageReal.excuse("a repaired pack stays suspect while a snapshot is unreadable");
        } else if model.snapshots.iter().filter(is_info_of).any(|one| model.is_half_removed(one)) {
            model.has_other_damage = true;
            Check::DamageReal.excuse("it is the remains of a removal on full storage");
        } else if model.time_has_jumped()
            && !object.contains("/__info_")
            && !labels.is_empty()
            && !labels.iter().any(|label| model.find(repository, label).is_some_and(|one| one.finished))
        {
            model.has_other_damage = true;
            Check::DamageReal.excuse("it is in an unfinished snapshot");
        } else {
            bail!("damage: the test did not cause {entry} in {job:?}");
        }
        Ok(())
    }

    /// A drill reads all rows of its snapshot, and compares them unless `docs/verification.md` gives a reason.
    fn check_drill(&self, job: &Row) -> Result<()> {
        let (began_ms, label) = (self.began_ms(job)?, &job["SnapshotName"]);
        let model = self.model();
        let Some((snapshot, original)) =
            model.find(repository_named(&job["Repository"]), label).zip(model.original(label))
        else {
            bail!("drills: the repository never had the snapshot of {job:?}");
        };
        if job["Status"] != "[OK]" {
            match model.damage_of(snapshot, began_ms) {
                Some(damage) => Check::Drilled.excuse_for(damage),
                None => bail!("drills: {snapshot} is intact, but {job:?}"),
            }
            return Ok(());
        }
        let Some(contents) = model.contents_of(label).filter(|_| !model.has_lost_tablets) else { return Ok(()) };
        let (restored, compared): (usize, usize) = (job["RowsRestored"].parse()?, job["RowsCompared"].parse()?);
        let has_all = contents.iter().any(|tables| tables.values().map(Vec::len).sum::<usize>() == restored);
        ensure!(
            has_all || (job["Schedule"] != "NULL" && job["Sample"] != "100%"),
            "drills: {job:?} has not read the rows of {contents:?}"
        );
        let taken_ms = original.info.taken_ms.saturating_sub(model.tolerance_ms());
        let has_changed =
            model.database_of(label).is_some_and(|at| model.databases[at].during(taken_ms, u64::MAX).len() > 1);
        let says = |words| job["Warnings"].contains(words);
        if compared == restored {
            Check::Drilled.passed();
        } else if says("another cluster") && !label.starts_with(self.cluster.name) {
            Check::Drilled.excuse("another cluster took the snapshot");
        } else if says("the live") && (has_changed || model.was_sent(self.cluster.name, " COLUMN ", began_ms)) {
            Check::Drilled.excuse("the database has changed since");
        } else if says("could not be read") && model.storms.disturbed(began_ms, now()) {
            Check::Drilled.excuse("a storm kept it from reading the live table");
        } else if (says("was recovered") || says("no record")) && (model.has_rolled_back || !original.finished) {
            Check::Drilled.excuse("the metadata has no record of the backup");
        } else {
            bail!("drills: nothing kept {job:?} from comparing every row");
        }
        Ok(())
    }

    /// Runs a VERIFY or REPAIR to its end, after the faults have stopped. Returns its job, which is not checked yet.
    pub(super) async fn run_verification(&self, statement: &str) -> Result<Row> {
        self.insist(statement).await?;
        self.wait_until_jobs_end().await?;
        let jobs = self.retry("jobs are listed", async || Ok(self.sql.rows("SHOW VERIFY").await?)).await?;
        match jobs.into_iter().rfind(|job| job["Schedule"] == "NULL") {
            Some(job) if job["State"] == "FINISHED" => Ok(job),
            other => bail!("jobs: without faults, {statement} ends as {other:?}"),
        }
    }

    /// Verifies both repositories in full. Each snapshot that is then listed as OK must restore, even beside damage.
    pub(crate) async fn verify_everything(&self, restores: usize) -> Result<()> {
        for repository in REPOSITORIES {
            self.run_verification(&format!("VERIFY REPOSITORY {repository} PROPERTIES ('mode' = 'full')")).await?;
            self.wait_for_jobs().await?;
            let mut listed = self.list_snapshots(repository).await?;
            listed.retain(|row| row["State"] == "OK" && self.model().database_of(&row["Snapshot"]).is_some());
            for _ in 0..restores.min(listed.len()) {
                let row = listed.swap_remove(self.random.between(1, listed.len() as u64) as usize - 1);
                let Some(snapshot) = self.model().stored(repository, &row["Snapshot"]).cloned() else { continue };
                self.model().stored(repository, &snapshot.label).expect("a stored snapshot").vouched_ms = now();
                self.restore_snapshot(&snapshot).await?;
            }
        }
        self.wait_for_jobs().await
    }
}
