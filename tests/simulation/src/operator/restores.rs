//! Restores, and the invariant `snapshots`: what is stored restores, and gives the rows of its time.

use super::repositories::Access;
use super::steps::Taken;
use super::{Operator, now, parse_time, tolerate};
use crate::checks::Check;
use crate::model::history::{State, Tables};
use crate::model::snapshots::Snapshot;
use crate::sql::Row;
use anyhow::{Context, Result, bail, ensure};

/// The ended backups and restores that a database's listings show together.
const LISTED_JOBS: usize = 10;

/// A restore whose outcome has not been checked yet.
#[derive(Debug, Clone)]
pub(super) struct Restore {
    target: String,
    pub(super) access: Access,
    /// The snapshot that it starts from. For a restore by time, the reply names it.
    pub(super) label: String,
    /// The time of the last archived change that it includes, by the reply.
    pub(super) reached_ms: Option<u64>,
    pub(super) expected: Expected,
    pub(super) sent_ms: u64,
    /// Its snapshot was whole when the job had its lease.
    is_leased: bool,
}

#[derive(Debug, Clone)]
pub(super) enum Expected {
    /// The rows of the snapshot, in a new database.
    Snapshot,
    /// The same, in place of this live database.
    InPlace(usize),
    AsOf(AsOf),
}

/// What a RESTORE DATABASE asks for.
#[derive(Debug, Clone)]
pub(super) struct AsOf {
    pub(super) name: String,
    pub(super) at_ms: u64,
    /// The database whose rows of exactly that time a listing has promised.
    pub(super) promised: Option<usize>,
    /// When that listing was requested.
    pub(super) listed_ms: u64,
}

impl Expected {
    pub(super) fn check(&self) -> Check {
        match self {
            Expected::Snapshot => Check::SnapshotRestored,
            Expected::InPlace(_) => Check::InPlace,
            Expected::AsOf(AsOf { promised: Some(_), .. }) => Check::PointRestored,
            Expected::AsOf(_) => Check::AnyTime,
        }
    }
}

pub(super) fn has_ended(job: &Row) -> bool {
    ["FINISHED", "CANCELLED"].contains(&job["State"].as_str())
}

