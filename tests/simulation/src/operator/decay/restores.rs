//! A restore is the first to meet damage. Its cluster must remember that, even for a READ ONLY repository.

use crate::checks::Check;
use crate::model::damage::Report;
use crate::operator::repositories::Access;
use crate::operator::{Operator, now, tolerate};
use anyhow::{Context, Result, ensure};

impl Operator<'_> {
    pub(super) async fn restore_damaged_snapshot(&self) -> Result<()> {
        let plan = self.new_plan(&[], false).await?;
        self.run_plan(&plan).await?;
        let snapshot = self.back_up_in_calm(plan.database, plan.repository, "full").await?;
        let access = match self.random.percent(60) {
            true => self.attach_read_only(plan.repository).await?,
            false => Access::writable(plan.repository),
        };
        let (name, label) = (&access.name, &snapshot.label);
        let has_files = |path: &&String| path.starts_with("packs/") && !snapshot.sharing.layer_packs.contains(*path);
        let pack =
            self.random.any(snapshot.needs.iter().filter(has_files)).context("a snapshot with rows has packs")?;
        let put_back = self.world.misplace(plan.repository, pack)?;
        self.fail_to_restore(name, label).await?;
        let state = self.state_of(name, label).await?;
        ensure!(state == "DAMAGED", "damage: a restore has failed on {snapshot}, but {name} lists it as {state}");
        let points = self.recovery_points(name).await?;
        let offered = points.iter().find(|point| point["Snapshot"] == *label && point["State"] == "RESTORABLE");
        ensure!(offered.is_none(), "damage: a restore has failed on {snapshot}, but {name} lists {offered:?}");
        if name == plan.repository {
            let report = Report { cluster: self.cluster.name, label: label.clone(), seen_ms: now() };
            self.model().damage_at(plan.repository, pack).reports.push(report);
            self.health().await?;
        }
        put_back()?;
        self.confirm_healed(&snapshot, name).await?;
        Check::RestoreRemembered.passed();
        self.wait_for_jobs().await?;
        self.drop_read_only_repositories().await
    }

    /// Restores a snapshot that lacks a pack, from the repository alone.
    async fn fail_to_restore(&self, repository: &str, label: &str) -> Result<()> {
        let target = self.new_name('r');
        let properties = "'replication_num' = '1', 'force_download' = 'true'";
        let statement = format!("RESTORE SNAPSHOT {target}.{label} FROM {repository} PROPERTIES ({properties})");
        if tolerate(self.send(&statement).await)?.is_some() {
            self.wait_until_jobs_end().await?;
            let jobs = self.sql.rows(&format!("SHOW RESTORE FROM {target}")).await?;
            ensure!(jobs.iter().all(|job| job["State"] == "CANCELLED"), "false OK: {label} lacks a pack, but {jobs:?}");
        }
        self.drop_databases(|name| name == target).await
    }
}
