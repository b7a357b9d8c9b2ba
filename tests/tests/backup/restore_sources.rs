//! Where a restore gets its files: from the repository (once per file), from other replicas, or from local tablets.

use crate::incremental_support::{COMPACTION_ROWSETS, Database, FORCE_DOWNLOAD, Site, TIMEOUT, contents, number};
use anyhow::{Context, Result, ensure};
use coffer_tests::data::{create, csv, fingerprint};
use coffer_tests::http::{StreamLoad, get};
use coffer_tests::mysql::Row;
use coffer_tests::{Cluster, Node, Outcome, eventually};
use std::path::{Path, PathBuf};

/// Number of tablets in the table that [`saved`] creates.
const TABLETS: usize = 6;

/// Downloaded, peer-copied and reused bytes.
fn sources(job: &Row) -> Result<[u64; 3]> {
    Ok([number(job, "DownloadedBytes")?, number(job, "PeerCopiedBytes")?, number(job, "ReusedBytes")?])
}

async fn restore(db: &Database<'_>, label: &str, clauses: &str) -> Result<[u64; 3]> {
    db.run(&format!("RESTORE SNAPSHOT {label} FROM {} {clauses}", db.repository)).await?;
    sources(&db.sql().job_finished("SHOW RESTORE").await?)
}

/// Replaces `t` by a table with three replicas and backs it up as `s`. Returns the bytes of one replica.
async fn saved(db: &mut Database<'_>) -> Result<u64> {
    db.run("DROP TABLE t FORCE").await?;
    db.run(&create("t", 2, 3)).await?;
    StreamLoad::new(db.site.cluster.frontend(), &db.name, "t").must_succeed(csv(1, 0, 3_000)).await?;
    Ok(db.backup("s", "").await?.total())
}

