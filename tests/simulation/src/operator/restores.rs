//! Restores, and the invariants `snapshots` and `archive`: what is stored restores, and gives the rows of its time.

use super::steps::Taken;
use super::{Operator, now, parse_time, time_text, tolerate};
use crate::model::MAX_SKEW_MS;
use crate::model::history::{State, Tables};
use crate::model::snapshots::Snapshot;
use crate::sql::Row;
use crate::trace;
use anyhow::{Result, anyhow, bail, ensure};

/// The ended backups and restores that a database's listings show together.
const LISTED_JOBS: usize = 10;

/// A restore into a new database, whose rows have not been checked yet.
#[derive(Debug, Clone)]
pub(super) struct Restore {
    target: String,
    repository: &'static str,
    /// The snapshot that it starts from, unless Coffer chooses that.
    label: Option<String>,
    expected: Expected,
    sent_ms: u64,
    /// The operator has tried to cancel it.
    cancelled: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Expected {
    /// The rows of the snapshot.
    Snapshot,
    /// The rows that a database had at a time.
    At { database: usize, at_ms: u64 },
}

pub(super) fn has_ended(job: &Row) -> bool {
    ["FINISHED", "CANCELLED"].contains(&job["State"].as_str())
}

impl Operator<'_> {
    /// `statement` has `{}` for the new database, and ends inside its list of properties.
    async fn start_restore(
        &self,
        statement: &str,
        repository: &'static str,
        label: Option<&str>,
        expected: Expected,
    ) -> Taken {
        let (target, label) = (self.new_name('r'), label.map(str::to_owned));
        let download = self.random.percent(70);
        let statement =
            format!("{}'replication_num' = '2', 'force_download' = '{download}')", statement.replace("{}", &target));
        let restore = Restore { target, repository, label, expected, sent_ms: now(), cancelled: false };
        match self.sql.run(&statement).await {
            Ok(_) => self.restores.borrow_mut().push(restore),
            Err(failed) if restore.label.is_none() || self.world.disturbed_since(restore.sent_ms) => Err(failed)?,
            Err(failed) => self.judge_failure(&restore, &failed.message).await?,
        }
        Ok(Some(()))
    }

    fn any_snapshot_with_rows(&self) -> Option<Snapshot> {
        (0..4).find_map(|_| self.any_snapshot(|_| true).filter(|one| self.model().database_of(&one.label).is_some()))
    }

    pub(super) async fn restore_any_snapshot(&self) -> Taken {
        match self.any_snapshot_with_rows() {
            Some(snapshot) => self.restore_snapshot(&snapshot).await,
            None => Ok(None),
        }
    }

    pub(super) async fn restore_snapshot(&self, snapshot: &Snapshot) -> Taken {
        let Snapshot { repository, label, .. } = snapshot;
        let statement = format!("RESTORE SNAPSHOT {{}}.{label} FROM {repository} PROPERTIES (");
        self.start_restore(&statement, repository, Some(label), Expected::Snapshot).await
    }

    pub(super) async fn control_restore(&self) -> Taken {
        self.restore_any_snapshot().await?;
        let (verb, rest) = self.any_control().await;
        let last = self.restores.borrow_mut().last_mut().map(|restore| {
            restore.cancelled |= verb == "CANCEL";
            restore.target.clone()
        });
        match last {
            Some(target) => self.send(&format!("{verb} RESTORE FROM {target}{rest}")).await,
            None => Ok(None),
        }
    }

    /// Restores a listed point of a whole database, at one of its ends or in between.
    pub(super) async fn restore_point(&self) -> Taken {
        let repository = self.any_repository();
        let mut points = self.recovery_points(repository).await?;
        points.retain(|point| point["State"] == "RESTORABLE" && point["Tables"] == "*");
        let ranges = points.iter().filter(|point| point["Kind"] == "RANGE");
        let Some(point) = self.random.any(ranges).or_else(|| self.random.any(&points)) else { return Ok(None) };
        let Some(database) = self.model().database_of(&point["Snapshot"]) else { return Ok(None) };
        let (start_ms, end_ms) = (parse_time(&point["StartTime"])?, parse_time(&point["EndTime"])?);
        let at_ms = self.random.one_of([start_ms, end_ms, self.random.between(start_ms, end_ms)]);
        let (name, label, time) = (&point["Database"], &point["Snapshot"], time_text(at_ms)?);
        let statement = format!(
            "RESTORE DATABASE {name} AS {{}} FROM {repository} AS OF '{time}' PROPERTIES ('from_snapshot' = '{label}', "
        );
        let expected = Expected::At { database, at_ms };
        self.start_restore(&statement, repository, Some(label), expected).await
    }

