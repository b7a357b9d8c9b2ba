//! Recovery from older metadata: `coffer-fe import` of an older export, and an old copy of the metadata directory.

use crate::incremental_support::{COMPACTION_ROWSETS, Database, FORCE_DOWNLOAD, Site, TIMEOUT, contents, files};
use anyhow::{Context, Result, ensure};
use coffer_tests::http::{StreamLoad, end_load};
use coffer_tests::mysql::Row;
use coffer_tests::{Cluster, Outcome, advice, eventually};
use std::collections::BTreeSet;
use std::path::Path;

const NO_HISTORY: &str = "ALTER DATABASE d SET PROPERTIES ('history_retention' = '0')";

async fn export(site: &Site, file: &str) -> Outcome {
    site.cluster.metadata_tool("export", file).await?;
    site.cluster.until_alive().await
}

async fn import(site: &Site, file: &str) -> Result<String> {
    let printed = site.cluster.metadata_tool("import", file).await?;
    site.cluster.until_alive().await?;
    Ok(printed)
}

async fn insert(db: &Database<'_>, key: u64) -> Outcome {
    db.run(&format!("INSERT INTO t (k) VALUES ({key})")).await
}

async fn keys(db: &Database<'_>) -> Result<Vec<u64>> {
    db.sql().table("SELECT k FROM t ORDER BY k").await?.iter().map(|row| Ok(row[0].parse()?)).collect()
}

async fn report(site: &Site, kind: &str) -> Result<Vec<Row>> {
    let rows = site.cluster.sql().query("SHOW PROC '/recovery'").await?;
    Ok(rows.into_iter().filter(|row| row.get("Kind") == kind).collect())
}

/// Loads the rows that the recovery set aside for its only affected tablet. Returns that tablet's `/recovery` row.
async fn load_extra(site: &Site, table: &str) -> Result<Row> {
    let mut kept = report(site, "SET_ASIDE").await?;
    ensure!(kept.len() == 1 && kept[0].get("TableName") == table, "{kept:?}");
    let files = std::fs::read_dir(Path::new(kept[0].get("Path")).join("extra"))?;
    for file in files.map(|file| Ok(file?.path())).collect::<Result<BTreeSet<_>>>()? {
        let load = StreamLoad::new(site.cluster.frontend(), "d", table).header("format", "parquet");
        load.must_succeed(std::fs::read(file)?).await?;
    }
    Ok(kept.remove(0))
}

#[tokio::test(flavor = "multi_thread")]
async fn later_loads_are_set_aside_and_new_ones_stay() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    insert(&db, 1).await?;
    export(&site, "old").await?;
    insert(&db, 2).await?;
    import(&site, "old").await?;
    insert(&db, 3).await?;
    assert_eq!(keys(&db).await?, [1, 3]);
    db.incremental("after").await?;
    db.check_restore("after").await?;

    assert_eq!(load_extra(&site, "t").await?.get("Detail"), "versions 3 to 3 are not in the table");
    assert_eq!(keys(&db).await?, [1, 2, 3]);
    Ok(())
}

async fn warns(db: &Database<'_>) -> Result<bool> {
    Ok(db.protection().await?.get("Detail").contains("RECOVER SET ASIDE ROWS"))
}

