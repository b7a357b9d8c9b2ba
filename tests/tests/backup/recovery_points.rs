//! SHOW RECOVERY POINTS, and the restores that choose among them.

use crate::incremental_support::{Site, contents};
use anyhow::{Context, Result};
use coffer_tests::Outcome;
use coffer_tests::node::program;

/// The restored rows of `t` and the job's warnings.
async fn restore(site: &Site, database: &str, clauses: &str) -> Result<(String, String)> {
    let mut sql = site.cluster.sql();
    sql.run("DROP DATABASE IF EXISTS past FORCE").await?;
    sql.run(&format!("RESTORE DATABASE {database} AS past FROM d {clauses}")).await?;
    let warnings = sql.job_finished("SHOW RESTORE FROM past").await?.get("Warnings").to_owned();
    Ok((sql.table("SELECT k FROM past.t ORDER BY k").await?.concat().concat(), warnings))
}

#[tokio::test(flavor = "multi_thread")]
async fn listed_points_restore_after_a_swap_and_a_rehearsal_does_not_replace_the_source() -> Outcome {
    let site = Site::small().await?;
    let (db, second, third) = (site.database("d").await?, site.peer().await?, site.peer().await?);
    db.moments(&[
        "CREATE DATABASE e",
        "CREATE TABLE e.t LIKE d.t",
        "INSERT INTO d.t (k) VALUES (1)",
        "INSERT INTO e.t (k) VALUES (2)",
        "CREATE BACKUP SCHEDULE d FOR ALL DATABASES TO d EVERY 1 DAY PROPERTIES ('continuous' = '1 SECOND')",
    ])
    .await?;
    db.wait_for_archive().await?;
    db.run_schedule().await?;
    for rename in ["d RENAME x", "e RENAME d", "x RENAME e"] {
        site.cluster.sql().run(&format!("ALTER DATABASE {rename}")).await?;
    }
    db.wait_for_archive().await?;

    let (mut sql, mut restored) = (second.cluster.sql(), Vec::new());
    sql.run(&db.create_repository).await?;
    for range in sql.query("SHOW RECOVERY POINTS ON d FOR DATABASE d WHERE Kind = 'RANGE' ORDER BY StartTime").await? {
        restored.push(restore(&second, "d", &format!("AS OF '{}'", range.get("EndTime"))).await?.0);
    }
    assert_eq!(restored, ["1", "2"]);
    let mut command = tokio::process::Command::new(program("cofferctl")?);
    let output = command.args(["repository", "points", "--location", &site.cluster.location("d")]).output().await?;
    assert!(output.status.success(), "{output:?}");
    assert_eq!(String::from_utf8(output.stdout)?.matches(" range ").count(), 5);

    sql.run("RESTORE ALL DATABASES FROM d").await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    sql.run("BACKUP SNAPSHOT d.recovered TO d").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    sql.run("BACKUP GLOBAL SNAPSHOT g TO d").await?;
    third.cluster.sql().run(&db.create_repository).await?;
    assert_eq!(restore(&third, "d", "").await?.0, "2");
    db.run("INSERT INTO t (k) VALUES (3)").await?;
    db.wait_for_archive().await?;
    let refusal = third.cluster.sql().error("RESTORE ALL DATABASES FROM d").await?.message;
    assert!(refusal.contains("Cannot tell which cluster"), "{refusal}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_says_what_it_lacks_or_keeps() -> Outcome {
    let site = Site::small().await?;
    let db = site.database("d").await?;
    db.start_archive("1 SECOND").await?;
    let first = db.moments(&["INSERT INTO t (k) VALUES (1)"]).await?.remove(0);
    let label = db.run_schedule().await?;
    let later = db
        .moments(&["INSERT INTO t (k) VALUES (2)", "CREATE TABLE u LIKE t", "BACKUP SNAPSHOT part TO d ON (u)"])
        .await?;
    db.sql().job_finished("SHOW BACKUP").await?;
    let (rows, warnings) = restore(&site, "d", "").await?;
    assert!(rows == "12" && warnings.contains("only part of the database"), "{rows} {warnings}");
    let (rows, warnings) =
        restore(&site, "d", &format!("AS OF '{}' PROPERTIES ('from_snapshot' = '{label}')", later[0].time)).await?;
    assert!(rows == "1" && warnings.contains("without later changes"), "{rows} {warnings}");
    db.run(&format!("RESTORE DATABASE d FROM d AS OF '{}'", first.time)).await?;
    let job = db.sql().job_finished("SHOW RESTORE").await?;
    assert!(job.get("Warnings").contains("keeps tables and views"), "{job:?}");

    db.wait_for_archive().await?;
    for statement in
        ["PAUSE BACKUP SCHEDULE d", "DROP DATABASE d FORCE", "CREATE DATABASE d", "CREATE TABLE d.t LIKE past.t"]
    {
        site.cluster.sql().run(statement).await?;
    }
    let replaced = db.moments(&["INSERT INTO t (k) VALUES (7)"]).await?.remove(0);
    db.check_refused(&db.restore_to(&replaced.time), "not archived").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_finds_the_base_damaged_brings_a_new_snapshot() -> Outcome {
    let site = Site::small().await?;
    for name in ["meta", "manifest"] {
        let mut db = site.database(name).await?;
        db.load("t", 1).await?;
        db.start_archive("1 SECOND").await?;
        let label = db.labels_in(name).await?.pop_first().context("no snapshot")?;
        for path in db
            .files(&format!("__ss_{label}"))
            .iter()
            .filter(|path| path.to_string_lossy().contains(&format!("/__{name}_")))
        {
            std::fs::write(path, vec![0; std::fs::read(path)?.len()])?;
        }
        db.load("t", 1).await?;
        let restore = format!("RESTORE DATABASE {name} AS {name}2 FROM {name}");
        db.check_refused(&restore, &label).await?;
        assert_eq!(db.sql().query(&format!("SHOW RECOVERY POINTS ON {name}")).await?[0].get("State"), "DAMAGED");
        db.wait_for_schedule(|row| row.get("LastSnapshot") != label).await?;
        db.run(&restore).await?;
        db.sql().job_finished(&format!("SHOW RESTORE FROM {name}2")).await?;
        assert_eq!(contents(site.cluster.sql().in_database(&format!("{name}2"))).await?, contents(db.sql()).await?);
    }
    Ok(())
}
