//! The invariant `manual`: each sentence that `docs/concepts.md` says about the recommended schedule is true, on every day.

use super::repositories::Access;
use super::restores::{AsOf, Expected};
use super::{Operator, now, parse_time, time_text};
use crate::model::DAY_MS;
use crate::world::{MINUTE_MS, REPOSITORIES, last_read_ms};
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;

const WEEK_MS: u64 = 7 * DAY_MS;

impl Operator<'_> {
    /// The schedule has run without faults since `start_ms`, once per `interval_ms`, and is idle.
    pub(crate) async fn check_recommended(&self, start_ms: u64, interval_ms: u64) -> Result<()> {
        self.check_archive_reach(start_ms).await?;
        for (repository, days) in REPOSITORIES.into_iter().zip([14, 30]) {
            self.list_snapshots(repository).await?;
            self.check_daily_snapshots(repository, start_ms, days)?;
            self.check_weekly_reading(repository, interval_ms)?;
        }
        for row in self.health().await? {
            let drill_age_ms = now() - parse_time(&row["LastPassedDrill"])?;
            ensure!(drill_age_ms < DAY_MS + interval_ms + MINUTE_MS, "manual: a drill is late: {row:?}");
            ensure!(row["Verdict"] == "SAFE", "false alarm: {row:?}");
        }
        Ok(())
    }

    /// Restores the oldest commit of another cluster's last week and a random one, from each repository. Its own schedule
    /// would back up the new databases.
    pub(crate) async fn restore_last_week(&self, source: &Operator<'_>, start_ms: u64) -> Result<()> {
        for repository in REPOSITORIES {
            let (database, state) = source.any_database();
            let commits = Vec::from_iter(self.model().databases[database].changes_since(start_ms.max(now() - WEEK_MS)));
            for at_ms in commits.first().into_iter().chain(self.random.any(&commits)).map(|sent_ms| sent_ms + 200) {
                let (name, time) = (state.name.clone(), time_text(at_ms)?);
                let label = self
                    .model()
                    .snapshots
                    .iter()
                    .rfind(|one| {
                        one.repository == repository
                            && one.is_whole()
                            && one.info.database == name
                            && one.info.taken_ms <= at_ms
                    })
                    .map(|one| one.label.clone());
                let label =
                    label.with_context(|| format!("manual: no snapshot of {name} in {repository} leads to {time}"))?;
                let statement =
                    format!("RESTORE DATABASE {name} AS {{}} FROM {repository} AS OF '{time}' PROPERTIES (");
                let as_of = AsOf { name, at_ms, promised: Some(database), listed_ms: u64::MAX };
                self.start_restore(&statement, Access::writable(repository), &label, Expected::AsOf(as_of)).await?;
                self.wait_for_jobs().await?;
            }
        }
        Ok(())
    }

    fn check_daily_snapshots(&self, repository: &str, start_ms: u64, days: u64) -> Result<()> {
        for database in self.databases() {
            let model = self.model();
            let whole = model.snapshots.iter().filter(|one| one.repository == repository && one.is_whole());
            let own = whole.filter(|one| model.database_of(&one.label) == Some(database));
            let (stored, today) = (BTreeSet::from_iter(own.map(|one| one.dated_ms / DAY_MS)), now() / DAY_MS);
            let missing = ((start_ms / DAY_MS).max(today + 1 - days)..=today).find(|day| !stored.contains(day));
            ensure!(
                missing.is_none(),
                "manual: {repository} has snapshots of the days {stored:?}, but not of {missing:?}"
            );
        }
        Ok(())
    }

    /// Covers the packs and metadata of snapshots and of the archive. A write that timed out can leave one that nothing needs.
    fn check_weekly_reading(&self, repository: &str, interval_ms: u64) -> Result<()> {
        let model = self.model();
        let stored = || model.objects_in(repository, "").filter(|(_, one)| one.removed_ms.is_none());
        let snapshots = model.snapshots.iter().filter(|one| one.repository == repository && one.exists());
        let mut needed = BTreeSet::from_iter(snapshots.flat_map(|one| &one.needs));
        needed.extend(stored().flat_map(|(_, one)| &one.record).flat_map(|record| &record.packs));
        for (path, object) in stored().filter(|(path, one)| one.record.is_some() || needed.contains(path)) {
            let age_ms = now() - last_read_ms(repository, path).unwrap_or(0).max(object.written_ms);
            ensure!(age_ms < WEEK_MS + interval_ms, "manual: {path} in {repository} was not read for {age_ms} ms");
        }
        Ok(())
    }
}
