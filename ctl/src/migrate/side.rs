//! The sessions with the source or target cluster, and the queries that a migration sends to it.

use super::compare::Columns;
use super::database::{self, Properties};
use super::plan::{ClusterState, Partition, Partitions, RepositoryStatus};
use super::progress::JobStatus;
use crate::cli::MigrateArgs;
use crate::client::job;
use crate::screen;
use crate::sql::{Login, Row, Session, is_job_conflict};
use coffer_stdx::units::shown_bytes;
use coffer_stdx::{Error, ErrorKind, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::OnceCell;

const UNKNOWN_DATABASE: u16 = 1049;
/// MySQL's error number for a feature that waits for the upgrade of other frontends.
const NOT_SUPPORTED: u16 = 1235;
/// MySQL's error numbers for a statement that a frontend does not know, or that waits for the upgrade of its peers.
pub(super) const TOO_OLD: [u16; 2] = [1064, NOT_SUPPORTED];
const IDLE_POLL: Duration = Duration::from_millis(100);

/// How much is printed about the work on one database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Detail {
    Nothing,
    /// Progress bars on a terminal.
    Bars,
    /// Also progress lines elsewhere.
    Lines,
}

/// Clones share their connections, so a thousand databases need only as many as are in use at once.
#[derive(Debug, Clone)]
pub(super) struct Cluster {
    /// `source` or `target`.
    pub(super) role: &'static str,
    login: Login,
    idle: Arc<Mutex<Vec<Session>>>,
    detail: Detail,
    /// On the target: whether a probe has shown that it sees the source's repository.
    pub(super) sees_repository: Arc<OnceCell<bool>>,
    /// Set once the cluster has refused ADMIN CHECKSUM TABLE as unknown.
    pub(super) lacks_checksums: Arc<AtomicBool>,
}

/// What the jobs that have timed out tell the next one.
#[derive(Default)]
pub(super) struct Attempts {
    /// How far the best one has come.
    best_bytes: u64,
    /// Set once a job has got no further than an earlier one.
    timeout_s: Option<u64>,
}

impl Cluster {
    /// Connects on the first statement.
    pub(super) fn new(role: &'static str, login: Login, args: &MigrateArgs) -> Cluster {
        let detail = match args {
            _ if args.has_many() => Detail::Nothing,
            _ if args.follow || args.cutover => Detail::Bars,
            _ => Detail::Lines,
        };
        Cluster {
            role,
            login,
            idle: Arc::default(),
            detail,
            sees_repository: Arc::default(),
            lacks_checksums: Arc::default(),
        }
    }

    pub(super) fn address(&self) -> &str {
        &self.login.address
    }

    /// `user@host:port`.
    pub(super) fn account(&self) -> String {
        format!("{}@{}", self.login.user, self.login.address)
    }

    /// Prints a line of progress, unless several databases share the display.
    pub(super) fn tell(&self, text: &str) {
        if self.detail != Detail::Nothing {
            screen::stderr_line(text);
        }
    }

    fn take_session(&self) -> Session {
        self.idle
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .pop()
            .unwrap_or_else(|| Session::new(self.login.clone()))
    }

