//! A live migration through S3 and through HDFS, with writers running and the leaders of both clusters killed. Also
//! migrations after a failure: back to the old source, and from a source that has lost a backend.

use super::pair::{FIRST_ROWS, Pair, TIMEOUT, definition, is_writable, job_reaches, load, wait_for_exit};
use anyhow::{Context, ensure};
use coffer_test_servers::Hdfs;
use coffer_tests::data::csv;
use coffer_tests::node::Node;
use coffer_tests::s3::S3;
use coffer_tests::{Cluster, Outcome, eventually};
use std::cell::Cell;
use std::path::PathBuf;
use std::time::Duration;

const ROWS_PER_LOAD: u64 = 5;
const WRITERS: u64 = 2;
/// A writer's delay after each load, which leaves CPU time for the jobs on a busy machine.
const WRITE_DELAY: Duration = Duration::from_millis(800);

/// Clients that send each load to either cluster until one acknowledges it or reports its label as loaded.
struct Writers<'a> {
    frontends: [&'a Node; 2],
    started: Cell<u64>,
    acknowledged: Cell<u64>,
    stop: Cell<bool>,
}

impl Writers<'_> {
    async fn write(&self) -> Outcome {
        while !self.stop.get() {
            let number = self.started.replace(self.started.get() + 1);
            eventually("a load is acknowledged", TIMEOUT, || async {
                let on_source = self.send(0, number).await;
                if on_source.is_ok() {
                    on_source
                } else {
                    self.send(1, number).await.with_context(|| format!("{on_source:?}"))
                }
            })
            .await?;
            self.acknowledged.set(self.acknowledged.get() + 1);
            tokio::time::sleep(WRITE_DELAY).await;
        }
        Ok(())
    }

    async fn send(&self, side: usize, number: u64) -> Outcome {
        let rows = csv(number, FIRST_ROWS + number * ROWS_PER_LOAD, ROWS_PER_LOAD);
        let request = load(self.frontends[side], &format!("load_{number}"));
        let answer = request.send(rows).await?;
        let is_committed = answer["Status"] == "Success" || answer["Status"] == "Publish Timeout";
        ensure!(is_committed || answer["ExistingJobStatus"] == "FINISHED", "{answer}");
        Ok(())
    }

    async fn went_on(&self) -> Outcome {
        let wanted = self.acknowledged.get() + 2 * WRITERS;
        eventually("loads go on", TIMEOUT, || async {
            ensure!(self.acknowledged.get() >= wanted, "{} loads", self.acknowledged.get());
            Ok(())
        })
        .await
    }
}

/// Kills a cluster's leader while a job is paused by the file `hold`, then unpauses the job and restarts the node.
async fn kill_leader(cluster: &Cluster, hold: PathBuf) -> Outcome {
    let leader = cluster.leader().await?;
    leader.kill();
    std::fs::remove_file(hold)?;
    leader.start()?;
    cluster.until_alive().await
}

/// The latest jobs and the open loads of both sides, for the message of a failure.
async fn open_work(pair: &Pair) -> String {
    let open_loads = "SHOW TRANSACTION FROM shop WHERE status != \"VISIBLE\" AND status != \"ABORTED\"";
    let mut text = String::new();
    for (side, cluster) in [("source", &pair.source), ("target", &pair.target)] {
        for show in ["SHOW BACKUP FROM shop", "SHOW RESTORE FROM shop", open_loads] {
            let last = cluster.sql().table(show).await.map(|mut rows| rows.pop());
            text.push_str(&format!("{side}: {show}: {last:?}\n"));
        }
    }
    text
}