    /// Leaves the choice of the point to Coffer. Inside a range of this cluster it must give the rows of that time.
    pub(super) async fn restore_to_time(&self) -> Taken {
        let (repository, (database, State { name, .. })) = (self.any_repository(), self.any_database());
        let mut points = self.recovery_points(repository).await?;
        points.retain(|point| point["Database"] == name && point["State"] == "RESTORABLE" && point["Tables"] == "*");
        points.retain(|point| self.model().database_of(&point["Snapshot"]) == Some(database));
        let Some(point) = self.random.any(points) else { return Ok(None) };
        let at_ms = self.random.between(parse_time(&point["StartTime"])?, parse_time(&point["EndTime"])?);
        let statement =
            format!("RESTORE DATABASE {name} AS {{}} FROM {repository} AS OF '{}' PROPERTIES (", time_text(at_ms)?);
        self.start_restore(&statement, repository, None, Expected::At { database, at_ms }).await?;
        // If the point has gone meanwhile, an earlier one is right, even another cluster's.
        if !self.model().stored(repository, &point["Snapshot"]).is_some_and(|snapshot| snapshot.is_whole()) {
            self.restores.borrow_mut().pop();
        }
        Ok(Some(()))
    }

    /// Restores the newest state that a repository has, which must be the present one.
    pub(super) async fn restore_latest(&self, database: usize, repository: &'static str) -> Taken {
        let name = self.model().databases[database].current().name.clone();
        let expected = Expected::At { database, at_ms: now() + 1_000 };
        let statement = format!("RESTORE DATABASE {name} AS {{}} FROM {repository} PROPERTIES (");
        match self.start_restore(&statement, repository, None, expected).await {
            Err(_) if self.model().clock_error_ms > MAX_SKEW_MS => {
                trace::excuse("the newest point is in doubt after a wrong clock");
                Ok(None)
            }
            started => {
                started.map_err(|error| anyhow!("archive: {name} cannot be restored to its newest point: {error}"))
            }
        }
    }

    /// Replaces a live database with one of its snapshots whose rows are known.
    pub(super) async fn restore_in_place(&self) -> Taken {
        let database = self.any_database().0;
        if !self.is_settled(database).await? {
            return Ok(None);
        }
        let name = self.model().databases[database].current().name.clone();
        let known = |snapshot: Snapshot| {
            let model = self.model();
            let mut contents = model.contents_of(&snapshot.label)?;
            contents.dedup();
            let tables = contents.pop().filter(|_| contents.is_empty())?;
            (model.database_of(&snapshot.label) == Some(database)).then_some((snapshot, tables))
        };
        let Some((snapshot, tables)) = (0..8).find_map(|_| known(self.any_snapshot(|_| true)?)) else {
            return Ok(None);
        };
        let Snapshot { repository, label, .. } = snapshot;
        let statement = format!(
            "RESTORE SNAPSHOT {name}.{label} FROM {repository} PROPERTIES ('mirror' = 'true', 'replication_num' = '3')"
        );
        self.model().databases[database].propose(State { name, tables }, now());
        self.send(&statement).await
    }

    pub(super) async fn is_restoring(&self, database: &str) -> Result<bool> {
        let jobs = self.unfinished_jobs().await?;
        Ok(jobs.iter().any(|job| job["Kind"].eq_ignore_ascii_case("RESTORE") && job["DbName"] == database))
    }

    /// Reads a snapshot in place.
    pub(super) async fn attach(&self) -> Taken {
        let Some(Snapshot { repository, label, .. }) = self.any_snapshot_with_rows() else { return Ok(None) };
        let name = self.new_name('r');
        self.send(&format!("CREATE DATABASE {name} FROM SNAPSHOT {label} ON {repository}")).await?;
        let (found, expected) = (self.read(&name).await?, self.model().contents_of(&label).unwrap_or_default());
        let is_right = found.as_ref().map_or_else(|| self.model().time_has_jumped(), |found| expected.contains(found));
        ensure!(is_right, "snapshots: attached, {label} has {found:?}, not one of {expected:?}");
        if self.random.percent(70) { self.send(&format!("DROP DATABASE {name}")).await } else { Ok(Some(())) }
    }

