//! Jobs under faults: changing tables, lost processes, cancellation and damaged repositories.

use crate::incremental_support::files;
use coffer_tests::data::{create, csv, fingerprint};
use coffer_tests::http::StreamLoad;
use coffer_tests::mysql::Row;
use coffer_tests::{Cluster, Node, Outcome, Sql, eventually};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// A long heartbeat timeout, so that a temporarily frozen backend is not declared dead.
const LONG_HEARTBEAT_TIMEOUT: &str = "heartbeat_timeout_ms = 60000";
const LIMIT: Duration = Duration::from_secs(90);

/// Database `d` with table `t` of 600 rows, and repository `r`, through the broker when there is one.
async fn loaded(cluster: &Cluster, replicas: u32) -> anyhow::Result<Sql> {
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(&create("d.t", 2, replicas)).await?;
    StreamLoad::new(cluster.frontend(), "d", "t").header("label", "l").must_succeed(csv(1, 0, 600)).await?;
    let brokers = cluster.nodes().iter().any(|node| node.name.starts_with("broker"));
    let way = if brokers { "BROKER local_broker" } else { "LOCAL" };
    let location = cluster.location("r");
    sql.run(&format!("CREATE REPOSITORY r WITH {way} ON LOCATION \"{location}\"")).await?;
    Ok(sql)
}

fn restore(timestamp: &str, objects: &str) -> String {
    format!(
        "RESTORE SNAPSHOT d.s FROM r {objects} PROPERTIES ('force_download' = 'true', \"backup_timestamp\" = \"{timestamp}\")"
    )
}

async fn last(sql: &mut Sql, show: &str) -> anyhow::Result<Row> {
    sql.query(show).await?.pop().ok_or_else(|| anyhow::anyhow!("{show}: no job"))
}

async fn until(cluster: &Cluster, show: &str, what: &str, good: impl Fn(&Row) -> bool) -> Outcome {
    eventually(what, LIMIT, || async {
        let row = last(&mut cluster.sql(), show).await?;
        anyhow::ensure!(good(&row), "{row:?}");
        Ok(())
    })
    .await
}

