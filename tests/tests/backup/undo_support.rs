//! Fixture for undo tests: the rows of a database at moments in its past.

use crate::incremental_support::{Contents, Database, FORCE_DOWNLOAD, Site, TIMEOUT, contents};
use anyhow::{Result, ensure};
use coffer_tests::mysql::Row;
use coffer_tests::{Outcome, Sql, eventually};

pub(crate) struct Moment {
    pub(crate) time: String,
    pub(crate) rows: Contents,
}

pub(crate) async fn sorted(sql: &mut Sql, query: &str) -> Result<Vec<Vec<String>>> {
    let mut rows = sql.table(query).await?;
    rows.sort();
    Ok(rows)
}

impl Database<'_> {
    /// A time after every change so far and before the next.
    pub(crate) async fn moment(&self) -> Result<Moment> {
        let mut sql = self.sql();
        let time = sql.scalar("SELECT now(3)").await?;
        while sql.scalar("SELECT now(3)").await? == time {}
        Ok(Moment { time, rows: contents(sql).await? })
    }

    /// Runs the statements, and returns the moment after each.
    pub(crate) async fn moments(&self, statements: &[&str]) -> Result<Vec<Moment>> {
        let mut moments = Vec::new();
        for statement in statements {
            self.run(statement).await?;
            moments.push(self.moment().await?);
        }
        Ok(moments)
    }

    pub(crate) async fn check_refused(&self, statement: &str, reason: &str) -> Result<String> {
        let message = self.sql().error(statement).await?.message;
        ensure!(message.contains(reason), "{statement}: expected '{reason}': {message}");
        Ok(message)
    }

    /// Creates a continuous schedule with the database's name, and waits for its first snapshot.
    pub(crate) async fn start_archive(&self, interval: &str) -> Outcome {
        let name = &self.name;
        self.run(&format!(
            "CREATE BACKUP SCHEDULE {name} FOR DATABASE {name} TO {name} EVERY 1 DAY PROPERTIES ('continuous' = '{interval}')"
        ))
        .await?;
        self.wait_for_archive().await
    }

    pub(crate) async fn wait_for_schedule(&self, is_ready: impl Fn(&Row) -> bool) -> Outcome {
        eventually("the schedule gets there", TIMEOUT, || async {
            let rows = self.site.cluster.sql().query("SHOW BACKUP SCHEDULES").await?;
            ensure!(rows.iter().any(|row| row.get("Name") == self.name && is_ready(row)), "{rows:?}");
            Ok(())
        })
        .await
    }

    /// Runs the schedule with the database's name until it is idle again, and returns its new snapshot.
    pub(crate) async fn run_schedule(&self) -> Result<String> {
        self.run(&format!("RUN BACKUP SCHEDULE {}", self.name)).await?;
        self.wait_for_schedule(|row| row.get("Activity") == "IDLE").await?;
        Ok(self.sql().job_finished("SHOW BACKUP").await?.get("SnapshotName").to_owned())
    }

    /// The database's row of SHOW PROC '/protection'.
    pub(crate) async fn protection(&self) -> Result<Row> {
        let rows = self.sql().query("SHOW PROC '/protection'").await?;
        rows.into_iter().find(|row| row.get("DbName") == self.name).ok_or_else(|| anyhow::anyhow!("no such database"))
    }

    /// The labels of a repository's snapshots.
    pub(crate) async fn labels_in(&self, repository: &str) -> Result<std::collections::BTreeSet<String>> {
        let rows = self.sql().query(&format!("SHOW SNAPSHOT ON {repository}")).await?;
        Ok(rows.iter().map(|row| row.get("Snapshot").to_owned()).collect())
    }

    pub(crate) async fn wait_for_archive(&self) -> Outcome {
        self.wait_for_schedule(|row| (row.get("ArchiveLag"), row.get("Activity")) == ("0", "IDLE")).await
    }

    pub(crate) fn restore_to(&self, time: &str) -> String {
        format!("RESTORE DATABASE {} AS past FROM {} AS OF '{time}' {FORCE_DOWNLOAD}", self.name, self.repository)
    }

    /// Restores each moment on `site` and compares the rows.
    pub(crate) async fn check_moments(&self, site: &Site, moments: &[Moment]) -> Outcome {
        let mut sql = site.cluster.sql();
        for (number, moment) in moments.iter().enumerate() {
            sql.run("DROP DATABASE IF EXISTS past FORCE").await?;
            sql.run(&self.restore_to(&moment.time)).await?;
            sql.job_finished("SHOW RESTORE FROM past").await?;
            assert_eq!(contents(site.cluster.sql().in_database("past")).await?, moment.rows, "moment {number}");
        }
        Ok(())
    }
}
