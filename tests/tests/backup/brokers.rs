//! Broker groups: a broker is killed, stopped or frozen during a request, and rate limits change during a transfer,
//! with and without a broker.

use anyhow::Context;
use coffer_tests::data::{create, csv, fingerprint};
use coffer_tests::http::{StreamLoad, get};
use coffer_tests::mysql::Row;
use coffer_tests::{Cluster, Node, Outcome, Sql, eventually};
use std::time::{Duration, Instant};

const LIMIT: Duration = Duration::from_secs(60);
/// CREATE REPOSITORY must return within this time, even if a broker or the storage does not respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// Enough rows for files several times as large as the largest RPC message.
const ROWS: u64 = 60_000;

/// Start two brokers and one backend, with a table of a few MB in one tablet and repository `r`.
async fn loaded() -> anyhow::Result<(Cluster, Sql, Vec<String>)> {
    let cluster = Cluster::builder().backends(1).brokers(2).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(&create("d.t", 1, 1)).await?;
    StreamLoad::new(cluster.frontend(), "d", "t").must_succeed(csv(5, 0, ROWS)).await?;
    let location = cluster.location("r");
    sql.run(&format!("CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"{location}\"")).await?;
    let before = fingerprint(&mut sql, "d.t").await?;
    Ok((cluster, sql, before))
}

fn limit(value: &str) -> String {
    format!("ALTER REPOSITORY r SET PROPERTIES (\"max_bytes_per_second\" = \"{value}\")")
}

fn restore(timestamp: &str) -> String {
    format!(
        "RESTORE SNAPSHOT d.s FROM r ON (t AS u) PROPERTIES ('force_download' = 'true', \"backup_timestamp\" = \"{timestamp}\")"
    )
}

/// The value of the broker metric whose line starts with `line`; 0 if it is absent.
async fn metric(node: &Node, line: &str) -> anyhow::Result<u64> {
    let (_, page) = get(node, "/metrics").await?;
    Ok(page.lines().find_map(|found| found.strip_prefix(line)?.trim().parse().ok()).unwrap_or(0))
}

