//! The leader is killed in each state of BACKUP and RESTORE; the next leader must finish the job with the same rows.
//!
//! A file in `job_hold_dir` pauses the job in a state until another frontend is the leader.
//! `tests/simulate --fail-overs` freezes and cuts off the leader in the same states.

use super::faults::{Fault, others, wait_for_new_leader};
use super::proxy::Network;
use super::soak;
use anyhow::Context;
use coffer_tests::cluster::READY_LIMIT;
use coffer_tests::data::{create, csv, fingerprint};
use coffer_tests::http::{StreamLoad, end_load};
use coffer_tests::mysql::Row;
use coffer_tests::{Cluster, Node, Outcome, Sql, eventually};
use std::path::PathBuf;

/// Suffix of a file in `job_hold_dir` that pauses a job after the state's tasks have started.
const BEGUN: &str = ".begun";
const BACKUP: [&str; 6] = ["PENDING", "SNAPSHOTING", "UPLOAD_SNAPSHOT", "UPLOADING", "SAVE_META", "UPLOAD_INFO"];
const RESTORE: [&str; 6] = ["PENDING", "SNAPSHOTING", "DOWNLOAD", "DOWNLOADING", "COMMIT", "COMMITTING"];

struct Fixture {
    cluster: Cluster,
    network: Network,
    hold: PathBuf,
    _hold_dir: tempfile::TempDir,
    before: Vec<String>,
}

impl Fixture {
    async fn new() -> anyhow::Result<Fixture> {
        let hold_dir = tempfile::tempdir()?;
        let network = Network::new(3).await?;
        let hold = format!("job_hold_dir = \"{}\"", hold_dir.path().display());
        let builder = Cluster::builder().frontends(3).backends(2).brokers(1).config("fe", &hold);
        let cluster = network.start(builder).await?;
        let mut sql = cluster.sql();
        sql.run("CREATE DATABASE d").await?;
        sql.run(&create("d.t", 2, 2)).await?;
        StreamLoad::new(cluster.frontend(), "d", "t").must_succeed(csv(3, 0, 500)).await?;
        let location = cluster.location("r");
        sql.run(&format!("CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"{location}\"")).await?;
        let before = fingerprint(&mut sql, "d.t").await?;
        Ok(Fixture { cluster, network, hold: hold_dir.path().to_owned(), _hold_dir: hold_dir, before })
    }

    /// Submits a job, kills the leader while the job is paused, and waits for it to end under the next leader.
    /// `hold` says where the job pauses: a state, or `<state>.begun`.
    async fn lose_leader(&self, hold: &str, submit: &str, show: &str) -> Outcome {
        let begun = std::time::Instant::now();
        let (held, state) = (self.hold.join(hold), hold.trim_end_matches(BEGUN));
        std::fs::write(&held, "")?;
        let leader = self.cluster.leader().await?;
        let mut sql = others(&self.cluster, leader);
        sql.run(submit).await?;
        let job = in_state(&mut sql, show, state).await?;
        Fault::Kill.inject(leader, &self.network)?;
        wait_for_new_leader(&self.cluster, leader).await?;
        let mut sql = others(&self.cluster, leader);
        let now = in_state(&mut sql, show, state).await?;
        assert_eq!(now.get("JobId"), job.get("JobId"), "{hold}");
        std::fs::remove_file(&held)?;
        let end = sql.job_finished(show).await?;
        for same in ["JobId", "CreateTime"] {
            assert_eq!(end.get(same), job.get(same), "{hold}: {end:?}");
        }
        Fault::Kill.undo(&self.cluster, leader, &self.network).await?;
        // The old leader's return does not change the job.
        let after = self.cluster.sql().query(show).await?.pop();
        assert_eq!(after.map(|row| row.get("State").to_owned()).as_deref(), Some("FINISHED"));
        said(&format!("{hold}: {} ms", begun.elapsed().as_millis()));
        Ok(())
    }

    async fn backup(&self, state: &str) -> Outcome {
        let label = format!("b_{state}").replace('.', "_").to_lowercase();
        let submit = format!("BACKUP SNAPSHOT d.{label} TO r ON (t)");
        self.lose_leader(state, &submit, "SHOW BACKUP FROM d").await?;
        let timestamp = self.cluster.sql().timestamp("r", &label).await?;
        let restore = format!(
            "RESTORE SNAPSHOT d.{label} FROM r ON (t AS {label}) PROPERTIES ('force_download' = 'true', \"backup_timestamp\" = \"{timestamp}\")"
        );
        self.cluster.sql().run(&restore).await?;
        self.cluster.sql().job_finished("SHOW RESTORE FROM d").await?;
        self.compare(&label).await
    }

