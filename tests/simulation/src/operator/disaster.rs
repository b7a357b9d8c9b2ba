//! The end of some seeds: one cluster is lost, and the other recovers it with RESTORE ALL DATABASES.

use super::schedules::properties;
use super::tables::DATABASES;
use super::{Operator, Step};
use crate::checks::Check;
use crate::cluster::Node;
use crate::model::MAX_SKEW_MS;
use crate::model::snapshots::Snapshot;
use crate::world::{REPOSITORIES, other_repository};
use anyhow::{Context, Result, ensure};

impl Operator<'_> {
    /// Takes a last snapshot of everything.
    async fn back_up_all(&self, repository: &'static str, kind: &str) -> Result<()> {
        for database in self.databases() {
            self.back_up_in_calm(database, repository, kind).await?;
        }
        self.insist(&format!("BACKUP GLOBAL SNAPSHOT {} TO {repository}", self.new_name('g'))).await
    }

    /// Has a schedule bring everything to both repositories. The last changes are only in its archive.
    async fn copy_continuously(&self, second: &'static str) -> Result<()> {
        if !self.is_recommended {
            self.drop_schedules().await?;
            let policy = properties(&[("continuous", "1 SECOND"), ("copy_to", second)]);
            self.schedule("ALL DATABASES", other_repository(second), "EVERY 1 DAY", policy).await?;
        }
        self.run_schedules().await?;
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

    /// The invariant `recovery`: this cluster gets exactly the rows that `lost` had. Returns whether they came from a
    /// schedule's backups.
    pub(crate) async fn recover_cluster(&self, lost: &Operator<'_>) -> Result<bool> {
        let repository = self.any_repository();
        // Only full backups are sure to share no damaged pack.
        let is_intact = REPOSITORIES.iter().all(|name| self.model().lasting_damage(name).is_none());
        self.drop_schedules().await?;
        self.drop_databases(|name| DATABASES.contains(&name)).await?;
        let is_scheduled =
            is_intact && (lost.is_recommended || self.random.percent(50)) && self.model().clock_error_ms <= MAX_SKEW_MS;
        if is_scheduled {
            lost.copy_continuously(repository).await?;
        } else {
            lost.back_up_all(repository, if is_intact { "incremental" } else { "full" }).await?;
        }
        let id = lost.vanish().await?;
        self.run_both_ways(&format!(
            "EXPLAIN RESTORE ALL DATABASES FROM {repository} PROPERTIES ('cluster_id' = '{id}')"
        ))
        .await?;
        let recovered =
            self.sql.run(&format!("RESTORE ALL DATABASES FROM {repository} PROPERTIES ('cluster_id' = '{id}')")).await;
        recovered.context("recovery")?;
        self.wait_until_jobs_end().await?;
        for database in lost.databases() {
            let expected = self.model().databases[database].current().clone();
            let found = self.read(&expected.name).await?;
            ensure!(found.as_ref() == Some(&expected.tables), "recovery: expected {expected:?}, found {found:?}");
            Check::Recovered.passed();
        }
        Ok(is_scheduled)
    }

    /// Resumes the recovered schedule, which takes over the snapshots and the archive of the `lost` cluster. Its
    /// verification must find damage in them. The rows never change, so the model can go on with the lost databases.
    pub(crate) async fn verify_inherited(&self, lost: &Operator<'_>) -> Result<()> {
        let schedules = self.schedules().await?;
        let name = &schedules.first().context("recovery: the schedule was not restored")?["Name"];
        let (database, repository) = (lost.database_with_tables(), self.random.one_of(REPOSITORIES));
        let is_wanted = |one: &Snapshot| one.repository == repository && one.info.database == database;
        let snapshot =
            self.newest_of(name, is_wanted).with_context(|| format!("copies: {repository} lacks {database}"))?;
        // The recommended schedule would replace the copy with its next one of the same day.
        self.set_policy(name, properties(&[("copy_keep_last", "24")])).await?;
        self.insist(&format!("RESUME BACKUP SCHEDULE {name}")).await?;
        let path = self.any_archived_pack(&snapshot).filter(|_| self.random.percent(40));
        let path = path.unwrap_or_else(|| self.any_own_object(&snapshot));
        self.verify_damaged(name, &snapshot, &path, Check::InheritedVerified).await
    }

    /// The name of one.
    fn database_with_tables(&self) -> String {
        let states = self.databases().into_iter().map(|at| self.model().databases[at].current().clone());
        self.random.any(states.filter(|state| !state.tables.is_empty())).expect("a database with tables").name
    }

    /// A pack with changes that followed the snapshot.
    fn any_archived_pack(&self, snapshot: &Snapshot) -> Option<String> {
        let model = self.model();
        let segment = model.segments(snapshot.repository).into_iter().find(|one| one.head.label == snapshot.label)?;
        let stored = model.objects_in(snapshot.repository, segment.folder).filter(|(_, one)| one.removed_ms.is_none());
        self.random.any(stored.filter_map(|(_, one)| one.record.as_ref()).flat_map(|record| &record.packs)).cloned()
    }
}
