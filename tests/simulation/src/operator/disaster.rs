//! The end of some seeds: one cluster is lost, and the other recovers it with RESTORE ALL DATABASES.

use super::tables::DATABASES;
use super::{Operator, Step, now};
use crate::cluster::Node;
use crate::model::MAX_SKEW_MS;
use crate::model::retention::{Keep, Policy, Schedule};
use crate::trace;
use crate::world::{DAY_MS, other_repository};
use anyhow::{Context, Result, ensure};

impl Operator<'_> {
    /// Takes a last snapshot of everything.
    pub(super) async fn back_up_all(&self, repository: &'static str) -> Result<()> {
        for database in self.databases() {
            let name = self.model().databases[database].current().name.clone();
            let label = self.new_name('b');
            self.insist(&format!("BACKUP SNAPSHOT {name}.{label} TO {repository} PROPERTIES ('type' = 'incremental')"))
                .await?;
        }
        self.wait_for_jobs().await?;
        self.insist(&format!("BACKUP GLOBAL SNAPSHOT {} TO {repository}", self.new_name('g'))).await
    }

    /// Has a schedule copy everything to `second`. The last changes are only in its archive.
    async fn copy_continuously(&self, second: &'static str) -> Result<()> {
        self.drop_schedules().await?;
        let (name, repository, keep) = (self.new_name('s'), other_repository(second), Keep::default());
        let (archive_ms, sent_ms) = (Some(35 * DAY_MS), now());
        let policy = Policy {
            keep,
            copies: true,
            copy_keep: keep,
            keeps_after_loss: true,
            archive_ms,
            sent_ms,
            replaced_ms: None,
        };
        let schedule = Schedule {
            cluster: self.cluster.name,
            repository,
            zone_hours: 0,
            policies: vec![policy],
            was_rolled_back: false,
        };
        self.model().schedules.insert(name.clone(), schedule);
        self.insist(&format!(
            "CREATE BACKUP SCHEDULE IF NOT EXISTS {name} FOR ALL DATABASES TO {repository} EVERY 1 DAY \
             PROPERTIES ('continuous' = '1 SECOND', 'copy_to' = '{second}')"
        ))
        .await?;
        self.insist(&format!("RUN BACKUP SCHEDULE {name}")).await?;
        self.wait_for_schedules().await?;
        for step in [Step::Insert, Step::Delete, Step::Insert] {
            self.attempt(step).await?;
        }
        self.settle().await?;
        self.wait_for_schedules().await
    }

    /// Loses the cluster. Returns its id.
    async fn vanish(&self) -> Result<String> {
        let frontends = self.sql.rows("SHOW FRONTENDS").await?;
        self.cluster.nodes.iter().for_each(Node::stop);
        Ok(frontends[0]["ClusterId"].clone())
    }

    /// The invariant `recovery`: this cluster gets exactly the rows that `lost` had.
    pub(crate) async fn recover_cluster(&self, lost: &Operator<'_>) -> Result<()> {
        let repository = self.any_repository();
        if self.model().has_rot(repository) || self.model().has_empty_database() {
            trace::excuse("a cluster is not recovered beside damage or an empty database");
            return Ok(());
        }
        self.drop_schedules().await?;
        self.drop_databases(|name| DATABASES.contains(&name)).await?;
        if self.random.percent(50)
            && !self.model().has_rot(other_repository(repository))
            && self.model().clock_error_ms <= MAX_SKEW_MS
        {
            trace::count("checked: a cluster is recovered from the copy of its archive");
            lost.copy_continuously(repository).await?;
        } else {
            lost.back_up_all(repository).await?;
        }
        let id = lost.vanish().await?;
        let recovered =
            self.sql.run(&format!("RESTORE ALL DATABASES FROM {repository} PROPERTIES ('cluster_id' = '{id}')")).await;
        recovered.context("recovery")?;
        self.until("the restores have ended", async || {
            Ok(self.unfinished_jobs().await?.first().map(|job| format!("{job:?}")))
        })
        .await?;
        for database in lost.databases() {
            let expected = self.model().databases[database].current().clone();
            let found = self.read(&expected.name).await?;
            ensure!(found.as_ref() == Some(&expected.tables), "recovery: expected {expected:?}, found {found:?}");
            trace::count("checked: the rows of a recovered cluster");
        }
        Ok(())
    }
}
