//! `--follow` and `--promote`.

use super::pair::{FIRST_ROWS, Pair, READ_ONLY, TIMEOUT, definition, is_writable, job_reaches, load, wait_for_exit};
use anyhow::{Context, ensure};
use coffer_tests::data::{create, csv};
use coffer_tests::{Cluster, Outcome, Sql, eventually};

/// Every definition and row of the database.
async fn contents(cluster: &Cluster) -> anyhow::Result<Vec<Vec<String>>> {
    let (mut sql, mut all) = (cluster.sql(), Vec::new());
    for table in sql.table("SHOW TABLES FROM shop").await? {
        all.extend(sql.table(&format!("SHOW CREATE TABLE shop.{}", table[0])).await?);
        let mut rows = sql.table(&format!("SELECT * FROM shop.{}", table[0])).await?;
        rows.sort();
        all.extend(rows);
    }
    Ok(all)
}

/// Runs statements on the source, and waits until the standby equals it.
async fn run_and_compare(pair: &Pair, statements: &[&str]) -> Outcome {
    for statement in statements {
        // The source refuses to drop a column while one of the follower's backups runs.
        let attempt = || async {
            match pair.source.sql().run(statement).await {
                Err(refusal) if format!("{refusal:#}").contains("is being backed up") => Err(refusal),
                outcome => Ok(outcome),
            }
        };
        eventually("a statement runs between two backups", TIMEOUT, attempt).await??;
    }
    pair.next_pass().await?;
    let (source, target) = (contents(&pair.source).await?, contents(&pair.target).await?);
    let difference = source.iter().zip(&target).find(|(here, there)| here != there);
    ensure!(source.len() == target.len() && difference.is_none(), "after {statements:?}: {difference:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_follows_every_kind_of_change_and_nothing_piles_up() -> Outcome {
    let pair = Pair::local().await?;
    let (mut source, mut target) = (pair.source.sql(), pair.target.sql());
    for statement in ["CREATE USER app IDENTIFIED BY 'one'", "GRANT SELECT_PRIV ON shop.* TO app", "CREATE USER gone"] {
        source.run(statement).await?;
    }
    let mut follower = pair.follow(&["--accounts"])?;
    let stock = create("shop.stock", 1, 1);
    let dynamic = "CREATE TABLE shop.days (day DATE NOT NULL) DUPLICATE KEY(day) PARTITION BY RANGE(day) () DISTRIBUTED BY \
        HASH(day) BUCKETS 1 PROPERTIES (\"replication_num\" = \"1\", \"dynamic_partition.enable\" = \"true\", \
        \"dynamic_partition.time_unit\" = \"MONTH\", \"dynamic_partition.end\" = \"1\", \"dynamic_partition.prefix\" = \"m\")";
    let view = "CREATE VIEW shop.sold AS SELECT count(*) AS n FROM shop.sales";
    let keyed = "CREATE TABLE shop.keyed (id BIGINT AUTO_INCREMENT, city STRING, j JSON, m MAP<INT, ARRAY<STRING>>) \
        PRIMARY KEY(id, city) PARTITION BY (city) DISTRIBUTED BY HASH(id) BUCKETS 1";
    let rows = [
        "INSERT INTO shop.stock SELECT * FROM shop.sales WHERE id < 50",
        "INSERT INTO shop.keyed (city, j, m) VALUES ('a', '1', '{1:[x]}'), ('a', '2', NULL), ('b', '3', '{}')",
    ];
    run_and_compare(&pair, &[&stock, dynamic, keyed, rows[0], rows[1], view]).await?;
    for write in [
        "INSERT INTO shop.sales (id, day) VALUES (1, '2024-01-01')",
        "DELETE FROM shop.sales WHERE id = 1",
        "DROP DATABASE shop FORCE",
    ] {
        assert_eq!(target.error(write).await?.code, READ_ONLY, "{write}");
    }
    let refused = load(pair.target.frontend(), "direct").send(csv(1, 0, 1)).await?;
    assert!(refused["Status"] == "Fail" && refused["Message"].to_string().contains("standby"), "{refused}");
    assert!(definition(&pair.target).await?.contains(r#""team" = "a \"b\"""#));

    let changes = [
        "ALTER TABLE shop.sales ADD PARTITION p04 VALUES LESS THAN (\"2024-05-01\")",
        "ALTER TABLE shop.sales DROP PARTITION p01",
        "ALTER TABLE shop.sales ADD COLUMN extra INT DEFAULT \"7\"",
        "ALTER TABLE shop.sales DROP COLUMN code",
        "INSERT INTO shop.sales (id, day, extra) VALUES (1, '2024-04-05', 1)",
        "DELETE FROM shop.sales WHERE id > 2500",
        "DELETE FROM shop.keyed WHERE m IS NULL",
        "INSERT OVERWRITE shop.keyed PARTITION (*) (city, j) VALUES ('b', '4'), ('c', '5')",
        "DROP TABLE shop.stock",
        "DROP VIEW shop.sold",
        "ALTER DATABASE shop SET PROPERTIES (\"team\" = \"\", \"tier\" = \"gold\")",
        "SET PASSWORD FOR app = PASSWORD('two')",
        "DROP USER gone",
    ];
    run_and_compare(&pair, &changes).await?;
    let shown = definition(&pair.target).await?;
    assert!(shown.contains("\"tier\" = \"gold\"") && !shown.contains("team"), "{shown}");
    Sql::new(&pair.target.frontend().mysql).as_user("app", "two").scalar("SELECT count(*) FROM shop.sales").await?;
    target.error("SHOW GRANTS FOR gone").await?;

    compaction_causes_no_copy(&pair).await?;
    assert!(target.query("SHOW CATALOG RECYCLE BIN").await?.is_empty());
    let earlier = source.query("SHOW SNAPSHOT ON r").await?;
    eventually("the snapshots of earlier passes are removed", TIMEOUT, || async {
        let now = pair.source.sql().query("SHOW SNAPSHOT ON r").await?;
        ensure!(now.iter().all(|row| earlier.iter().all(|old| old.get("Snapshot") != row.get("Snapshot"))), "{now:?}");
        Ok(())
    })
    .await?;
    follower.kill().await?;

    // A backup of the standby restores as an ordinary database.
    target.job_end("SHOW RESTORE FROM shop").await?;
    let location = pair.location("own");
    target.run(&format!("CREATE REPOSITORY own WITH BROKER local_broker ON LOCATION \"{location}\"")).await?;
    target.run("BACKUP SNAPSHOT shop.copy TO own").await?;
    target.job_finished("SHOW BACKUP FROM shop").await?;
    target.run("RESTORE SNAPSHOT other.copy FROM own").await?;
    target.job_finished("SHOW RESTORE FROM other").await?;
    target.run("DELETE FROM other.sales WHERE id = 1").await
}

/// Checks that when the source compacts small loads, no backup or restore copies more than a fraction of the database.
async fn compaction_causes_no_copy(pair: &Pair) -> Outcome {
    const LOADS: u64 = 24;
    let (mut source, mut target) = (pair.source.sql(), pair.target.sql());
    let newest = async |sql: &mut Sql, kind: &str| -> anyhow::Result<u64> {
        Ok(sql.query(&format!("SHOW {kind} FROM shop")).await?.pop().context("no job")?.get("JobId").parse()?)
    };
    let starts = [newest(&mut source, "BACKUP").await?, newest(&mut target, "RESTORE").await?];
    let hold = pair.hold("target", "DOWNLOADING")?;
    for id in 0..LOADS {
        source.run(&format!("INSERT INTO shop.sales (id, day) VALUES (7, '2024-03-{:02}')", id + 1)).await?;
    }
    eventually("the source compacts", TIMEOUT, || async {
        let tablets = pair.source.sql().query("SHOW TABLETS FROM shop.sales PARTITION (p03)").await?;
        let counts: Vec<u64> =
            tablets.iter().map(|tablet| tablet.get("VersionCount").parse()).collect::<Result<_, _>>()?;
        ensure!(counts.iter().all(|count| *count < LOADS), "{counts:?}");
        Ok(())
    })
    .await?;
    std::fs::remove_file(hold)?;
    run_and_compare(pair, &[]).await?;
    let size = pair.next_pass().await?["pass"]["bytes"].as_u64().context("bytes")?;
    for ((mut sql, kind, column), start) in
        [(source, "BACKUP", "NewBytes"), (target, "RESTORE", "DownloadedBytes")].into_iter().zip(starts)
    {
        let jobs = sql.query(&format!("SHOW {kind} FROM shop")).await?;
        let later = jobs.iter().filter(|job| job.get("JobId").parse::<u64>().is_ok_and(|id| id > start));
        let moved: u64 = later.filter_map(|job| job.get(column).parse::<u64>().ok()).sum();
        assert!(moved > 0 && moved < size / 2, "{kind} moved {moved} of {size} bytes");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_opens_the_standby_with_exactly_the_loads_of_its_recovery_point() -> Outcome {
    let pair = Pair::local().await?;
    assert!(pair.run(&["--promote"], 2).await?.contains("no standby"));
    let follower = pair.follow(&[])?;
    let status = pair.next_pass().await?;
    assert!(status["recovery_point"]["lag_seconds"].is_u64(), "{status}");
    assert!(pair.run(&["--promote"], 2).await?.contains("Use --cutover"));

    // The next snapshot contains the load `late`. Its label reaches the target, but its restore never finishes.
    let hold = pair.hold("target", "DOWNLOADING")?;
    job_reaches(&pair.target, "RESTORE", "DOWNLOADING").await?;
    load(pair.source.frontend(), "late").must_succeed(csv(1, FIRST_ROWS, 10)).await?;
    let mut target = pair.target.sql();
    let newest = async || pair.target.sql().query("SHOW RESTORE FROM shop").await?.pop().context("no job");
    let cancelled = newest().await?.get("JobId").to_owned();
    target.run("CANCEL RESTORE FROM shop").await?;
    eventually("the next restore starts", TIMEOUT, || async {
        ensure!(newest().await?.get("JobId") != cancelled, "not yet");
        Ok(())
    })
    .await?;
    pair.source.frontend().kill();
    target.run("CANCEL RESTORE FROM shop").await?;
    std::fs::remove_file(hold)?;

    assert!(pair.promote(&["--dry-run"]).await?.contains("would be opened"));
    assert!(!is_writable(&pair.target).await?);
    assert!(pair.promote(&[]).await?.contains("Recovery point: 20"));
    let finished =
        target.query("SHOW RESTORE FROM shop").await?.into_iter().rfind(|job| job.get("State") == "FINISHED");
    assert_eq!(pair.file("report.json")?["recovery_point"]["snapshot"], finished.context("no restore")?.get("Label"));
    wait_for_exit(follower, 0).await?;
    assert_eq!(
        load(pair.target.frontend(), "first").send(csv(5, 0, FIRST_ROWS)).await?["Status"],
        "Label Already Exists"
    );
    load(pair.target.frontend(), "late").must_succeed(csv(1, FIRST_ROWS, 10)).await?;
    assert_eq!(target.scalar("SELECT count(*) FROM shop.sales").await?, (FIRST_ROWS + 10).to_string());
    assert!(pair.run(&["--promote"], 0).await?.contains("already open"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_copy_carries_properties_and_accounts_and_is_not_overwritten_unasked() -> Outcome {
    let pair = Pair::local().await?;
    let mut source = pair.source.sql();
    for statement in [
        "CREATE USER app IDENTIFIED BY 'one'",
        "GRANT SELECT_PRIV ON shop.* TO app",
        "CREATE BACKUP SCHEDULE yearly FOR DATABASE shop TO r CRON \"0 0 29 2 *\"",
        &create("shop.old", 1, 1),
        "DROP TABLE shop.old",
        "ALTER DATABASE shop SET PROPERTIES (\"READ_ONLY\" = \"True\")",
    ] {
        source.run(statement).await?;
    }
    let said = pair.run(&[], 0).await?;
    for entry in ["Left behind:", "'app'@'%'", "SCHEDULE): yearly", "recycle bin: old", "load labels"] {
        assert!(said.contains(entry), "{entry}: {said}");
    }
    assert!(definition(&pair.target).await?.contains("team"));
    assert!(is_writable(&pair.target).await? && !is_writable(&pair.source).await?);
    assert!(!pair.run(&["--accounts"], 0).await?.contains("'app'"));
    Sql::new(&pair.target.frontend().mysql).as_user("app", "one").scalar("SELECT count(*) FROM shop.sales").await?;
    assert!(pair.target.sql().query("SHOW BACKUP SCHEDULES").await?.is_empty());
    assert_eq!(source.query("SHOW SNAPSHOT ON r").await?.len(), 1, "the accounts' snapshot is dropped");

    assert!(pair.run(&["--cutover"], 2).await?.contains("is not a standby"));
    pair.target.sql().run("ALTER DATABASE shop SET PROPERTIES (\"standby\" = \"true\")").await?;
    pair.run(&["--cutover"], 0).await?;
    assert!(is_writable(&pair.target).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_database_that_is_created_again_does_not_overwrite_the_standby() -> Outcome {
    let pair = Pair::local().await?;
    let _follower = pair.follow(&[])?;
    pair.next_pass().await?;
    let (before, mut source) = (contents(&pair.target).await?, pair.source.sql());
    eventually("the database is dropped between two backups", TIMEOUT, || async {
        pair.source.sql().run("DROP DATABASE shop FORCE").await
    })
    .await?;
    source.run("CREATE DATABASE shop").await?;
    assert!(pair.run(&["--cutover"], 2).await?.contains("dropped since"));
    eventually("a pass is refused", TIMEOUT, || async {
        let status = pair.file("status.json")?;
        ensure!(status["error"].to_string().contains("no longer the database"), "{status}");
        Ok(())
    })
    .await?;
    assert_eq!(contents(&pair.target).await?, before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_follows_a_moved_frontend_but_not_a_rolled_back_one() -> Outcome {
    let pair = Pair::local().await?;
    let mut follower = pair.follow(&[])?;
    pair.next_pass().await?;
    let tool = async |verb: &str| {
        pair.source.metadata_tool(verb, "export").await?;
        pair.source.until_alive().await
    };
    // Move the frontend's metadata without loss: `--follow` is stopped, so no backup runs between export and import.
    follower.kill().await?;
    tool("export").await?;
    tool("import").await?;
    let mut follower = pair.follow(&[])?;
    run_and_compare(&pair, &["INSERT INTO shop.sales (id, day) VALUES (-1, '2024-01-01')"]).await?;

    let only_copy = contents(&pair.target).await?;
    tool("import").await?;
    eventually("a pass is refused", TIMEOUT, || async {
        let status = pair.file("status.json")?;
        ensure!(status["error"].to_string().contains("went back in time"), "{status}");
        Ok(())
    })
    .await?;
    follower.kill().await?;
    assert!(pair.run(&["--cutover"], 2).await?.contains("went back in time"));
    assert!(contents(&pair.target).await? == only_copy && is_writable(&pair.source).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_cutover_does_not_open_a_rolled_back_target() -> Outcome {
    let pair = Pair::local().await?;
    let mut follower = pair.follow(&[])?;
    pair.next_pass().await?;
    follower.kill().await?;
    pair.target.metadata_tool("export", "export").await?;
    pair.target.until_alive().await?;
    pair.source.sql().run("INSERT INTO shop.sales (id, day) VALUES (-1, '2024-01-01')").await?;
    pair.run(&["--cutover"], 0).await?;
    pair.target.metadata_tool("import", "export").await?;
    pair.target.until_alive().await?;
    assert!(pair.run(&["--cutover"], 1).await?.contains("lacks the last pass"));
    assert!(!is_writable(&pair.target).await?);
    Ok(())
}