async fn migrate(create_repository: &str) -> Outcome {
    let pair = Pair::start(Some(create_repository), 3).await?;
    let frontends = [pair.source.node("fe-2"), pair.target.node("fe-2")];
    let writers = Writers { frontends, started: Cell::new(0), acknowledged: Cell::new(0), stop: Cell::new(false) };
    let operate = async {
        let follower = pair.follow(&[])?;
        pair.next_pass().await?;
        writers.went_on().await?;
        let backup = pair.hold("source", "UPLOADING")?;
        job_reaches(&pair.source, "BACKUP", "UPLOADING").await?;
        let restore = pair.hold("target", "DOWNLOADING")?;
        // The `--follow` process keeps running: it must yield to the cutover, and exit when the cutover ends.
        let cutover = pair.spawn(&["--cutover", "--max-pause", "180s"])?;
        eventually("the cutover takes over", TIMEOUT, || async {
            ensure!(definition(&pair.target).await?.contains("\"cutover "), "the follower owns the standby");
            Ok(())
        })
        .await?;
        kill_leader(&pair.source, backup).await?;
        job_reaches(&pair.target, "RESTORE", "DOWNLOADING").await?;
        kill_leader(&pair.target, restore).await?;
        wait_for_exit(cutover, 0).await.context("the cutover")?;
        wait_for_exit(follower, 0).await.context("the follower")?;
        writers.went_on().await?;
        writers.stop.set(true);
        Ok(())
    };
    if let Err(error) = tokio::try_join!(operate, futures::future::try_join_all((0..WRITERS).map(|_| writers.write())))
    {
        return Err(error.context(open_work(&pair).await));
    }
    let loads = writers.acknowledged.get();
    // Resend every load, as if all acknowledgements had been lost.
    for number in 0..loads {
        writers.send(1, number).await?;
    }
    let rows = FIRST_ROWS + loads * ROWS_PER_LOAD;
    let found = pair.target.sql().table("SELECT count(*), count(DISTINCT id), max(id) + 1 FROM shop.sales").await?;
    assert_eq!(found, [[rows; 3].map(|count| count.to_string())]);
    assert!(!is_writable(&pair.source).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_acknowledged_row_arrives_once_through_s3() -> Outcome {
    let Some(s3) = S3::of("standby::failover::every_acknowledged_row_arrives_once_through_s3") else { return Ok(()) };
    migrate(&s3.create_repository("BROKER local_broker", &s3.place(&s3.bucket, "-standby"))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_acknowledged_row_arrives_once_through_hdfs() -> Outcome {
    let test = "standby::failover::every_acknowledged_row_arrives_once_through_hdfs";
    let Some(hdfs) = Hdfs::shared(test)? else { return Ok(()) };
    hdfs.folder("/standby")?;
    let create = format!(
        "CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"hdfs://{}/standby/r\" PROPERTIES \
         (\"username\" = \"alice\", \"dfs.replication\" = \"1\")",
        hdfs.fact("nn1")
    );
    migrate(&create).await
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_database_held_before_it_became_a_standby_can_be_recovered() -> Outcome {
    let pair = Pair::local().await?;
    let mut target = pair.target.sql();
    for statement in [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.sales (k INT) DISTRIBUTED BY HASH(k) BUCKETS 1",
        "INSERT INTO shop.sales VALUES (7)",
        "ALTER DATABASE shop SET PROPERTIES ('standby' = 'true')",
    ] {
        target.run(statement).await?;
    }
    let first = pair.follow(&["--superseded-exit-code", "6"])?;
    pair.next_pass().await?;
    assert_eq!(target.query("SHOW CATALOG RECYCLE BIN").await?.len(), 1, "later passes add nothing");
    let second = pair.follow(&[])?;
    wait_for_exit(first, 6).await?;
    pair.run(&["--cutover"], 0).await?;
    wait_for_exit(second, 0).await?;
    target.run("RECOVER TABLE shop.sales AS old_sales").await?;
    assert_eq!(target.table("SELECT k FROM shop.old_sales").await?, [["7"]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_copy_is_not_equal_while_a_committed_load_waits_for_a_backend() -> Outcome {
    let pair = Pair::local().await?;
    let source = pair.source.frontend();
    load(source, "late").header("two_phase_commit", "true").must_succeed(csv(1, FIRST_ROWS, 10)).await?;
    pair.source.node("be-2").kill();
    let headers = [("label", "late"), ("txn_operation", "commit")];
    let (_, answer) = coffer_tests::http::end_load(source, "shop/_stream_load_2pc", "root", &headers).await?;
    let said = pair.run(&[], 3).await.with_context(|| answer.to_string())?;
    assert!(said.contains("a committed load is not visible yet") && !said.contains("ALL EQUAL"), "{said}");
    Ok(())
}
