//! The benchmark environment: the cluster, the storage and the competing tools (peers). Times jobs and tool runs.

use super::report::Report;
use super::tree::Tree;
use crate::cli::BackupBenchArgs;
use crate::common::{self, reset_peak_memory, settle};
use crate::cpu::Cpu;
use crate::store::peers::{Direction, Peer};
use coffer_ctl::cluster::state::{Home, Role, State};
use coffer_ctl::sql::Session;
use coffer_ctl::tour::load::Loader;
use coffer_ctl::{client, screen, tour};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use coffer_store::{PutOptions, Store, from_bytes};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(super) const DATABASE: &str = "bench";
const REPOSITORY: &str = "bench_repo";

pub(super) struct Stage<'a> {
    pub(super) args: &'a BackupBenchArgs,
    pub(super) home: &'a Home,
    pub(super) state: &'a State,
    pub(super) session: Session,
    pub(super) loader: Loader,
    /// The store at `--location`, used to create and delete the folders of competing tools.
    pub(super) root: Arc<dyn Store>,
    /// The name of this run's folder under `--location`.
    pub(super) run: String,
    pub(super) peers: Vec<Peer>,
    pub(super) report: Report,
}

/// The time of a competing tool's run.
#[derive(Debug, Clone, Copy)]
pub(super) struct PeerTime {
    /// Until the tool exited.
    pub(super) unsynced: Duration,
    /// Until its files were durable.
    pub(super) synced: Duration,
}

