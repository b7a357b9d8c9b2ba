//! `cofferctl migrate` between two real clusters while the source is being loaded: through a directory with an interruption,
//! through S3 and through HDFS.

use anyhow::Context;
use coffer_test_servers::Hdfs;
use coffer_tests::data::{create, csv, fingerprint};
use coffer_tests::http::StreamLoad;
use coffer_tests::node::program;
use coffer_tests::s3::S3;
use coffer_tests::{Cluster, Outcome, eventually};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::process::Command;

/// Timeout for one step, allowing for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The name of both clusters' `job_hold_dir`. A file in it named after a job state pauses jobs in that state.
const HOLDS: &str = "holds";

/// Two clusters and the migration's state directory.
struct Migration {
    source: Cluster,
    target: Cluster,
    dir: tempfile::TempDir,
}

impl Migration {
    /// Set up a migration through a directory that the brokers of both clusters can access.
    async fn through(place: &Path) -> anyhow::Result<Migration> {
        let location = format!("file://{}", place.join("r").display());
        let create = format!("CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"{location}\"");
        Migration::new(&create, Some(place)).await
    }

    /// Start both clusters with the repository, and create two tables and a view on the source.
    async fn new(create_repository: &str, local_root: Option<&Path>) -> anyhow::Result<Migration> {
        let dir = tempfile::tempdir()?;
        let holds = dir.path().join(HOLDS);
        std::fs::create_dir(&holds)?;
        let builder = || {
            let builder = Cluster::builder().backends(2).brokers(1).config("fe", &format!("job_hold_dir = {holds:?}"));
            match local_root {
                Some(root) => builder.config("broker", &format!("local_roots = [{root:?}]")),
                None => builder,
            }
        };
        let (source, target) = tokio::try_join!(builder().start(), builder().start())?;
        let mut sql = source.sql();
        sql.run("CREATE DATABASE shop PROPERTIES (\"replication_num\" = \"2\")").await?;
        for table in ["sales", "stock"] {
            // Make the table colocated: the restore removes that property and reports a warning.
            let properties = format!("\"colocate_with\" = \"{table}\", \"replication_num\"");
            sql.run(&create(&format!("shop.{table}"), 2, 2).replace("\"replication_num\"", &properties)).await?;
            StreamLoad::new(source.frontend(), "shop", table).must_succeed(csv(5, 0, 3_000)).await?;
        }
        sql.run("CREATE VIEW shop.sold AS SELECT day, count(*) AS n FROM shop.sales GROUP BY day").await?;
        for cluster in [&source, &target] {
            let mut root = cluster.sql();
            root.run(create_repository).await?;
            root.run("CREATE USER mover IDENTIFIED BY 'sesam'").await?;
            root.run("GRANT ADMIN_PRIV ON *.* TO mover").await?;
            root.run("CREATE USER reader IDENTIFIED BY 'sesam'").await?;
            root.run("GRANT SELECT_PRIV ON *.* TO reader").await?;
        }
        Ok(Migration { source, target, dir })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join("m").join(name)
    }

    fn command(&self, more: &[&str]) -> anyhow::Result<Command> {
        self.command_in(Path::new("m"), "mover", &[&["--label", "nightly-1"], more].concat())
    }

    fn command_in(&self, dir: &Path, user: &str, more: &[&str]) -> anyhow::Result<Command> {
        let mut command = Command::new(program("cofferctl")?);
        let url = |cluster: &Cluster| format!("mysql://{user}@{}", cluster.frontend().mysql);
        command.args(["migrate", "--from", &url(&self.source), "--to", &url(&self.target)]);
        command.args(["--repository", "r", "--database", "shop", "--dir"]).arg(dir).args(more);
        command.env("COFFER_FROM_PASSWORD", "sesam").env("COFFER_TO_PASSWORD", "sesam");
        command.current_dir(self.dir.path()).kill_on_drop(true);
        Ok(command)
    }

    async fn run(&self, more: &[&str]) -> anyhow::Result<Output> {
        Ok(self.command(more)?.output().await?)
    }

