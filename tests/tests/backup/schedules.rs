//! Backup schedules with real processes: statements, retention, catalog changes and crashes.

use anyhow::{Context, ensure};
use coffer_tests::cluster::BROKER;
use coffer_tests::http::get;
use coffer_tests::mysql::{JOB_LIMIT, Row};
use coffer_tests::{Cluster, Outcome, Sql, eventually};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// A database whose table `t` holds the key 1.
async fn create_database(sql: &mut Sql, name: &str, replicas: u32) -> Outcome {
    sql.run(&format!("CREATE DATABASE IF NOT EXISTS {name}")).await?;
    sql.run(&format!(
        "CREATE TABLE {name}.t (k BIGINT NOT NULL, v BIGINT) UNIQUE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 2 \
         PROPERTIES ('replication_num' = '{replicas}')"
    ))
    .await?;
    sql.run(&format!("INSERT INTO {name}.t VALUES (1, 1)")).await
}

/// Database `d` and repository `r`.
async fn prepare(cluster: &Cluster, replicas: u32) -> anyhow::Result<Sql> {
    let mut sql = cluster.sql();
    create_database(&mut sql, "d", replicas).await?;
    sql.run(&format!("CREATE REPOSITORY r WITH BROKER {BROKER} ON LOCATION '{}'", cluster.location("r"))).await?;
    Ok(sql)
}

async fn until(cluster: &Cluster, what: &str, holds: impl Fn(&Row) -> bool) -> anyhow::Result<Row> {
    eventually(what, JOB_LIMIT, || async {
        let row = cluster.sql().query("SHOW BACKUP SCHEDULES").await?.pop().context("no schedule")?;
        ensure!(holds(&row), "{row:?}");
        Ok(row)
    })
    .await
}

async fn idle(cluster: &Cluster) -> anyhow::Result<Row> {
    until(cluster, "the schedule is idle", |row| row.get("Activity") == "IDLE").await
}

/// Run schedule `s` and wait until it is idle, which includes dropping expired snapshots.
async fn run(cluster: &Cluster) -> anyhow::Result<Row> {
    cluster.sql().run("RUN BACKUP SCHEDULE s").await?;
    idle(cluster).await
}

/// Like [`run`], but it must succeed. Returns the label.
async fn back_up(cluster: &Cluster) -> anyhow::Result<String> {
    let row = run(cluster).await?;
    ensure!(row.get("LastError") == "NULL", "{row:?}");
    Ok(row.get("LastSnapshot").to_owned())
}

async fn snapshots(sql: &mut Sql) -> anyhow::Result<BTreeSet<String>> {
    let rows = sql.query("SHOW SNAPSHOT ON r").await?;
    Ok(rows.iter().filter(|row| row.get("Status") == "OK").map(|row| row.get("Snapshot").to_owned()).collect())
}

/// Restore a snapshot into a new database, check that it holds exactly the keys 1 to n, and return n.
async fn restored_keys(sql: &mut Sql, label: &str) -> anyhow::Result<u64> {
    let timestamp = sql.timestamp("r", label).await?;
    sql.run("CREATE DATABASE restored").await?;
    let properties = format!("'backup_timestamp' = '{timestamp}', 'replication_num' = '1'");
    sql.run(&format!(
        "RESTORE SNAPSHOT restored.`{label}` FROM r PROPERTIES ('force_download' = 'true', {properties})"
    ))
    .await?;
    sql.job_finished("SHOW RESTORE FROM restored").await?;
    let rows = sql.table("SELECT k, v FROM restored.t ORDER BY k").await?;
    let expected: Vec<Vec<String>> = (1..=rows.len()).map(|key| vec![key.to_string(); 2]).collect();
    assert_eq!(rows, expected, "{label}");
    sql.run("DROP DATABASE restored FORCE").await?;
    Ok(rows.len() as u64)
}

