//! Replicas that missed loads, were lost or were damaged are repaired from the others, and are never read until then.

use anyhow::{Context, ensure};
use coffer_tests::data::{create, csv, fingerprint};
use coffer_tests::http::{StreamLoad, get};
use coffer_tests::node::Node;
use coffer_tests::{Cluster, Outcome, eventually};
use mysql_async::prelude::Queryable;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Timeout for a repair. Replicas are checked every ten seconds, and a repair takes two checks.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(120);

/// Wait until every replica is healthy and at a visible version, and each of the three backends holds `rows` rows.
async fn until_equal(cluster: &Cluster, rows: u64) -> Outcome {
    eventually("all replicas are equal", REPAIR_TIMEOUT, || async {
        let shown = cluster.sql().query("SHOW TABLETS FROM d.t").await?;
        let visible = cluster.sql().query("SHOW PARTITIONS FROM d.t").await?;
        let wanted: Vec<String> = visible.iter().map(|row| row.get("VisibleVersion").to_owned()).collect();
        let mut of_backend: std::collections::BTreeMap<String, u64> = Default::default();
        for row in &shown {
            let (version, state) = (row.get("Version"), row.get("State"));
            ensure!(state == "NORMAL" && wanted.iter().any(|wanted| wanted == version), "{shown:?} {wanted:?}");
            *of_backend.entry(row.get("BackendId").to_owned()).or_default() += row.get("RowCount").parse::<u64>()?;
        }
        ensure!(of_backend.len() == 3 && of_backend.values().all(|found| *found == rows), "{of_backend:?}");
        Ok(())
    })
    .await
}

/// The directories of tablets with rows on a backend.
fn tablets(data: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(data.join("data"))? {
        let path = entry?.path();
        if rows_file(&path).is_ok() {
            found.push(path);
        }
    }
    Ok(found)
}

fn rows_file(tablet: &Path) -> anyhow::Result<PathBuf> {
    let files = std::fs::read_dir(tablet)?.map(|entry| entry.map(|entry| entry.path()));
    let files = files.collect::<Result<Vec<_>, _>>()?;
    files.into_iter().find(|path| path.extension().is_some_and(|end| end == "parquet")).context("no file of rows")
}

fn flip_a_bit(path: &Path) -> anyhow::Result<()> {
    let mut bytes = std::fs::read(path)?;
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    Ok(std::fs::write(path, bytes)?)
}

async fn with_rows() -> anyhow::Result<Cluster> {
    let cluster = Cluster::builder().backends(3).brokers(0).config("be", "scrub_every_s = 2").start().await?;
    cluster.sql().run("CREATE DATABASE d").await?;
    cluster.sql().run(&create("d.t", 2, 3)).await?;
    load(&cluster, "one", 0).await?;
    Ok(cluster)
}