    fn put_back(&self, session: Session) {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner).push(session);
    }

    /// Waits until the job that `show` lists has finished, and returns its row.
    pub(super) async fn follow(&mut self, show: &str, what: &str) -> Result<Row> {
        self.follow_rows(show, what, &mut |_| {}).await
    }

    /// Like [`Cluster::follow`], but returns `None` if the job has timed out while it was working. The caller then sends the
    /// statement again, and the cluster continues the job's work.
    pub(super) async fn follow_attempt(
        &mut self,
        show: &str,
        what: &str,
        earlier: &mut Attempts,
    ) -> Result<Option<Row>> {
        let mut can_raise = true;
        if let Some(seconds) = earlier.timeout_s {
            let job = self.query(show).await?.pop().map(|row| row.get("JobId").to_owned()).unwrap_or_default();
            can_raise = self.query(&format!("ALTER JOB {job} SET (\"timeout\" = \"{seconds}\")")).await.is_ok();
        }
        let (before, mut was_running, mut expired_s) = (earlier.best_bytes, false, None);
        let mut watch = |row: &Row| {
            earlier.best_bytes = row.get("BytesDone").parse().unwrap_or(0).max(earlier.best_bytes);
            match row.get("Status").starts_with("[TIMEOUT") {
                true => expired_s = row.get("Timeout").parse::<u64>().ok(),
                false => was_running = row.get("Activity") == "RUNNING",
            }
        };
        let ended = self.follow_rows(show, what, &mut watch).await;
        match expired_s.filter(|_| ended.is_err()) {
            Some(_) if earlier.best_bytes > before => {}
            // One file may take longer than the timeout.
            Some(seconds) if was_running && can_raise => earlier.timeout_s = Some(seconds.saturating_mul(2)),
            _ => return ended.map(Some),
        }
        self.tell(&format!("the {what} has reached its timeout; continuing it in another job"));
        Ok(None)
    }

    async fn follow_rows(&mut self, show: &str, what: &str, watch: &mut (dyn FnMut(&Row) + Send)) -> Result<Row> {
        let (mut session, mut lines, detail) = (self.take_session(), job::progress_lines(what), self.detail);
        let bar = if matches!(detail, Detail::Nothing) {
            indicatif::ProgressBar::hidden()
        } else {
            crate::client::progress::spinner(what)
        };
        let mut tell = |row: &Row, is_new_state: bool| {
            watch(row);
            if matches!(detail, Detail::Lines) {
                lines(row, is_new_state);
            }
        };
        let ended = job::until_end(&mut session, show, what, bar, &mut tell).await;
        self.put_back(session);
        Ok(ended?.row)
    }

    /// Sends a BACKUP or RESTORE. If a scheduled backup has just started in the database, sends it again after that.
    pub(super) async fn start_job(&mut self, database: &str, statement: &str) -> Result<()> {
        loop {
            match self.query(statement).await {
                Err(error) if is_job_conflict(&error) => self.wait_until_idle(database).await?,
                answer => return answer.map(drop),
            }
        }
    }

    /// Starts a backup that is marked as a migration's, unless the cluster runs release 0.3.0, which cannot mark it.
    pub(super) async fn start_backup(&mut self, database: &str, head: &str, properties: &[(&str, &str)]) -> Result<()> {
        let with = |properties: &[(&str, &str)]| match properties {
            [] => head.to_owned(),
            _ => format!("{head}{}", database::clause(&database::of(properties))),
        };
        match self.start_job(database, &with(&[properties, &[("purpose", "migration")]].concat())).await {
            Err(error) if error.number() == NOT_SUPPORTED || error.message().ends_with("properties: [purpose]") => {
                self.start_job(database, &with(properties)).await
            }
            started => started,
        }
    }

    /// The databases that have tables of their own, or could have: not the attached snapshots.
    pub(super) async fn databases(&mut self) -> Result<BTreeSet<String>> {
        let (all, attached) = (self.query("SHOW DATABASES").await?, self.query("SHOW PROC '/attachments'").await?);
        let mut names = BTreeSet::from_iter(all.iter().map(|row| row.get("Database").to_owned()));
        names.retain(|name| name != "information_schema" && attached.iter().all(|row| row.get("DbName") != name));
        Ok(names)
    }

    /// Run a statement. Errors are prefixed with the cluster's role.
    pub(super) async fn query(&mut self, statement: &str) -> Result<Vec<Row>> {
        let mut session = self.take_session();
        let answer = Box::pin(session.query(statement)).await;
        self.put_back(session);
        answer.map_err(|error| self.own_error(&error))
    }

    /// Like [`Cluster::query`], for a SELECT that may take days.
    pub(super) async fn query_without_timeout(&mut self, statement: &str) -> Result<Vec<Row>> {
        let mut session = self.take_session();
        let answer = match Box::pin(session.query("SET query_timeout = 0")).await {
            Ok(_) => Box::pin(session.query(statement)).await,
            refused => refused,
        };
        self.put_back(session);
        answer.map_err(|error| self.own_error(&error))
    }

    fn own_error(&self, error: &Error) -> Error {
        let hint = match error.kind() {
            ErrorKind::Denied => "; a migration needs ADMIN and SELECT on the tables",
            _ => "",
        };
        Error::new(error.kind(), format!("{}: {}{hint}", self.role, error.message())).numbered(error.number())
    }

    /// The properties of a database; empty if the database does not exist.
    pub(super) async fn properties(&mut self, name: &str) -> Result<Properties> {
        match self.query(&format!("SHOW CREATE DATABASE `{name}`")).await {
            Ok(rows) => database::parse(rows.first().map_or("", |row| row.get("Create Database"))),
            Err(error) if error.number() == UNKNOWN_DATABASE => Ok(Properties::new()),
            Err(error) => Err(error),
        }
    }

    /// `<cluster id>/<database id>`, which changes when the cluster or the database is recreated.
    pub(super) async fn identity(&mut self, database: &str) -> Result<String> {
        let (frontends, databases) = (self.query("SHOW FRONTENDS").await?, self.query("SHOW PROC \"/jobs\"").await?);
        let cluster = frontends.first().map_or("", |row| row.get("ClusterId"));
        let id = databases.iter().find(|row| row.get("DbName") == database).map_or("", |row| row.get("DbId"));
        Ok(format!("{cluster}/{id}"))
    }

    pub(super) async fn drop_snapshot(&mut self, repository: &str, label: &str) -> Result<()> {
        self.query(&format!("DROP SNAPSHOT `{label}` ON `{repository}`")).await.map(drop)
    }

    pub(super) async fn inspect(&mut self, database: &str, repository: &str) -> Result<ClusterState> {
        let frontends = self.query("SHOW FRONTENDS").await?;
        let first = |column: &str| frontends.first().map(|row| row.get(column).to_owned()).unwrap_or_default();
        let backends = self.query("SHOW BACKENDS").await?;
        let alive = || backends.iter().filter(|row| row.get("Alive") == "true");
        let repositories = self.query("SHOW REPOSITORIES").await?;
        let place = repositories.iter().find(|row| row.get("RepoName") == repository).map(|row| RepositoryStatus {
            location: row.get("Location").to_owned(),
            remote_name: row.get("RemoteName").to_owned(),
            read_only: row.get("IsReadOnly") == "true",
            error: row.get("ErrMsg").to_owned(),
        });
        let databases = self.query("SHOW DATABASES").await?;
        let (mut tables, mut views, mut busy) = (None, BTreeMap::new(), None);
        if databases.iter().any(|row| row.get("Database") == database) {
            tables = Some(self.tables(database, &mut views).await?);
            busy = self.running_job(database).await?;
        }
        Ok(ClusterState {
            version: first("Version"),
            cluster_id: first("ClusterId"),
            repository: place,
            tables,
            views,
            running_job: busy,
            default_replicas: database::default_replicas(&self.properties(database).await?),
            backends: alive().count() as u64,
            free_bytes: alive().map(|row| shown_bytes(row.get("AvailCapacity")).unwrap_or(0)).sum(),
            ..ClusterState::default()
        })
    }

    /// List the tables with their partitions. Views have no partitions; their definitions are added to `views`.
    pub(super) async fn tables(
        &mut self,
        database: &str,
        views: &mut BTreeMap<String, String>,
    ) -> Result<BTreeMap<String, Partitions>> {
        let mut found = BTreeMap::new();
        for row in self.query(&format!("SHOW FULL TABLES FROM `{database}`")).await? {
            let name = row.cells().first().and_then(|(_, name)| name.clone()).unwrap_or_default();
            let partitions = match row.get("Table_type") {
                "VIEW" => {
                    views.insert(name.clone(), self.definition(database, &name).await?);
                    Partitions::new()
                }
                _ => self.partitions(database, &name).await?,
            };
            found.insert(name, partitions);
        }
        Ok(found)
    }

    /// A view's CREATE VIEW statement.
    pub(super) async fn definition(&mut self, database: &str, view: &str) -> Result<String> {
        let rows = self.query(&format!("SHOW CREATE VIEW `{database}`.`{view}`")).await?;
        Ok(rows.first().map(|row| row.get("Create View").to_owned()).unwrap_or_default())
    }

    pub(super) async fn partitions(&mut self, database: &str, table: &str) -> Result<Partitions> {
        let rows = self.query(&format!("SHOW PARTITIONS FROM `{database}`.`{table}`")).await?;
        let number = |row: &Row, column: &str| row.get(column).parse::<u64>().unwrap_or(0);
        let one = |row: &Row| Partition {
            id: number(row, "PartitionId"),
            version: number(row, "VisibleVersion"),
            unpublished: number(row, "CommittedVersion") > number(row, "VisibleVersion"),
            rows: number(row, "RowCount"),
            bytes: shown_bytes(row.get("DataSize")).unwrap_or(0),
            replicas: number(row, "ReplicationNum"),
        };
        Ok(rows.iter().map(|row| (row.get("PartitionName").to_owned(), one(row))).collect())
    }

    /// Describe the backup or restore that is running in the database, if any.
    pub(super) async fn running_job(&mut self, database: &str) -> Result<Option<String>> {
        for (kind, name) in [("BACKUP", "SnapshotName"), ("RESTORE", "Label")] {
            let rows = self.query(&format!("SHOW {kind} FROM `{database}`")).await?;
            let running = rows.iter().find(|row| !matches!(row.get("State"), "FINISHED" | "CANCELLED"));
            if let Some(row) = running {
                return Ok(Some(format!("{kind} {} ({})", row.get(name), row.get("State"))));
            }
        }
        Ok(None)
    }

    /// Waits until the database has no running job, such as a scheduled backup or a job of an earlier `cofferctl migrate`.
    /// A database runs only one job at a time.
    pub(super) async fn wait_until_idle(&mut self, database: &str) -> Result<()> {
        let mut told = false;
        while let Some(job) = self.running_job(database).await? {
            if !std::mem::replace(&mut told, true) {
                screen::stderr_line(&format!("waiting for {job} at the {}", self.role));
            }
            tokio::time::sleep(IDLE_POLL).await;
        }
        Ok(())
    }

    /// Probe each table with `LIMIT 0` and return the errors.
    pub(super) async fn unreadable(&mut self, database: &str, tables: &[String]) -> Vec<String> {
        let mut found = Vec::new();
        for table in tables {
            if let Err(error) = self.query(&format!("SELECT 1 FROM `{database}`.`{table}` LIMIT 0")).await {
                found.push(error.message().to_owned());
            }
        }
        found
    }

    /// The timestamp of the complete snapshot with this label, if there is one.
    pub(super) async fn snapshot(&mut self, repository: &str, label: &str) -> Result<Option<String>> {
        let show = format!("SHOW SNAPSHOT ON `{repository}` WHERE SNAPSHOT = \"{label}\"");
        let rows = self.query(&show).await?;
        let whole = rows.iter().find(|row| row.get("Status") == "OK");
        Ok(whole.and_then(|row| row.get("Timestamp").lines().last().map(str::to_owned)))
    }

    /// A snapshot's contents as JSON; empty if the snapshot no longer exists.
    pub(super) async fn details(&mut self, repository: &str, label: &str, timestamp: &str) -> Result<String> {
        let show =
            format!("SHOW SNAPSHOT ON `{repository}` WHERE SNAPSHOT = \"{label}\" AND TIMESTAMP = \"{timestamp}\"");
        Ok(self.query(&show).await?.first().map(|row| row.get("Details").to_owned()).unwrap_or_default())
    }

    pub(super) async fn job_status(&mut self, show: &str) -> Result<JobStatus> {
        let state = self.query(show).await?.last().map(|row| row.get("State").to_owned());
        Ok(match state.as_deref() {
            None => JobStatus::NotFound,
            Some("FINISHED") => JobStatus::Finished,
            Some("CANCELLED") => JobStatus::Cancelled,
            Some(_) => JobStatus::Running,
        })
    }

    pub(super) async fn columns(&mut self, database: &str, table: &str) -> Result<Columns> {
        let rows = self.query(&format!("SHOW COLUMNS FROM `{database}`.`{table}`")).await?;
        Ok(rows.iter().map(|row| (row.get("Field").to_owned(), row.get("Type").to_owned())).collect())
    }
}

/// Map a non-transient error, taken to mean that the table was dropped, to an empty result.
pub(super) fn default_if_dropped<T: Default>(answer: Result<T>) -> Result<T> {
    match answer {
        Err(error) if !error.kind().is_transient() => Ok(T::default()),
        answer => answer,
    }
}

/// Turns a `Denied` error into `Invalid`, so that missing privileges are reported like other failed plan checks.
pub(super) fn denied_to_invalid(error: Error) -> Error {
    match error.kind() {
        ErrorKind::Denied => Error::invalid(error.message()),
        _ => error,
    }
}

pub(super) fn random_id() -> String {
    format!("{:016x}", RandomState::new().hash_one(()))
}
