//! The end of some seeds: one cluster is lost, and the other recovers it with RESTORE ALL DATABASES.

use super::Operator;
use super::tables::DATABASES;
use crate::cluster::Node;
use crate::trace;
use anyhow::{Context, Result, ensure};

impl Operator<'_> {
    /// Takes a last snapshot of everything, and loses the cluster. Returns its id.
    async fn back_up_and_vanish(&self, repository: &'static str) -> Result<String> {
        for database in self.databases() {
            let name = self.model().databases[database].current().name.clone();
            let label = self.new_name('b');
            self.insist(&format!("BACKUP SNAPSHOT {name}.{label} TO {repository} PROPERTIES ('type' = 'incremental')"))
                .await?;
        }
        self.wait_for_jobs().await?;
        self.insist(&format!("BACKUP GLOBAL SNAPSHOT {} TO {repository}", self.new_name('g'))).await?;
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
        let id = lost.back_up_and_vanish(repository).await?;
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