async fn refused(sql: &mut Sql, statement: &str, text: &str) -> Outcome {
    let error = sql.error(statement).await?;
    ensure!(error.message.contains(text), "{statement}: {}", error.message);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_are_validated_and_show_create_round_trips() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    let mut sql = prepare(&cluster, 1).await?;
    for (rest, text) in [
        ("DATABASE nope TO r EVERY 1 DAY", "Unknown database"),
        ("DATABASE d TO nope EVERY 1 DAY", "does not exist"),
        ("DATABASE d TO r ON (nope) EVERY 1 DAY", "Unknown table"),
        ("ALL DATABASES TO r ON (t) EVERY 1 DAY", "ALL DATABASES"),
        ("DATABASE d TO r CRON '0 0 30 2 *'", "never fires"),
        ("DATABASE d TO r EVERY 1 DAY PROPERTIES ('time_zone' = 'Mars/Base')", "time zone"),
        ("DATABASE d TO r EVERY 1 DAY PROPERTIES ('keep_last' = '0')", "keep_last"),
    ] {
        refused(&mut sql, &format!("CREATE BACKUP SCHEDULE s FOR {rest}"), text).await?;
    }
    for rest in [
        "ALL DATABASES TO r EVERY 2 WEEK",
        "DATABASE d TO r ON (ALL VIEWS, t PARTITION (t)) EVERY 90 MINUTE",
        "DATABASE d TO r EXCLUDE (`a``b`) CRON '0 0 29 2 *' PROPERTIES ('time_zone' = '+08:00', 'keep_last' = '3')",
    ] {
        sql.run("DROP BACKUP SCHEDULE IF EXISTS s").await?;
        sql.run(&format!("CREATE BACKUP SCHEDULE s FOR {rest}")).await?;
        let shown = sql.table("SHOW CREATE BACKUP SCHEDULE s").await?;
        refused(&mut sql, &shown[0][1], "already exists").await?;
        sql.run("DROP BACKUP SCHEDULE s").await?;
        sql.run(&shown[0][1]).await?;
        assert_eq!(sql.table("SHOW CREATE BACKUP SCHEDULE s").await?, shown);
    }
    sql.run("CREATE BACKUP SCHEDULE IF NOT EXISTS s FOR ALL DATABASES TO r EVERY 1 DAY").await?;
    assert!(idle(&cluster).await?.get("NextRun").ends_with("-02-28 16:00:00"));
    sql.run("ALTER BACKUP SCHEDULE s EVERY 3 DAY SET ('time_zone' = '')").await?;
    sql.run("PAUSE BACKUP SCHEDULE s").await?;
    let row = idle(&cluster).await?;
    let cells = ["Schedule", "State", "NextRun", "Properties"].map(|column| row.get(column));
    assert_eq!(cells, ["EVERY 3 DAY", "PAUSED", "NULL", "\"keep_last\" = \"3\""]);
    sql.run("RESUME BACKUP SCHEDULE s").await?;
    assert_eq!(idle(&cluster).await?.get("State"), "ACTIVE");

    refused(&mut sql, "DROP REPOSITORY r", "backup schedule 's'").await?;
    sql.run("DROP BACKUP SCHEDULE s").await?;
    refused(&mut sql, "RUN BACKUP SCHEDULE s", "does not exist").await?;
    sql.run("DROP REPOSITORY r").await?;
    let location = cluster.location("r");
    sql.run(&format!("CREATE READ ONLY REPOSITORY r WITH BROKER {BROKER} ON LOCATION '{location}'")).await?;
    refused(&mut sql, "CREATE BACKUP SCHEDULE s FOR DATABASE d TO r EVERY 1 DAY", "read only").await
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_spares_held_and_manual_snapshots_and_follows_the_database() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    let mut sql = prepare(&cluster, 1).await?;
    let every = "EVERY 1 WEEK PROPERTIES ('keep_last' = '1')";
    sql.run(&format!("CREATE BACKUP SCHEDULE s FOR DATABASE d TO r EXCLUDE (gone) {every}")).await?;
    sql.run("BACKUP SNAPSHOT d.s_d_manual TO r").await?;
    let held = back_up(&cluster).await?;
    sql.run(&format!("ALTER SNAPSHOT `{held}` ON r SET ('hold' = 'true')")).await?;
    sql.run("INSERT INTO d.t VALUES (2, 2)").await?;
    back_up(&cluster).await?;
    sql.run("ALTER DATABASE d RENAME e").await?;
    let newest = back_up(&cluster).await?;

    sql.run("DROP DATABASE e FORCE").await?;
    assert!(run(&cluster).await?.get("LastError").contains("Unknown database 'e'"));
    let page = get(cluster.frontend(), "/metrics").await?.1;
    assert!(page.contains("coffer_fe_backup_schedule_failed{schedule=\"s\"} 1"), "{page}");
    sql.run("CREATE DATABASE e").await?;
    assert!(run(&cluster).await?.get("LastError").contains("is empty"));
    assert_eq!(restored_keys(&mut sql, &newest).await?, 2);
    create_database(&mut sql, "e", 1).await?;
    let kept = BTreeSet::from(["s_d_manual".to_owned(), held, back_up(&cluster).await?]);
    assert_eq!(snapshots(&mut sql).await?, kept);

    // A new schedule of the same name keeps one snapshot per database, and does not expire the old schedule's
    // snapshots.
    sql.run("DROP BACKUP SCHEDULE s").await?;
    sql.run(&format!("CREATE BACKUP SCHEDULE s FOR ALL DATABASES TO r {every}")).await?;
    sql.run("CREATE DATABASE unused").await?;
    back_up(&cluster).await?;
    create_database(&mut sql, "f", 1).await?;
    back_up(&cluster).await?;
    let all = snapshots(&mut sql).await?;
    assert!(all.is_superset(&kept), "{all:?}");
    assert_eq!(all.difference(&kept).map(|label| &label[..4]).collect::<Vec<_>>(), ["s__g", "s_e_", "s_f_"]);

    let health = async || anyhow::Ok(cluster.sql().query("SHOW PROC '/protection'").await?.remove(0));
    assert_eq!(health().await?.get("Status"), "OK");
    let global = all.iter().find(|label| label.starts_with("s__g")).map_or("", String::as_str);
    sql.run(&format!("DROP SNAPSHOT `{global}` ON r")).await?;
    let row = health().await?;
    assert!(row.get("Cause") == "INCOMPLETE" && row.get("Detail").contains(global), "{row:?}");
    back_up(&cluster).await?;
    assert_eq!(health().await?.get("Status"), "OK");
    Ok(())
}