#[tokio::test(flavor = "multi_thread")]
async fn set_aside_rows_are_reported_until_they_are_loaded_once_or_dismissed() -> Outcome {
    let site = Site::start(Cluster::builder().backends(3).brokers(0)).await?;
    let db = site.database("d").await?;
    db.run("CREATE TABLE u (k INT, v INT) UNIQUE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 4 PROPERTIES ('replication_num' = '3')").await?;
    db.run("INSERT INTO u VALUES (1, 1), (2, 2)").await?;
    export(&site, "old").await?;
    db.moments(&[
        "INSERT INTO u VALUES (2, 20), (3, 3), (4, 4)",
        "DELETE FROM u WHERE k = 4",
        "ALTER TABLE u ADD COLUMN e INT DEFAULT '7'",
        "INSERT INTO u VALUES (3, 30, 8)",
        "INSERT INTO t (k) VALUES (1)",
        "CREATE DATABASE later",
        "CREATE TABLE later.t AS SELECT 5 AS k",
    ])
    .await?;
    import(&site, "old").await?;
    assert!(warns(&db).await?);
    let damaged = files(&site.cluster.node("be-1").data.join("set_aside"));
    for file in damaged.iter().filter(|file| file.extension().is_some_and(|kind| kind == "parquet")) {
        // The tablets in service have hard links to these files.
        std::fs::remove_file(file)?;
        std::fs::write(file, "damaged")?;
    }
    assert_eq!(db.sql().query("DISMISS SET ASIDE ROWS FOR TABLE t").await?.len(), 1);
    let loaded = db.sql().query("RECOVER SET ASIDE ROWS FOR DATABASE d").await?;
    assert!(
        loaded.len() == 1 && loaded[0].get("Detail").ends_with("They removed the rows WHERE `k` = '4'"),
        "{loaded:?}"
    );
    assert_eq!(db.sql().table("SELECT * FROM u_set_aside ORDER BY k").await?, [["2", "20", "7"], ["3", "30", "8"]]);
    assert!(warns(&db).await?, "the table of the later database is left");
    advice::clears(&site.cluster, &advice::reported(&site.cluster, "SET_ASIDE").await?, "SET_ASIDE").await?;
    let later = db.sql().scalar("SHOW TABLES FROM set_aside").await?;
    assert_eq!(db.sql().table(&format!("SELECT * FROM set_aside.{later}")).await?, [["5"]]);

    db.run("DROP TABLE u_set_aside FORCE").await?;
    site.cluster.crash("fe-1").await?;
    site.cluster.until_alive().await?;
    assert!(db.sql().query("RECOVER SET ASIDE ROWS").await?.is_empty());
    assert!(!warns(&db).await? && report(&site, "SET_ASIDE").await?.is_empty());
    assert_eq!(db.sql().table("SELECT * FROM u ORDER BY k").await?, [["1", "1"], ["2", "2"]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn set_aside_rows_keep_their_columns_and_generated_ids() -> Outcome {
    let site = Site::small().await?;
    let db = site.database("d").await?;
    for statement in [
        "CREATE TABLE u (id BIGINT AUTO_INCREMENT, a INT) UNIQUE KEY(id) DISTRIBUTED BY HASH(id) BUCKETS 1",
        "INSERT INTO u (a) VALUES (1)",
        "ALTER TABLE u RENAME COLUMN a b",
    ] {
        db.run(statement).await?;
    }
    export(&site, "old").await?;
    db.run("INSERT OVERWRITE TABLE u FORCE SELECT id, b + 1 FROM u").await?;
    db.run("INSERT INTO u (b) VALUES (3)").await?;
    import(&site, "old").await?;
    db.run("INSERT INTO u (b) VALUES (4)").await?;
    load_extra(&site, "u").await?;
    assert_eq!(db.sql().table("SELECT b FROM u ORDER BY b").await?, [["2"], ["3"], ["4"]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn deletes_in_later_loads_are_set_aside_and_can_be_applied_again() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.run("DROP TABLE t FORCE").await?;
    db.run("CREATE TABLE t (k INT, v INT) UNIQUE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 1").await?;
    let load = || StreamLoad::new(site.cluster.frontend(), "d", "t").header("columns", "k, __op");
    load().must_succeed("1|0\n2|0\n3|0").await?;
    load().must_succeed("1|1").await?;
    export(&site, "old").await?;
    load().must_succeed("2|1\n4|0").await?;
    import(&site, "old").await?;
    insert(&db, 5).await?;
    assert_eq!(keys(&db).await?, [2, 3, 5]);
    load_extra(&site, "t").await?;
    assert_eq!(keys(&db).await?, [3, 4, 5]);
    db.incremental("after").await?;
    db.check_restore("after").await
}

#[tokio::test(flavor = "multi_thread")]
async fn exports_can_be_imported_in_any_order_and_repeatedly() -> Outcome {
    let site = Site::small().await?;
    let db = site.database("d").await?;
    insert(&db, 1).await?;
    export(&site, "older").await?;
    db.run("ALTER TABLE t ADD COLUMN e INT").await?;
    db.run("INSERT INTO t (k, e) VALUES (2, 20)").await?;
    export(&site, "newer").await?;
    for key in [3, 4] {
        import(&site, "older").await?;
        db.run("ALTER TABLE t ADD COLUMN e VARCHAR(5)").await?;
        insert(&db, key).await?;
        assert_eq!(keys(&db).await?, [1, key]);
    }
    export(&site, "branch").await?;
    import(&site, "newer").await?;
    assert_eq!(db.sql().table("SELECT k, e FROM t WHERE e > 0").await?, [["2", "20"]]);
    assert_eq!(keys(&db).await?, [1, 2]);
    import(&site, "branch").await?;
    assert_eq!(keys(&db).await?, [1, 4]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_whose_recovered_version_is_merged_away_keeps_its_later_rows_and_columns() -> Outcome {
    let site = Site::start(Cluster::builder().backends(2).brokers(0).config("be", "replaced_keep_s = 0")).await?;
    let mut db = site.database("d").await?;
    db.run(NO_HISTORY).await?;
    db.load("t", 1).await?;
    export(&site, "old").await?;
    db.run("ALTER TABLE t ADD COLUMN e INT").await?;
    db.run("ALTER TABLE t MODIFY COLUMN a INT").await?;
    db.load("t", COMPACTION_ROWSETS).await?;
    db.wait_for_compaction().await?;
    for replica in db.sql().query("SHOW TABLETS FROM t").await? {
        for backend in site.cluster.of("be-") {
            let replaced = backend.data.join("data").join(replica.get("TabletId")).join("replaced");
            eventually("replaced rowsets are removed", TIMEOUT, || async {
                ensure!(!replaced.exists());
                Ok(())
            })
            .await?;
        }
    }
    let before = contents(db.sql()).await?;
    import(&site, "old").await?;
    assert_eq!(contents(db.sql()).await?, before);
    assert_eq!((report(&site, "ROLLED_FORWARD").await?.len(), report(&site, "SET_ASIDE").await?.len()), (2, 0));
    assert_eq!(report(&site, "ALTERED").await?.len(), 1);
    insert(&db, 999).await?;
    assert!(keys(&db).await?.contains(&999));
    db.incremental("after").await?;
    db.check_restore("after").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_that_was_down_during_the_recovery_serves_no_lost_row() -> Outcome {
    let site = Site::start(Cluster::builder().backends(3).brokers(0)).await?;
    let db = site.database("d").await?;
    db.run("DROP TABLE t FORCE").await?;
    db.run(
        "CREATE TABLE t (k INT) DUPLICATE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 1 PROPERTIES ('replication_num' = '3')",
    )
    .await?;
    insert(&db, 1).await?;
    export(&site, "old").await?;
    insert(&db, 2).await?;
    let late = site.cluster.node("be-3");
    late.stop().await?;
    site.cluster.metadata_tool("import", "old").await?;
    eventually("two backends are reconciled", TIMEOUT, || async {
        let backends = site.cluster.sql().query("SHOW BACKENDS").await?;
        ensure!(backends.iter().filter(|row| row.get("Alive") == "true").count() == 2);
        Ok(())
    })
    .await?;
    assert_eq!(report(&site, "WAITING").await?.len(), 1);
    insert(&db, 3).await?;
    late.start()?;
    site.cluster.until_alive().await?;
    db.wait_for_compaction().await?;
    site.cluster.of("be-").take(2).for_each(|backend| backend.kill());
    assert_eq!(keys(&db).await?, [1, 3]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_waits_for_the_only_replica_of_a_tablet_and_rolls_forward_with_it() -> Outcome {
    let builder = Cluster::builder().backends(2).brokers(0).config("be-1", "compaction_workers = 0");
    let site = Site::start(builder.config("be-2", "replaced_keep_s = 0")).await?;
    let (db, late) = (site.database("d").await?, site.cluster.node("be-2"));
    db.run("DROP TABLE t FORCE").await?;
    db.run(NO_HISTORY).await?;
    db.run(
        "CREATE TABLE t (k INT) DUPLICATE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 2 PROPERTIES ('replication_num' = '1')",
    )
    .await?;
    let load = "INSERT INTO t VALUES (1), (2), (3), (4), (5), (6), (7), (8)";
    db.run(load).await?;
    export(&site, "old").await?;
    for _ in 1..COMPACTION_ROWSETS {
        db.run(load).await?;
    }
    eventually("only the merged file is left", TIMEOUT, || async {
        let tablet = std::fs::read_dir(late.data.join("data"))?.next().context("no tablet")??.path();
        ensure!(std::fs::read_dir(tablet)?.count() == 2);
        Ok(())
    })
    .await?;
    let before = keys(&db).await?;
    late.kill();
    site.cluster.metadata_tool("import", "old").await?;
    eventually("one backend is reconciled", TIMEOUT, || async {
        ensure!(report(&site, "SET_ASIDE").await?.len() == 1);
        Ok(())
    })
    .await?;
    assert!(insert(&db, 1).await.is_err());
    late.start()?;
    site.cluster.until_alive().await?;
    assert_eq!(keys(&db).await?, before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_moved_after_the_export_are_found_where_they_are() -> Outcome {
    let site = Site::start(Cluster::builder().backends(2).brokers(0)).await?;
    let db = site.database("d").await?;
    db.run("DROP TABLE t FORCE").await?;
    db.run(
        "CREATE TABLE t (k INT) DUPLICATE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 4 PROPERTIES ('replication_num' = '1')",
    )
    .await?;
    db.run("INSERT INTO t VALUES (1), (2), (3), (4), (5), (6)").await?;
    export(&site, "old").await?;
    let gone = site.cluster.node("be-2");
    db.run(&format!("ALTER SYSTEM DECOMMISSION BACKEND '{}'", gone.grpc)).await?;
    let backends = async || site.cluster.sql().query("SHOW BACKENDS").await;
    eventually("the backend has left", TIMEOUT, || async {
        ensure!(backends().await?.len() == 1);
        Ok(())
    })
    .await?;
    gone.kill();
    insert(&db, 7).await?;
    site.cluster.metadata_tool("import", "old").await?;
    eventually("the metadata is served", TIMEOUT, backends).await?;
    db.run(&format!("ALTER SYSTEM DROPP BACKEND '{}'", gone.grpc)).await?;
    assert_eq!(eventually("the table is readable", TIMEOUT, || keys(&db)).await?, [1, 2, 3, 4, 5, 6]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_does_not_reuse_the_tablets_of_a_rolled_back_restore() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    insert(&db, 1).await?;
    db.incremental("first").await?;
    insert(&db, 2).await?;
    db.incremental("second").await?;
    export(&site, "old").await?;
    for (label, expected) in [("first", &[1][..]), ("second", &[1, 2])] {
        db.run(&format!("RESTORE SNAPSHOT {label} FROM d {FORCE_DOWNLOAD}")).await?;
        db.sql().job_finished("SHOW RESTORE").await?;
        assert_eq!(keys(&db).await?, expected);
        import(&site, "old").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_was_dropped_after_the_export_returns_from_the_trash() -> Outcome {
    let site = Site::small().await?;
    let db = site.database("d").await?;
    insert(&db, 1).await?;
    export(&site, "old").await?;
    db.run("DROP TABLE t FORCE").await?;
    eventually("the tablets are in the trash", TIMEOUT, || async {
        ensure!(std::fs::read_dir(site.cluster.node("be-1").data.join("data"))?.next().is_none());
        Ok(())
    })
    .await?;
    import(&site, "old").await?;
    assert_eq!(keys(&db).await?, [1]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_of_the_export_is_cancelled_and_its_finished_snapshot_stays() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    insert(&db, 1).await?;
    db.start_paused("done", "UPLOAD_INFO").await?;
    export(&site, "old").await?;
    site.resume()?;
    db.finish_backup().await?;
    assert!(import(&site, "old").await?.contains("cancelled backup job"));
    let job = db.sql().job_end("SHOW BACKUP").await?;
    assert!(job.get("State") == "CANCELLED" && job.get("Status").contains("see SHOW SNAPSHOT"), "{job:?}");
    db.run("PRUNE REPOSITORY d").await?;
    db.check_restore("done").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_keeps_a_precommitted_load_and_a_rollback_aborts_a_published_one() -> Outcome {
    let site = Site::small().await?;
    let db = site.database("d").await?;
    let frontend = site.cluster.frontend();
    let load = StreamLoad::new(frontend, "d", "t").header("two_phase_commit", "true").header("label", "half");
    load.header("column_separator", ",").must_succeed("1,1,1,1\n").await?;
    let headers = [("label", "half"), ("txn_operation", "commit")];
    let commit = async || end_load(frontend, "d/_stream_load_2pc", "root", &headers).await;
    export(&site, "current").await?;
    import(&site, "current").await?;
    assert!(site.cluster.sql().query("SHOW PROC '/recovery'").await?.is_empty());
    assert_eq!(commit().await?.1["status"], "Success");
    assert_eq!(keys(&db).await?, [1]);
    import(&site, "current").await?;
    assert_eq!(commit().await?.1["status"], "Fail");
    insert(&db, 2).await?;
    assert_eq!(keys(&db).await?, [2]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_copy_of_the_metadata_directory_gets_no_backend_until_it_is_recovered() -> Outcome {
    let site = Site::small().await?;
    let (db, frontend) = (site.database("d").await?, site.cluster.frontend());
    insert(&db, 1).await?;
    let copy = site.cluster.dir().join("copy");
    frontend.kill();
    ensure!(std::process::Command::new("cp").arg("-a").args([&frontend.data, &copy]).status()?.success());
    frontend.start()?;
    site.cluster.until_alive().await?;
    insert(&db, 2).await?;
    frontend.kill();
    std::fs::remove_dir_all(&frontend.data)?;
    std::fs::rename(&copy, &frontend.data)?;
    frontend.start()?;
    eventually("the backend is refused", TIMEOUT, || async {
        let backend = site.cluster.sql().query("SHOW BACKENDS").await?.pop().context("no backend")?;
        ensure!(backend.get("ErrMsg").contains("recover-single"), "{backend:?}");
        Ok(())
    })
    .await?;
    assert!(insert(&db, 3).await.is_err());
    frontend.kill();
    let mut recover = std::process::Command::new(&frontend.program);
    recover.arg("--config").arg(&frontend.config).args(["recover-single", "--the-other-frontends-are-gone"]);
    ensure!(recover.output()?.status.success());
    frontend.start()?;
    site.cluster.until_alive().await?;
    insert(&db, 4).await?;
    assert_eq!(keys(&db).await?, [1, 4]);
    Ok(())
}