    fn report(&self) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&std::fs::read_to_string(self.path("report.json"))?)?)
    }
}

/// Loads into one partition of one table until it is stopped.
struct Loader {
    stop: Arc<AtomicBool>,
    loads: Arc<AtomicU64>,
    task: tokio::task::JoinHandle<Outcome>,
}

impl Loader {
    fn start(cluster: &Cluster) -> Loader {
        let load = StreamLoad::new(cluster.frontend(), "shop", "sales");
        let (stop, loads) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let (stopped, counted) = (Arc::clone(&stop), Arc::clone(&loads));
        let task = tokio::spawn(async move {
            while !stopped.load(Ordering::Relaxed) {
                let id = 1_000_000 + counted.load(Ordering::Relaxed);
                load.must_succeed(format!("{id}|2024-03-05|\\N|1|1|1|1|1|1|c|n\n")).await?;
                counted.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        });
        Loader { stop, loads, task }
    }

    /// Wait until `more` further loads have succeeded.
    async fn wait_for_loads(&self, more: u64) -> Outcome {
        let wanted = self.loads.load(Ordering::Relaxed) + more;
        eventually("loads go on", TIMEOUT, || async {
            let loads = self.loads.load(Ordering::Relaxed);
            anyhow::ensure!(loads >= wanted, "{loads} of {wanted}");
            Ok(())
        })
        .await
    }

    async fn end(self) -> Outcome {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await?
    }
}

fn said(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Migrate while the source is being loaded, then compare again during the loads and after they have stopped.
async fn migrate(moving: &Migration) -> Outcome {
    let loader = Loader::start(&moving.source);
    loader.wait_for_loads(1).await?;
    let output = moving.run(&[]).await?;
    // Exit code 3 means that a load committed after the snapshot. Either way, nothing compared may differ.
    assert!(matches!(output.status.code(), Some(0 | 3)), "{:?} {}", output.status, said(&output));
    loader.wait_for_loads(1).await?;
    let output = moving.run(&[]).await?;
    loader.end().await?;
    let shown = said(&output);
    assert_eq!(output.status.code(), Some(3), "{shown}");
    assert!(shown.contains("sales.p03: loaded after the snapshot, version"), "{shown}");

    let report = moving.report()?;
    assert_eq!(report["result"], "equal_but_source_went_on", "{report}");
    let later = report["later"].as_array().context("later")?;
    assert_eq!(later.len(), 1, "{later:?}");
    assert_eq!((&later[0]["table"], &later[0]["partition"]), (&"sales".into(), &"p03".into()));
    assert!(later[0]["snapshot_version"].as_u64() < later[0]["source_version"].as_u64(), "{later:?}");
    assert!(later[0]["rows"].is_u64() && later[0]["rows"] == later[0]["snapshot_rows"], "{later:?}");
    let partitions = report["partitions"].as_array().context("partitions")?;
    assert_eq!(partitions.iter().filter(|one| one["outcome"] == "equal").count(), 6, "{partitions:?}");
    assert!(partitions.iter().any(|one| one["table"] == "sold" && one["outcome"] == "equal"), "{partitions:?}");
    let warned = report["restore"]["warnings"].as_str().context("warnings")?;
    assert!(warned.contains("colocate_with") && shown.contains(warned), "{report} {shown}");
    assert!(!warned.contains("keeps its properties"), "{warned}");
    assert_eq!(std::fs::read_to_string(moving.path("report.txt"))?, String::from_utf8(output.stdout)?);

    let (mut source, mut target) = (moving.source.sql(), moving.target.sql());
    assert_eq!(
        target.scalar("SELECT sum(n) FROM shop.sold").await?,
        target.scalar("SELECT count(*) FROM shop.sales").await?
    );
    assert_eq!(fingerprint(&mut source, "shop.stock").await?, fingerprint(&mut target, "shop.stock").await?);
    let rows = target.scalar("SELECT count(*) FROM shop.sales").await?.parse::<u64>()?;
    let stock = target.scalar("SELECT count(*) FROM shop.stock").await?.parse::<u64>()?;
    assert_eq!(report["rows"].as_u64(), Some(rows + stock));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_migration_resumes() -> Outcome {
    let place = tempfile::tempdir()?;
    let moving = Migration::through(place.path()).await?;

    let dry = moving.run(&["--dry-run"]).await?;
    assert!(dry.status.success() && said(&dry).contains("2 tables, 6 partitions, 1 views"), "{}", said(&dry));
    for (property, code, result) in [("replication_num=2", 0, "possible"), ("replication_num=3", 2, "refused")] {
        let dry = moving.run(&["--dry-run", "--output", "json", "--restore-property", property]).await?;
        let plan: Value = serde_json::from_slice(&dry.stdout).with_context(|| said(&dry))?;
        assert!(dry.status.code() == Some(code) && plan["result"] == result, "{}", said(&dry));
    }
    assert!(!moving.path("state.json").exists() && moving.target.sql().query("SHOW BACKUP FROM shop").await.is_err());

    // Kill the tool as soon as it has written its state file.
    let mut killed = moving.command(&[])?.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    eventually("a migration begins", TIMEOUT, || async {
        anyhow::ensure!(moving.path("state.json").exists(), "no state yet");
        Ok(())
    })
    .await?;
    killed.kill().await?;
    migrate(&moving).await?;
    let jobs = moving.target.sql().query("SHOW RESTORE FROM shop").await?;
    assert_eq!(jobs.len(), 1, "{jobs:?}");
    for file in ["state.json", "report.json", "report.txt"] {
        assert!(!std::fs::read_to_string(moving.path(file))?.contains("sesam"), "{file}");
    }

    // An account without all required privileges is rejected before any change.
    let output = moving.command_in(Path::new("other"), "reader", &["--tables", "stock"])?.output().await?;
    assert!(output.status.code() == Some(2) && said(&output).contains("needs ADMIN"), "{}", said(&output));
    // Existing tables at the target are not overwritten.
    let output = moving.command_in(Path::new("other"), "mover", &["--tables", "stock"])?.output().await?;
    assert!(
        output.status.code() == Some(2) && said(&output).contains("in the way at the target: stock"),
        "{}",
        said(&output)
    );
    let output = moving.run(&["--tables", "stock"]).await?;
    assert!(output.status.code() == Some(2) && said(&output).contains("another migration"), "{}", said(&output));

    // Objects created after the plan are not migrated, and the report lists them.
    let mut source = moving.source.sql();
    source.run(&create("shop.later", 2, 2)).await?;
    source.run("CREATE VIEW shop.seen_later AS SELECT id FROM shop.later").await?;
    let output = moving.run(&[]).await?;
    for later in ["later.p03: added after the snapshot", "seen_later.(view): added after the snapshot"] {
        assert!(output.status.code() == Some(3) && said(&output).contains(later), "{}", said(&output));
    }

    // A table that was modified or dropped at the target makes the comparison fail.
    let mut target = moving.target.sql();
    target.run("TRUNCATE TABLE shop.stock PARTITION (p01)").await?;
    let output = moving.run(&["--output", "json"]).await?;
    assert_eq!(output.status.code(), Some(1), "{}", said(&output));
    assert_eq!(moving.report()?["result"], "target_changed");
    target.run("DROP TABLE shop.stock").await?;
    let output = moving.run(&[]).await?;
    assert!(output.status.code() == Some(1) && said(&output).contains("MISSING"), "{}", said(&output));

    // Migrate one table again, as the report advises.
    let output = moving.command_in(Path::new("other"), "mover", &["--tables", "stock"])?.output().await?;
    assert!(output.status.success() && said(&output).contains("ALL EQUAL"), "{}", said(&output));
    Ok(())
}

/// Jobs continue if the tool dies. The next run waits for the job, or finds that it has finished.
#[tokio::test(flavor = "multi_thread")]
async fn a_migration_killed_during_its_jobs_resumes_them() -> Outcome {
    let place = tempfile::tempdir()?;
    let moving = Migration::through(place.path()).await?;
    let told = moving.dir.path().join("told");
    // Properties may change until the restore is accepted.
    let first = ["--restore-property", "replication_num=1"];
    for (job, state, more) in [("backup", "UPLOADING", &first[..]), ("restore", "DOWNLOADING", &[])] {
        let hold = moving.dir.path().join(HOLDS).join(state);
        std::fs::write(&hold, "")?;
        let mut killed = moving.command(more)?.stdout(Stdio::null()).stderr(std::fs::File::create(&told)?).spawn()?;
        eventually("the migration tells how far its job is", TIMEOUT, || async {
            let text = std::fs::read_to_string(&told)?;
            let line = text.lines().find(|line| line.starts_with(&format!("{job}: {state}, ")));
            // The progress line shows bytes done and total bytes.
            anyhow::ensure!(line.is_some_and(|line| line.contains("B of ")), "{text}");
            Ok(())
        })
        .await?;
        killed.kill().await?;
        std::fs::remove_file(hold)?;
    }
    let interrupted = std::fs::read(moving.path("state.json"))?;
    let output = moving.run(&first).await?;
    assert!(output.status.code() == Some(2) && said(&output).contains("has accepted restore"), "{}", said(&output));
    let output = moving.run(&[]).await?;
    assert!(output.status.success() && said(&output).contains("ALL EQUAL"), "{}", said(&output));
    for (cluster, show) in [(&moving.source, "SHOW BACKUP FROM shop"), (&moving.target, "SHOW RESTORE FROM shop")] {
        let jobs = cluster.sql().query(show).await?;
        assert!(jobs.len() == 1 && jobs[0].get("State") == "FINISHED", "{jobs:?}");
    }
    let report = moving.report()?;
    for job in ["backup", "restore"] {
        assert!(report[job]["bytes"].as_u64() > Some(0), "{report}");
    }
    // Simulate a crash before the end of the restore was recorded.
    std::fs::write(moving.path("state.json"), interrupted)?;
    changes_are_attributed_to_the_right_side(&moving).await?;
    assert_eq!(moving.report()?["restore"], report["restore"]);
    Ok(())
}

async fn changes_are_attributed_to_the_right_side(moving: &Migration) -> Outcome {
    let (mut source, mut target) = (moving.source.sql(), moving.target.sql());
    let insert = |month: u8| format!("INSERT INTO shop.sales (id, day) VALUES (1, '2024-0{month}-05')");
    source.run("ALTER TABLE shop.stock ADD COLUMN z INT").await?;
    source.run("ALTER TABLE shop.stock DROP COLUMN note").await?;
    source.run("TRUNCATE TABLE shop.sales PARTITION (p01)").await?;
    source.run(&insert(1)).await?;
    target.run(&insert(2)).await?;
    source.run(&insert(3)).await?;
    target.run(&insert(3)).await?;
    let output = moving.run(&[]).await?;
    let shown = said(&output);
    assert_eq!(output.status.code(), Some(1), "{shown}");
    for part in [
        "stock.(columns): altered after the snapshot: z, note",
        "sales.p01: emptied or replaced after the snapshot",
        "sales.p03: loaded after the snapshot, and CHANGED at the target",
        "THE TARGET WAS CHANGED: 4 of 7",
        "the columns that both sides share",
    ] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    assert!(!shown.contains("sales.p02:"), "{shown}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_moves_through_s3() -> Outcome {
    let test = "migrate::a_database_moves_through_s3";
    let Some(s3) = S3::of(test) else { return Ok(()) };
    let create = s3.create_repository("S3", &s3.place(&s3.bucket, "-move"));
    migrate(&Migration::new(&create, None).await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_moves_through_hdfs() -> Outcome {
    let Some(hdfs) = Hdfs::shared("migrate::a_database_moves_through_hdfs")? else { return Ok(()) };
    hdfs.folder("/move")?;
    let create = format!(
        "CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"hdfs://{}/move/r\" PROPERTIES \
         (\"username\" = \"alice\", \"dfs.replication\" = \"1\")",
        hdfs.fact("nn1")
    );
    migrate(&Migration::new(&create, None).await?).await
}
