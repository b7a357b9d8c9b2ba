//! The invariants `points` and `false OK` for listings: they show what the storage has, and nothing else.

use super::steps::Taken;
use super::{Operator, now, parse_time};
use crate::checks::Check;
use crate::model::snapshots::Snapshot;
use crate::sql::Row;
use crate::world::{last_read_ms, repository_named};
use anyhow::{Result, bail, ensure};

impl Operator<'_> {
    fn intact_since(&self, repository: &str, since_ms: u64) -> Vec<Snapshot> {
        self.model().intact_since(repository, since_ms).cloned().collect()
    }

    fn existed_since(&self, repository: &str, label: &str, since_ms: u64) -> bool {
        self.model().latest(repository, label).is_some_and(|one| one.removed_ms.is_none_or(|gone| gone >= since_ms))
    }

    pub(super) async fn state_of(&self, repository: &str, label: &str) -> Result<String> {
        let rows = self.sql.rows(&format!("SHOW SNAPSHOT ON {repository} WHERE SNAPSHOT = '{label}'")).await?;
        Ok(rows.first().map(|row| row["State"].clone()).unwrap_or_default())
    }

    pub(super) async fn check_listings(&self) -> Taken {
        self.list_snapshots(self.any_repository()).await.map(|_| Some(()))
    }

    /// A schedule that reports no lag and no error must have a recovery point with the present rows.
    pub(super) async fn check_archive_lag(&self) -> Taken {
        let (database, state) = self.any_database();
        if self.model().databases[database].in_doubt().is_some() || state.is_dropped {
            return Ok(None);
        }
        let is_current =
            |row: &Row| row["ArchiveLag"] == "0" && row["LastError"] == "NULL" && row["Database"] == state.name;
        let Some(schedule) = self.schedules().await?.into_iter().find(is_current) else { return Ok(None) };
        let (name, repository, sent_ms) = (&schedule["Name"], &schedule["Repository"], now());
        self.send(&format!("SHOW ARCHIVE ON {repository}")).await?;
        let points = self.recovery_points(repository).await?;
        let model = self.model();
        let has_them = |point: &Row| {
            let end = parse_time(&point["EndTime"]).map(|end_ms| model.contents_at(database, end_ms));
            point["State"] != "DAMAGED" && end.is_ok_and(|contents| contents.contains(&state.tables))
        };
        if points.iter().filter(|point| point["Snapshot"].starts_with(&format!("{name}_"))).any(has_them) {
            Check::ArchiveCurrent.passed();
        } else if let Some(damage) = model.damage_of_time(repository, database, now(), sent_ms) {
            Check::ArchiveCurrent.excuse_for(damage);
        } else if model.snapshots.iter().any(|one| one.drop_sent() && one.label.starts_with(name)) {
            Check::ArchiveCurrent.excuse("the leader has not yet noticed that a snapshot was dropped");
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
            let model = self.model();
            if let Some(snapshot) = model.find(repository, &row["Snapshot"]).filter(|_| row["LastVerified"] != "NULL") {
                let since_ms = parse_time(&row["LastVerified"])?.saturating_sub(model.tolerance_ms());
                let unread = snapshot
                    .needs
                    .iter()
                    .find(|path| path.starts_with("packs/") && last_read_ms(repository, path) < Some(since_ms));
                ensure!(unread.is_none(), "verification: {unread:?} has not been read since the time in {row:?}");
                Check::ReadBack.passed();
            }
            let known = model
                .find(repository, &row["Snapshot"])
                .and_then(|one| model.known_damage_of(one, self.cluster.name, sent_ms));
            ensure!(known.is_none(), "verification: it has reported {known:?}, but the snapshot is listed as {row:?}");
        }
        for snapshot in self.intact_since(repository, sent_ms) {
            let row = rows.iter().find(|row| row["Snapshot"] == snapshot.label);
            let is_held = snapshot.was_held_at(sent_ms) && snapshot.was_held_at(now());
            let is_right = row.is_some_and(|row| row["State"] == "OK" && (!is_held || row["Hold"] == "true"));
            let is_disturbed = row.is_some_and(|row| row["State"] != "OK") && self.world.disturbed_since(sent_ms);
            ensure!(is_right || is_disturbed, "snapshots: {snapshot} is listed as {row:?}");
        }
        Ok(rows)
    }

    pub(super) async fn recovery_points(&self, name: &str) -> Result<Vec<Row>> {
        let (repository, sent_ms) = (repository_named(name), now());
        let points = self.sql.rows(&format!("SHOW RECOVERY POINTS ON {name}")).await?;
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