/// Wait until no backend has files of any job and the repository has exactly `objects` objects.
async fn nothing_left(cluster: &Cluster, objects: usize) -> Outcome {
    eventually("nothing is left of the job", LIMIT, || async {
        for backend in cluster.of("be-") {
            for folder in ["snapshot", "restore"] {
                let left = files(&backend.data.join(folder));
                anyhow::ensure!(left.is_empty(), "{left:?}");
            }
        }
        let mut left = files(&cluster.repos());
        // Ignore restore leases: a restore that ends while the broker is down leaves its lease to expire.
        left.retain(|path| !path.to_string_lossy().contains("/leases/restore-"));
        anyhow::ensure!(left.len() == objects, "{left:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_a_point_in_time_despite_table_changes() -> Outcome {
    let cluster = Cluster::builder().backends(1).brokers(0).config("fe", LONG_HEARTBEAT_TIMEOUT).start().await?;
    let mut sql = loaded(&cluster, 1).await?;
    sql.run(&create("d.u", 1, 1)).await?;
    StreamLoad::new(cluster.frontend(), "d", "u").header("label", "u").must_succeed(csv(2, 0, 100)).await?;
    let (t, u) = (fingerprint(&mut sql, "d.t").await?, fingerprint(&mut sql, "d.u").await?);
    cluster.node("be-1").pause()?;
    sql.run("BACKUP SNAPSHOT d.s TO r").await?;
    let row = last(&mut sql, "SHOW BACKUP FROM d").await?;
    assert!(matches!(row.get("State"), "PENDING" | "SNAPSHOTING"), "{row:?}");
    sql.run("TRUNCATE TABLE d.t PARTITION (p01)").await?;
    sql.run("ALTER TABLE d.u RENAME v").await?;
    sql.run("DROP TABLE d.v").await?;
    let busy = sql.error("DROP DATABASE d").await?;
    assert!(busy.message.contains("is in use by job"), "{}", busy.message);
    cluster.node("be-1").resume()?;
    StreamLoad::new(cluster.frontend(), "d", "t").header("label", "later").must_succeed(csv(3, 9_000, 50)).await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    let timestamp = sql.timestamp("r", "s").await?;
    sql.run("CREATE DATABASE n").await?;
    let into = restore(&timestamp, "").replace("d.s", "n.s");
    sql.run(&into).await?;
    sql.job_finished("SHOW RESTORE FROM n").await?;
    assert_eq!((fingerprint(&mut sql, "n.t").await?, fingerprint(&mut sql, "n.u").await?), (t, u));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_wait_for_an_unavailable_repository_and_report_it() -> Outcome {
    let cluster = Cluster::builder().backends(1).brokers(1).config("fe", LONG_HEARTBEAT_TIMEOUT).start().await?;
    let mut sql = loaded(&cluster, 1).await?;
    let before = fingerprint(&mut sql, "d.t").await?;
    let hold = |statement: String, show: &'static str, state: &'static str| {
        let cluster = &cluster;
        async move {
            let mut sql = cluster.sql();
            cluster.node("be-1").pause()?;
            sql.run(&statement).await?;
            cluster.node("broker-1").kill();
            cluster.node("be-1").resume()?;
            until(cluster, show, "the error is shown", |row| {
                let error = row.get("TaskErrMsg");
                row.get("State") == state && error.starts_with('[') && error.contains(": ") && error.ends_with(']')
            })
            .await?;
            let row = last(&mut sql, show).await?;
            assert!(row.get("UnfinishedTasks").starts_with('['), "{row:?}");
            assert_eq!(row.get("Status"), "[OK]");
            cluster.node("broker-1").start()?;
            let row = sql.job_finished(show).await?;
            assert_eq!((row.get("TaskErrMsg"), row.get("Status")), ("", "[OK]"));
            anyhow::Ok(())
        }
    };
    hold("BACKUP SNAPSHOT d.s TO r".to_owned(), "SHOW BACKUP FROM d", "UPLOADING").await?;
    let timestamp = sql.timestamp("r", "s").await?;
    hold(restore(&timestamp, "ON (t AS u)"), "SHOW RESTORE FROM d", "DOWNLOADING").await?;
    assert_eq!(fingerprint(&mut sql, "d.u").await?, before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_wait_for_a_repository_that_is_not_mounted_and_blame_no_replica() -> Outcome {
    let cluster = Cluster::builder().backends(1).brokers(0).config("fe", LONG_HEARTBEAT_TIMEOUT).start().await?;
    let mut sql = loaded(&cluster, 1).await?;
    let (mounted, away) = (cluster.repos().join("r"), cluster.repos().join("away"));
    let without_it = async |statement: &str, show: &'static str| {
        let mut sql = cluster.sql();
        cluster.node("be-1").pause()?;
        sql.run(statement).await?;
        std::fs::rename(&mounted, &away)?;
        cluster.node("be-1").resume()?;
        until(&cluster, show, "the cause is shown", |row| row.get("TaskErrMsg").contains("is it mounted")).await?;
        std::fs::rename(&away, &mounted)?;
        sql.job_finished(show).await
    };
    assert_eq!(without_it("BACKUP SNAPSHOT d.s TO r", "SHOW BACKUP FROM d").await?.get("Warnings"), "");
    without_it(&restore(&sql.timestamp("r", "s").await?, "ON (t AS u)"), "SHOW RESTORE FROM d").await?;
    assert_eq!(fingerprint(&mut sql, "d.u").await?, fingerprint(&mut sql, "d.t").await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancel_works_in_every_state_and_leaves_nothing() -> Outcome {
    let cluster = Cluster::builder().backends(1).brokers(1).config("fe", LONG_HEARTBEAT_TIMEOUT).start().await?;
    let mut sql = loaded(&cluster, 1).await?;
    let before = fingerprint(&mut sql, "d.t").await?;
    let be = cluster.node("be-1");
    let cancelled = |row: &Row| {
        row.get("State") == "CANCELLED" && row.get("Status").starts_with("[COMMON_ERROR, msg: user cancelled")
    };
    // Cancel while the backend takes its snapshots.
    be.pause()?;
    sql.run("BACKUP SNAPSHOT d.s TO r").await?;
    until(&cluster, "SHOW BACKUP FROM d", "it runs", |row| row.get("State") == "SNAPSHOTING").await?;
    sql.run("CANCEL BACKUP FROM d").await?;
    let row = last(&mut sql, "SHOW BACKUP FROM d").await?;
    assert!(cancelled(&row) && row.get("FinishedTime") > "20", "{row:?}");
    let again = sql.error("CANCEL BACKUP FROM d").await?;
    assert!(again.message.contains("No backup job is currently running"), "{}", again.message);
    be.resume()?;
    nothing_left(&cluster, 1).await?;
    // Cancel during the upload; the cleanup has to wait until the broker is back.
    be.pause()?;
    sql.run("BACKUP SNAPSHOT d.s TO r").await?;
    cluster.node("broker-1").kill();
    be.resume()?;
    until(&cluster, "SHOW BACKUP FROM d", "it uploads", |row| row.get("State") == "UPLOADING").await?;
    sql.run("CANCEL BACKUP FROM d").await?;
    assert!(cancelled(&last(&mut sql, "SHOW BACKUP FROM d").await?));
    cluster.node("broker-1").start()?;
    nothing_left(&cluster, 1).await?;
    cluster.until_alive().await?;
    sql.run("BACKUP SNAPSHOT d.s TO r").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    let timestamp = sql.timestamp("r", "s").await?;
    let objects = files(&cluster.repos()).len();
    nothing_left(&cluster, objects).await?;
    // Cancel a restore over the table, during preparation and during the download.
    for state in ["SNAPSHOTING", "DOWNLOADING"] {
        cluster.until_alive().await?;
        be.pause()?;
        sql.run(&restore(&timestamp, "ON (t)")).await?;
        if state == "DOWNLOADING" {
            cluster.node("broker-1").kill();
            be.resume()?;
        }
        until(&cluster, "SHOW RESTORE FROM d", state, |row| row.get("State") == state).await?;
        sql.run("CANCEL RESTORE FROM d").await?;
        let row = last(&mut sql, "SHOW RESTORE FROM d").await?;
        assert!(cancelled(&row) && row.get("Status").contains(&format!("current state: {state}")), "{row:?}");
        if state == "DOWNLOADING" {
            cluster.node("broker-1").start()?;
        } else {
            be.resume()?;
        }
        nothing_left(&cluster, objects).await?;
        assert_eq!(fingerprint(&mut sql, "d.t").await?, before);
    }
    Ok(())
}

/// The Parquet files of all replicas, including recently replaced ones.
fn rowsets(cluster: &Cluster) -> BTreeSet<PathBuf> {
    let all = cluster.of("be-").flat_map(|backend| files(&backend.data.join("data")));
    all.filter(|path| path.extension().is_some_and(|suffix| suffix == "parquet")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_survives_losing_its_uploader_after_all_replicas_compacted() -> Outcome {
    let cluster = Cluster::builder().backends(3).brokers(0).config("be", "replaced_keep_s = 1").start().await?;
    let mut sql = loaded(&cluster, 2).await?;
    sql.run("ALTER DATABASE d SET PROPERTIES ('history_retention' = '0')").await?;
    let limit =
        |bytes: u64| format!("ALTER REPOSITORY r SET PROPERTIES (\"max_upload_bytes_per_second\" = \"{bytes}\")");
    // At this limit the uploads start but would take hours.
    sql.run(&limit(8)).await?;
    let load = async |load: u64| {
        let rows = csv(load, 1_000 * load, 200);
        StreamLoad::new(cluster.frontend(), "d", "t").header("label", &format!("l{load}")).must_succeed(rows).await
    };
    // Compaction does not cross a running backup's version, so these rowsets stay unmerged until `load(8)` below.
    sql.run("BACKUP SNAPSHOT d.boundary TO r").await?;
    for number in 1..=7 {
        load(number).await?;
    }
    sql.run("CANCEL BACKUP FROM d").await?;
    let (before, pinned) = (fingerprint(&mut sql, "d.t").await?, rowsets(&cluster));
    assert!(!pinned.is_empty());
    sql.run("BACKUP SNAPSHOT d.s TO r").await?;
    until(&cluster, "SHOW BACKUP FROM d", "it uploads", |row| row.get("State") == "UPLOADING").await?;
    load(8).await?;
    eventually("no replica has the files of the backup any more", LIMIT, || async {
        let left = rowsets(&cluster);
        let left: Vec<&PathBuf> = left.intersection(&pinned).collect();
        anyhow::ensure!(left.is_empty(), "{left:?}");
        Ok(())
    })
    .await?;
    let lost = cluster.node("be-1");
    let id = id_of(&mut sql, lost).await?;
    let row = last(&mut sql, "SHOW BACKUP FROM d").await?;
    assert!(row.get("State") == "UPLOADING" && row.get("UnfinishedTasks").contains(&format!("={id}]")), "{row:?}");
    lost.kill();
    // Drop the backend, so that the job does not wait for its restart.
    sql.run(&format!("ALTER SYSTEM DROPP BACKEND \"{}\"", lost.grpc)).await?;
    sql.run(&limit(0)).await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    let timestamp = sql.timestamp("r", "s").await?;
    sql.run(&restore(&timestamp, "ON (t AS u)")).await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!(fingerprint(&mut sql, "d.u").await?, before);
    Ok(())
}

async fn id_of(sql: &mut Sql, node: &Node) -> anyhow::Result<String> {
    let rows = sql.query("SHOW BACKENDS").await?;
    let row = rows.into_iter().find(|row| node.grpc.ends_with(row.get("HeartbeatPort")));
    row.map(|row| row.get("BackendId").to_owned()).ok_or_else(|| anyhow::anyhow!("{} is no backend", node.name))
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_and_restore_survive_a_backend_lost_before_its_tasks() -> Outcome {
    let cluster = Cluster::builder().backends(3).brokers(0).config("fe", LONG_HEARTBEAT_TIMEOUT).start().await?;
    let mut sql = loaded(&cluster, 2).await?;
    let before = fingerprint(&mut sql, "d.t").await?;
    let lost = cluster.node("be-1");
    lost.pause()?;
    sql.run("BACKUP SNAPSHOT d.s TO r").await?;
    lost.kill();
    sql.job_finished("SHOW BACKUP FROM d").await?;
    lost.start()?;
    cluster.until_alive().await?;
    let timestamp = sql.timestamp("r", "s").await?;
    lost.pause()?;
    sql.run(&restore(&timestamp, "ON (t AS u)")).await?;
    lost.kill();
    sql.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!(fingerprint(&mut sql, "d.u").await?, before);
    let tablets = sql.query("SHOW TABLETS FROM d.u").await?;
    let id = id_of(&mut sql, lost).await?;
    assert_eq!(tablets.len(), 12, "two replicas of six tablets");
    assert!(tablets.iter().all(|row| row.get("BackendId") != id), "{tablets:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn repository_damage_never_restores_wrong_rows_and_names_the_object() -> Outcome {
    let cluster = Cluster::builder().backends(1).brokers(0).config("fe", LONG_HEARTBEAT_TIMEOUT).start().await?;
    let mut sql = loaded(&cluster, 1).await?;
    let before = fingerprint(&mut sql, "d.t").await?;
    sql.run("BACKUP SNAPSHOT d.s TO r").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    let timestamp = sql.timestamp("r", "s").await?;
    let objects = files(&cluster.repos());
    for kind in ["__repo_info", "/__info_", "/__meta_", "/__manifest_", "/packs/"] {
        let path = objects.iter().find(|path| path.display().to_string().contains(kind)).expect("an object");
        let good = std::fs::read(path)?;
        let mut flipped = good.clone();
        flipped[good.len() / 3] ^= 4;
        for (how, bytes) in [("flip", Some(flipped)), ("cut", Some(good[..good.len() / 2].to_vec())), ("remove", None)]
        {
            match bytes {
                Some(bytes) => std::fs::write(path, bytes)?,
                // A repository that has snapshots still opens without `__repo_info`.
                None if kind == "__repo_info" => continue,
                None => std::fs::remove_file(path)?,
            }
            let said = match sql.query(&restore(&timestamp, "ON (t AS u)")).await {
                Err(refused) => format!("{refused:#}"),
                Ok(_) => {
                    let row = sql.job_end("SHOW RESTORE FROM d").await?;
                    assert_eq!(row.get("State"), "CANCELLED", "{kind} {how}: {row:?}");
                    row.get("Status").to_owned()
                }
            };
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            // The error cannot name a removed `__info_` object, so it names the snapshot instead.
            let named = said.contains(name) || (kind == "/__info_" && how == "remove" && said.contains("'s'"));
            assert!(named, "{kind} {how}: {said}");
            let missing = sql.error("SELECT count(*) FROM d.u").await?;
            assert!(missing.message.contains('u'), "{kind} {how}: {}", missing.message);
            std::fs::write(path, &good)?;
        }
    }
    sql.run(&restore(&timestamp, "ON (t AS u)")).await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!(fingerprint(&mut sql, "d.u").await?, before);
    Ok(())
}
