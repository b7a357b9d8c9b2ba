//! Once the faults have stopped, every schedule must catch up, and have the archive and the copy that it promises.

use super::health::covers;
use super::{LONGEST_PAUSE_MS, Operator, now, parse_time};
use crate::checks::Check;
use crate::model::archive::Range;
use crate::model::damage::Damage;
use crate::sql::Row;
use crate::world::{REPOSITORIES, other_repository};
use anyhow::{Result, bail, ensure};

impl Operator<'_> {
    /// Waits until no schedule has work left. Its lags must then be zero.
    pub(crate) async fn wait_for_schedules(&self) -> Result<()> {
        self.idle_schedules().await.map(drop)
    }

    /// Damage that may make a schedule fail. Its backups share packs with others, and its PRUNE reads all snapshots.
    fn damage_beside(&self, row: &Row) -> Option<Damage> {
        let model = self.model();
        let schedule = &model.schedules[&row["Name"]];
        let mut used =
            REPOSITORIES.into_iter().filter(|name| *name == schedule.repository || schedule.policy().copies());
        used.find_map(|name| model.damage_in(name, schedule.policy().sent_ms).next().cloned())
    }

    /// The listing that ended the wait. A later one could show a schedule at work whose error had excused it.
    async fn idle_schedules(&self) -> Result<Vec<Row>> {
        let mut rows = Vec::new();
        self.until_done("the schedules are idle", LONGEST_PAUSE_MS, async || {
            let is_busy = |row: &Row| {
                let lags = ["ArchiveLag", "CopyLag"].iter().any(|lag| !["0", "NULL"].contains(&row[*lag].as_str()));
                let may_fail = self.damage_beside(row).is_some();
                (row["Activity"] != "IDLE" || (lags && row["State"] == "ACTIVE"))
                    && !(may_fail && row["LastError"] != "NULL")
            };
            rows = self.schedules().await?;
            Ok(rows.iter().find(|row| is_busy(row)).map(|row| format!("{row:?}")))
        })
        .await?;
        Ok(rows)
    }

    /// Every schedule must work again. All but the recommended one now run daily, with a policy that the model is sure of.
    pub(crate) async fn revive_schedules(&self) -> Result<()> {
        for _ in self.databases() {
            self.until("a table has rows", async || Ok(self.insert().await?.is_none().then(String::new))).await?;
        }
        for row in self.schedules().await? {
            let name = &row["Name"];
            if !self.is_recommended {
                self.insist(&format!("ALTER BACKUP SCHEDULE {name} EVERY 1 DAY")).await?;
                let keep = self.model().schedules[name].policy().keep("");
                let policy = self.any_policy(&row["Repository"], keep);
                self.retry("the policy is set", async || self.set_policy(name, policy.clone()).await).await?;
            }
            self.insist(&format!("RESUME BACKUP SCHEDULE {name}")).await?;
            self.insist(&format!("ALTER BACKUP SCHEDULE {name} ADOPT SNAPSHOTS")).await?;
            self.model().schedules.get_mut(name).expect("a schedule of the operator").revived_ms = Some(now());
        }
        self.run_schedules().await
    }

    /// An idle schedule without an error has the archive and the copy that its policy asks for.
    pub(crate) async fn check_policies(&self) -> Result<()> {
        for row in self.idle_schedules().await? {
            let (mut model, label) = (self.model(), &row["LastSnapshot"]);
            let schedule = &model.schedules[&row["Name"]];
            let (policy, target) = (schedule.policy().clone(), other_repository(schedule.repository));
            if row["LastError"] != "NULL" || (model.database_of(label).is_none() && !label.contains("__global_")) {
                Check::ScheduledCopy.excuse("it has an error, or no snapshot of a known database");
                continue;
            }
            ensure!(policy.archive_ms().is_none() || row["ArchiveLag"] != "NULL", "archive: there is none for {row:?}");
            if policy.copies() {
                ensure!(
                    model.latest(target, label).is_some(),
                    "copies: {target} never got the last snapshot of {row:?}"
                );
                Check::ScheduledCopy.passed();
            }
        }
        Ok(())
    }

    /// With a lag of zero, the archive must have the latest change, and so must its copy.
    pub(crate) async fn check_archives(&self) -> Result<()> {
        self.insert().await?;
        self.wait_for_schedules().await?;
        for row in self.schedules().await?.iter().filter(|row| row["ArchiveLag"] == "0") {
            let repository = self.model().schedules[&row["Name"]].repository;
            let is_covered = |at: &usize| {
                let state = self.model().databases[*at].current().clone();
                covers(row, &state.name) && !state.tables.is_empty()
            };
            if let Some(database) = self.random.any(self.databases().into_iter().filter(is_covered)) {
                self.restore_latest(database, repository).await?;
                if row["CopyLag"] == "0" && row["LastError"] == "NULL" {
                    self.restore_latest(database, other_repository(repository)).await?;
                }
            }
        }
        self.wait_for_jobs().await
    }

    /// Long after the faults, a schedule has no error, so nothing keeps it from expiring.
    pub(crate) async fn check_retention(&self) -> Result<()> {
        let sent_ms = now();
        for row in self.idle_schedules().await? {
            let may_fail = self.damage_beside(&row).is_some();
            ensure!(row["LastError"] == "NULL" || may_fail, "liveness: without faults, a schedule fails: {row:?}");
            self.check_surplus(&row, sent_ms)?;
        }
        Ok(())
    }

    /// Each archive reaches back as far as it should, among the changes since `calm_ms`.
    pub(crate) async fn check_archive_reach(&self, calm_ms: u64) -> Result<()> {
        let mut archives = Vec::new();
        for row in self.idle_schedules().await?.into_iter().filter(|row| row["ArchiveLag"] == "0") {
            let first = self.model().schedules[&row["Name"]].repository;
            archives.extend(
                (row["CopyLag"] == "0" && row["LastError"] == "NULL").then(|| (row.clone(), other_repository(first))),
            );
            archives.push((row, first));
        }
        for (row, repository) in archives {
            let mut ranges = Vec::new();
            for point in self.recovery_points(repository).await?.iter().filter(|point| point["Kind"] == "RANGE") {
                let times = parse_time(&point["StartTime"])?..=parse_time(&point["EndTime"])?;
                ranges.push(Range { label: point["Snapshot"].clone(), times });
            }
            let (databases, model) = (self.databases(), self.model());
            for database in databases {
                let has_emptied =
                    model.databases[database].during(calm_ms, now()).iter().any(|state| state.tables.is_empty());
                let (name, reach) =
                    (&row["Name"], model.judge_archive(&row["Name"], repository, database, calm_ms, &ranges));
                reach.listed.iter().for_each(|_| Check::ArchiveReach.passed());
                match model.damage_of_points(repository, database, calm_ms) {
                    _ if reach.lost.is_empty() => {}
                    Some(damage) => Check::ArchiveReach.excuse_for(damage),
                    None if has_emptied => Check::ArchiveReach.excuse("its database was dropped"),
                    None => {
                        bail!("archive: {name} has lost the changes of {:?} in {repository}: {ranges:?}", reach.lost)
                    }
                }
            }
        }
        Ok(())
    }
}
