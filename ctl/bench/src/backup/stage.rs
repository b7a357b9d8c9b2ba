//! The benchmark environment: the cluster, the storage and the competing tools (peers). Times jobs and tool runs.

use super::report::Report;
use super::tree::Tree;
use crate::cli::BackupBenchArgs;
use crate::common::{self, reset_peak_memory, settle};
use crate::files::Amount;
use crate::store::peers::Peer;
use crate::store::transfers::{Streams, Transfers};
use crate::timing::Timing;
use coffer_ctl::cluster::state::{Home, Role, State};
use coffer_ctl::sql::Session;
use coffer_ctl::tour::load::Loader;
use coffer_ctl::{client, screen, tour};
use coffer_stdx::{Error, Result};
use coffer_store::Store;
use std::path::{Path, PathBuf};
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
    /// The store at `--location`, used to create, list and delete the folders of competing tools.
    pub(super) root: Arc<dyn Store>,
    /// The name of this run's folder under `--location`.
    pub(super) run: String,
    pub(super) peers: Vec<Peer>,
    pub(super) report: Report,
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
    pub(super) async fn backup(&mut self, label: &str, table: &str, tree: &Tree) -> Result<Timing> {
        let statement =
            format!("BACKUP SNAPSHOT {DATABASE}.{label} TO {REPOSITORY} ON ({table}) PROPERTIES (\"wait\" = \"true\")");
        let show = client::show_backup(DATABASE, label);
        self.transfers(tree).cache_source()?;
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

    pub(super) async fn restore(&mut self, label: &str, table: &str, alias: &str, tree: &Tree) -> Result<Timing> {
        let show = format!("SHOW SNAPSHOT ON {REPOSITORY} WHERE SNAPSHOT = \"{label}\"");
        let rows = self.session.query(&show).await?;
        let timestamp = rows.first().map(|row| row.get("Timestamp").to_owned()).unwrap_or_default();
        let statement = format!(
            "RESTORE SNAPSHOT {DATABASE}.{label} FROM {REPOSITORY} ON ({table} AS {alias}) \
             PROPERTIES (\"backup_timestamp\" = \"{timestamp}\", \"replication_num\" = \"1\", \
             \"force_download\" = \"true\", \"wait\" = \"true\")"
        );
        let show = client::show_restore(DATABASE, label);
        self.transfers(tree).evict_stored().await?;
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
    async fn transfer(&mut self, what: &str, statement: &str, show: &str, tree: &Tree) -> Result<Timing> {
        let state = self.state;
        reset_peak_memory(state)?;
        let (_, timing) = Timing::of(&state.processes, None, self.job(statement, show, &["FINISHED"])).await?;
        print_row(what, &timing, tree);
        for node in &state.processes {
            let peak = node.process.map_or(0, |process| process.memory("VmHWM"));
            self.report.memory(&node.name, what, peak);
        }
        Ok(timing)
    }

    /// Links the current files of `table` into this run's directory `name`.
    pub(super) async fn link(&mut self, table: &str, name: &str) -> Result<Tree> {
        let (data, dir) = (self.data(), self.dir(name));
        Tree::link(&mut self.session, &format!("{DATABASE}.{table}"), &data, &dir).await
    }

    /// Finds a competing tool's fastest numbers of parallel transfers.
    pub(super) async fn warm_up(&self, peer: &Peer, tree: &Tree, offered: &[usize]) -> Result<Streams> {
        self.transfers(tree).warm_up(peer, &format!("{}/peers", self.run), offered).await
    }

    pub(super) async fn peer_up(&self, peer: &Peer, tree: &Tree, folder: &str, streams: &Streams) -> Result<Timing> {
        let timing = self.transfers(tree).upload(peer, &self.folder(folder), streams.up.count).await?;
        print_row(&format!("{}, up", peer.name), &timing, tree);
        Ok(timing)
    }

    /// Times a competing tool's download of `tree`, and removes both copies.
    pub(super) async fn peer_down(&self, peer: &Peer, tree: &Tree, folder: &str, streams: &Streams) -> Result<Timing> {
        let (transfers, folder) = (self.transfers(tree), self.folder(folder));
        let timing = transfers.download(peer, &folder, streams.down.count).await?;
        print_row(&format!("{}, down", peer.name), &timing, tree);
        transfers.remove(&folder).await?;
        Ok(timing)
    }

    fn folder(&self, folder: &str) -> String {
        format!("{}/peers/{folder}", self.run)
    }

    fn transfers<'a>(&'a self, tree: &'a Tree) -> Transfers<'a> {
        let local = self.args.storage.location.strip_prefix("file://").map(|dir| Path::new(dir).join(&self.run));
        Transfers {
            store: &*self.root,
            source: &tree.dir,
            amount: Amount { files: tree.files, bytes: tree.bytes },
            stored: self.args.server_dir.clone().or(local),
            target: self.dir("down"),
            cluster: &self.state.processes,
            limit: Duration::from_secs(self.args.peer_limit),
        }
    }
}

fn print_row(what: &str, timing: &Timing, tree: &Tree) {
    screen::line(&format!("{what:<16} {:>7.2} s  {}", timing.synced.as_secs_f64(), timing.cpu.shown(tree.bytes)));
}