    async fn restore(&self, state: &str) -> Outcome {
        let table = format!("r_{state}").replace('.', "_").to_lowercase();
        let mut sql = self.cluster.sql();
        if sql.query("SHOW SNAPSHOT ON r WHERE SNAPSHOT = \"base\"").await?.is_empty() {
            sql.run("BACKUP SNAPSHOT d.base TO r ON (t)").await?;
            sql.job_finished("SHOW BACKUP FROM d").await?;
        }
        let timestamp = sql.timestamp("r", "base").await?;
        let submit = format!(
            "RESTORE SNAPSHOT d.base FROM r ON (t AS {table}) PROPERTIES ('force_download' = 'true', \"backup_timestamp\" = \"{timestamp}\")"
        );
        self.lose_leader(state, &submit, "SHOW RESTORE FROM d").await?;
        self.compare(&table).await
    }

    async fn compare(&self, table: &str) -> Outcome {
        let mut sql = self.cluster.sql();
        assert_eq!(fingerprint(&mut sql, &format!("d.{table}")).await?, self.before, "{table}");
        sql.run(&format!("DROP TABLE d.{table}")).await
    }
}

#[allow(clippy::print_stdout, reason = "what a test shows that is run with --nocapture")]
fn said(line: &str) {
    println!("{line}");
}

async fn in_state(sql: &mut Sql, show: &str, state: &str) -> anyhow::Result<Row> {
    let shared = tokio::sync::Mutex::new(sql);
    eventually(&format!("the job is {state}"), READY_LIMIT, || async {
        let row = shared.lock().await.query(show).await?.pop();
        let row = row.ok_or_else(|| anyhow::anyhow!("no job"))?;
        anyhow::ensure!(row.get("State") == state, "{row:?}");
        Ok(row)
    })
    .await
}

async fn run(backups: &[&str], restores: &[&str]) -> Outcome {
    let stage = Fixture::new().await?;
    for state in backups {
        stage.backup(state).await?;
    }
    for state in restores {
        stage.restore(state).await?;
    }
    Ok(())
}

/// Pause points at which the job's tasks have already started when the leader is lost.
const BUSY_BACKUP: [&str; 4] = ["SNAPSHOTING.begun", "UPLOADING.begun", "SAVE_META.begun", "UPLOAD_INFO.begun"];
const BUSY_RESTORE: [&str; 3] = ["SNAPSHOTING.begun", "DOWNLOADING.begun", "COMMIT.begun"];

#[tokio::test(flavor = "multi_thread")]
async fn jobs_continue_when_the_leader_is_killed() -> Outcome {
    run(&BACKUP, &RESTORE).await?;
    if soak() { run(&BUSY_BACKUP, &BUSY_RESTORE).await } else { Ok(()) }
}