impl Operator<'_> {
    /// `statement` has `{}` for the target database, and ends inside its list of properties.
    pub(super) async fn start_restore(
        &self,
        statement: &str,
        access: Access,
        label: &str,
        expected: Expected,
    ) -> Taken {
        let (target, replicas) = match expected {
            Expected::InPlace(database) => (self.model().databases[database].current().name.clone(), 3),
            _ => (self.new_name('r'), 2),
        };
        let (statement, download, sent_ms) = (statement.replace("{}", &target), self.random.percent(70), now());
        let mut restore =
            Restore { target, access, label: label.to_owned(), reached_ms: None, expected, sent_ms, is_leased: false };
        let reply = match self
            .sql
            .run(&format!("{statement}'replication_num' = '{replicas}', 'force_download' = '{download}')"))
            .await
        {
            Ok(answer) => answer.info,
            Err(failed) => return self.judge_refusal(&restore, &self.refusal(failed, sent_ms)?).await.map(Some),
        };
        // A statement that was repeated after a fail-over may have no reply. The job then names the snapshot.
        reply.split('\'').nth(1).unwrap_or(label).clone_into(&mut restore.label);
        restore.reached_ms = reply.split_once("changes up to ").map(|(_, time)| parse_time(time)).transpose()?;
        restore.is_leased = !restore.access.is_read_only()
            && !self.world.disturbed_since(sent_ms)
            && self
                .model()
                .find(restore.access.repository, &restore.label)
                .is_some_and(|one| one.finished && one.is_whole());
        self.restores.borrow_mut().push(restore);
        Ok(Some(()))
    }

    pub(super) fn any_snapshot_with_rows(&self) -> Option<Snapshot> {
        (0..4).find_map(|_| self.any_snapshot(|_| true).filter(|one| self.model().database_of(&one.label).is_some()))
    }

    pub(super) async fn restore_any_snapshot(&self) -> Taken {
        match self.any_snapshot_with_rows() {
            Some(snapshot) => self.restore_snapshot(&snapshot).await,
            None => Ok(None),
        }
    }

    pub(super) async fn restore_snapshot(&self, snapshot: &Snapshot) -> Taken {
        self.restore_through(Access::writable(snapshot.repository), snapshot).await
    }

    pub(super) async fn restore_through(&self, access: Access, Snapshot { label, .. }: &Snapshot) -> Taken {
        let statement = format!("RESTORE SNAPSHOT {{}}.{label} FROM {} PROPERTIES (", access.name);
        self.start_restore(&statement, access, label, Expected::Snapshot).await
    }

    pub(super) async fn control_restore(&self) -> Taken {
        self.restore_any_snapshot().await?;
        let (verb, rest) = self.any_control().await;
        let last = self.restores.borrow().last().map(|restore| restore.target.clone());
        match last {
            Some(target) => self.send(&format!("{verb} RESTORE FROM {target}{rest}")).await,
            None => Ok(None),
        }
    }

    /// Replaces a live database with one of its snapshots whose rows are known.
    pub(super) async fn restore_in_place(&self) -> Taken {
        let Some((database, state)) = self.any_settled_database().await? else { return Ok(None) };
        let known = |snapshot: Snapshot| {
            let model = self.model();
            let mut contents = model.contents_of(&snapshot.label)?;
            contents.dedup();
            let tables = contents.pop().filter(|_| contents.is_empty())?;
            (model.database_of(&snapshot.label) == Some(database)).then_some((snapshot, tables))
        };
        let candidates = (0..8).filter_map(|_| known(self.any_snapshot(|_| true)?));
        let Some((Snapshot { repository, label, .. }, tables)) =
            candidates.min_by_key(|(_, tables)| *tables == state.tables)
        else {
            return Ok(None);
        };
        self.model().databases[database].restart_history();
        self.model().databases[database].propose(State { tables, ..state }, now());
        let statement = format!("RESTORE SNAPSHOT {{}}.{label} FROM {repository} PROPERTIES ('mirror' = 'true', ");
        self.start_restore(&statement, Access::writable(repository), &label, Expected::InPlace(database)).await
    }

    /// Whether an acknowledged restore over the database has not been seen to end.
    pub(super) fn is_replacing(&self, database: usize) -> bool {
        self.restores.borrow().iter().any(|one| matches!(one.expected, Expected::InPlace(target) if target == database))
    }

    pub(super) async fn is_restoring(&self, database: &str) -> Result<bool> {
        let jobs = self.unfinished_jobs().await?;
        Ok(jobs.iter().any(|job| job["Kind"].eq_ignore_ascii_case("RESTORE") && job["DbName"] == database))
    }

    /// Checks the restores that have ended, and drops their new databases. Returns one that has not.
    pub(super) async fn follow_restores(&self) -> Result<Option<String>> {
        let restores = self.restores.borrow().clone();
        for mut restore in restores {
            let target = restore.target.clone();
            match self.sql.rows(&format!("SHOW RESTORE FROM {target}")).await?.last() {
                Some(job) if !has_ended(job) => continue,
                Some(job) => {
                    if matches!(restore.expected, Expected::AsOf(_)) {
                        restore.label.clone_from(&job["Label"]);
                    }
                    match job["State"].as_str() {
                        "FINISHED" => {
                            self.check_restored(&restore, job, self.read(&target).await?.unwrap_or_default())?
                        }
                        _ => self.judge_failure(&restore, &job["Status"]).await?,
                    }
                }
                None if self.sql.rows(&format!("SHOW BACKUP FROM {target}")).await?.len() >= LISTED_JOBS => {
                    restore.expected.check().excuse("scheduled backups have pushed its job out of the listings");
                }
                None => bail!("liveness: the acknowledged {restore:?} has no job"),
            }
            self.restores.borrow_mut().retain(|other| other.target != target);
            if !matches!(restore.expected, Expected::InPlace(_)) {
                tolerate(self.send(&format!("DROP DATABASE {target} FORCE")).await)?;
            }
        }
        Ok(self.restores.borrow().first().map(|restore| format!("{restore:?}")))
    }

    fn check_restored(&self, restore: &Restore, job: &Row, found: Tables) -> Result<()> {
        match &restore.expected {
            Expected::AsOf(as_of) => return self.check_restored_time(restore, as_of, &job["Warnings"], &found),
            Expected::InPlace(database) => {
                let known = &mut self.model().databases[*database];
                known.confirm(now());
                let expected = &known.current().tables;
                ensure!(found == *expected, "acknowledged rows: {restore:?} FINISHED with {found:?}, not {expected:?}");
            }
            Expected::Snapshot => {
                let expected = self.model().contents_of(&restore.label).unwrap_or_default();
                ensure!(
                    expected.contains(&found),
                    "snapshots: {restore:?} FINISHED with {found:?}, not one of {expected:?}"
                );
                self.model().latest(restore.access.repository, &restore.label).expect("a known snapshot").tables =
                    Some(found);
                self.count_sharing(&restore.label);
            }
        }
        restore.expected.check().passed();
        Ok(())
    }

    /// Counts what a snapshot that has given the right rows takes from its bases.
    fn count_sharing(&self, label: &str) {
        let sharing = self.model().original(label).expect("a known snapshot").sharing.clone();
        if !sharing.layer_packs.is_empty() {
            Check::LayersRestored.passed();
        }
        if sharing.has_carried_tablets {
            Check::CarriedRestored.passed();
        }
    }

    async fn judge_refusal(&self, restore: &Restore, why: &str) -> Result<()> {
        match &restore.expected {
            Expected::AsOf(as_of) => self.judge_refused_time(restore, as_of, why),
            _ => self.judge_failure(restore, why).await,
        }
    }

    /// A restore may fail only for a reason that the model knows. It must leave a live database as it was.
    async fn judge_failure(&self, restore: &Restore, why: &str) -> Result<()> {
        let (Restore { target, access, label, sent_ms, .. }, check) = (restore, restore.expected.check());
        let snapshot = self
            .model()
            .find(access.repository, label)
            .cloned()
            .with_context(|| format!("snapshots: {restore:?} names no snapshot"))?;
        let is_disturbed = self.world.disturbed_since(*sent_ms);
        let running = why.split_once("current running: label = ").and_then(|(_, rest)| rest.split(' ').next());
        if self.model().was_sent(self.cluster.name, &format!("CANCEL RESTORE FROM {target}"), *sent_ms) {
            check.excuse("it was cancelled");
        } else if running.is_some_and(|label| self.model().may_be_running(label, *sent_ms)) {
            check.excuse("a backup of the database was running");
        } else if why.contains("TIMEOUT") && is_disturbed && self.model().time_has_jumped() {
            check.excuse("its time ran out");
        } else if !self.excuse_archive(restore, &snapshot) {
            ensure!(
                snapshot.exists() || !restore.is_leased || is_disturbed,
                "leases: {snapshot} was removed under {restore:?}: {why}"
            );
            self.judge_unusable(check, &snapshot, *sent_ms, why).await?;
        }
        if let Expected::InPlace(database) = restore.expected {
            self.model().databases[database].withdraw();
        }
        Ok(())
    }

    /// Fails unless the model knows why a snapshot could not be read after `sent_ms`.
    pub(super) async fn judge_unusable(
        &self,
        check: Check,
        snapshot: &Snapshot,
        sent_ms: u64,
        why: &str,
    ) -> Result<()> {
        let stored = self.model().find(snapshot.repository, &snapshot.label).cloned().expect("a known snapshot");
        let damage = {
            let model = self.model();
            let mut needed = model.damage_in(stored.repository, sent_ms).filter(|one| stored.needs.contains(&one.path));
            needed.find(|one| one.from_ms >= stored.vouched_ms && !model.is_mirrored(one, &stored, sent_ms)).cloned()
        };
        if !stored.is_whole() || stored.written_ms > sent_ms {
            check.excuse("its snapshot was being removed");
        } else if let Some(damage) = damage {
            check.excuse_for(damage);
        } else if !stored.finished && why.contains(&format!("current running: label = {} ", stored.label)) {
            check.excuse("the backup that writes its snapshot still runs on the target database");
        } else if !stored.finished && self.state_of(stored.repository, &stored.label).await? != "OK" {
            check.excuse("its snapshot is unfinished, and not listed as OK");
        } else {
            bail!("snapshots: {snapshot} is intact, but cannot be used: {why}");
        }
        Ok(())
    }
}