    /// Checks the restores that have ended, and drops their databases. Returns one that has not.
    pub(super) async fn follow_restores(&self) -> Result<Option<String>> {
        let restores = self.restores.borrow().clone();
        for restore in restores {
            let jobs = self.sql.rows(&format!("SHOW BRIEF RESTORE FROM {}", restore.target)).await?;
            let (state, status) = match jobs.last() {
                Some(job) => (job["State"].as_str(), job["Status"].as_str()),
                // Scheduled backups of the restored tables have pushed the job out of the listings.
                None if self.sql.rows(&format!("SHOW BACKUP FROM {}", restore.target)).await?.len() >= LISTED_JOBS => {
                    ("FINISHED", "")
                }
                None => bail!("liveness: the acknowledged {restore:?} has no job"),
            };
            match state {
                "FINISHED" => {
                    let found = self.read(&restore.target).await?.unwrap_or_default();
                    let expected = self.expected_of(&restore, &found).await?;
                    self.check_restored(&Restore { expected, ..restore.clone() }, found)?;
                }
                "CANCELLED" => self.judge_failure(&restore, status).await?,
                _ => continue,
            }
            self.restores.borrow_mut().retain(|other| other.target != restore.target);
            tolerate(self.send(&format!("DROP DATABASE {} FORCE", restore.target)).await)?;
        }
        Ok(self.restores.borrow().first().map(|restore| format!("{restore:?}")))
    }

    /// If the archive after the named snapshot has just expired, a restore may give that snapshot, but must say so.
    async fn expected_of(&self, restore: &Restore, found: &Tables) -> Result<Expected> {
        let Expected::At { database, at_ms } = restore.expected else { return Ok(restore.expected) };
        if restore.label.is_none()
            || self.model().contents_at(database, at_ms).contains(found)
            || !self.model().has_lost_objects_since(restore.repository, restore.sent_ms)
        {
            return Ok(restore.expected);
        }
        let jobs = self.sql.rows(&format!("SHOW RESTORE FROM {}", restore.target)).await?;
        let Some(job) = jobs.last().filter(|job| job["Warnings"].contains("restored without later changes")) else {
            return Ok(restore.expected);
        };
        trace::note(format_args!("the restore into {} warns: {}", restore.target, job["Warnings"]));
        trace::excuse("a restore's archive had expired, and it warned of that");
        Ok(Expected::Snapshot)
    }

    fn check_restored(&self, restore: &Restore, found: Tables) -> Result<()> {
        let (mut model, label) = (self.model(), restore.label.as_deref().unwrap_or_default());
        let (invariant, expected) = match restore.expected {
            Expected::Snapshot => ("snapshots", model.contents_of(label).unwrap_or_default()),
            Expected::At { database, at_ms } => ("archive", model.contents_at(database, at_ms)),
        };
        ensure!(expected.contains(&found), "{invariant}: {restore:?} FINISHED with {found:?}, not one of {expected:?}");
        trace::count(format!("checked: the rows of a restore ({invariant})"));
        if let (Expected::Snapshot, Some(snapshot)) = (restore.expected, model.latest(restore.repository, label)) {
            snapshot.tables = Some(found);
        }
        Ok(())
    }

    /// A restore may fail only for a reason that the test knows.
    async fn judge_failure(&self, restore: &Restore, why: &str) -> Result<()> {
        let Restore { repository, label, sent_ms, .. } = restore;
        let snapshot = label.as_ref().and_then(|label| self.model().stored(repository, label).cloned());
        let is_whole = snapshot.as_ref().is_some_and(|snapshot| snapshot.is_whole() && snapshot.written_ms <= *sent_ms);
        let something_went = self.model().has_lost_objects_since(repository, *sent_ms);
        let excuse = if restore.cancelled {
            "a restore was cancelled"
        } else if label.is_some() && !is_whole {
            "a restore's snapshot was being removed"
        } else if matches!(restore.expected, Expected::At { .. }) && something_went {
            "a restore's recovery point may have expired"
        } else if self.model().may_be_damaged(repository, label.as_deref().unwrap_or_default()) {
            "a restore failed in a damaged repository"
        } else if why.contains("TIMEOUT") && self.world.disturbed_since(*sent_ms) {
            "a restore's time ran out"
        } else if let Some(Snapshot { label, finished: false, .. }) = &snapshot
            && self.state_of(repository, label).await? != "OK"
        {
            "an unfinished snapshot does not restore, and is not listed as OK"
        } else {
            bail!("snapshots: {restore:?} failed: {why}");
        };
        trace::excuse(excuse);
        Ok(())
    }
}