async fn check_rows(db: &Database<'_>, label: &str) -> Outcome {
    ensure!(contents(db.sql()).await? == db.snapshots[label], "the rows are not those of snapshot {label}");
    Ok(())
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// The tablets that running restores have completed on a backend.
fn completed(backend: &Node) -> Vec<PathBuf> {
    let tablets = entries(&backend.data.join("restore")).into_iter().flat_map(|job| entries(&job));
    tablets.filter(|tablet| tablet.extension().is_none()).collect()
}

async fn wait_for_tablets(backends: &[&Node], count: usize) -> Outcome {
    eventually(&format!("{count} replicas are complete"), TIMEOUT, || async {
        let found: usize = backends.iter().map(|backend| completed(backend).len()).sum();
        ensure!(found == count, "{found} are");
        Ok(())
    })
    .await
}

/// Changes a byte of a tablet's first file, and returns that file's size.
fn damage(tablet: &Path) -> Result<u64> {
    let is_data = |path: &PathBuf| path.extension().is_some_and(|suffix| suffix == "parquet");
    let file = entries(tablet).into_iter().find(is_data).context("the tablet has no file")?;
    let mut bytes = std::fs::read(&file)?;
    bytes[50] ^= 1;
    std::fs::write(&file, &bytes)?;
    Ok(bytes.len() as u64)
}

async fn read_through(broker: &Node) -> Result<u64> {
    let (_, page) = get(broker, "/metrics").await?;
    let count = page.lines().find_map(|line| line.strip_prefix("coffer_broker_sent_bytes_total ")?.parse().ok());
    count.context("the broker does not count sent bytes")
}

#[tokio::test(flavor = "multi_thread")]
async fn each_blob_is_read_once_and_local_files_are_reused() -> Outcome {
    let site = Site::start(Cluster::builder().backends(4).brokers(1)).await?;
    let (location, broker) = (site.cluster.location("d"), site.cluster.node("broker-1"));
    let create = format!(
        "CREATE REPOSITORY d WITH BROKER local_broker ON LOCATION '{location}' \
         PROPERTIES ('encryption.passphrase' = 'correct horse battery staple')"
    );
    let mut db = site.database_with("d", create).await?;
    let size = saved(&mut db).await?;
    let (all_reused, rows) = ([0, 0, 3 * size], fingerprint(&mut db.sql(), "t").await?);

    // Local files are reused for a restore over a changed table, and for a table that is in the recycle bin.
    db.run("INSERT INTO t (id, day) VALUES (-1, '2024-01-01')").await?;
    let total = db.sql().query("EXPLAIN RESTORE SNAPSHOT s FROM d").await?.pop().context("no total")?;
    let detail =
        format!("on all replicas; at most {size} to download; up to {} may be reused from local files", 3 * size);
    assert_eq!(total.get("Detail"), detail);
    let before = read_through(broker).await?;
    assert_eq!(restore(&db, "s", "").await?, all_reused);
    let metadata = read_through(broker).await? - before;
    ensure!(metadata < size / 4, "{metadata} bytes were read for a snapshot of {size}");
    db.run("DROP TABLE t").await?;
    assert_eq!(restore(&db, "s", "").await?, all_reused);
    check_rows(&db, "s").await?;

    // Drop the original, leaving only its restored copy under another name.
    assert_eq!(restore(&db, "s", &format!("ON (t AS drill) {FORCE_DOWNLOAD}")).await?, [size, 2 * size, 0]);
    db.run("DROP TABLE t FORCE").await?;
    for entry in db.sql().query("SHOW CATALOG RECYCLE BIN WHERE Name = 't'").await? {
        db.run(&format!("DROP CATALOG RECYCLE BIN WHERE 'TableId' = {}", entry.get("TableId"))).await?;
    }
    assert!(db.sql().query("SHOW CATALOG RECYCLE BIN").await?.is_empty());
    // Damage one replica's file. The restore fetches it from the repository or a peer, and links the other files.
    let tablet = db.sql().query("SHOW TABLETS FROM drill").await?[0].get("TabletId").to_owned();
    let mut dirs = site.cluster.of("be-").map(|backend| backend.data.join("data").join(&tablet));
    let damaged = damage(&dirs.find(|dir| dir.exists()).context("no replica")?)?;
    let [downloaded, copied, reused] = restore(&db, "s", "").await?;
    assert_eq!((downloaded + copied, reused), (damaged, 3 * size - damaged));
    assert_eq!(fingerprint(&mut db.sql(), "t").await?, rows);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_survives_a_corrupt_peer_and_kills() -> Outcome {
    let site = Site::start(Cluster::builder().backends(3).brokers(0)).await?;
    let mut db = site.database("d").await?;
    let size = saved(&mut db).await?;
    let backends: Vec<&Node> = site.cluster.of("be-").collect();
    let until_readers_are_done = async || {
        wait_for_tablets(&backends, 0).await?;
        site.pause_at("DOWNLOADING.begun")?;
        db.run(&format!("RESTORE SNAPSHOT s FROM d {FORCE_DOWNLOAD}")).await?;
        wait_for_tablets(&backends, TABLETS).await?;
        backends.iter().copied().find(|backend| !completed(backend).is_empty()).context("no backend has read")
    };

    damage(&completed(until_readers_are_done().await?)[0])?;
    site.resume()?;
    let [downloaded, copied, _] = sources(&db.sql().job_finished("SHOW RESTORE").await?)?;
    ensure!(downloaded > size && downloaded + copied == 3 * size, "{downloaded} and {copied} of {size}");
    check_rows(&db, "s").await?;

    // Kill a backend after its downloads. The other backends still complete their replicas, and it keeps its files.
    let reader = until_readers_are_done().await?;
    reader.kill();
    site.resume()?;
    let others: Vec<&Node> = backends.iter().copied().filter(|backend| backend.name != reader.name).collect();
    wait_for_tablets(&others, 2 * TABLETS).await?;
    reader.start()?;
    let [downloaded, copied, _] = sources(&db.sql().job_finished("SHOW RESTORE").await?)?;
    ensure!(downloaded > size && downloaded + copied == 3 * size, "{downloaded} and {copied} of {size}");
    check_rows(&db, "s").await?;

    // Kill every process while the restore links local files. The table keeps its old rows until the restore commits.
    db.run("INSERT INTO t (id, day) VALUES (-1, '2024-01-01')").await?;
    let before = contents(db.sql()).await?;
    site.pause_at("DOWNLOADING.begun")?;
    db.run("RESTORE SNAPSHOT s FROM d").await?;
    db.wait_for_state("SHOW RESTORE", "DOWNLOADING").await?;
    site.cluster.nodes().iter().for_each(Node::kill);
    site.cluster.nodes().iter().try_for_each(Node::start)?;
    site.cluster.until_alive().await?;
    ensure!(contents(db.sql()).await? == before, "the table changed before the switch");
    site.resume()?;
    assert_eq!(sources(&db.sql().job_finished("SHOW RESTORE").await?)?, [0, 0, 3 * size]);
    check_rows(&db, "s").await
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_on_either_side_costs_no_download() -> Outcome {
    let site = Site::start(Cluster::builder().backends(2).brokers(0)).await?;
    let mut db = site.database("d").await?;
    db.back_up_and_compact().await?;
    let second = db.last;

    // Restore into a second cluster, and load once more there so that it compacts the restored rowsets.
    let other = site.peer().await?;
    let mut copy = db.copy_to(&other, "base2").await?;
    copy.load("t", 1).await?;
    copy.wait_for_compaction().await?;
    let third = db.back_up_new_rows("third").await?;
    copy.snapshots.clone_from(&db.snapshots);
    copy.run("CREATE VIEW extra AS SELECT 1 AS one").await?;
    let [downloaded, _, reused] =
        restore(&copy, "third", "PROPERTIES ('mirror' = 'true', 'purge_replaced' = 'true')").await?;
    ensure!(downloaded == third.new && (1..second.total()).contains(&reused), "{downloaded}, {reused} of {third:?}");
    check_rows(&copy, "third").await?;
    assert!(copy.sql().query("SHOW CATALOG RECYCLE BIN").await?.is_empty());

    // Restore the first cluster to a snapshot whose rowsets it has compacted since. Nothing is downloaded.
    let [downloaded, copied, reused] = restore(&db, "base2", "").await?;
    ensure!(downloaded + copied == 0 && reused < 2 * second.total(), "{downloaded}, {copied}, {reused} of {second:?}");
    for replica in db.sql().query("SHOW TABLETS FROM t").await? {
        ensure!(number(&replica, "VersionCount")? < COMPACTION_ROWSETS, "{replica:?}");
    }
    check_rows(&db, "base2").await
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_return_with_a_backend_that_was_down() -> Outcome {
    let site = Site::start(Cluster::builder().backends(3).brokers(0)).await?;
    let mut db = site.database("d").await?;
    db.run("DROP TABLE t FORCE").await?;
    for (table, more) in [("plain", ""), ("grouped", ", 'colocate_with' = 'g'")] {
        let shape = "(k INT) DISTRIBUTED BY HASH(k) BUCKETS 2";
        db.run(&format!("CREATE TABLE {table} {shape} PROPERTIES ('replication_num' = '3'{more})")).await?;
        db.run(&format!("INSERT INTO {table} VALUES (1), (2), (3)")).await?;
    }
    db.backup("s", "").await?;
    let down = site.cluster.node("be-3");
    down.kill();
    eventually("the backend is known to be down", TIMEOUT, || async {
        let backends = db.sql().query("SHOW BACKENDS").await?;
        ensure!(backends.iter().any(|backend| backend.get("Alive") == "false"), "{backends:?}");
        Ok(())
    })
    .await?;
    db.run("RESTORE SNAPSHOT e.s FROM d PROPERTIES ('reserve_colocate' = 'true')").await?;
    let job = db.sql().job_finished("SHOW RESTORE FROM e").await?;
    ensure!(job.get("ReplicationNum") == "3" && job.get("Warnings").contains("2 of 3 replicas"), "{job:?}");
    assert_eq!(db.sql().query("SHOW TABLETS FROM e.plain").await?.len(), 4);
    db.run("INSERT INTO e.plain VALUES (4)").await?;
    down.start()?;
    eventually("every tablet has three current replicas", TIMEOUT, || async {
        for (table, version) in [("plain", "3"), ("grouped", "2")] {
            let replicas = db.sql().query(&format!("SHOW TABLETS FROM e.{table}")).await?;
            ensure!(replicas.len() == 6 && replicas.iter().all(|row| row.get("Version") == version), "{replicas:?}");
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_knows_every_replica_when_a_large_restore_finishes() -> Outcome {
    let site = Site::start(Cluster::builder().backends(1).brokers(0)).await?;
    let db = site.database("d").await?;
    db.run("CREATE TABLE wide (k INT) DISTRIBUTED BY HASH(k) BUCKETS 2100 PROPERTIES ('replication_num' = '1')")
        .await?;
    db.run("INSERT INTO wide VALUES (1)").await?;
    db.run("BACKUP SNAPSHOT s TO d PROPERTIES ('wait' = 'true')").await?;
    db.run("RESTORE SNAPSHOT e.s FROM d").await?;
    // A pause between these polls would give the backend time for its next full report.
    let (mut sql, began) = (db.sql(), std::time::Instant::now());
    while sql.query("SHOW RESTORE FROM e").await?[0].get("State") != "FINISHED" {
        ensure!(began.elapsed() < TIMEOUT, "the restore did not finish");
    }
    let replicas = sql.query("SHOW TABLETS FROM e.wide").await?;
    assert_eq!(replicas.iter().filter(|row| row.get("Version") == "2").count(), 2_100);
    Ok(())
}
