//! The recycle bin for TRUNCATE and INSERT OVERWRITE, FOR TIME AS OF and SHOW HISTORY.

use crate::incremental_support::{COMPACTION_ROWSETS, Database, Site, TIMEOUT, contents};
use crate::undo_support::{Moment, sorted};
use anyhow::{Context, ensure};
use coffer_tests::{Cluster, Outcome, eventually};

const PLAIN: &str = "CREATE TABLE u (k INT, v STRING) DUPLICATE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 2 PROPERTIES ('replication_num' = '1')";

async fn check_past(db: &Database<'_>, moments: &[Moment]) -> Outcome {
    for (number, moment) in moments.iter().enumerate() {
        for (table, rows) in &moment.rows {
            let past = format!("{table} FOR TIME AS OF \"{}\"", moment.time);
            assert_eq!(
                &sorted(&mut db.sql(), &format!("SELECT * FROM {past}")).await?,
                rows,
                "{table} at moment {number}"
            );
            assert_eq!(db.sql().scalar(&format!("SELECT count(*) FROM {past} AS old")).await?, rows.len().to_string());
        }
    }
    Ok(())
}

/// The Parquet files of all tablets on the first backend.
fn stored_files(site: &Site) -> usize {
    let tablets = std::fs::read_dir(site.cluster.node("be-1").data.join("data")).into_iter().flatten().flatten();
    let files = tablets.flat_map(|tablet| std::fs::read_dir(tablet.path()).into_iter().flatten().flatten());
    files.filter(|file| file.path().extension().is_some_and(|suffix| suffix == "parquet")).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn recover_undoes_truncate_and_overwrite_unless_they_were_forced() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.load("t", 2).await?;
    db.moments(&[PLAIN, "INSERT INTO u VALUES (1, 'a'), (2, 'b'), (3, 'c')", "DELETE FROM u WHERE k = 2"]).await?;
    let before = contents(db.sql()).await?;
    for mistake in [
        "TRUNCATE TABLE u",
        "INSERT OVERWRITE TABLE u VALUES (9, 'z')",
        "INSERT OVERWRITE TABLE u SELECT * FROM u WHERE k < 0",
    ] {
        db.run(mistake).await?;
        assert_ne!(contents(db.sql()).await?, before, "{mistake}");
        db.run("RECOVER PARTITION u FROM u").await?;
        assert_eq!(contents(db.sql()).await?, before, "{mistake}");
    }
    db.run("INSERT OVERWRITE TABLE t PARTITION (p1) VALUES (1, 1, 1, 1)").await?;
    site.cluster.crash("be-1").await?;
    site.cluster.until_alive().await?;
    db.check_refused("RECOVER PARTITION p1 FROM t", "DROP PARTITION").await?;
    let overwritten = contents(db.sql()).await?;
    db.check_refused("RECOVER PARTITION p1 1 FROM t REPLACE", "recycle bin").await?;
    for expected in [&before, &overwritten] {
        db.run("RECOVER PARTITION p1 FROM t REPLACE").await?;
        assert_eq!(&contents(db.sql()).await?, expected);
    }
    db.moments(&["ALTER TABLE t DROP PARTITION p1 FORCE", "RECOVER PARTITION p1 FROM t"]).await?;
    assert_eq!(contents(db.sql()).await?, before);
    db.load_and_back_up("recovered").await?;
    db.check_all_restores().await?;

    let entries = db.sql().query("SHOW CATALOG RECYCLE BIN").await?.len();
    db.moments(&["INSERT OVERWRITE TABLE u FORCE VALUES (7, 'x')", "TRUNCATE TABLE t FORCE", "TRUNCATE TABLE t"])
        .await?;
    assert_eq!(db.sql().query("SHOW CATALOG RECYCLE BIN").await?.len(), entries);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_delete_is_found_and_undone_without_losing_later_rows() -> Outcome {
    let site = Site::small().await?;
    let db = site.database("d").await?;
    db.moments(&[
        PLAIN,
        "CREATE USER eve",
        "GRANT LOAD_PRIV ON d.u TO eve",
        "INSERT INTO u WITH LABEL one VALUES (1, 'a'), (2, 'b')",
    ])
    .await?;
    let mut eve = db.sql().as_user("eve", "");
    eve.run("DELETE FROM u WHERE k > 0").await?;
    db.run("INSERT INTO u VALUES (3, 'c')").await?;

    let history = db.sql().query("SHOW HISTORY FROM d.u").await?;
    let shown: Vec<_> = history.iter().map(|row| (row.get("Kind"), row.get("User"))).collect();
    assert_eq!(shown, [("INSERT", "root"), ("DELETE", "eve"), ("INSERT", "root"), ("CREATE TABLE", "root")]);
    assert_eq!((history[2].get("Label"), history[2].get("Rows")), ("one", "2"));
    let past = format!("SELECT * FROM u FOR TIME AS OF '{}'", history[1].get("Before"));
    db.moments(&[
        &format!("INSERT INTO u {past}"),
        &format!("CREATE TABLE copy PROPERTIES ('replication_num' = '1') AS {past}"),
    ])
    .await?;
    assert_eq!(sorted(&mut db.sql(), "SELECT k FROM u").await?, [["1"], ["2"], ["3"]]);
    assert_eq!(sorted(&mut db.sql(), "SELECT k FROM copy").await?, [["1"], ["2"]]);

    assert_eq!((eve.error(&past).await?.code, eve.error("SHOW HISTORY FROM u").await?.code), (1142, 1142));
    db.check_refused("SELECT * FROM u FOR TIME AS OF '2020-01-01'", history[3].get("Time")).await?;
    db.check_refused("SELECT * FROM u FOR TIME AS OF '2999-01-01'", "check the time zone").await?;
    db.check_refused("SELECT * FROM u FOR TIME AS OF 'noon'", "Invalid AS OF time").await?;
    for table in ["u x", "(SELECT * FROM u) x"] {
        db.check_refused(&format!("SELECT * FROM {table} FOR TIME AS OF '2020-01-01'"), "cannot follow an alias")
            .await?;
    }
    db.check_refused(&format!("WITH u AS (SELECT 1) {past}"), "cannot read a WITH query").await?;
    db.check_refused(&format!("CREATE VIEW v AS {past}"), "history expires").await?;
    db.check_refused("ALTER TABLE u SET ('history_retention' = 'long')", "use a duration").await?;
    db.run("TRUNCATE TABLE u FORCE").await?;
    let truncated = db.sql().query("SHOW HISTORY FROM u").await?.pop().context("no history")?;
    db.check_refused(&past, truncated.get("Time")).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn history_survives_compaction_failover_and_repair_and_then_expires() -> Outcome {
    let site =
        Site::start(Cluster::builder().frontends(3).backends(2).brokers(0).config("be", "replaced_keep_s = 0")).await?;
    let mut db = site.database("d").await?;
    db.create_table("s", "AGGREGATE").await?;
    let mut moments = Vec::new();
    for change in [
        "DELETE FROM s WHERE k < 25",
        "TRUNCATE TABLE s PARTITION (p2)",
        "INSERT OVERWRITE TABLE t PARTITION (p1) VALUES (1, 1, 1, 1)",
    ] {
        db.load("t", COMPACTION_ROWSETS / 2).await?;
        db.load("s", COMPACTION_ROWSETS / 2).await?;
        moments.push(db.moment().await?);
        moments.extend(db.moments(&[change]).await?);
    }

    db.wait_for_compaction().await?;
    site.cluster.crash(&site.cluster.leader().await?.name).await?;
    site.cluster.until_alive().await?;
    check_past(&db, &moments).await?;

    let repaired = site.cluster.node("be-1");
    repaired.kill();
    std::fs::remove_dir_all(repaired.data.join("data"))?;
    repaired.start()?;
    let tablets = db.sql().query("SHOW TABLETS FROM t").await?;
    eventually("the replicas are repaired", TIMEOUT, || async {
        ensure!(tablets.iter().all(|row| repaired.data.join("data").join(row.get("TabletId")).exists()));
        Ok(())
    })
    .await?;
    site.cluster.node("be-2").kill();
    // The truncated partition of `s` is in the recycle bin, whose replicas are not repaired.
    moments.iter_mut().for_each(|moment| drop(moment.rows.remove("s")));
    check_past(&db, &moments).await?;

    let kept = stored_files(&site);
    db.run("ALTER DATABASE d SET PROPERTIES ('history_retention' = '0')").await?;
    eventually("the history's files are deleted", TIMEOUT, || async {
        ensure!(stored_files(&site) + COMPACTION_ROWSETS as usize <= kept);
        Ok(())
    })
    .await?;
    db.run("ALTER TABLE t SET ('history_retention' = '1 DAY')").await?;
    db.check_refused(&format!("SELECT * FROM t FOR TIME AS OF '{}'", moments[0].time), "the earliest time")
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn history_gives_way_before_the_disk_is_full() -> Outcome {
    let dir = tempfile::tempdir()?;
    let Some(disk) = coffer_tests::disk::SmallDisk::mount(&dir.path().join("disk"), 32) else {
        let test = "undo_history::history_gives_way_before_the_disk_is_full";
        coffer_stdx::testing::skip(test, "this user may not mount a small file system");
        return Ok(());
    };
    let config = format!("replaced_keep_s = 0\ndata_dirs = ['{}']", disk.0.display());
    let site = Site::start(Cluster::builder().brokers(0).config("be", &config)).await?;
    let mut db = site.database("d").await?;
    db.load("t", 1).await?;
    let old = db.moment().await?;
    db.run("INSERT OVERWRITE TABLE t FORCE VALUES (1, 1, 1, 1)").await?;
    check_past(&db, std::slice::from_ref(&old)).await?;
    disk.fill()?;
    let query = format!("SELECT * FROM t FOR TIME AS OF '{}'", old.time);
    eventually("the history is gone", TIMEOUT, || db.check_refused(&query, "the earliest time")).await?;
    eventually("its files are deleted", TIMEOUT, || async {
        ensure!(
            std::fs::read_dir(disk.0.join("data"))?.flatten().all(|tablet| !tablet.path().join("replaced").exists())
        );
        Ok(())
    })
    .await?;
    assert_eq!(db.sql().scalar("SELECT count(*) FROM t").await?, "1");
    Ok(())
}
