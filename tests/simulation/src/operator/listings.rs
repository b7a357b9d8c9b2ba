//! The invariants `points` and `false OK` for listings: they show what the storage has, and nothing else.

use super::steps::Taken;
use super::{Operator, now, parse_time};
use crate::model::snapshots::Snapshot;
use crate::sql::Row;
use crate::trace;
use anyhow::{Result, bail, ensure};

impl Operator<'_> {
    /// The finished snapshots that have been there since `since_ms`, unless the test has damaged something.
    fn intact_since(&self, repository: &str, since_ms: u64) -> Vec<Snapshot> {
        let model = self.model();
        let here = model.snapshots.iter().filter(|one| one.repository == repository && !model.has_rot(repository));
        here.filter(|one| one.finished && one.is_whole() && one.written_ms < since_ms).cloned().collect()
    }

    fn existed_since(&self, repository: &str, label: &str, since_ms: u64) -> bool {
        self.model().latest(repository, label).is_some_and(|one| one.removed_ms.is_none_or(|gone| gone >= since_ms))
    }

    pub(super) async fn state_of(&self, repository: &str, label: &str) -> Result<String> {
        let rows = self.sql.rows(&format!("SHOW SNAPSHOT ON {repository} WHERE SNAPSHOT = '{label}'")).await?;
        Ok(rows.first().map(|row| row["State"].clone()).unwrap_or_default())
    }

    pub(super) async fn check_listings(&self) -> Taken {
        self.list_snapshots(self.any_repository()).await?;
        let sent_ms = now();
        for row in self.sql.rows("SHOW PROC '/protection'").await?.iter().filter(|row| row["Status"] == "OK") {
            let model = self.model();
            let database = model.database_named(self.cluster.name, &row["DbName"], sent_ms, now());
            let states = database.map(|database| model.databases[database].during(sent_ms, now())).unwrap_or_default();
            let may_be_empty = database.is_none() || states.iter().any(|state| state.tables.is_empty());
            drop(model);
            let is_protected = match row["Snapshot"].as_str() {
                "NULL" => may_be_empty,
                label => self.existed_since(&row["Repository"], label, sent_ms),
            };
            ensure!(is_protected, "false OK: the protection status has no snapshot to rely on: {row:?}");
        }
        Ok(Some(()))
    }

    /// A schedule that reports no lag and no error must have a recovery point with the present rows.
    pub(super) async fn check_archive_lag(&self) -> Taken {
        let (database, state) = self.any_database();
        if self.model().databases[database].in_doubt().is_some() {
            return Ok(None);
        }
        let is_current =
            |row: &Row| row["ArchiveLag"] == "0" && row["LastError"] == "NULL" && row["Database"] == state.name;
        let Some(schedule) = self.schedules().await?.into_iter().find(is_current) else { return Ok(None) };
        let (name, repository) = (&schedule["Name"], &schedule["Repository"]);
        self.send(&format!("SHOW ARCHIVE ON {repository}")).await?;
        let points = self.recovery_points(repository).await?;
        let model = self.model();
        let has_them = |point: &Row| {
            let end = parse_time(&point["EndTime"]).map(|end_ms| model.contents_at(database, end_ms));
            point["State"] != "DAMAGED" && end.is_ok_and(|contents| contents.contains(&state.tables))
        };
        if points.iter().filter(|point| point["Snapshot"].starts_with(&format!("{name}_"))).any(has_them) {
            trace::count("checked: an archive without lag has the present rows");
        } else if model.has_rot(repository)
            || model.snapshots.iter().any(|one| one.drop_sent && one.label.starts_with(name))
        {
            trace::excuse("the leader has not yet noticed that its archive has lost something");
        } else {
            bail!("false OK: {schedule:?} has no point with {state:?} among {points:?}");
        }
        Ok(Some(()))
    }

    pub(super) async fn list_snapshots(&self, repository: &str) -> Result<Vec<Row>> {
        let sent_ms = now();
        let rows = self.sql.rows(&format!("SHOW SNAPSHOT ON {repository}")).await?;
        for row in rows.iter().filter(|row| row["State"] == "OK") {
            ensure!(self.existed_since(repository, &row["Snapshot"], sent_ms), "false OK: {repository} lacks {row:?}");
        }
        for snapshot in self.intact_since(repository, sent_ms) {
            let row = rows.iter().find(|row| row["Snapshot"] == snapshot.label);
            let is_held = snapshot.was_held_at(sent_ms) && snapshot.was_held_at(now());
            let is_right = row.is_some_and(|row| row["State"] == "OK" && (!is_held || row["Hold"] == "true"));
            let is_disturbed = row.is_some_and(|row| row["State"] != "OK") && self.world.disturbed_since(sent_ms);
            ensure!(is_right || is_disturbed, "snapshots: {snapshot:?} is listed as {row:?}");
        }
        Ok(rows)
    }

    pub(super) async fn recovery_points(&self, repository: &str) -> Result<Vec<Row>> {
        let sent_ms = now();
        let points = self.sql.rows(&format!("SHOW RECOVERY POINTS ON {repository}")).await?;
        for point in points.iter().filter(|point| point["State"] == "RESTORABLE") {
            ensure!(
                self.existed_since(repository, &point["Snapshot"], sent_ms),
                "points: {repository} lacks {point:?}"
            );
        }
        for Snapshot { label, .. } in self.intact_since(repository, sent_ms) {
            let point = points.iter().find(|point| point["Snapshot"] == label && point["Kind"] == "SNAPSHOT");
            let model = self.model();
            let may_be_misdated = model.clock_error_ms > crate::model::MAX_SKEW_MS;
            let is_right =
                |point: &Row| point["State"] == "RESTORABLE" || (point["State"] == "MISDATED" && may_be_misdated);
            ensure!(
                model.database_of(&label).is_none() || point.is_some_and(is_right),
                "points: {label} is listed as {point:?}"
            );
        }
        Ok(points)
    }
}
