//! What a migration checks before it starts, and what it leaves the operator to do.

use super::pair::{Pair, TIMEOUT, attach, wait_for_schedules};
use anyhow::ensure;
use coffer_tests::{Outcome, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn the_statements_of_the_report_move_the_schedules() -> Outcome {
    const SECRET: &str = "a passphrase for the far repository";
    let pair = Pair::local().await?;
    let (mut source, mut target) = (pair.source.sql(), pair.target.sql());
    source
        .run(&format!("{} PROPERTIES ('encryption.passphrase' = '{SECRET}')", attach("", "far", &pair.location("far"))))
        .await?;
    source.run("CREATE BACKUP SCHEDULE s FOR DATABASE shop TO r EVERY 1 DAY PROPERTIES ('copy_to' = 'far')").await?;
    source.run("CREATE BACKUP SCHEDULE whole FOR ALL DATABASES TO r EVERY 1 WEEK").await?;
    source.run("ALTER DATABASE shop SET PROPERTIES ('replication_num' = '3')").await?;
    target.run("DROP REPOSITORY r").await?;
    target
        .run(&format!("{} PROPERTIES ('remote_name' = 'r')", attach("READ ONLY", "old", &pair.location("r"))))
        .await?;
    target.run(&attach("", "own", &pair.location("own"))).await?;
    target.run("CREATE DATABASE other").await?;
    target.run("CREATE BACKUP SCHEDULE s FOR DATABASE other TO own EVERY 1 DAY").await?;

    let said = pair.run(&["--to-repository", "old", "--cutover"], 0).await?;
    let (before_pause, report) = said.split_once("making the source read-only").unwrap();
    assert!(before_pause.contains("replication_num is 3, but the target has 2"), "{said}");
    assert!(report.contains("UNPROTECTED") && !said.contains(SECRET), "{said}");
    let protection = pair.file("report.json")?["protection"].take();
    assert_eq!(protection["on_source"], serde_json::json!(["DROP BACKUP SCHEDULE `s`"]));
    assert_eq!(protection["on_source_after_all"], serde_json::json!(["DROP BACKUP SCHEDULE `whole`"]));
    for statement in protection["on_target"].as_array().unwrap() {
        target.run(&statement.as_str().unwrap().replace(coffer_stdx::secret::MASK, SECRET)).await?;
    }
    eventually("the target has a backup and its copy", TIMEOUT, || async {
        let health = pair.target.sql().query("SHOW PROC '/protection/shop'").await?;
        let copies = pair.target.sql().query("SHOW SNAPSHOT ON far").await?;
        ensure!(
            health[0].get("Verdict") == "SAFE" && copies.iter().any(|row| row.get("Snapshot").starts_with("s_2_shop")),
            "{health:?}"
        );
        Ok(())
    })
    .await?;

    let said = pair.run(&["--to-repository", "old", "--cutover"], 0).await?;
    assert!(!said.contains("UNPROTECTED") && said.contains("DROP BACKUP SCHEDULE `s`;"), "{said}");
    target.run("DROP BACKUP SCHEDULE whole").await?;
    target.run("PAUSE BACKUP SCHEDULE s_2").await?;
    let said = pair.run(&["--to-repository", "old", "--cutover"], 0).await?;
    assert!(said.contains("UNPROTECTED") && said.contains("RESUME BACKUP SCHEDULE `s_2`;"), "{said}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repository_is_recognised_under_another_path_but_its_copy_is_not() -> Outcome {
    let pair = Pair::local().await?;
    let path = |name| pair.location(name).replace("file://", "");
    assert!(std::process::Command::new("cp").args(["-a", &path("r"), &path("copy")]).status()?.success());
    std::os::unix::fs::symlink("r", path("mount"))?;
    for (name, code) in [("copy", 2), ("mount", 0)] {
        pair.target.sql().run("DROP REPOSITORY r").await?;
        pair.target.sql().run(&attach("READ ONLY", "r", &pair.location(name))).await?;
        for options in [&["--cutover", "--dry-run"][..], &[]] {
            assert_eq!(pair.source.sql().query("SHOW SNAPSHOT ON r").await?.len(), 0);
            let said = pair.run(options, code).await?;
            assert_eq!(said.contains("the repositories are not the same"), code == 2, "{said}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_are_compared_whatever_their_columns_are_named() -> Outcome {
    let names = [
        "rows",
        "count",
        "checksum",
        "select",
        "version",
        "@timestamp",
        "a.b",
        "Mixed Case",
        "1",
        "q\"?,:",
        "x--y/*#",
        "键",
    ];
    let pair = Pair::local().await?;
    let columns = names.map(|name| format!("`{name}` INT")).join(", ");
    let values = Vec::from_iter((100..).take(names.len()).map(|value| value.to_string())).join(", ");
    let mut sql = pair.source.sql();
    sql.run(&format!("CREATE TABLE shop.odd (k INT, {columns}) DISTRIBUTED BY HASH(k) BUCKETS 1")).await?;
    sql.run(&format!("INSERT INTO shop.odd VALUES (1, {values})")).await?;
    for (value, name) in (100..).zip(names) {
        let rows = sql.query(&format!("SELECT sum(`{name}`) AS total FROM shop.odd")).await?;
        assert_eq!(rows[0].get("total"), value.to_string(), "{name}");
    }
    assert!(pair.run(&[], 0).await?.contains("ALL EQUAL"));
    pair.target.sql().run("DROP DATABASE shop FORCE").await?;
    assert!(pair.run(&["--cutover"], 0).await?.contains("CUT OVER"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_that_has_not_run_protects_nothing_and_an_account_that_cannot_log_in_is_named() -> Outcome {
    let pair = Pair::local().await?;
    let (mut source, mut target) = (pair.source.sql(), pair.target.sql());
    source.run("CREATE BACKUP SCHEDULE daily FOR DATABASE shop TO r EVERY 1 DAY").await?;
    source.run("CREATE USER etl").await?;
    target.run("CREATE USER 'etl'@'127.%'").await?;
    target.run(&attach("", "own", &pair.location("own"))).await?;
    target.run("CREATE BACKUP SCHEDULE weekly FOR ALL DATABASES TO own EVERY 1 WEEK").await?;
    let said = pair.run(&["--accounts"], 0).await?;
    for part in ["UNPROTECTED", "RUN BACKUP SCHEDULE `weekly`;", "CREATE BACKUP SCHEDULE `daily`", "'etl'@'127.%'"] {
        assert!(said.contains(part) && !said.contains(";;"), "{part}: {said}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_from_before_the_arrival_or_in_a_lost_repository_is_no_protection() -> Outcome {
    let pair = Pair::local().await?;
    let mut target = pair.target.sql();
    target.run(&attach("", "own", &pair.location("own"))).await?;
    target.run("CREATE DATABASE shop").await?;
    target.run("CREATE TABLE shop.earlier AS SELECT 1 AS k").await?;
    target.run("CREATE BACKUP SCHEDULE s FOR DATABASE shop TO own EVERY 1 WEEK").await?;
    for is_protected in [false, true] {
        target.run("RUN BACKUP SCHEDULE s").await?;
        wait_for_schedules(&pair.target).await?;
        pair.run(&[], 0).await?;
        assert_eq!(pair.file("report.json")?["protection"]["is_protected"], is_protected);
    }
    std::fs::remove_dir_all(pair.location("own").replace("file://", ""))?;
    assert!(pair.run(&[], 0).await?.contains("UNPROTECTED"));
    Ok(())
}