/// Whether all files that a restore downloaded have been moved into place.
fn activated(cluster: &Cluster) -> anyhow::Result<bool> {
    let left = cluster.of("be-").map(|node| files_of(&node.data.join("restore"), ".parquet"));
    Ok(left.collect::<anyhow::Result<Vec<_>>>()?.concat().is_empty())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_waits_for_earlier_loads_into_what_it_replaces_also_under_the_next_leader() -> Outcome {
    let stage = Fixture::new().await?;
    let (cluster, show) = (&stage.cluster, "SHOW RESTORE FROM d");
    let mut sql = cluster.sql();
    sql.run("BACKUP SNAPSHOT d.s TO r ON (t)").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    let timestamp = sql.timestamp("r", "s").await?;
    sql.run("ADMIN SET FRONTEND CONFIG (\"publish_timeout_ms\" = \"100\")").await?;
    // Commit a load whose staged files are made inaccessible, so that no backend can publish it.
    let load = StreamLoad::new(cluster.frontend(), "d", "t").header("two_phase_commit", "true");
    let id = load.must_succeed(csv(4, 500, 100)).await?["TxnId"].to_string();
    let staged =
        |node: &Node| (node.data.join("staging").join(&id), cluster.dir().join(format!("aside-{}", node.name)));
    for (here, aside) in cluster.of("be-").map(staged) {
        std::fs::rename(here, aside)?;
    }
    let commit = [("txn_id", id.as_str()), ("txn_operation", "commit")];
    let (_, answer) = end_load(cluster.frontend(), "d/_stream_load_2pc", "root", &commit).await?;
    anyhow::ensure!(answer["status"] == "Success", "{answer}");

    let leader = cluster.leader().await?;
    sql.run(&format!("RESTORE SNAPSHOT d.s FROM r ON (t) PROPERTIES (\"backup_timestamp\" = \"{timestamp}\")")).await?;
    in_state(&mut sql, show, "COMMIT").await?;
    Fault::Kill.inject(leader, &stage.network)?;
    wait_for_new_leader(cluster, leader).await?;
    let mut sql = others(cluster, leader);
    eventually("all but the loads is ready", READY_LIMIT, || async {
        anyhow::ensure!(activated(cluster)?, "files wait to be moved into place");
        Ok(())
    })
    .await?;
    // The restore waits for the load, and adds a warning if the wait times out.
    let row = sql.query(show).await?.pop().context("a restore")?;
    assert!(row.get("State") == "COMMIT" || row.get("Warnings").contains("with a load"), "{row:?}");
    assert_eq!(sql.scalar("SELECT count(*) FROM d.t").await?, "500");

    for (here, aside) in cluster.of("be-").map(staged) {
        std::fs::rename(aside, here)?;
    }
    sql.job_finished(show).await?;
    assert_eq!(fingerprint(&mut sql, "d.t").await?, stage.before);
    for partition in ["p01", "p02", "p03"] {
        sql.run(&format!("ALTER TABLE d.t DROP PARTITION {partition} FORCE")).await?;
        sql.run(&format!("RECOVER PARTITION {partition} FROM d.t")).await?;
    }
    eventually("what was replaced is there with the load", READY_LIMIT, || async {
        let rows = others(cluster, leader).scalar("SELECT count(*) FROM d.t").await?;
        anyhow::ensure!(rows == "600", "{rows} rows");
        Ok(())
    })
    .await?;
    Fault::Kill.undo(cluster, leader, &stage.network).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_leader_writes_nothing_when_it_resumes() -> Outcome {
    let stage = Fixture::new().await?;
    let held = stage.hold.join("UPLOAD_INFO");
    std::fs::write(&held, "")?;
    let leader = stage.cluster.leader().await?;
    let (show, mut sql) = ("SHOW BACKUP FROM d", others(&stage.cluster, leader));
    sql.run("BACKUP SNAPSHOT d.late TO r ON (t)").await?;
    in_state(&mut sql, show, "UPLOAD_INFO").await?;
    // Freeze the leader just before the write that would commit the backup.
    leader.pause()?;
    wait_for_new_leader(&stage.cluster, leader).await?;
    let mut sql = others(&stage.cluster, leader);
    sql.run("CANCEL BACKUP FROM d").await?;
    let end = sql.job_end(show).await?;
    assert_eq!(end.get("State"), "CANCELLED", "{end:?}");
    let repository = stage.cluster.repos().join("r");
    eventually("nothing of the backup is left", READY_LIMIT, || async {
        let left = files_of(&repository, "__ss_late")?;
        anyhow::ensure!(left.is_empty(), "{left:?}");
        Ok(())
    })
    .await?;
    std::fs::remove_file(&held)?;
    leader.resume()?;
    stage.cluster.until_alive().await?;
    // Once the old leader is a follower, any stale write that it made would be visible in the repository.
    eventually("it follows", READY_LIMIT, || async {
        let rows = Sql::new(&leader.mysql).query(show).await?;
        anyhow::ensure!(rows.last().is_some_and(|row| row.get("State") == "CANCELLED"), "{rows:?}");
        Ok(())
    })
    .await?;
    assert_eq!(files_of(&repository, "__ss_late")?, Vec::<PathBuf>::new());
    stage.cluster.sql().run("BACKUP SNAPSHOT d.late TO r ON (t)").await?;
    stage.cluster.sql().job_finished(show).await.map(|_| ())
}

/// Files below a directory whose path contains `words`.
fn files_of(dir: &std::path::Path, words: &str) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    let mut open = vec![dir.to_owned()];
    while let Some(dir) = open.pop() {
        for entry in std::fs::read_dir(dir)? {
            let path = entry?.path();
            match path.is_dir() {
                true => open.push(path),
                false if path.to_string_lossy().contains(words) => found.push(path),
                false => {}
            }
        }
    }
    Ok(found)
}
