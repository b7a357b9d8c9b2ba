//! The end of some seeds: a table loses all its replicas while the schedules go on. The invariant `lost tablets`: it gets
//! the rows of its last backup, and the other tables keep theirs.

use super::health::covers;
use super::{Operator, Step, now, tolerate};
use crate::checks::Check;
use crate::cluster::{Node, Role};
use crate::model::history::State;
use crate::os::events;
use crate::sql::Row;
use crate::trace;
use crate::world::{REPOSITORIES, repository_named};
use anyhow::{Result, ensure};

/// Health must report a table that has been unreadable for this long.
const NOTICE_MS: u64 = 30_000;

/// A table without replicas.
pub(crate) struct Loss {
    repository: &'static str,
    database: usize,
    table: String,
    /// Its rows after the remedy.
    expected: Vec<(u64, u64)>,
    /// A backup or an archive has all its rows, so the leader must rebuild it unasked.
    is_exact: bool,
}

impl Operator<'_> {
    pub(crate) async fn lose_tablets(&self) -> Result<Option<Loss>> {
        let (database, saved) = self.any_database();
        let Some((table, mut expected)) = self.random.any(saved.tables) else { return Ok(None) };
        if self.excuse_lost_tablets(database) {
            return Ok(None);
        }
        let mut schedules = self.schedules().await?;
        schedules.retain(|schedule| covers(schedule, &saved.name));
        let repository =
            schedules.first().map_or_else(|| self.any_repository(), |one| repository_named(&one["Repository"]));
        if schedules.is_empty() {
            self.back_up_in_calm(database, repository, "incremental").await?;
        }
        self.run_schedules().await?;
        for _ in 0..self.random.between(0, 2) {
            self.attempt(Step::Insert).await?;
        }
        self.settle().await?;
        self.wait_for_replicas().await?;
        self.wait_for_schedules().await?;
        // That wait ends early for a schedule that reports damage in other snapshots.
        self.until("the archives have no lag", async || {
            let lags = |row: &Row| covers(row, &saved.name) && !["0", "NULL"].contains(&row["ArchiveLag"].as_str());
            Ok(self.schedules().await?.into_iter().find(lags).map(|row| format!("{row:?}")))
        })
        .await?;
        let present = self.model().databases[database].current().tables[&table].clone();
        if schedules.iter().any(|one| self.model().schedules[&one["Name"]].policy().archive_ms().is_some()) {
            expected.clone_from(&present);
        }
        self.insist("SET GLOBAL rebuild_lost_tablets = false").await?;
        self.erase_replicas(&saved.name, &table, !present.is_empty()).await?;
        self.until("health reports the lost tablets", async || {
            let is_silent = |row: &Row| row["DbName"] == saved.name && !row["Cause"].contains("DAMAGED");
            Ok(self
                .health()
                .await?
                .into_iter()
                .find(is_silent)
                .filter(|_| !present.is_empty())
                .map(|row| format!("{row:?}")))
        })
        .await?;
        // These runs lack tablets, and must not expire the last whole snapshot.
        for _ in 0..self.random.between(0, 4) {
            tolerate(self.insert_into(if table.starts_with("events") { "stock" } else { "events" }).await)?;
            self.attempt(Step::RunSchedule).await?;
            events::sleep(700).await;
        }
        self.insist("SET GLOBAL rebuild_lost_tablets = true").await?;
        Ok(Some(Loss { repository, database, is_exact: expected == present, table, expected }))
    }

    async fn erase_replicas(&self, database: &str, table: &str, has_rows: bool) -> Result<()> {
        let replicas = self.sql.rows(&format!("ADMIN SHOW REPLICA STATUS FROM {database}.{table}")).await?;
        trace::note(format_args!("{database}.{table} loses all its replicas"));
        self.model().has_lost_tablets = true;
        self.cluster.of(Role::Backend).for_each(Node::crash);
        // A table that was never loaded can be read without any backend.
        if self.random.percent(50) && has_rows {
            self.world.skip(NOTICE_MS - 1_000);
            events::sleep(1_000).await;
            let rows = self.retry("health is shown", async || self.health().await).await?;
            let is_reported = |row: &crate::sql::Row| row["DbName"] == database && row["Cause"].contains("UNAVAILABLE");
            ensure!(rows.iter().any(is_reported), "health: {database}.{table} cannot be read, but {rows:?}");
            Check::HealthUnreadable.passed();
        }
        for backend in self.cluster.of(Role::Backend) {
            for replica in &replicas {
                coffer_stdx::fsx::remove(&backend.dir.join("data").join(&replica["TabletId"]))?;
            }
            backend.restart();
        }
        self.model().storms.interrupt(now());
        self.wait_until_formed().await
    }

    fn excuse_lost_tablets(&self, database: usize) -> bool {
        let model = self.model();
        let damage = REPOSITORIES.iter().find_map(|name| model.damage_of_points(name, database, now()));
        damage.inspect(|damage| Check::LostTablets.excuse_for(damage)).is_some()
    }

    /// One attempt, which a storm may interrupt.
    pub(crate) async fn try_remedy(&self, loss: &Loss) {
        if !loss.is_exact {
            self.sql.run(&format!("RESTORE LOST TABLETS FROM {}", loss.repository)).await.ok();
        }
    }

    /// Tells the model of the state that the remedy leads to, and returns it.
    pub(crate) fn expect_remedy(&self, loss: &Loss) -> State {
        let known = &mut self.model().databases[loss.database];
        let mut state = known.current().clone();
        state.tables.insert(loss.table.clone(), loss.expected.clone());
        known.propose(state.clone(), now());
        state
    }

    pub(crate) async fn check_remedy(&self, loss: &Loss, expected: &State) -> Result<()> {
        if self.excuse_lost_tablets(loss.database) {
            return Ok(());
        }
        self.wait_until_formed().await?;
        self.until(&format!("{} has its tablets again", loss.table), async || {
            self.try_remedy(loss).await;
            let found = self.read(&expected.name).await?;
            ensure!(found.as_ref() == Some(&expected.tables), "lost tablets: expected {expected:?}, found {found:?}");
            Ok(None)
        })
        .await?;
        self.model().databases[loss.database].confirm(now());
        Check::LostTablets.passed();
        self.wait_for_replicas().await?;
        self.run_schedules().await?;
        self.check_archives().await
    }
}
