//! Continuous backup, and RESTORE DATABASE ... AS OF from its archive.

use crate::incremental_support::{COMPACTION_ROWSETS, Database, Site, TIMEOUT, contents};
use anyhow::{Context, Result, ensure};
use coffer_test_servers::Hdfs;
use coffer_tests::s3::S3;
use coffer_tests::{Cluster, Outcome, eventually};
use std::path::PathBuf;

async fn states(db: &Database<'_>) -> Result<Vec<String>> {
    Ok(db
        .sql()
        .query(&format!("SHOW ARCHIVE ON {}", db.name))
        .await?
        .iter()
        .map(|row| row.get("State").to_owned())
        .collect())
}

async fn verify(db: &Database<'_>, statement: &str) -> Result<String> {
    db.run(statement).await?;
    Ok(db.sql().job_end("SHOW VERIFY").await?.get("Status").to_owned())
}

fn objects(db: &Database<'_>, folder: &str) -> Vec<PathBuf> {
    db.files("archive").into_iter().filter(|path| path.iter().any(|name| name == folder)).collect()
}

async fn snapshot(db: &Database<'_>) -> Outcome {
    db.run(&format!("RUN BACKUP SCHEDULE {}", db.name)).await?;
    db.wait_for_archive().await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_commit_and_catalog_change_is_restored_on_another_cluster() -> Outcome {
    let site = Site::start(Cluster::builder().brokers(0).config("be", "replaced_keep_s = 0")).await?;
    let mut db = site.database("d").await?;
    db.run("ALTER DATABASE d SET PROPERTIES ('history_retention' = '0', 'replication_num' = '1')").await?;
    db.load("t", 2).await?;
    db.start_archive("1 SECOND").await?;
    // The archive then has to catch up from files that compaction replaced, and from dropped tables.
    db.run("PAUSE BACKUP SCHEDULE d").await?;
    let mut moments = db.moments(&["DELETE FROM t WHERE k < 15"]).await?;
    db.load("t", COMPACTION_ROWSETS).await?;
    let changes = [
        "ALTER TABLE t ADD COLUMN e INT DEFAULT '7'",
        "INSERT OVERWRITE TABLE t PARTITION (p1) VALUES (1, 2, 3, 4, 5)",
        "ALTER TABLE t DROP COLUMN b",
        "CREATE TABLE c AS SELECT k, a FROM t",
        "CREATE VIEW v AS SELECT count(*) AS n FROM t",
        "TRUNCATE TABLE c",
        "RECOVER PARTITION c FROM c",
        "DROP TABLE c FORCE",
        "CREATE TABLE i (id BIGINT NOT NULL AUTO_INCREMENT, v INT) UNIQUE KEY(id) DISTRIBUTED BY HASH(id) BUCKETS 3",
        "INSERT INTO i (v) VALUES (1), (2)",
    ];
    moments.extend(db.moments(&changes).await?);
    db.check_refused(&db.restore_to(&moments[0].time), "changes by then that are not archived").await?;
    db.run("RESUME BACKUP SCHEDULE d").await?;
    snapshot(&db).await?;
    moments.extend(
        db.moments(&["UPDATE i SET v = 5 WHERE true", "ALTER TABLE i RENAME j", "ALTER TABLE t DROP PARTITION p2"])
            .await?,
    );
    db.run(&format!("RESTORE DATABASE d FROM d AS OF '{}' ON (t PARTITION (p2))", moments[3].time)).await?;
    db.sql().job_finished("SHOW RESTORE").await?;
    moments.extend(db.moments(&["INSERT INTO j (v) VALUES (3)"]).await?);
    db.run("DROP DATABASE d FORCE").await?;
    db.wait_for_schedule(|row| row.get("ArchiveLag").parse::<u64>().is_err()).await?;
    site.cluster.nodes().iter().for_each(|node| node.kill());

    let other = site.peer().await?;
    let mut sql = other.cluster.sql();
    sql.run(&db.create_repository.replace("CREATE", "CREATE READ ONLY")).await?;
    db.check_moments(&other, &moments).await?;
    sql.run("RESTORE DATABASE d FROM d").await?;
    let job = sql.job_finished("SHOW RESTORE FROM d").await?;
    let range = sql.query("SHOW ARCHIVE ON d").await?.pop().context("no range")?;
    assert!(job.get("Warnings").contains(&format!("up to {}", range.get("EndTime"))), "{job:?}");
    assert_eq!(contents(other.cluster.sql().in_database("d")).await?, moments[moments.len() - 1].rows);
    sql.run("INSERT INTO d.j (v) VALUES (4)").await?;
    assert_eq!(sql.scalar("SELECT count(*) FROM d.j").await?, "4");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_archive_continues_after_failover_and_without_a_backend() -> Outcome {
    let site = Site::start(Cluster::builder().frontends(3).backends(2).brokers(0)).await?;
    let mut db = site.database("d").await?;
    db.start_archive("1 HOUR").await?;
    db.load("t", 2).await?;
    let first = db.moment().await?;
    site.cluster.crash(&site.cluster.leader().await?.name).await?;
    site.cluster.until_alive().await?;
    db.wait_for_archive().await?;
    db.load("t", 2).await?;
    let second = db.moment().await?;
    site.cluster.node("be-1").kill();
    // A restore archives the pending changes first.
    db.run(&format!(
        "EXPLAIN {}",
        db.restore_to(&second.time).replace("'force_download' = 'true'", "'replication_num' = '1'")
    ))
    .await?;
    db.wait_for_archive().await?;
    site.cluster.node("be-1").start()?;
    site.cluster.until_alive().await?;
    assert_eq!(states(&db).await?, ["RESTORABLE"]);
    db.check_moments(&site, &[first, second]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_metadata_recovery_starts_a_new_timeline_and_the_gap_is_an_error() -> Outcome {
    let site = Site::small().await?;
    let db = site.database("d").await?;
    db.start_archive("1 SECOND").await?;
    site.cluster.metadata_tool("export", "old").await?;
    site.cluster.until_alive().await?;
    let mut moments = db.moments(&["INSERT INTO t (k) VALUES (1)", "INSERT INTO t (k) VALUES (2)"]).await?;
    db.wait_for_archive().await?;
    site.cluster.metadata_tool("import", "old").await?;
    site.cluster.until_alive().await?;
    let unprotected = db.moments(&["INSERT INTO t (k) VALUES (3)"]).await?.remove(0);
    db.check_refused(&db.restore_to(&unprotected.time), "the metadata was recovered").await?;
    db.run("RESUME BACKUP SCHEDULE d").await?;
    db.wait_for_archive().await?;
    moments.extend(db.moments(&["INSERT INTO t (k) VALUES (4)"]).await?);
    db.wait_for_archive().await?;
    assert_eq!(states(&db).await?, ["RESTORABLE", "GAP", "RESTORABLE"]);
    let message = db.check_refused(&db.restore_to(&unprotected.time), "has a gap from").await?;
    moments[1].time = message.split('"').nth(1).context("no time to use")?.to_owned();
    db.check_moments(&site, &moments).await
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_in_the_archive_is_reported_and_repaired() -> Outcome {
    let site = Site::small().await?;
    let db = site.database("d").await?;
    db.start_archive("1 SECOND").await?;
    let moments = db.moments(&["INSERT INTO t (k) VALUES (1)"]).await?;
    db.wait_for_archive().await?;
    assert!(verify(&db, "VERIFY REPOSITORY d").await?.contains("OK"));

    // Otherwise the schedule would answer the first listing with a new snapshot.
    db.run("PAUSE BACKUP SCHEDULE d").await?;
    let record = objects(&db, "records").into_iter().max().context("no record")?;
    let bytes = std::fs::read(&record)?;
    std::fs::remove_file(&record)?;
    assert_eq!(states(&db).await?, ["DAMAGED"]);
    assert_eq!(db.protection().await?.get("Status"), "WARNING");
    db.check_refused("RESTORE DATABASE d AS other FROM d", "has a gap after").await?;
    std::fs::write(&record, bytes)?;

    let pack = &objects(&db, "packs")[0];
    let mut bytes = std::fs::read(pack)?;
    bytes[40] ^= 1;
    std::fs::write(pack, bytes)?;
    db.run(&db.restore_to(&moments[0].time)).await?;
    assert_eq!(db.sql().job_end("SHOW RESTORE FROM past").await?.get("State"), "CANCELLED");
    assert!(!verify(&db, "VERIFY REPOSITORY d").await?.contains("OK"));
    db.run("RESUME BACKUP SCHEDULE d").await?;
    eventually("a new snapshot starts another range", TIMEOUT, || async {
        ensure!(states(&db).await? == ["DAMAGED", "GAP", "RESTORABLE"]);
        Ok(())
    })
    .await?;
    db.wait_for_archive().await?;
    let base = db.sql().query("SHOW SNAPSHOT ON d").await?.remove(0);
    assert_eq!(base.get("Status"), "OK");
    assert!(verify(&db, &format!("REPAIR SNAPSHOT `{}` ON d", base.get("Snapshot"))).await?.contains("OK"));
    assert_eq!(states(&db).await?, ["RESTORABLE"]);
    db.check_moments(&site, &moments).await?;

    std::fs::remove_file(&record)?;
    assert!(!verify(&db, "VERIFY REPOSITORY d").await?.contains("OK"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_the_only_base_or_renaming_the_database_is_reported_and_brings_a_snapshot() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.start_archive("1 SECOND").await?;
    let base = db.sql().query("SHOW SNAPSHOT ON d").await?.remove(0);
    db.load_and_back_up("manual").await?;
    db.run("PAUSE BACKUP SCHEDULE d").await?;
    db.run(&format!("DROP SNAPSHOT `{}` ON d", base.get("Snapshot"))).await?;
    db.wait_for_schedule(|row| row.get("LastError").contains("no intact snapshot")).await?;
    db.run("RESTORE DATABASE d AS x FROM d").await?;
    assert!(db.sql().job_finished("SHOW RESTORE FROM x").await?.get("Warnings").contains("without later changes"));
    db.run("RESUME BACKUP SCHEDULE d").await?;
    db.wait_for_archive().await?;
    db.check_moments(&site, &db.moments(&["INSERT INTO t (k) VALUES (1)"]).await?).await?;

    db.run("ALTER DATABASE d RENAME e").await?;
    eventually("the new name works", TIMEOUT, || async {
        site.cluster.sql().run("RESTORE DATABASE e AS y FROM d").await
    })
    .await?;
    let mut sql = site.cluster.sql();
    sql.run("RESTORE DATABASE d AS z FROM d").await?;
    assert!(sql.job_finished("SHOW RESTORE FROM z").await?.get("Warnings").contains("renamed from 'd' to 'e'"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_shows_as_lag_and_retention_deletes_only_what_no_snapshot_leads_to() -> Outcome {
    let site = Site::small().await?;
    let db = site.database("d").await?;
    db.start_archive("1 SECOND").await?;
    let away = db.root().with_extension("away");
    std::fs::rename(db.root(), &away)?;
    let mut moments = db.moments(&["INSERT INTO t (k) VALUES (1)"]).await?;
    db.wait_for_schedule(|row| {
        row.get("LastError").contains("the archive of database 'd' failed") && row.get("ArchiveLag") != "0"
    })
    .await?;
    // A write that had already checked the repository may have landed in its place. A remount would hide that.
    if db.root().exists() {
        assert!(objects(&db, "records").is_empty(), "a record was written during the outage");
        std::fs::remove_dir_all(db.root())?;
    }
    std::fs::rename(&away, db.root())?;
    for key in [2, 3, 4] {
        snapshot(&db).await?;
        moments.extend(db.moments(&[&format!("INSERT INTO t (k) VALUES ({key})")]).await?);
    }
    db.wait_for_archive().await?;
    let jobs = db.sql().query("SHOW BACKUP").await?;
    db.run(&format!("DROP SNAPSHOT `{}` ON d", jobs[2].get("SnapshotName"))).await?;
    db.run("PRUNE REPOSITORY d").await?;
    db.check_moments(&site, &moments).await?;

    db.run("ALTER BACKUP SCHEDULE d SET PROPERTIES ('keep_last' = '2')").await?;
    eventually("the first segment is deleted", TIMEOUT, || async {
        ensure!(objects(&db, "packs").len() == 3);
        Ok(())
    })
    .await?;
    db.check_refused(&db.restore_to(&moments[0].time), "the oldest is").await?;
    db.check_moments(&site, &moments[1..]).await
}

/// Archives, verifies, restores and attaches through a broker, with encryption.
async fn encrypted_round_trip(create: String) -> Outcome {
    let site = Site::start(Cluster::builder()).await?;
    let broker = site.cluster.sql().query("SHOW BROKER").await?.remove(0).get("Name").to_owned();
    let create = create
        .replace("{broker}", &broker)
        .replace("PROPERTIES (", "PROPERTIES ('encryption.passphrase' = 'a long secret', ");
    let mut db = site.database_with("r", create).await?;
    db.load_and_back_up("first").await?;
    db.start_archive("1 SECOND").await?;
    let moments = db.moments(&["INSERT INTO t (k) VALUES (1)", "DELETE FROM t WHERE k < 9"]).await?;
    snapshot(&db).await?;
    db.run("PRUNE REPOSITORY r").await?;
    assert!(verify(&db, "VERIFY REPOSITORY r").await?.contains("OK"));
    db.check_moments(&site, &moments).await?;
    db.run("CREATE DATABASE monday FROM SNAPSHOT first ON r").await?;
    assert_eq!(contents(site.cluster.sql().in_database("monday")).await?, db.snapshots["first"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn on_s3() -> Outcome {
    let Some(s3) = S3::of("undo_archive::on_s3") else { return Ok(()) };
    encrypted_round_trip(s3.create_repository("BROKER {broker}", &s3.place(&s3.bucket, "-archive"))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn on_hdfs() -> Outcome {
    let Some(hdfs) = Hdfs::shared("undo_archive::on_hdfs")? else { return Ok(()) };
    hdfs.folder("/archive")?;
    encrypted_round_trip(format!(
        "CREATE REPOSITORY r WITH BROKER {{broker}} ON LOCATION 'hdfs://{}/archive/r'
         PROPERTIES ('username' = 'alice', 'dfs.replication' = '1')",
        hdfs.fact("nn1")
    ))
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_base_that_another_cluster_drops_is_replaced() -> Outcome {
    let site = Site::start(coffer_tests::Cluster::builder().brokers(0).config("fe", "repository_check_s = 1")).await?;
    let (mut db, other) = (site.database("d").await?, site.peer().await?);
    db.load_and_back_up("early").await?;
    let before_archive = db.moment().await?;
    db.start_archive("1 SECOND").await?;
    let base = db.sql().query("SHOW BACKUP SCHEDULES").await?[0].get("LastSnapshot").to_owned();
    other.cluster.sql().run(&db.create_repository).await?;
    other.cluster.sql().run(&format!("DROP SNAPSHOT {base} ON d")).await?;
    db.load("t", 1).await?;
    db.wait_for_schedule(|row| row.get("LastSnapshot") != base && row.get("ArchiveLag") == "0").await?;
    db.check_moments(&other, &[db.moment().await?]).await?;

    for mut sql in [db.sql(), other.cluster.sql()] {
        let plan = format!("{:?}", sql.query(&format!("EXPLAIN {}", db.restore_to(&before_archive.time))).await?);
        assert!(plan.contains("no archive of that time"), "{plan}");
    }
    Ok(())
}
