//! Two clusters that share a repository, and the runs of `cofferctl migrate` between them.

use anyhow::{Context, ensure};
use coffer_tests::data::{create, csv};
use coffer_tests::http::StreamLoad;
use coffer_tests::node::{Node, program};
use coffer_tests::{Cluster, Outcome, eventually};
use serde_json::Value;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::{Child, Command};

/// Timeout for one step, allowing for a busy machine.
pub(super) const TIMEOUT: Duration = Duration::from_secs(90);
/// Timeout for one `cofferctl migrate` process. A cutover runs up to eleven backups and restores, and a cleanup.
const RUN_TIMEOUT: Duration = Duration::from_secs(480);
/// The default `--dir`.
const TOOL_DIR: &str = "coffer-migrate-shop";
/// The MySQL error for a write to a read-only or standby database.
pub(super) const READ_ONLY: u16 = 1290;
/// Rows of `shop.sales` at the start, with ids from 0.
pub(super) const FIRST_ROWS: u64 = 3_000;

pub(super) struct Pair {
    pub(super) source: Cluster,
    pub(super) target: Cluster,
    dir: tempfile::TempDir,
}

impl Pair {
    pub(super) async fn local() -> anyhow::Result<Pair> {
        Pair::start(None, 1).await
    }

    /// Starts both clusters. The source gets `shop.sales`, and the target attaches repository `r` READ ONLY.
    pub(super) async fn start(create_repository: Option<&str>, frontends: usize) -> anyhow::Result<Pair> {
        let dir = tempfile::tempdir()?;
        let place = dir.path().join("place");
        std::fs::create_dir(&place)?;
        let start = async |side: &str| {
            let holds = dir.path().join(side);
            std::fs::create_dir(&holds)?;
            let builder =
                Cluster::builder().frontends(frontends).backends(2).config("fe", &format!("job_hold_dir = {holds:?}"));
            builder
                .timeout_ms("COFFER_PURGE_AFTER_MS", 100)
                .config("broker", &format!("local_roots = [{place:?}]"))
                .start()
                .await
        };
        let (source, target) = tokio::try_join!(start("source"), start("target"))?;
        let local =
            format!("CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"file://{}/r\"", place.display());
        let create_repository = create_repository.unwrap_or(&local);
        let mut sql = source.sql();
        sql.run(create_repository).await?;
        target.sql().run(&create_repository.replacen("CREATE", "CREATE READ ONLY", 1)).await?;
        sql.run("CREATE DATABASE shop PROPERTIES (\"team\" = \"a \\\"b\\\"\")").await?;
        sql.run(&create("shop.sales", 2, 2)).await?;
        load(source.frontend(), "first").must_succeed(csv(5, 0, FIRST_ROWS)).await?;
        Ok(Pair { source, target, dir })
    }

    /// Swaps source and target, and removes the files of the runs so far. The names for `hold` stay as they were.
    pub(super) fn reverse(&mut self) -> Outcome {
        std::mem::swap(&mut self.source, &mut self.target);
        Ok(std::fs::remove_dir_all(self.dir.path().join(TOOL_DIR))?)
    }

    /// A location that the brokers of both clusters may use.
    pub(super) fn location(&self, name: &str) -> String {
        format!("file://{}/place/{name}", self.dir.path().display())
    }

    fn command(&self, options: &[&str]) -> anyhow::Result<Command> {
        let mut command = Command::new(program("cofferctl")?);
        let [from, to] =
            [&self.source, &self.target].map(|cluster| format!("mysql://root@{}", cluster.frontend().mysql));
        command
            .args(["migrate", "--from", &from, "--to", &to, "--repository", "r"])
            .args(if options.contains(&"--all-databases") { ["--dir", TOOL_DIR] } else { ["--database", "shop"] })
            .args(options);
        command.current_dir(self.dir.path()).kill_on_drop(true);
        Ok(command)
    }

    /// Runs the tool to its end, and checks its exit code.
    pub(super) async fn run(&self, options: &[&str], code: i32) -> anyhow::Result<String> {
        wait_for_exit(self.spawn(options)?, code).await
    }

    /// Promotes `shop` without naming the source, and so without waiting for it.
    pub(super) async fn promote(&self, options: &[&str]) -> anyhow::Result<String> {
        let mut command = Command::new(program("cofferctl")?);
        command
            .args(["migrate", "--to", &self.target.frontend().mysql, "--database", "shop", "--promote"])
            .args(options);
        command.current_dir(self.dir.path()).kill_on_drop(true).stdout(Stdio::piped()).stderr(Stdio::piped());
        wait_for_exit(command.spawn()?, 0).await
    }

    pub(super) fn spawn(&self, options: &[&str]) -> anyhow::Result<Child> {
        Ok(self.command(options)?.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?)
    }

    /// Starts `--follow` with standard output discarded, because it would fill a pipe.
    pub(super) fn follow(&self, options: &[&str]) -> anyhow::Result<Child> {
        let mut command = self.command(&[&["--follow", "--interval", "300ms"], options].concat())?;
        Ok(command.stdout(Stdio::null()).spawn()?)
    }

    /// A JSON file in the tool's directory.
    pub(super) fn file(&self, name: &str) -> anyhow::Result<Value> {
        let path = self.dir.path().join(TOOL_DIR).join(name);
        Ok(serde_json::from_slice(&std::fs::read(&path).with_context(|| name.to_owned())?)?)
    }

    /// Waits until `--follow` completes a backup and restore that started after this call, and returns `status.json`.
    pub(super) async fn next_pass(&self) -> anyhow::Result<Value> {
        let wanted = self.file("status.json").ok().and_then(|status| status["passes"].as_u64()).unwrap_or(0) + 2;
        eventually("a pass ends", TIMEOUT, || async {
            let status = self.file("status.json")?;
            ensure!(status["state"] == "passed" && status["passes"].as_u64() >= Some(wanted), "{status}");
            Ok(status)
        })
        .await
    }

    /// Creates and returns a file that pauses the jobs of `side` (`source` or `target`) in `state` until it is removed.
    pub(super) fn hold(&self, side: &str, state: &str) -> anyhow::Result<PathBuf> {
        let path = self.dir.path().join(side).join(state);
        std::fs::write(&path, "")?;
        Ok(path)
    }
}

/// Waits for the tool to exit with `code`, and returns its output. On a timeout, kills it and fails with its output.
pub(super) async fn wait_for_exit(mut child: Child, code: i32) -> anyhow::Result<String> {
    let (stderr, stdout) = (read_all(child.stderr.take()), read_all(child.stdout.take()));
    let exit = async {
        let status = tokio::time::timeout(RUN_TIMEOUT, child.wait()).await;
        if status.is_err() {
            child.kill().await?;
        }
        anyhow::Ok(status)
    };
    let (status, stderr, stdout) = tokio::try_join!(exit, stderr, stdout)?;
    let said = format!("{stderr}{stdout}");
    let status = status.with_context(|| format!("cofferctl still ran after {RUN_TIMEOUT:?}: {said}"))??;
    ensure!(status.code() == Some(code), "{status} instead of {code}: {said}");
    Ok(said)
}

async fn read_all(pipe: Option<impl AsyncRead + Unpin>) -> anyhow::Result<String> {
    let mut text = String::new();
    if let Some(mut pipe) = pipe {
        pipe.read_to_string(&mut text).await?;
    }
    Ok(text)
}

pub(super) fn load(frontend: &Node, label: &str) -> StreamLoad {
    StreamLoad::new(frontend, "shop", "sales").header("label", label)
}

pub(super) async fn definition(cluster: &Cluster) -> anyhow::Result<String> {
    Ok(cluster.sql().query("SHOW CREATE DATABASE shop").await?.remove(0).get("Create Database").to_owned())
}

pub(super) async fn is_writable(cluster: &Cluster) -> anyhow::Result<bool> {
    let mut sql = cluster.sql();
    let statement = "ALTER TABLE shop.sales MODIFY COMMENT \"probe\"";
    if sql.run(statement).await.is_ok() {
        return Ok(true);
    }
    let error = sql.error(statement).await?;
    ensure!(error.code == READ_ONLY, "{error}");
    Ok(false)
}

/// Waits until the newest BACKUP or RESTORE is in a state.
pub(super) async fn job_reaches(cluster: &Cluster, kind: &str, state: &str) -> Outcome {
    eventually(&format!("a {kind} reaches {state}"), TIMEOUT, || async {
        let job = cluster.sql().query(&format!("SHOW {kind} FROM shop")).await?.pop().context("no job")?;
        ensure!(job.get("State") == state, "{}", job.get("State"));
        Ok(())
    })
    .await
}

pub(super) fn attach(kind: &str, name: &str, location: &str) -> String {
    format!("CREATE {kind} REPOSITORY {name} WITH BROKER local_broker ON LOCATION '{location}'")
}

/// Waits until every schedule has a backup and nothing left to do.
pub(super) async fn wait_for_schedules(cluster: &Cluster) -> Outcome {
    eventually("the schedules are idle", TIMEOUT, || async {
        for row in cluster.sql().query("SHOW BACKUP SCHEDULES").await? {
            let is_archived = ["0", "NULL"].contains(&row.get("ArchiveLag"));
            ensure!(row.get("Activity") == "IDLE" && row.get("LastSnapshot") != "NULL" && is_archived, "{row:?}");
        }
        Ok(())
    })
    .await
}