async fn load(cluster: &Cluster, label: &str, from: u64) -> Outcome {
    let load = StreamLoad::new(cluster.frontend(), "d", "t").header("label", label);
    load.must_succeed(csv(from + 1, from, 400)).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_missed_loads_and_lost_a_tablet_is_copied_from_the_others() -> Outcome {
    let cluster = with_rows().await?;
    until_equal(&cluster, 400).await?;
    cluster.node("be-2").kill();
    load(&cluster, "two", 400).await?;
    let lost = tablets(&cluster.node("be-2").data)?;
    ensure!(lost.len() > 1, "more than one tablet with rows: {lost:?}");
    std::fs::remove_dir_all(&lost[0])?;
    let before = fingerprint(&mut cluster.sql(), "d.t").await?;
    cluster.node("be-2").start()?;
    cluster.until_alive().await?;
    until_equal(&cluster, 800).await?;
    // New loads apply on top of the copied replica.
    load(&cluster, "three", 800).await?;
    until_equal(&cluster, 1_200).await?;
    // The repaired backend alone holds all rows, also after a restart.
    cluster.crash("be-2").await?;
    until_equal(&cluster, 1_200).await?;
    let all = fingerprint(&mut cluster.sql(), "d.t").await?;
    assert_eq!((before[0].as_str(), all[0].as_str()), ("800", "1200"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_detected_never_read_and_repaired() -> Outcome {
    let cluster = with_rows().await?;
    until_equal(&cluster, 400).await?;
    let before = fingerprint(&mut cluster.sql(), "d.t").await?;
    let victim = &cluster.node("be-3").data;
    let damaged = tablets(victim)?;
    for tablet in &damaged {
        flip_a_bit(&rows_file(tablet)?)?;
    }
    // Also damage a tablet's meta file. The backend either rewrites it, or detects the damage at its next start.
    flip_a_bit(&tablets(&cluster.node("be-1").data)?[0].join("meta"))?;
    assert_eq!(fingerprint(&mut cluster.sql(), "d.t").await?, before, "the other replicas answer");
    cluster.crash("be-1").await?;
    let trash = || Ok::<usize, anyhow::Error>(std::fs::read_dir(victim.join("trash"))?.count());
    eventually("what was damaged is set aside", REPAIR_TIMEOUT, || async {
        ensure!(trash()? == damaged.len(), "{} of {}", trash()?, damaged.len());
        Ok(())
    })
    .await?;
    until_equal(&cluster, 400).await?;
    assert_eq!(fingerprint(&mut cluster.sql(), "d.t").await?, before);
    let mut sql = cluster.sql();
    sql.run(&format!("ADMIN CLEAN TRASH ON (\"{}\")", cluster.node("be-2").grpc)).await?;
    assert_eq!(trash()?, damaged.len(), "another one was asked");
    sql.run("ADMIN CLEAN TRASH").await?;
    assert_eq!(trash()?, 0);
    let error = sql.error("ADMIN CLEAN TRASH ON (\"nowhere:1\")").await?;
    ensure!(error.message.contains("backend does not exists[nowhere:1]"), "{error:?}");
    Ok(())
}

/// Damage these tablet meta files, and kill the backend when it has rewritten some but not all of them.
fn kill_during_meta_rewrite(backend: &Node, metas: &[(PathBuf, Vec<u8>)]) -> Outcome {
    let until = Instant::now() + REPAIR_TIMEOUT;
    while Instant::now() < until {
        for (path, good) in metas {
            let mut bytes = good.clone();
            bytes[good.len() / 2] ^= 1;
            std::fs::write(path, bytes)?;
        }
        loop {
            let whole = |(path, good): &&(PathBuf, Vec<u8>)| std::fs::read(path).is_ok_and(|found| found == *good);
            match metas.iter().filter(whole).count() {
                0 if Instant::now() < until => std::thread::sleep(Duration::from_millis(1)),
                // All files were rewritten between two polls; damage them again.
                whole if whole == metas.len() => break,
                _ => {
                    backend.kill();
                    return Ok(());
                }
            }
        }
    }
    anyhow::bail!("{} was never seen mending", backend.name)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_may_die_while_it_rewrites_damaged_meta_files() -> Outcome {
    let cluster = Cluster::builder().backends(3).brokers(0).config("be", "scrub_every_s = 1").start().await?;
    cluster.sql().run("CREATE DATABASE d").await?;
    cluster.sql().run(&create("d.t", 30, 3)).await?;
    load(&cluster, "one", 0).await?;
    until_equal(&cluster, 400).await?;
    let before = fingerprint(&mut cluster.sql(), "d.t").await?;
    let victim = cluster.node("be-2");
    for round in 0..3 {
        let mut metas = Vec::new();
        for tablet in tablets(&victim.data)? {
            let path = tablet.join("meta");
            metas.push((path.clone(), std::fs::read(&path)?));
        }
        ensure!(metas.len() > 50, "round {round}: {} tablets have rows", metas.len());
        kill_during_meta_rewrite(victim, &metas)?;
        victim.start()?;
        cluster.until_alive().await?;
        assert_eq!(fingerprint(&mut cluster.sql(), "d.t").await?, before, "round {round}");
        // Tablets whose meta file was not rewritten before the kill are copied from the other replicas.
        until_equal(&cluster, 400).await?;
    }
    for name in ["be-1", "be-3"] {
        cluster.node(name).kill();
    }
    eventually("it answers alone", REPAIR_TIMEOUT, || async {
        let found = fingerprint(&mut cluster.sql(), "d.t").await?;
        ensure!(found == before, "{found:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn loads_that_were_committed_while_backends_died_in_turn_become_visible_together() -> Outcome {
    let cluster = Cluster::builder().backends(3).brokers(0).config("fe", "publish_timeout_ms = 100").start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run("CREATE TABLE d.t (a INT) DISTRIBUTED BY HASH(a) BUCKETS 1 PROPERTIES (\"replication_num\" = \"3\")")
        .await?;
    cluster.node("be-2").kill();
    for row in 0..3 {
        sql.run(&format!("INSERT INTO d.t VALUES ({row})")).await?;
    }
    cluster.node("be-2").start()?;
    cluster.until_alive().await?;
    // The loads that be-2 missed are on be-1 and be-3. With be-1 down, no majority has them until be-2 is repaired.
    cluster.node("be-1").kill();
    for row in 3..20 {
        sql.run(&format!("INSERT INTO d.t VALUES ({row})")).await?;
    }
    cluster.node("be-1").start()?;
    // The loads must be published together: one at a time, with a retry every twenty seconds, would take minutes.
    eventually("all rows are visible", REPAIR_TIMEOUT, || async {
        let found = cluster.sql().scalar("SELECT count(*) FROM d.t").await?;
        ensure!(found == "20", "{found}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_found_by_a_backup_is_repaired() -> Outcome {
    // Only the backup reads the files: there is no query, and no scrub in the first hour.
    let cluster = Cluster::builder().backends(2).brokers(1).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(&create("d.t", 2, 2)).await?;
    load(&cluster, "one", 0).await?;
    let location = cluster.location("r");
    sql.run(&format!("CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"{location}\"")).await?;
    let victim = &cluster.node("be-1").data;
    for tablet in tablets(victim)? {
        flip_a_bit(&rows_file(&tablet)?)?;
    }
    sql.run("BACKUP SNAPSHOT d.s TO r ON (t)").await?;
    let ended = sql.job_finished("SHOW BACKUP FROM d").await?;
    let warned = ended.get("Warnings");
    assert!(warned.contains("was skipped: ") && ended.get("Status") == "[OK]", "{ended:?}");
    eventually("what the backup met is set aside", REPAIR_TIMEOUT, || async {
        let trash = std::fs::read_dir(victim.join("trash"))?.count();
        let shown = cluster.sql().query("SHOW TABLETS FROM d.t").await?;
        ensure!(trash > 0 && shown.iter().all(|row| row.get("State") == "NORMAL"), "{trash} {shown:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_backend_blocks_no_load() -> Outcome {
    const LARGE: u64 = 200_000;
    let cluster = Cluster::builder().backends(3).brokers(0).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(&create("d.t", 2, 3)).await?;
    cluster.node("be-3").pause()?;
    // Load more data than the queues for one backend can buffer.
    let load = StreamLoad::new(cluster.frontend(), "d", "t");
    let answer = load.send(csv(9, 1_000_000, LARGE)).await?;
    ensure!(answer["Status"] == "Success" || answer["Status"] == "Publish Timeout", "{answer}");
    for number in 0..3 {
        // The load must not wait for the frozen backend: this timeout is shorter than dead connection detection.
        let load = StreamLoad::new(cluster.leader().await?, "d", "t").header("timeout", "15");
        let answer = load.send(csv(number, number * 100, 100)).await?;
        ensure!(answer["Status"] == "Success" || answer["Status"] == "Publish Timeout", "{answer}");
    }
    cluster.node("be-3").resume()?;
    until_equal(&cluster, LARGE + 300).await
}

/// Rows that a backend has sent to queries.
async fn scanned_rows(backend: &Node) -> anyhow::Result<u64> {
    let (_, metrics) = get(backend, "/metrics").await?;
    let line = metrics.lines().find_map(|line| line.strip_prefix("coffer_be_scan_rows_total "));
    Ok(line.context("no such metric")?.trim().parse()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_fails_over_to_another_replica_when_its_backend_is_killed() -> Outcome {
    const ROWS: u64 = 600_000;
    let cluster = Cluster::builder().backends(2).brokers(0).start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(
        "CREATE TABLE d.t (k BIGINT, v VARCHAR(100)) DUPLICATE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 1
         PROPERTIES (\"replication_num\" = \"2\")",
    )
    .await?;
    let wide = "v".repeat(100);
    for part in 0..3 {
        let rows = (part * ROWS / 3..(part + 1) * ROWS / 3).map(|k| format!("{k}|{wide}\n"));
        StreamLoad::new(cluster.frontend(), "d", "t").must_succeed(rows.collect::<String>()).await?;
    }
    let url = format!("mysql://root@{}/d?prefer_socket=false", cluster.frontend().mysql);
    let mut session = mysql_async::Conn::from_url(url).await?;
    let mut rows = session.query_iter("SELECT k, v FROM t").await?;
    let (mut count, mut sum) = (0, 0);
    while let Some(row) = rows.next().await? {
        let (k, v): (u64, String) = mysql_async::from_row(row);
        ensure!(v == wide, "row {k}: {v}");
        (count, sum) = (count + 1, sum + k);
        if count == 1 {
            // The table is larger than all buffers in flight, so the backend is still scanning when it is killed.
            let mut reading = Vec::new();
            for backend in cluster.of("be-") {
                reading.push((scanned_rows(backend).await?, backend));
            }
            reading.retain(|(sent, _)| *sent > 0);
            ensure!(reading.len() == 1 && reading[0].0 < ROWS, "{:?}", reading.first().map(|(sent, _)| sent));
            reading[0].1.kill();
        }
    }
    assert_eq!((count, sum), (ROWS, ROWS * (ROWS - 1) / 2));
    Ok(())
}