/// Wait until a broker has a request of type `operation` in flight, and return that broker.
async fn wait_for_busy_broker<'a>(cluster: &'a Cluster, operation: &str) -> anyhow::Result<&'a Node> {
    let line = format!("coffer_broker_requests_in_flight{{operation=\"{operation}\"}} ");
    eventually(&format!("a broker is busy with a {operation}"), LIMIT, || async {
        for node in cluster.of("broker-") {
            if metric(node, &line).await? > 0 {
                return Ok(node);
            }
        }
        anyhow::bail!("none is")
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_continues_when_its_broker_is_killed() -> Outcome {
    let (cluster, mut sql, before) = loaded().await?;
    // Throttle the upload, so that the kill happens mid-transfer.
    sql.run(&limit("64K")).await?;
    sql.run("BACKUP SNAPSHOT d.s TO r ON (t)").await?;
    let victim = wait_for_busy_broker(&cluster, "write").await?.name.clone();
    cluster.node(&victim).kill();
    assert_ne!(sql.query("SHOW BACKUP FROM d").await?[0].get("State"), "FINISHED");
    sql.run(&limit("0")).await?;
    let row = sql.job_finished("SHOW BACKUP FROM d").await?;
    assert_eq!(row.get("Status"), "[OK]");
    let timestamp = sql.timestamp("r", "s").await?;
    let before_start = sql.query("SHOW BROKER").await?;
    let before_start = before_start.iter().map(|row| row.get("LastUpdateTime")).max().context("brokers")?;
    cluster.node(&victim).start()?;
    eventually("SHOW BROKER tells when it started again", LIMIT, || async {
        let rows = cluster.sql().query("SHOW BROKER").await?;
        let started = |row: &Row| cluster.node(&victim).grpc.ends_with(row.get("Port")) && row.get("Alive") == "true";
        let row = rows.into_iter().find(started).context("it is dead")?;
        anyhow::ensure!(row.get("LastStartTime") >= before_start && row.get("ErrMsg").is_empty(), "{row:?}");
        Ok(())
    })
    .await?;

    sql.run("DROP TABLE d.t").await?;
    sql.run(&limit("64K")).await?;
    sql.run(&format!(
        "RESTORE SNAPSHOT d.s FROM r PROPERTIES ('force_download' = 'true', \"backup_timestamp\" = \"{timestamp}\")"
    ))
    .await?;
    let victim = wait_for_busy_broker(&cluster, "read").await?.name.clone();
    eventually("a file that is half there shows", LIMIT, || async {
        let row = cluster.sql().query("SHOW RESTORE FROM d").await?.pop().context("a job")?;
        let (done, total): (u64, u64) = (row.get("BytesDone").parse()?, row.get("BytesTotal").parse()?);
        anyhow::ensure!(done > 0 && done < total && row.get("State") == "DOWNLOADING", "{row:?}");
        anyhow::ensure!(row.get("Progress").contains(": 0/") && row.get("Rate").ends_with("B/s"), "{row:?}");
        Ok(())
    })
    .await?;
    cluster.node(&victim).kill();
    assert_ne!(sql.query("SHOW RESTORE FROM d").await?[0].get("State"), "FINISHED");
    let rows = eventually("SHOW BROKER knows which one is dead", LIMIT, || async {
        let rows = cluster.sql().query("SHOW BROKER").await?;
        anyhow::ensure!(rows.iter().filter(|row| row.get("Alive") == "false").count() == 1, "{rows:?}");
        Ok(rows)
    });
    let rows = rows.await?;
    let dead = rows.iter().find(|row| row.get("Alive") == "false").context("one is dead")?;
    assert!(cluster.node(&victim).grpc.ends_with(dead.get("Port")) && !dead.get("ErrMsg").is_empty(), "{dead:?}");
    sql.run(&limit("0")).await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!(fingerprint(&mut sql, "d.t").await?, before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_broker_finishes_its_running_transfers() -> Outcome {
    let (cluster, mut sql, before) = loaded().await?;
    // Slow the upload with the broker's own limit, because a stopping broker no longer receives repository limits.
    sql.run("ADMIN SET BROKER CONFIG (\"max_upload_bytes_per_second\" = \"524288\")").await?;
    sql.run("BACKUP SNAPSHOT d.s TO r ON (t)").await?;
    let stopping = wait_for_busy_broker(&cluster, "write").await?;
    let (stopped, job) = tokio::join!(stopping.stop(), sql.job_finished("SHOW BACKUP FROM d"));
    assert!(stopped?.success());
    let log = std::fs::read_to_string(&stopping.log)?;
    assert!(!log.contains("aborting the requests that are still running"), "{}", stopping.log_tail());
    let bytes: u64 = job?.get("BytesDone").parse()?;
    let other = cluster.of("broker-").find(|node| node.name != stopping.name).context("another broker")?;
    let through_other = metric(other, "coffer_broker_received_bytes_total ").await?;
    assert!(through_other < bytes, "{through_other} of {bytes} bytes: they were sent again");
    let timestamp = sql.timestamp("r", "s").await?;
    sql.run(&restore(&timestamp)).await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!(fingerprint(&mut sql, "d.u").await?, before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[allow(clippy::print_stdout, reason = "the figures are for people")]
async fn a_statement_fails_over_from_a_frozen_broker() -> Outcome {
    let cluster = Cluster::builder().backends(0).brokers(2).start().await?;
    let mut sql = cluster.sql();
    let create = format!("CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"{}\"", cluster.location("r"));
    for frozen in cluster.of("broker-") {
        frozen.pause()?;
        // Run the statement immediately, before the frontend notices the frozen broker.
        let begun = Instant::now();
        sql.run(&create).await?;
        println!("{} stands still: {:.1} s", frozen.name, begun.elapsed().as_secs_f32());
        assert!(begun.elapsed() < RESPONSE_TIMEOUT, "{:?}", begun.elapsed());
        sql.run("DROP REPOSITORY r").await?;
        frozen.resume()?;
        cluster.until_alive().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_broker_has_its_own_download_limit() -> Outcome {
    let (cluster, mut sql, before) = loaded().await?;
    sql.run("BACKUP SNAPSHOT d.s TO r ON (t)").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    let timestamp = sql.timestamp("r", "s").await?;
    let limit = |node: &Node, value: &str| {
        let set = format!("SET (\"max_download_bytes_per_second\" = \"{value}\")");
        format!("ALTER SYSTEM MODIFY BROKER local_broker \"{}\" {set}", node.grpc)
    };
    // At this limit the download would take minutes.
    for (node, limits) in cluster.of("broker-").zip([["8192", "0"], ["8192", "8192"]]) {
        sql.run(&limit(node, "8K")).await?;
        let rows = sql.query("SHOW BROKER").await?;
        let shown: Vec<&str> = rows.iter().map(|row| row.get("MaxDownloadBytesPerSecond")).collect();
        assert_eq!(shown, limits);
    }
    sql.run(&restore(&timestamp)).await?;
    eventually("the job downloads", LIMIT, || async {
        let row = cluster.sql().query("SHOW RESTORE FROM d").await?.pop().context("a job")?;
        anyhow::ensure!(row.get("State") == "DOWNLOADING", "{row:?}");
        Ok(())
    })
    .await?;
    wait_for_busy_broker(&cluster, "read").await?;
    for node in cluster.of("broker-") {
        sql.run(&limit(node, "0")).await?;
    }
    sql.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!(fingerprint(&mut sql, "d.u").await?, before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[allow(clippy::print_stdout, reason = "the figures are for people")]
async fn limits_hold_and_can_be_changed_for_a_running_job() -> Outcome {
    let (cluster, mut sql, _) = loaded().await?;
    for wrong in [
        "ALTER REPOSITORY r PROPERTIES (\"max_bytes_per_second\" = \"fast\")",
        "ALTER REPOSITORY r PROPERTIES (\"nonsense\" = \"1\")",
    ] {
        sql.error(wrong).await?;
    }
    let backup = async |sql: &mut Sql, label: &str| -> anyhow::Result<(f64, f64)> {
        let begun = Instant::now();
        sql.run(&format!("BACKUP SNAPSHOT d.{label} TO r ON (t)")).await?;
        let row = sql.job_finished("SHOW BACKUP FROM d").await?;
        Ok((row.get("BytesDone").parse()?, begun.elapsed().as_secs_f64()))
    };
    // The single upload stream uses one of the two brokers, which gets nearly the whole rate limit. `credit` allows for
    // the last message, which is sent before the rate limiter waits for it.
    sql.run(&limit("1M")).await?;
    let (bytes, took) = backup(&mut sql, "slow").await?;
    println!("{bytes} bytes at 1 MiB/s for both brokers took {took:.2} s");
    assert!(bytes > 2_000_000.0, "{bytes} bytes are too few to tell");
    let credit = 1_048_576.0;
    assert!(took > (bytes - credit) / 1_048_576.0 * 0.9, "{bytes} bytes took {took} s: the limit was not kept");

    sql.run(&limit("0")).await?;
    sql.run("ALTER SYSTEM MODIFY BROKER local_broker SET (\"max_upload_bytes_per_second\" = \"16K\")").await?;
    let rows = sql.query("SHOW BROKER").await?;
    let limits: Vec<&str> = rows.iter().map(|row| row.get("MaxUploadBytesPerSecond")).collect();
    assert_eq!(limits, ["16384", "16384"]);
    sql.run("BACKUP SNAPSHOT d.stuck TO r ON (t)").await?;
    eventually("the job uploads", LIMIT, || async {
        let mut sql = cluster.sql();
        let row = sql.query("SHOW BACKUP FROM d").await?.pop().context("a job")?;
        anyhow::ensure!(row.get("State") == "UPLOADING", "{row:?}");
        Ok(())
    })
    .await?;
    wait_for_busy_broker(&cluster, "write").await?;
    sql.run("ALTER SYSTEM MODIFY BROKER local_broker SET (\"max_upload_bytes_per_second\" = \"0\")").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    let known = sql.query("SHOW CREATE REPOSITORY FOR r").await?;
    assert!(known[0].get("CreateStmt").contains("\"max_upload_bytes_per_second\" = \"0\""), "{known:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[allow(clippy::print_stdout, reason = "the figures are for people")]
async fn without_a_broker_a_limit_holds_for_all_backends_and_can_be_changed_for_a_running_job() -> Outcome {
    let cluster = Cluster::builder().backends(2).brokers(0).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(&create("d.t", 4, 1)).await?;
    StreamLoad::new(cluster.frontend(), "d", "t").must_succeed(csv(5, 0, 3 * ROWS)).await?;
    let location = cluster.location("r");
    sql.run(&format!("CREATE REPOSITORY r WITH LOCAL ON LOCATION \"{location}\"")).await?;

    // At this limit the upload would take minutes. Test the low limit first, because bytes that an earlier job sent
    // beyond its limit would delay this job for a long time.
    sql.run(&limit("16K")).await?;
    sql.run("BACKUP SNAPSHOT d.stuck TO r ON (t)").await?;
    eventually("the limit holds up the job", LIMIT, || async {
        let row = cluster.sql().query("SHOW BACKUP FROM d").await?.pop().context("a job")?;
        anyhow::ensure!(row.get("TaskErrMsg").contains("no data was transferred"), "{row:?}");
        Ok(())
    })
    .await?;
    sql.run(&limit("0")).await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;

    sql.run(&limit("2M")).await?;
    let begun = Instant::now();
    sql.run("BACKUP SNAPSHOT d.slow TO r ON (t)").await?;
    let bytes: f64 = sql.job_finished("SHOW BACKUP FROM d").await?.get("BytesDone").parse()?;
    let took = begun.elapsed().as_secs_f64();
    println!("{bytes} bytes at 2 MiB/s for both backends took {took:.2} s");
    // Subtract 1 MiB per backend: its last message is sent before the rate limiter waits for it.
    let paid = bytes / 1_048_576.0 - 2.0;
    assert!(paid > 2.0, "{bytes} bytes are too few to tell");
    assert!(took > paid / 2.0 * 0.9, "{bytes} bytes took {took} s: the limit was not kept");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_broker_port_is_reported_with_the_correct_one() -> Outcome {
    let cluster = Cluster::builder().backends(0).brokers(1).start().await?;
    let mut sql = cluster.sql();
    // Register a frontend's gRPC port and a broker's HTTP port as brokers.
    let wrong = [&cluster.frontend().grpc, &cluster.node("broker-1").http];
    sql.run(&format!("ALTER SYSTEM ADD BROKER wrong \"{}\", \"{}\"", wrong[0], wrong[1])).await?;
    eventually("SHOW BROKER says which port to give", LIMIT, || async {
        let rows = cluster.sql().query("SHOW BROKER").await?;
        let said: Vec<&str> =
            rows.iter().filter(|row| row.get("Name") == "wrong").map(|row| row.get("ErrMsg")).collect();
        let told = said.iter().filter(|said| said.contains("give the port of its option listen"));
        anyhow::ensure!(told.count() == 2, "{said:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_lacks_the_mount_is_skipped() -> Outcome {
    let cluster = Cluster::builder().backends(2).brokers(2).config("broker", "allow_null = true").start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(&create("d.t", 2, 1)).await?;
    StreamLoad::new(cluster.frontend(), "d", "t").must_succeed(csv(5, 0, 600)).await?;
    // The repository exists only in one broker's memory; the other finds the location empty.
    sql.run("CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION 'memory://r'").await?;
    sql.run("BACKUP SNAPSHOT d.s TO r").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    let timestamp = sql.timestamp("r", "s").await?;
    sql.run(&restore(&timestamp)).await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!(fingerprint(&mut sql, "d.u").await?, fingerprint(&mut sql, "d.t").await?);
    Ok(())
}
