//! Restores by time, and the invariant `archive`: they give the rows of that time, or say that they do not.

use super::repositories::Access;
use super::restores::{AsOf, Expected, Restore};
use super::steps::Taken;
use super::{Operator, now, parse_time, time_text};
use crate::checks::Check;
use crate::model::MAX_SKEW_MS;
use crate::model::history::Tables;
use crate::model::snapshots::Snapshot;
use crate::sql::Row;
use anyhow::{Result, bail, ensure};
use std::ops::RangeInclusive;

/// What a warning says when a restore lacks rows of the requested time.
const SHORTFALLS: [&str; 3] = ["restores up to", "restored without later changes", "has only part of the database"];

/// A listed recovery point of a database that the model knows.
struct Point {
    row: Row,
    database: usize,
    times: RangeInclusive<u64>,
}

impl Point {
    fn is_whole(&self) -> bool {
        self.row["State"] == "RESTORABLE" && self.row["Tables"] == "*"
    }

    fn is_range(&self) -> bool {
        self.row["Kind"] == "RANGE"
    }
}

impl Operator<'_> {
    async fn known_points(&self, repository: &str) -> Result<Vec<Point>> {
        let mut points = Vec::new();
        for row in self.recovery_points(repository).await? {
            let times = parse_time(&row["StartTime"])?..=parse_time(&row["EndTime"])?;
            points.extend(self.model().database_of(&row["Snapshot"]).map(|database| Point { row, database, times }));
        }
        Ok(points)
    }

    /// Restores a listed point of a whole database, at one of its ends or in between.
    pub(super) async fn restore_point(&self) -> Taken {
        let (repository, listed_ms) = (self.any_repository(), now());
        let mut points = self.known_points(repository).await?;
        points.retain(Point::is_whole);
        let ranges = points.iter().filter(|point| point.is_range());
        let Some(point) = self.random.any(ranges).or_else(|| self.random.any(&points)) else { return Ok(None) };
        let (start_ms, end_ms) = point.times.clone().into_inner();
        let at_ms = self.random.one_of([start_ms, end_ms, self.random.between(start_ms, end_ms)]);
        let (name, label, time) = (point.row["Database"].clone(), &point.row["Snapshot"], time_text(at_ms)?);
        let statement = format!(
            "RESTORE DATABASE {name} AS {{}} FROM {repository} AS OF '{time}' PROPERTIES ('from_snapshot' = '{label}', "
        );
        let as_of = AsOf { name, at_ms, promised: Some(point.database), listed_ms };
        self.start_restore(&statement, Access::writable(repository), label, Expected::AsOf(as_of)).await
    }

    pub(super) async fn restore_to_time(&self) -> Taken {
        self.restore_to_time_through(Access::writable(self.any_repository())).await
    }

    /// Asks for any past time of either cluster's database, and leaves the choice of the point to Coffer.
    pub(super) async fn restore_to_time_through(&self, access: Access) -> Taken {
        let listed_ms = now();
        let points = self.known_points(&access.name).await?;
        let Some(near) = self.random.any(&points) else { return Ok(None) };
        let change_ms = self.random.any(self.model().databases[near.database].changes_since(1)).unwrap_or(listed_ms);
        let at_ms = self.random.one_of([
            self.random.between(*near.times.start(), *near.times.end()),
            listed_ms.min(near.times.end() + self.random.scaled(1, 60_000)),
            listed_ms.min(change_ms + self.random.scaled(1, 1_000)),
            listed_ms - self.random.scaled(1, 10_000),
        ]);
        let name = near.row["Database"].clone();
        // A cluster prefers its own points.
        let mut named =
            Vec::from_iter(points.iter().filter(|one| one.row["Database"] == name && *one.times.start() <= at_ms));
        let is_own = |one: &&Point| one.row["Snapshot"].starts_with(self.cluster.name);
        if named.iter().any(is_own) {
            named.retain(is_own);
        }
        let promised = named.iter().find(|one| one.is_whole() && one.times.contains(&at_ms)).map(|one| one.database);
        let statement =
            format!("RESTORE DATABASE {name} AS {{}} FROM {} AS OF '{}' PROPERTIES (", access.name, time_text(at_ms)?);
        self.start_restore(&statement, access, "", Expected::AsOf(AsOf { name, at_ms, promised, listed_ms })).await
    }

    /// Restores the newest state that a repository has, which must be the present one.
    pub(super) async fn restore_latest(&self, database: usize, repository: &'static str) -> Taken {
        let name = self.model().databases[database].current().name.clone();
        let statement = format!("RESTORE DATABASE {name} AS {{}} FROM {repository} PROPERTIES (");
        // Expiry never takes the newest point, so no deletion excuses this restore.
        let as_of = AsOf { name, at_ms: now() + 1_000, promised: Some(database), listed_ms: u64::MAX };
        self.retry("a restore is accepted", async || {
            self.start_restore(&statement, Access::writable(repository), "", Expected::AsOf(as_of.clone())).await
        })
        .await
    }

    /// The newest intact snapshot that certainly has the requested name, and is from before the requested time.
    fn newest_match(&self, restore: &Restore, as_of: &AsOf, wanted: impl Fn(&Snapshot) -> bool) -> Option<Snapshot> {
        let model = self.model();
        let matches = model.intact_since(restore.access.repository, restore.sent_ms).filter(|one| {
            one.info.database == as_of.name && one.info.taken_ms <= as_of.at_ms && !one.info.is_partial && wanted(one)
        });
        matches.max_by_key(|one| one.info.taken_ms).filter(|_| model.clock_error_ms <= MAX_SKEW_MS).cloned()
    }

    pub(super) fn check_restored_time(
        &self,
        restore: &Restore,
        as_of: &AsOf,
        warnings: &str,
        found: &Tables,
    ) -> Result<()> {
        let (Restore { label, access: Access { repository, .. }, .. }, check) = (restore, restore.expected.check());
        let outcome = format!("{restore:?} FINISHED with {found:?} and the warnings '{warnings}'");
        let Some(chosen) = self.model().database_of(label) else {
            check.excuse("a rename leaves open which database it has restored");
            return Ok(());
        };
        // A point of this cluster may have appeared since the listing, and rightly comes before the other cluster's.
        let is_own = |database: usize| self.model().databases[database].cluster == self.cluster.name;
        let promised = as_of.promised.filter(|promised| is_own(*promised) || !is_own(chosen));
        let expected = self.model().contents_at(promised.unwrap_or(chosen), as_of.at_ms);
        let own = self.newest_match(restore, as_of, |one| one.label.starts_with(self.cluster.name));
        let is_foreign = !label.starts_with(self.cluster.name) && as_of.promised.is_none();
        ensure!(own.is_none() || !is_foreign, "archive: this cluster has a snapshot of that name, but {outcome}");
        if expected.contains(found) {
            check.passed();
            return Ok(());
        }
        let may_have_expired = self.model().has_lost_objects_since(repository, as_of.listed_ms);
        let base = self.model().original(label).expect("a snapshot of a known database").info.clone();
        let reached_ms = restore.reached_ms.unwrap_or(base.taken_ms);
        if let Some(database) = promised {
            match self.model().damage_of_time(repository, database, as_of.at_ms, restore.sent_ms) {
                Some(damage) => check.excuse_for(damage),
                None if may_have_expired => check.excuse("it may have expired since"),
                None => bail!("archive: {outcome}, not with one of {expected:?}"),
            }
        } else if let Some(newer) =
            self.newest_match(restore, as_of, |one| one.info.source == base.source && one.info.taken_ms > reached_ms)
        {
            let is_equal = self.model().contents_of(&newer.label).is_none_or(|contents| contents.contains(found));
            ensure!(is_equal, "archive: {newer} is closer to the time, but {outcome}");
        }
        let claimed = match restore.reached_ms {
            Some(reached_ms) => self.model().contents_at(chosen, reached_ms),
            None => self.model().contents_of(label).unwrap_or_default(),
        };
        ensure!(
            reached_ms <= as_of.at_ms && claimed.contains(found),
            "archive: {outcome}, but its reply promised one of {claimed:?}"
        );
        if SHORTFALLS.iter().any(|words| warnings.contains(words)) {
            Check::Shortfall.passed();
        } else {
            let is_exact = self.model().contents_at(chosen, as_of.at_ms).contains(found);
            ensure!(is_exact, "archive: no warning says that it ends before its time: {outcome}");
        }
        Ok(())
    }

    /// Fails unless the reason of a refusal is one of those in `docs/sql/restore.md`, and the model agrees with it.
    pub(super) fn judge_refused_time(&self, restore: &Restore, as_of: &AsOf, why: &str) -> Result<()> {
        let (has_match, check) = (self.newest_match(restore, as_of, |_| true).is_some(), restore.expected.check());
        let (model, repository) = (self.model(), restore.access.repository);
        let had_name =
            |at: &usize| model.databases[*at].during(0, u64::MAX).iter().any(|state| state.name == as_of.name);
        let databases = Vec::from_iter(
            (0..model.databases.len()).filter(had_name).filter(|at| as_of.promised.is_none_or(|one| one == *at)),
        );
        let has_moved = |at: &usize| model.databases[*at].was_renamed() || model.databases[*at].was_dropped();
        let is_documented = if why.contains("has no snapshot of database") {
            !has_match
        } else if let Some(earlier) = why.split_once("Use AS OF \"").and_then(|(_, rest)| rest.split('"').next()) {
            let missing = parse_time(earlier)?..as_of.at_ms;
            !missing.is_empty()
                && databases.iter().any(|at| match why.contains("has a gap") {
                    true => model.may_have_gap(repository, *at, missing.start),
                    false => model.may_have_changed(*at, &missing) || has_moved(at),
                })
        } else {
            why.contains("Cannot choose a snapshot") && databases.iter().any(has_moved)
        };
        // Only its info names a snapshot's database, so one with a damaged info might be the right one.
        let undecidable =
            model.damage_in(repository, restore.sent_ms).find(|one| one.is_in_info() && why.contains("Cannot choose"));
        let damage =
            databases.iter().find_map(|at| model.damage_of_time(repository, *at, as_of.at_ms, restore.sent_ms));
        let damage = damage.or_else(|| model.damage_of(model.find(repository, &restore.label)?, restore.sent_ms));
        if is_documented && as_of.promised.is_none() {
            check.passed();
        } else if let Some(damage) = damage.as_ref().or(undecidable) {
            check.excuse_for(damage);
        } else if model.has_lost_objects_since(repository, as_of.listed_ms)
            || model.has_had(repository, "/__drop_", as_of.listed_ms)
        {
            check.excuse("it may have expired since");
        } else if model.clock_error_ms > MAX_SKEW_MS && (restore.label.is_empty() || why.contains("clock")) {
            check.excuse("a wrong clock leaves the point in doubt");
        } else {
            bail!("archive: {restore:?} was refused: {why}");
        }
        Ok(())
    }

    /// Excuses a failed job for the state of the archive between its snapshot and its time, if that explains it.
    pub(super) fn excuse_archive(&self, restore: &Restore, base: &Snapshot) -> bool {
        let Expected::AsOf(as_of) = &restore.expected else { return false };
        let may_lack_lease = restore.access.is_read_only() || self.world.disturbed_since(restore.sent_ms);
        let model = self.model();
        match model
            .database_of(&base.label)
            .and_then(|at| model.damage_of_time(base.repository, at, as_of.at_ms, restore.sent_ms))
        {
            Some(damage) => restore.expected.check().excuse_for(damage),
            None if may_lack_lease && model.has_lost_objects_since(base.repository, restore.sent_ms) => {
                restore.expected.check().excuse("it may have expired since");
            }
            None => return false,
        }
        true
    }
}