impl Stage<'_> {
    /// The directories with the tablets of all backends.
    pub(super) fn data(&self) -> Vec<PathBuf> {
        self.state.of_role(Role::Backend).map(|node| self.home.data(&node.name).join("data")).collect()
    }

    /// A directory for this run's files, which is removed with the cluster.
    pub(super) fn dir(&self, name: &str) -> PathBuf {
        self.home.repos().join("files").join(name)
    }

    /// Creates the database and the repository.
    pub(super) async fn prepare(&mut self, properties: &[(String, String)]) -> Result<()> {
        let args = self.args;
        let location = format!("{}/{}/repository", args.storage.location.trim_end_matches('/'), self.run);
        let way = match (args.direct, args.storage.location.split("://").next()) {
            (false, _) => format!("BROKER {}", self.state.broker_name),
            (true, Some("s3")) => "S3".to_owned(),
            (true, Some("hdfs")) => "HDFS".to_owned(),
            (true, _) => "LOCAL".to_owned(),
        };
        let tail = coffer_ctl::sql::properties_clause(properties);
        self.session.query(&format!("CREATE DATABASE {DATABASE}")).await?;
        let create = format!("CREATE REPOSITORY {REPOSITORY} WITH {way} ON LOCATION \"{location}\"{tail}");
        self.session.query(&create).await.map(|_| ())
    }

    /// Backs up a table under `label`. Returns the time from the statement to the end of the job.
    pub(super) async fn backup(&mut self, label: &str, table: &str, tree: &Tree) -> Result<Duration> {
        let statement = format!("BACKUP SNAPSHOT {DATABASE}.{label} TO {REPOSITORY} ON ({table})");
        let show = client::show_backup(DATABASE, label);
        self.transfer(&format!("BACKUP {label}"), &statement, &show, tree).await
    }

    /// Times a backup until every file is hard-linked, then cancels it.
    pub(super) async fn snapshot(&mut self, label: &str, table: &str) -> Result<Duration> {
        let statement = format!("BACKUP SNAPSHOT {DATABASE}.{label} TO {REPOSITORY} ON ({table})");
        let show = client::show_backup(DATABASE, label);
        let linked = ["UPLOAD_SNAPSHOT", "UPLOADING", "SAVE_META", "UPLOAD_INFO", "FINISHED"];
        settle().await?;
        let took = self.job(&statement, &show, &linked).await?;
        // Ignore an error, because the job may already have finished.
        let _ = self.session.query(&format!("CANCEL BACKUP FROM {DATABASE}")).await;
        Ok(took)
    }

    pub(super) async fn restore(&mut self, label: &str, table: &str, alias: &str, tree: &Tree) -> Result<Duration> {
        let show = format!("SHOW SNAPSHOT ON {REPOSITORY} WHERE SNAPSHOT = \"{label}\"");
        let rows = self.session.query(&show).await?;
        let timestamp = rows.first().map(|row| row.get("Timestamp").to_owned()).unwrap_or_default();
        let statement = format!(
            "RESTORE SNAPSHOT {DATABASE}.{label} FROM {REPOSITORY} ON ({table} AS {alias}) \
             PROPERTIES (\"backup_timestamp\" = \"{timestamp}\", \"replication_num\" = \"1\", \
             \"force_download\" = \"true\")"
        );
        let show = client::show_restore(DATABASE, label);
        self.transfer(&format!("RESTORE {label}"), &statement, &show, tree).await
    }

    /// Fails unless two tables have the same row count and the same checksums in these columns.
    pub(super) async fn compare(&mut self, table: &str, other: &str, columns: &[&str]) -> Result<()> {
        let sums: Vec<String> = columns.iter().map(|name| format!("checksum({name})")).collect();
        let select = |table: &str| format!("SELECT count(*), {} FROM {DATABASE}.{table}", sums.join(", "));
        let one = self.session.query(&select(table)).await?;
        let two = self.session.query(&select(other)).await?;
        let cells = |rows: &[coffer_ctl::sql::Row]| rows.iter().map(|row| row.cells().to_vec()).collect::<Vec<_>>();
        if cells(&one) == cells(&two) {
            return Ok(());
        }
        Err(Error::corrupt(format!("{other} is not {table}: {two:?} and {one:?}")))
    }

    /// Drops a table with FORCE, so that its later removal does not disturb other measurements.
    pub(super) async fn drop_table(&mut self, table: &str) -> Result<()> {
        self.session.query(&format!("DROP TABLE {DATABASE}.{table} FORCE")).await.map(|_| ())
    }

    pub(super) async fn drop_snapshot(&mut self, label: &str) -> Result<()> {
        self.session.query(&format!("DROP SNAPSHOT {label} ON {REPOSITORY}")).await.map(|_| ())
    }

    async fn job(&mut self, statement: &str, show: &str, ends: &[&str]) -> Result<Duration> {
        let limit = Duration::from_secs(self.args.limit);
        let begun = Instant::now();
        tour::print_and_run(&mut self.session, statement).await?;
        common::wait_for_job(&mut self.session, show, ends, limit).await?;
        Ok(begun.elapsed())
    }

    /// Runs a job that transfers `tree`, prints its duration and CPU use, and records peak memory.
    async fn transfer(&mut self, what: &str, statement: &str, show: &str, tree: &Tree) -> Result<Duration> {
        settle().await?;
        reset_peak_memory(self.state)?;
        let cpu = Cpu::now(self.state);
        let took = self.job(statement, show, &["FINISHED"]).await?;
        self.print_row(what, took, &cpu, tree);
        for node in &self.state.processes {
            let peak = node.process.map_or(0, |process| process.memory("VmHWM"));
            self.report.memory(&node.name, what, peak, tree.files);
        }
        Ok(took)
    }

    fn print_row(&self, what: &str, took: Duration, before: &Cpu, tree: &Tree) {
        let cpu = Cpu::now(self.state).per_gib_since(before, tree.bytes);
        screen::line(&format!("{what:<16} {:>7.2} s  {cpu}", took.as_secs_f64()));
    }

    pub(super) async fn peer_up(&self, peer: &Peer, tree: &Tree, folder: &str, streams: usize) -> Result<Duration> {
        let folder = self.folder(folder);
        // Create the parent folder, because not every tool does.
        self.root.put(&format!("{}/peers/begun", self.run), from_bytes("x"), PutOptions::default()).await?;
        peer.prepare(&folder).await?;
        Ok(self.timed(peer, Direction::Up, tree, peer.call(Direction::Up, &tree.dir, &folder, streams)).await?.synced)
    }

    /// Times a competing tool's download of `tree`, checks the result and removes both copies. A tool that exceeds
    /// `--peer-limit` is stopped, and that limit is returned as a lower bound of its time.
    pub(super) async fn peer_down(&self, peer: &Peer, tree: &Tree, folder: &str, streams: usize) -> Result<PeerTime> {
        let folder = self.folder(folder);
        let target = self.dir("down");
        std::fs::create_dir_all(&target).context(|| format!("create {}", target.display()))?;
        let took =
            self.timed(peer, Direction::Down, tree, peer.call(Direction::Down, &target, &folder, streams)).await?;
        if took.unsynced < self.peer_limit() && !tree.is_in(&target)? {
            return Err(Error::corrupt(format!("{}: what came back is not what went up", peer.name)));
        }
        fsx::remove(&target)?;
        self.root.delete(&folder, true).await?;
        Ok(took)
    }

    fn folder(&self, folder: &str) -> String {
        format!("{}/peers/{folder}", self.run)
    }

    async fn timed(
        &self,
        peer: &Peer,
        way: Direction,
        tree: &Tree,
        call: impl Future<Output = Result<()>>,
    ) -> Result<PeerTime> {
        settle().await?;
        let said = if way == Direction::Up { "up" } else { "down" };
        let limit = self.peer_limit();
        let (cpu, begun) = (Cpu::now(self.state), Instant::now());
        match tokio::time::timeout(limit, call).await {
            Ok(called) => {
                let unsynced = called.map(|()| begun.elapsed().min(limit))?;
                if way == Direction::Down {
                    // One sync of the file system, as in RESTORE, is cheaper than one per file.
                    common::run("sync", &["-f".as_ref(), &self.dir("down")]).await?;
                }
                let synced = begun.elapsed().min(limit);
                self.print_row(&format!("{}, {said}", peer.name), synced, &cpu, tree);
                Ok(PeerTime { unsynced, synced })
            }
            Err(_) if way == Direction::Down => {
                screen::stderr_line(&format!("{}, {said}: stopped after {} s", peer.name, limit.as_secs()));
                Ok(PeerTime { unsynced: limit, synced: limit })
            }
            // An incomplete upload is an error, because it cannot be downloaded afterwards.
            Err(_) => Err(Error::timeout(format!("{}: not within {} s (--peer-limit)", peer.name, limit.as_secs()))),
        }
    }

    pub(super) fn peer_limit(&self) -> Duration {
        Duration::from_secs(self.args.peer_limit)
    }
}
