//! The end of some seeds: a table loses all its replicas. The invariant `lost tablets`: it gets the rows of its last
//! backup, and the other tables keep theirs.

use super::{Operator, Step};
use crate::cluster::Role;
use crate::model::history::State;
use crate::trace;
use anyhow::{Result, ensure};

/// A table without replicas.
pub(crate) struct Loss {
    repository: &'static str,
    table: String,
    /// Its database after the remedy.
    expected: State,
    /// The table has not been written since its backup, so the leader must rebuild it unasked.
    is_exact: bool,
}

impl Operator<'_> {
    pub(crate) async fn lose_tablets(&self) -> Result<Option<Loss>> {
        let repository = self.any_repository();
        if self.model().has_rot(repository) || self.model().has_empty_database() {
            trace::excuse("no tablet is lost beside damage or an empty database");
            return Ok(None);
        }
        self.drop_schedules().await?;
        self.back_up_all(repository).await?;
        let (database, saved) = self.any_database();
        for _ in 0..self.random.between(0, 2) {
            self.attempt(Step::Insert).await?;
        }
        self.settle().await?;
        self.wait_for_replicas().await?;
        let mut expected = self.model().databases[database].current().clone();
        let (table, rows) = self.random.any(saved.tables).expect("a table");
        let is_exact = expected.tables.insert(table.clone(), rows.clone()) == Some(rows);
        let replicas = self.sql.rows(&format!("ADMIN SHOW REPLICA STATUS FROM {}.{table}", expected.name)).await?;
        trace::note(format_args!("{}.{table} loses all its replicas", expected.name));
        self.cluster.of(Role::Backend).for_each(|backend| backend.crash());
        for backend in self.cluster.of(Role::Backend) {
            for replica in &replicas {
                coffer_stdx::fsx::remove(&backend.dir.join("data").join(&replica["TabletId"]))?;
            }
            backend.restart();
        }
        Ok(Some(Loss { repository, table, expected, is_exact }))
    }

    /// One attempt, which a storm may interrupt.
    pub(crate) async fn try_remedy(&self, loss: &Loss) {
        if !loss.is_exact {
            self.sql.run(&format!("RESTORE LOST TABLETS FROM {}", loss.repository)).await.ok();
        }
    }

    pub(crate) async fn check_remedy(&self, loss: &Loss) -> Result<()> {
        let Loss { table, expected, .. } = loss;
        if self.model().has_rot(loss.repository) || self.model().clock_error_ms > crate::model::MAX_SKEW_MS {
            trace::excuse("the backup of lost tablets may be damaged or misdated");
            return Ok(());
        }
        self.wait_until_formed().await?;
        self.until(&format!("{table} has its tablets again"), async || {
            self.try_remedy(loss).await;
            let found = self.read(&expected.name).await?;
            ensure!(found.as_ref() == Some(&expected.tables), "lost tablets: expected {expected:?}, found {found:?}");
            Ok(None)
        })
        .await?;
        trace::count(if loss.is_exact {
            "checked: lost tablets were rebuilt"
        } else {
            "checked: lost tablets were rolled back"
        });
        self.wait_for_replicas().await.map(drop)
    }
}