/// Insert the keys 2, 3, ... in order. `visible` is the highest key that a query has returned.
async fn load(cluster: &Cluster, visible: &AtomicU64, stop: &AtomicBool) -> Outcome {
    while !stop.load(Ordering::SeqCst) {
        let key = visible.load(Ordering::SeqCst) + 1;
        eventually("a row is loaded", JOB_LIMIT, || async {
            let mut sql = cluster.sql();
            sql.run(&format!("INSERT INTO d.t VALUES ({key}, {key})")).await?;
            sql.scalar(&format!("SELECT k FROM d.t WHERE k = {key}")).await
        })
        .await?;
        visible.store(key, Ordering::SeqCst);
    }
    Ok(())
}

/// Add the labels of the jobs that SHOW BACKUP lists to `jobs`, by job id.
async fn note_jobs(cluster: &Cluster, jobs: &mut BTreeMap<String, String>) -> Outcome {
    let rows = eventually("jobs are listed", JOB_LIMIT, || async { cluster.sql().query("SHOW BACKUP FROM d").await });
    for row in rows.await? {
        jobs.insert(row.get("JobId").to_owned(), row.get("SnapshotName").to_owned());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_with_retention_survives_kill_9_during_loads() -> Outcome {
    let cluster = Cluster::builder().frontends(3).backends(3).config("fe", "repository_lease_s = 15").start().await?;
    let mut sql = prepare(&cluster, 3).await?;
    sql.run("CREATE BACKUP SCHEDULE s FOR DATABASE d TO r CRON '*/2 * * * * *' PROPERTIES ('keep_last' = '3')").await?;
    let (visible, stop) = (AtomicU64::new(1), AtomicBool::new(false));
    let mut jobs = BTreeMap::new();
    let crashes = async {
        for victim in ["leader", "be-1", "broker-1", "leader", "be-2"] {
            let name = if victim == "leader" { cluster.leader().await?.name.as_str() } else { victim };
            until(&cluster, "a run is in progress", |row| row.get("Activity") != "IDLE").await?;
            cluster.crash(name).await?;
            let before = until(&cluster, "the schedule is listed", |_| true).await?;
            until(&cluster, "a backup succeeds", |row| row.get("LastSnapshot") != before.get("LastSnapshot")).await?;
            note_jobs(&cluster, &mut jobs).await?;
        }
        eventually("the schedule is paused", JOB_LIMIT, || async {
            cluster.sql().run("PAUSE BACKUP SCHEDULE s").await
        })
        .await?;
        stop.store(true, Ordering::SeqCst);
        anyhow::Ok(())
    };
    tokio::try_join!(crashes, load(&cluster, &visible, &stop))?;
    idle(&cluster).await?;
    note_jobs(&cluster, &mut jobs).await?;
    let mut slots = BTreeSet::new();
    for label in jobs.values() {
        let time: u64 = label.split('_').nth(2).context("a time")?.replace(['T', 'Z'], "").parse()?;
        assert!(slots.insert(time / 2), "a slot ran twice: {jobs:?}");
    }

    let mut sql = cluster.sql();
    let labels = snapshots(&mut sql).await?;
    assert_eq!(labels.len(), 3, "{labels:?}");
    let mut previous = 1;
    for label in labels {
        let keys = restored_keys(&mut sql, &label).await?;
        assert!(keys >= previous, "{label} has {keys} keys, an older snapshot has {previous}");
        previous = keys;
    }
    let last = back_up(&cluster).await?;
    assert_eq!(restored_keys(&mut sql, &last).await?, visible.load(Ordering::SeqCst));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_database_keeps_its_snapshots_and_a_partial_one_is_pointed_out() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    let mut sql = prepare(&cluster, 1).await?;
    sql.run("CREATE VIEW d.v AS SELECT 1 AS one").await?;
    sql.run("CREATE BACKUP SCHEDULE s FOR DATABASE d TO r EVERY 1 DAY PROPERTIES ('keep_last' = '1')").await?;
    assert!(sql.error("ALTER BACKUP SCHEDULE s SET ('full_every' = '1M')").await?.message.contains("months"));
    let whole = back_up(&cluster).await?;
    sql.run("BACKUP SNAPSHOT d.part TO r ON (t)").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    sql.run("DROP TABLE d.t").await?;
    assert!(run(&cluster).await?.get("LastError").contains("is empty"));
    assert!(snapshots(&mut sql).await?.contains(&whole));
    let plan = sql.query("EXPLAIN RESTORE DATABASE d FROM r").await?;
    assert!(plan.iter().any(|row| row.get("Action") == "WARNING" && row.get("Detail").contains(&whole)), "{plan:?}");
    Ok(())
}

const KEEP_ONE: &str = "CREATE BACKUP SCHEDULE s FOR DATABASE d TO r EVERY 1 DAY PROPERTIES ('keep_last' = '1')";

#[tokio::test(flavor = "multi_thread")]
async fn an_import_pauses_the_schedule_and_its_later_snapshots_expire_only_once_adopted() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    let mut sql = prepare(&cluster, 1).await?;
    sql.run(KEEP_ONE).await?;
    back_up(&cluster).await?;
    cluster.metadata_tool("export", "old").await?;
    cluster.until_alive().await?;
    cluster.sql().run("INSERT INTO d.t VALUES (2, 2)").await?;
    let only_copy = back_up(&cluster).await?;
    assert!(cluster.metadata_tool("import", "old").await?.contains("RESUME BACKUP SCHEDULE `s`;"));
    cluster.until_alive().await?;
    let mut sql = cluster.sql();
    let protection = async || anyhow::Ok(format!("{:?}", cluster.sql().table("SHOW PROC '/protection'").await?));
    assert_eq!(idle(&cluster).await?.get("State"), "PAUSED");
    assert!(protection().await?.contains("paused since the metadata was recovered"));
    sql.run("RESTORE DATABASE d AS x FROM r").await?;
    assert_eq!(sql.job_finished("SHOW RESTORE FROM x").await?.get("Label"), only_copy);

    sql.run("RESUME BACKUP SCHEDULE s").await?;
    back_up(&cluster).await?;
    let newest = back_up(&cluster).await?;
    assert!(!protection().await?.contains("paused"));
    assert_eq!(snapshots(&mut sql).await?, BTreeSet::from([only_copy.clone(), newest]));
    assert_eq!(idle(&cluster).await?.get("Unowned"), "1");
    assert_eq!(restored_keys(&mut sql, &only_copy).await?, 2);

    assert!(sql.table("ALTER BACKUP SCHEDULE s ADOPT SNAPSHOTS LIKE 'other%'").await?.is_empty());
    assert_eq!(sql.table("ALTER BACKUP SCHEDULE s ADOPT SNAPSHOTS").await?, [[only_copy]]);
    let newest = back_up(&cluster).await?;
    assert_eq!(snapshots(&mut sql).await?, BTreeSet::from([newest]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copied_cluster_neither_expires_nor_silently_restores_the_snapshots_of_the_original() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    prepare(&cluster, 1).await?.run(KEEP_ONE).await?;
    back_up(&cluster).await?;
    let while_stopped = async |script: &str| {
        for node in ["fe-1", "be-1"].map(|name| cluster.node(name)) {
            node.kill();
            ensure!(std::process::Command::new("sh").args(["-c", script, "sh"]).arg(&node.data).status()?.success());
        }
        ["fe-1", "be-1"].iter().try_for_each(|name| cluster.node(name).start())?;
        cluster.until_alive().await
    };
    while_stopped(r#"cp -a "$1" "$1.copy""#).await?;
    cluster.sql().run("INSERT INTO d.t VALUES (2, 2)").await?;
    cluster.sql().run("ALTER BACKUP SCHEDULE s SET ('keep_last' = '5')").await?;
    let original = back_up(&cluster).await?;
    while_stopped(r#"rm -r "$1" && mv "$1.copy" "$1""#).await?;
    let refusal = cluster.sql().error("RESTORE DATABASE d AS x FROM r").await?.message;
    assert!(refusal.contains("no record") && refusal.contains(&original), "{refusal}");
    let own = back_up(&cluster).await?;
    assert_eq!(snapshots(&mut cluster.sql()).await?, BTreeSet::from([original, own]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_keeps_the_newest_snapshot_that_has_rows_after_its_deletes() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    let mut sql = prepare(&cluster, 1).await?;
    sql.run(KEEP_ONE).await?;
    back_up(&cluster).await?;
    sql.run("INSERT INTO d.t VALUES (2, 2), (3, 3)").await?;
    sql.run("DELETE FROM d.t WHERE k = 3").await?;
    let last_rows = back_up(&cluster).await?;
    sql.run("DELETE FROM d.t WHERE k >= 0").await?;
    back_up(&cluster).await?;
    let empty = back_up(&cluster).await?;
    assert_eq!(snapshots(&mut sql).await?, BTreeSet::from([last_rows.clone(), empty]));
    assert_eq!(restored_keys(&mut sql, &last_rows).await?, 2);

    // The schedule follows the renamed database, so the one that takes over the name `d` has no schedule. Both warn.
    create_database(&mut sql, "good", 1).await?;
    for (rename, warning) in
        [("d RENAME bad", "'s' now backs up database 'bad'"), ("good RENAME d", "'d' has no backup")]
    {
        sql.run(&format!("ALTER DATABASE {rename}")).await?;
        let warnings = format!("{:?}", sql.table("SHOW WARNINGS").await?);
        assert!(warnings.contains(warning), "{warnings}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_snapshot_before_a_loss_outlives_retention_and_its_schedule() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    let mut sql = prepare(&cluster, 1).await?;
    sql.run(KEEP_ONE).await?;
    sql.run("INSERT INTO d.t VALUES (1, 1), (2, 2), (3, 3)").await?;
    let good = back_up(&cluster).await?;
    sql.run("DELETE FROM d.t WHERE k > 1").await?;
    let last_with_rows = back_up(&cluster).await?;
    sql.run("DELETE FROM d.t WHERE k > 0").await?;
    back_up(&cluster).await?;
    for statement in ["DROP BACKUP SCHEDULE s", KEEP_ONE, "ALTER BACKUP SCHEDULE s ADOPT SNAPSHOTS"] {
        sql.run(statement).await?;
    }
    let mut kept = BTreeSet::from([good.clone(), last_with_rows, back_up(&cluster).await?]);
    assert_eq!(snapshots(&mut sql).await?, kept);
    let shown = sql.query(&format!("SHOW SNAPSHOT ON r WHERE SNAPSHOT = '{good}'")).await?;
    assert_eq!(shown[0].get("KeptBecause"), "keep_after_loss: table 't' went from 3 to 1 rows");

    sql.run("ALTER BACKUP SCHEDULE s SET ('keep_after_loss' = '0')").await?;
    idle(&cluster).await?;
    kept.remove(&good);
    assert_eq!(snapshots(&mut sql).await?, kept);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_a_snapshot_leaves_no_loss_unprotected() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    let mut sql = prepare(&cluster, 1).await?;
    sql.run(KEEP_ONE).await?;
    let fill = "INSERT INTO d.t VALUES (1, 1), (2, 2), (3, 3)";
    sql.run(fill).await?;
    let mut good = back_up(&cluster).await?;
    for _ in 0..2 {
        sql.run("TRUNCATE TABLE d.t").await?;
        let empty = back_up(&cluster).await?;
        sql.run(&format!("DROP SNAPSHOT `{empty}` ON r")).await?;
        sql.run(fill).await?;
        let refilled = back_up(&cluster).await?;
        assert_eq!(snapshots(&mut sql).await?, BTreeSet::from([good.clone(), refilled.clone()]));
        sql.run(&format!("DROP SNAPSHOT `{good}` ON r")).await?;
        good = refilled;
    }
    Ok(())
}
